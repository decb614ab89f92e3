//! Lets a response reclassify its HTTP/1.1 connection as a subscriber connection, or take it over.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A connection, with or without TLS.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Marks a subscriber's response, which is the last on its connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SubscriberResponse;

/// Receives a connection, and any bytes that were read after the request.
type TakeoverHandler = Box<dyn FnOnce(Box<dyn Duplex>, Bytes) -> BoxFuture<'static, ()> + Send>;

/// The handler that takes over a connection after its response. Clones share the handler.
#[derive(Clone, Default)]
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
    takeover: Mutex<Takeover>,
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

    pub(crate) fn takeover(&self) -> MutexGuard<'_, Takeover> {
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
