//! A call as its shard task sees it: [`QueuedCall`] while it waits, and [`CallContext`] once it has started.

use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use shardloom_cluster::shards::serving::CallPermit;
use shardloom_objects::trace::TraceParent;
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::operation::Operation;
use shardloom_sharding::ids::Epoch;
use shardloom_sharding::requests::attempts::StartLimit;
use tokio::sync::oneshot;

use super::TaskContext;
use super::query_lock::QueryGuard;
use super::residents::{Activation, Residency};
use crate::access::AuthorizedRun;
use crate::calls::cancel_handle::CancelHandle;
use crate::calls::outcome::CallOutcome;
use crate::calls::records::method_counts::MethodIndex;
use crate::calls::request::{Attempt, CallRequest};
use crate::calls::start_guard::StartGuard;
use crate::calls::state_handles::StateHandle;
use crate::telemetry::traces::CallSpan;
use crate::view::{View, Workload};

/// The header that identifies a caller other than a client to the guest.
pub const FROM_HEADER: &str = "shardloom-from";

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
    /// Whether the call overtakes the calls before it, which are [aborted](super::abort).
    pub is_interrupt: bool,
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
    pub cancel_handle: Arc<CancelHandle<CallRequest>>,
    /// The channel for the outcome. The caller may have stopped waiting.
    pub reply: oneshot::Sender<CallOutcome>,
    pub queued_at: Instant,
    /// When the guest finished.
    pub guest_finished_at: OnceLock<Instant>,
    /// The restore point that an operator's edit has started.
    pub restore_point: OnceLock<u64>,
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
    pub fn may_start(&self, guard: &StartGuard, now: Instant) -> bool {
        now < self.deadline
            && self.limit.is_none_or(|limit| guard.allows(self.id, &limit, self.permit.epoch()))
    }

    /// Returns whether the workload's state was deleted after the call was received.
    pub(super) fn is_deleted(&self, view: &View) -> bool {
        view.erasures.last(&self.workload.name) > self.workload.activation
    }
}

/// The effects of the parts that a running call has committed.
#[derive(Debug, Default)]
pub(super) struct CallParts {
    /// Whether the log has a batch with the call's ID.
    pub(super) is_logged: AtomicBool,
    /// Whether a part is committed, and so is everything that the call has read from earlier calls.
    pub(super) is_committed: AtomicBool,
    /// Whether a part has set or cancelled the timer that is firing.
    pub(super) has_changed_timer: AtomicBool,
}

/// A started call, with everything that its steps need.
pub(super) struct CallContext<'a> {
    pub(super) services: &'a TaskContext,
    pub(super) call: &'a QueuedCall,
    pub(super) input: &'a CallRequest,
    /// The version that runs the call. It may be newer than the one for which the call was queued.
    pub(super) workload: &'a Arc<Workload>,
    /// The workload's state on the shard, in the call's epoch.
    pub(super) handle: &'a Arc<StateHandle>,
    /// The last control log entry that this node had applied when the call started.
    pub(super) applied: u64,
    pub(super) parts: CallParts,
    /// Set if the call runs a message or a timer, whose method and trace are not in `input`.
    pub(super) stored: OnceLock<StoredCallRecord>,
}

/// The inputs for the statistics and the trace of a message or a timer.
pub(super) struct StoredCallRecord {
    pub(super) method: MethodIndex,
    pub(super) trace: Option<Box<(CallSpan, TraceParent)>>,
}

impl CallContext<'_> {
    pub(super) fn key(&self) -> &str {
        &self.input.request.key
    }

    /// Returns whether the call runs on its object's own instance.
    pub(super) fn is_resident(&self) -> bool {
        self.workload.spec.resident && self.call.query.is_none()
    }

    /// Returns whether the call is a timer or a message.
    pub(super) fn is_stored(&self) -> bool {
        matches!(self.input.operation, Operation::Timer(_))
    }

    /// Returns the parent of the call's messages, timers and requests, if the call is traced.
    pub(super) fn trace(&self) -> Option<TraceParent> {
        match self.stored.get() {
            Some(stored) => stored.trace.as_deref().map(|(_, parent)| *parent),
            None if self.services.records.traces.is_enabled() => {
                TraceParent::from_headers(&self.input.request.headers)
            }
            None => None,
        }
    }

    pub(super) fn residency(&self) -> Residency<StateHandle> {
        Residency::new(self.handle, Activation::of(self.workload))
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.call.permit.epoch()
    }

    /// Returns the cluster time in milliseconds since 1970, or 0 until this node knows it.
    pub(super) fn cluster_time_ms_or_zero(&self) -> u64 {
        self.services.time.now().unwrap_or(0)
    }
}

/// A call that has passed the access check. Only such a call runs a guest or executes its operation.
pub(super) struct AuthorizedCall<'a> {
    pub(super) context: &'a CallContext<'a>,
    pub(super) run: AuthorizedRun,
}

impl<'a> Deref for AuthorizedCall<'a> {
    type Target = CallContext<'a>;

    fn deref(&self) -> &CallContext<'a> {
        self.context
    }
}
