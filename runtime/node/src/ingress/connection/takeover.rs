//! Lets a response reclassify its HTTP/1.1 connection as a subscriber connection, or take it over.

use std::io::{self, IoSlice, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A connection, with or without TLS.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Marks a subscriber's response, which is the last on its connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SubscriberResponse;

/// An upgraded connection, as its takeover handler receives it.
pub(crate) struct TakenConnection {
    pub(crate) io: Box<dyn Duplex>,
    /// The bytes that were read after the request.
    pub(crate) input: Bytes,
    /// The response to that request. The handler decides when to send it.
    pub(crate) response: Vec<u8>,
}

type TakeoverHandler = Box<dyn FnOnce(TakenConnection) -> BoxFuture<'static, ()> + Send>;

/// The handler that takes over a response's connection. Clones share the handler.
#[derive(Clone)]
pub(crate) struct Takeover(Arc<Mutex<Option<TakeoverHandler>>>);

impl Takeover {
    pub(crate) fn new(handler: TakeoverHandler) -> Takeover {
        Takeover(Arc::new(Mutex::new(Some(handler))))
    }

    pub(crate) fn take(&self) -> Option<TakeoverHandler> {
        self.0.lock().take()
    }
}

/// A connection's permit under the connection limit.
pub(crate) struct ConnectionSlot {
    /// The permit, and the gauge that counts the connection unless it belongs to a subscriber.
    permit: Mutex<(OwnedSemaphorePermit, Option<Gauge>)>,
    takeover: Mutex<Option<Takeover>>,
}

impl ConnectionSlot {
    pub(crate) fn new(permit: OwnedSemaphorePermit, gauge: Gauge) -> ConnectionSlot {
        gauge.inc();
        ConnectionSlot { permit: Mutex::new((permit, Some(gauge))), takeover: Mutex::default() }
    }

    /// Exchanges the regular permit for one from the subscriber pool, if one is available.
    pub(crate) fn move_to(&self, subscriber_permits: &Arc<Semaphore>) {
        let Ok(permit) = Arc::clone(subscriber_permits).try_acquire_owned() else { return };
        let mut current = self.permit.lock();
        if let (_, Some(gauge)) = std::mem::replace(&mut *current, (permit, None)) {
            gauge.dec();
        }
    }

    pub(crate) fn takeover(&self) -> MutexGuard<'_, Option<Takeover>> {
        self.takeover.lock()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        if let Some(gauge) = &self.permit.get_mut().1 {
            gauge.dec();
        }
    }
}

/// A connection that buffers the upgrade response instead of sending it, once its slot has a takeover.
pub(crate) struct HoldingIo<I> {
    pub(crate) io: I,
    pub(crate) held: Vec<u8>,
    slot: Arc<ConnectionSlot>,
}

impl<I> HoldingIo<I> {
    pub(crate) fn new(io: I, slot: Arc<ConnectionSlot>) -> HoldingIo<I> {
        HoldingIo { io, held: Vec::new(), slot }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for HoldingIo<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for HoldingIo<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.slot.takeover().is_some() {
            return Poll::Ready(self.held.write(bytes));
        }
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.slot.takeover().is_some() {
            return Poll::Ready(self.held.write_vectored(slices));
        }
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
