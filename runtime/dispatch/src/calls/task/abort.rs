//! Decides when a running call is aborted. Its writes are discarded, and it is routed again.
//!
//! A call is aborted once it can no longer commit, and when an interrupt is queued behind it. Either way it
//! would only block its object.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use shardloom_sharding::ids::Position;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::call::CallContext;
use super::gate::LogEffect;
use super::reply::{CallCompletion, empty_reply};
use super::residents::flush_call::is_flush;
use crate::calls::outcome::CallOutcome;

/// The time that a call which could still commit gets to finish. Only a waiting call needs longer.
const GRACE: Duration = Duration::from_millis(100);

/// The number of interrupts in one task's queue.
#[derive(Debug, Default)]
pub struct QueuedInterrupts {
    count: AtomicUsize,
    added: Notify,
}

impl QueuedInterrupts {
    /// Counts an interrupt that is about to be queued.
    pub fn add(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.added.notify_one();
    }

    /// Decrements the count when an interrupt leaves the queue.
    pub(super) fn remove(&self) {
        self.count.fetch_sub(1, Ordering::SeqCst);
    }

    pub(super) fn is_any(&self) -> bool {
        self.count.load(Ordering::SeqCst) > 0
    }

    /// Waits until an interrupt is queued. Only the queue's task may call this.
    pub(super) async fn wait(&self) {
        while !self.is_any() {
            self.added.notified().await;
        }
    }
}

impl CallContext<'_> {
    /// Completes when the call must be aborted. `interrupts` are those of its task. Until then, planned
    /// changes of the shard wait for the call.
    pub(super) async fn must_abort(&self, interrupts: &QueuedInterrupts) {
        let cluster = &self.services.cluster;
        let track = || cluster.long_calls().track(self.handle.shard, &self.workload.name, self.is_stored());
        let _tracked = self.call.query.is_none().then(track);
        let is_superseded = async {
            tokio::select! {
                () = interrupts.wait(), if !self.call.is_interrupt && !is_flush(&self.input.operation) => {}
                () = cluster.wait_for(|view| !view.workloads.contains_key(&self.workload.name)) => {}
            }
            sleep(GRACE).await;
        };
        tokio::select! {
            () = self.handle.epoch_ended() => {}
            () = cluster.wait_for(|view| self.call.is_deleted(view)) => {}
            () = is_superseded => {}
        }
    }

    /// Completes a call that was aborted.
    pub(super) fn complete_aborted(&self) -> CallCompletion {
        match self.check_not_deleted(Ok(LogEffect::Unchanged)) {
            Ok(_) => CallCompletion::without_writes(CallOutcome::Aborted, Position(0)),
            deleted => self.complete(deleted, Ok(Ok(empty_reply()))),
        }
    }
}
