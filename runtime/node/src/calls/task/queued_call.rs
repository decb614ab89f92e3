//! An entry in a shard task's queue.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use shardloom_cluster::shards::serving::CallPermit;
use shardloom_protocol::call::GuestRequest;
use shardloom_sharding::requests::attempts::StartLimit;
use tokio::sync::oneshot;

use super::query_lock::QueryGuard;
use crate::calls::attempt::Attempt;
use crate::calls::cancel_handle::{CallInput, CancelHandle};
use crate::calls::outcome::CallOutcome;
use crate::calls::start_guard::StartGuard;
use crate::view::Workload;

/// A call in a task's queue.
#[derive(Debug)]
pub struct QueuedCall {
    /// The permit to run the call.
    pub permit: CallPermit,
    /// The version that ran on the shard when the call was queued.
    pub workload: Arc<Workload>,
    /// The request ID, which is the same for every attempt.
    pub id: u128,
    /// Whether the call only enqueues messages, so that it needs no guest and waits for no other call.
    pub is_enqueue: bool,
    /// Set if the call is a query.
    pub query: Option<QueryGuard>,
    /// The request, set when the call starts.
    pub request: OnceLock<Arc<GuestRequest>>,
    /// Whether the call may have run before.
    pub attempt: Attempt,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// Set if another node forwarded the call.
    pub limit: Option<StartLimit>,
    /// Holds the call's input until the call starts or is cancelled.
    pub cancel_handle: Arc<CancelHandle<CallInput>>,
    /// The channel for the outcome. The caller may have stopped waiting.
    pub reply: oneshot::Sender<CallOutcome>,
    pub queued_at: Instant,
    /// When the guest finished.
    pub guest_finished_at: OnceLock<Instant>,
}

impl QueuedCall {
    /// Whether the call was queued as read-only, but `version` allows its method to write.
    pub fn is_misqueued(&self, version: &Workload) -> bool {
        let was_lifted = |request: &Arc<GuestRequest>| {
            self.workload.is_read_only(&request.method) && !version.is_read_only(&request.method)
        };
        self.query.is_some() && self.request.get().is_some_and(was_lifted)
    }

    /// Whether the call may start now (rule 44). The timer that cancels a queued call may fire late.
    pub fn may_start(&self, guard: &StartGuard) -> bool {
        Instant::now() < self.deadline
            && self.limit.is_none_or(|limit| guard.allows(self.id, &limit, self.permit.epoch()))
    }

    /// Returns the call's key, or an empty string before the call starts.
    pub fn key(&self) -> &str {
        self.request.get().map_or("", |request| &request.key)
    }
}
