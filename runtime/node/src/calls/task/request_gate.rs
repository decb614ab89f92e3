//! The output gate for a guest's HTTP requests (rule 25).
//!
//! A request cannot be undone, so it waits until the writes that its call can read are committed. The guest
//! itself does not wait: calls that send nothing still run ahead of the quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use shardloom_host::{OutgoingBody, OutgoingError, OutgoingHttp, OutgoingResponse, OutgoingTimeouts};
use shardloom_sharding::ids::Position;
use tokio::sync::watch;

/// Delays the requests of one instance.
pub(super) struct RequestGate {
    hosts: Arc<dyn OutgoingHttp>,
    /// `None` before the first call, because start code reads no state.
    barrier: Mutex<Option<Barrier>>,
    has_sent: AtomicBool,
}

#[derive(Clone)]
struct Barrier {
    committed: watch::Receiver<Position>,
    position: Position,
}

impl RequestGate {
    pub(super) fn new(hosts: Arc<dyn OutgoingHttp>) -> Arc<RequestGate> {
        Arc::new(RequestGate { hosts, barrier: Mutex::default(), has_sent: AtomicBool::new(false) })
    }

    fn barrier(&self) -> MutexGuard<'_, Option<Barrier>> {
        self.barrier.lock()
    }

    /// Makes later requests wait until `committed` reaches `position`. They fail if the epoch ends first.
    pub(super) fn close_until(&self, committed: watch::Receiver<Position>, position: Position) {
        *self.barrier() = Some(Barrier { committed, position });
        self.has_sent.store(false, Ordering::Relaxed);
    }

    /// Returns whether the current call has sent a request.
    pub(super) fn has_sent(&self) -> bool {
        self.has_sent.load(Ordering::Relaxed)
    }
}

impl OutgoingHttp for RequestGate {
    fn send(
        &self,
        request: http::Request<OutgoingBody>,
        patience: OutgoingTimeouts,
    ) -> BoxFuture<'static, Result<OutgoingResponse, OutgoingError>> {
        self.has_sent.store(true, Ordering::Relaxed);
        let (hosts, barrier) = (Arc::clone(&self.hosts), self.barrier().clone());
        async move {
            if let Some(Barrier { mut committed, position }) = barrier
                && committed.wait_for(|committed| *committed >= position).await.is_err()
            {
                return Err(OutgoingError::Connect("the shard moved before earlier writes committed".into()));
            }
            hosts.send(request, patience).await
        }
        .boxed()
    }
}

impl std::fmt::Debug for RequestGate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RequestGate").finish_non_exhaustive()
    }
}
