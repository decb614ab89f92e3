//! The output gate for a guest's HTTP requests (rule 25).
//!
//! A request cannot be undone, so it waits until the writes that its call can read are committed. The guest
//! itself does not wait: calls that send nothing still run ahead of the quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use shardloom_host::{OutgoingBody, OutgoingError, OutgoingHttp, OutgoingResponse, OutgoingTimeouts};
use shardloom_sharding::ids::Position;
use tokio::sync::watch;

use crate::guests::outgoing::may_have_effect;
use crate::telemetry::traces::requests::{self, RequestTracer};

/// Delays the requests of one instance.
pub(super) struct RequestGate {
    hosts: Arc<dyn OutgoingHttp>,
    /// `None` before the first call, because start code reads no state.
    barrier: Mutex<Option<Barrier>>,
    has_sent: AtomicBool,
    effects: Arc<EffectCounts>,
}

/// Counts the current call's requests that [may have an effect](may_have_effect).
#[derive(Default)]
struct EffectCounts {
    started: AtomicUsize,
    /// The started requests that a write fence has stopped.
    fenced: AtomicUsize,
}

#[derive(Clone)]
struct Barrier {
    committed: watch::Receiver<Position>,
    position: Position,
    tracer: Option<RequestTracer>,
}

impl RequestGate {
    pub(super) fn new(hosts: Arc<dyn OutgoingHttp>) -> Arc<RequestGate> {
        Arc::new(RequestGate {
            hosts,
            barrier: Mutex::default(),
            has_sent: AtomicBool::new(false),
            effects: Arc::default(),
        })
    }

    fn barrier(&self) -> MutexGuard<'_, Option<Barrier>> {
        self.barrier.lock()
    }

    /// Makes later requests wait until `committed` reaches `position`. They fail if the epoch ends first.
    pub(super) fn close_until(
        &self,
        committed: watch::Receiver<Position>,
        position: Position,
        tracer: Option<RequestTracer>,
    ) {
        *self.barrier() = Some(Barrier { committed, position, tracer });
        self.has_sent.store(false, Ordering::Relaxed);
        self.effects.started.store(0, Ordering::Relaxed);
        self.effects.fenced.store(0, Ordering::Relaxed);
    }

    /// Returns whether a write fence has stopped one of the current call's requests.
    pub(super) fn was_fenced(&self) -> bool {
        self.effects.fenced.load(Ordering::Relaxed) > 0
    }

    /// Returns whether a retry of the current call could repeat an effect on another host.
    pub(super) fn has_had_effect(&self) -> bool {
        self.effects.started.load(Ordering::Relaxed) > self.effects.fenced.load(Ordering::Relaxed)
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
        let effects = Arc::clone(&self.effects);
        async move {
            let tracer = barrier.as_ref().and_then(|barrier| barrier.tracer.clone());
            if let Some(Barrier { mut committed, position, .. }) = barrier
                && committed.wait_for(|committed| *committed >= position).await.is_err()
            {
                return Err(OutgoingError::Connect("the shard moved before earlier writes committed".into()));
            }
            effects.started.fetch_add(may_have_effect(request.method()).into(), Ordering::Relaxed);
            let result = requests::send(tracer, &*hosts, request, patience).await;
            effects.fenced.fetch_add(matches!(result, Err(OutgoingError::Fenced)).into(), Ordering::Relaxed);
            result
        }
        .boxed()
    }
}

impl std::fmt::Debug for RequestGate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RequestGate").finish_non_exhaustive()
    }
}
