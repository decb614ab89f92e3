//! Lets a response reclassify its HTTP/1.1 connection as a subscriber connection, or take it over.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::future::BoxFuture;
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// A connection's permit under the connection limit.
pub(crate) struct ConnectionSlot {
    /// The permit, and the gauge that counts the connection unless it belongs to a subscriber.
    permit: Mutex<(OwnedSemaphorePermit, Option<Gauge>)>,
    takeover: Mutex<Takeover>,
}

impl ConnectionSlot {
    pub(crate) fn new(permit: OwnedSemaphorePermit, public_paths: Gauge) -> ConnectionSlot {
        public_paths.inc();
        ConnectionSlot { permit: Mutex::new((permit, Some(public_paths))), takeover: Mutex::default() }
    }

    /// Exchanges the regular permit for one from the subscriber pool, if one is available.
    pub(crate) fn move_to(&self, subscriber_permits: &Arc<Semaphore>) {
        let Ok(permit) = Arc::clone(subscriber_permits).try_acquire_owned() else { return };
        let mut current = self.permit.lock().unwrap_or_else(PoisonError::into_inner);
        if let (_, Some(public_paths)) = std::mem::replace(&mut *current, (permit, None)) {
            public_paths.dec();
        }
    }

    pub(crate) fn takeover(&self) -> std::sync::MutexGuard<'_, Takeover> {
        self.takeover.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        if let Some(public_paths) = &self.permit.get_mut().unwrap_or_else(PoisonError::into_inner).1 {
            public_paths.dec();
        }
    }
}
