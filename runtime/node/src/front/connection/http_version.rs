//! Which version of HTTP a connection speaks: one that begins with the preface of HTTP/2 speaks that, by TLS
//! or without.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// How a client begins HTTP/2, by RFC 9113. No request of HTTP/1.1 has this method.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection whose first bytes were looked at, and are read again.
#[derive(Debug)]
pub(crate) struct Begun<I> {
    first: Vec<u8>,
    io: I,
}

impl<I: AsyncRead + Unpin> Begun<I> {
    /// Reads until it is clear which version comes: says whether it is HTTP/2.
    pub(crate) async fn of(mut io: I) -> (Begun<I>, bool) {
        let mut first = Vec::with_capacity(PREFACE.len());
        while first.len() < PREFACE.len() && PREFACE.starts_with(&first) {
            let mut part = [0; PREFACE.len()];
            match io.read(&mut part[first.len()..]).await {
                Ok(count @ 1..) => first.extend_from_slice(&part[first.len()..][..count]),
                // Whoever reads on meets the same.
                Ok(0) | Err(_) => break,
            }
        }
        let is_newer = first == PREFACE;
        (Begun { first, io }, is_newer)
    }

    /// The connection itself.
    pub(crate) fn io_mut(&mut self) -> &mut I {
        &mut self.io
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Begun<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, buffer);
        }
        let count = self.first.len().min(buffer.remaining());
        buffer.put_slice(&self.first[..count]);
        self.first.drain(..count);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Begun<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn the_first_bytes_say_the_version_and_are_read_again() {
        for (bytes, newer) in [(PREFACE, true), (b"POST / HTTP/1.1\r\n\r\n", false), (b"PRI *", false)] {
            let (mut to, from) = tokio::io::duplex(64);
            // As it may come: byte by byte.
            let sent = async {
                for byte in bytes {
                    to.write_all(&[*byte]).await.unwrap();
                }
                drop(to);
            };
            let ((mut begun, is_newer), ()) = tokio::join!(Begun::of(from), sent);
            let mut read = Vec::new();
            begun.read_to_end(&mut read).await.unwrap();
            assert_eq!((is_newer, &read[..]), (newer, bytes));
        }
    }
}
