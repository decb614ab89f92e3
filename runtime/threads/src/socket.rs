//! A TCP connection that migrates with its task.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::thread_kind::ThreadKind;

/// A TCP connection that wakes only the runtime that used it last. One task must do both the reading and the
/// writing, because migrating drops the registered wakers.
#[derive(Debug)]
pub struct MigratingSocket {
    /// `None` if a migration failed.
    stream: Option<TcpStream>,
    registered_on: ThreadKind,
}

impl MigratingSocket {
    /// Wraps a connection that the current runtime accepted.
    pub fn new(stream: TcpStream) -> MigratingSocket {
        MigratingSocket { stream: Some(stream), registered_on: ThreadKind::current() }
    }

    fn local_stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if self.registered_on != ThreadKind::current()
            && let Some(stream) = self.stream.take()
        {
            self.stream = Some(TcpStream::from_std(stream.into_std()?)?);
            self.registered_on = ThreadKind::current();
        }
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for MigratingSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.local_stream()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for MigratingSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.local_stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.local_stream()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.local_stream()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.local_stream()?.poll_shutdown(context)
    }
}
