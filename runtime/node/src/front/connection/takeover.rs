//! What a response can do to its connection of HTTP/1.1: have it counted as a follower's, or take it over.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::future::BoxFuture;
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A connection, with TLS or without.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Marks the response of a follower. Its connection ends with it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Apart;

/// Gets a connection, and what was read of it behind the request.
type Taker = Box<dyn FnOnce(Box<dyn Duplex>, Bytes) -> BoxFuture<'static, ()> + Send>;

/// Who has a connection after its response. A clone is the same.
#[derive(Clone, Default)]
pub(crate) struct Takeover(Arc<Mutex<Option<Taker>>>);

impl Takeover {
    pub(crate) fn by(taker: Taker) -> Takeover {
        Takeover(Arc::new(Mutex::new(Some(taker))))
    }

    pub(crate) fn take(&self) -> Option<Taker> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The place of a connection among those that may be open.
pub(crate) struct Seat {
    /// With the count that it is in, unless it is a follower's.
    taken: Mutex<(OwnedSemaphorePermit, Option<Gauge>)>,
    takeover: Mutex<Takeover>,
}

impl Seat {
    pub(crate) fn new(permit: OwnedSemaphorePermit, open: Gauge) -> Seat {
        open.inc();
        Seat { taken: Mutex::new((permit, Some(open))), takeover: Mutex::default() }
    }

    /// Leaves it to another connection, if there is one among those of followers.
    pub(crate) fn move_to(&self, apart: &Arc<Semaphore>) {
        let Ok(permit) = Arc::clone(apart).try_acquire_owned() else { return };
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        if let (_, Some(open)) = std::mem::replace(&mut *taken, (permit, None)) {
            open.dec();
        }
    }

    /// Who takes the connection over.
    pub(crate) fn takeover(&self) -> std::sync::MutexGuard<'_, Takeover> {
        self.takeover.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        if let Some(open) = &self.taken.get_mut().unwrap_or_else(PoisonError::into_inner).1 {
            open.dec();
        }
    }
}
