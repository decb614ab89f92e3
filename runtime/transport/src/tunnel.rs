//! A bidirectional byte stream to a peer, open while both ends use it. It carries bodies that are streamed
//! instead of buffered.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use quinn::{RecvStream, SendStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, watch};

/// The limit on concurrent tunnels to one peer. Each may have a mebibyte in flight that the peer has not
/// read.
pub(crate) const TUNNELS_MAX: usize = 256;

/// One end of a tunnel. The other end is notified when it is dropped.
#[derive(Debug)]
pub struct Tunnel {
    receive: RecvStream,
    send: SendStream,
    _permit: OwnedSemaphorePermit,
    /// Counts the tunnel on the link that opened it.
    _link: Option<watch::Receiver<()>>,
}

impl Tunnel {
    pub(crate) fn new(
        receive: RecvStream,
        send: SendStream,
        permit: OwnedSemaphorePermit,
        link: Option<watch::Receiver<()>>,
    ) -> Tunnel {
        Tunnel { receive, send, _permit: permit, _link: link }
    }

    /// Completes when the peer stops reading or disconnects.
    pub fn stopped(&self) -> BoxFuture<'static, ()> {
        let stop_signal = self.send.stopped();
        Box::pin(async move {
            let _ = stop_signal.await;
        })
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.receive), cx, buffer)
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.send), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(Pin::new(&mut self.send), cx)
    }
}
