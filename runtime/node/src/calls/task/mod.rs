//! A shard task runs the calls of one workload on one shard, one at a time. In shard scope it keeps a warm
//! instance. In object scope each object has its own task, which borrows an instance for each call.
//!
//! | step | modules |
//! |---|---|
//! | execute by [kind](super::call_kind) | `client_call`, `streamed`, `query`, `timer`, `messages` |
//! | calls without a guest | `row_edits`, `erasure`, `expiry`; `closed_sockets` enqueues messages |
//! | deduplicate | [`earlier_attempts`] |
//! | run the guest | `warm_instance` or pooled [`instances`]; `caller_headers`, `request_gate` |
//! | write | `changes`, `large_values`, `message_targets`, then `submit`, under the [`query_lock`] |
//! | reply | `reply`, `failure_report`, then the [`gate`], which feeds [`commit_latency`] |

pub(crate) mod caller_headers;
mod changes;
mod client_call;
mod closed_sockets;
pub mod commit_latency;
mod context;
pub mod earlier_attempts;
mod erasure;
mod expiry;
mod failure_report;
pub mod gate;
pub mod instances;
mod large_values;
mod message_targets;
mod messages;
mod query;
pub mod query_lock;
mod queued_call;
mod reply;
mod request_gate;
mod row_edits;
mod streamed;
mod submit;
mod timer;
mod warm_instance;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use shardloom_cluster::shards::state::PriorOutcome;
use shardloom_host::StateError;
use shardloom_objects::object::scope_writes;
use shardloom_objects::replies::IdempotentCall;
use shardloom_protocol::call::{Executed, GuestReply};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::{Position, ShardId};
use shardloom_threads::stages;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use self::caller_headers::with_caller_headers;
use self::changes::CallChanges;
pub use self::context::TaskContext;
use self::expiry::expire_for_call;
use self::failure_report::FailureContext;
use self::gate::{GatedReply, LogEffect, OutputGate};
use self::instances::ObservedState;
use self::large_values::{remove_chunks, write};
pub use self::queued_call::QueuedCall;
pub use self::timer::http_target;
use self::warm_instance::to_host_request;
pub use self::warm_instance::{QUERY_TIMEOUT, WarmInstance, call_duration_max};
use super::attempt::Attempt;
use super::call_kind::CallKind;
use super::cancel_handle::CallInput;
use super::outcome::{self, CallOutcome};
use super::records::CallRecorder;
use super::records::loads::LoadCounter;
use super::records::version_counts::{CallTracker, VersionCounters};
use super::state_handles::{StateHandle, StateHandles};
use crate::access::{OWNER_AUTH_SINCE, RunRequest, check_access};
use crate::admission::check_rate_limits;
use crate::cluster::state::ShardState;
use crate::cluster::time::TIMERS_SINCE;
use crate::problem::{Code, Problem};
use crate::view::{View, Workload};

/// The longest that a call waits for this node to learn the cluster time. Unresponsive members must not
/// prevent it from serving calls.
const TIME_WAIT_MAX: Duration = Duration::from_secs(1);

/// The result of a call before it passes the output gate.
struct CallCompletion {
    outcome: CallOutcome,
    wrote: LogEffect,
    /// The log position that must be committed before the outcome is released.
    upto: Position,
}

impl CallCompletion {
    /// Creates the completion of a call that wrote nothing.
    fn without_writes(outcome: CallOutcome, upto: Position) -> CallCompletion {
        CallCompletion { outcome, wrote: LogEffect::Unchanged, upto }
    }
}

/// A callback that receives the number of calls that a task has finished.
pub type FinishedCallback = Box<dyn Fn(usize) + Send + Sync>;

/// The state of one shard task.
pub struct ShardTask {
    context: Arc<TaskContext>,
    shard: ShardId,
    load: Arc<LoadCounter>,
    on_finished: FinishedCallback,
    states: Arc<StateHandles>,
    warm: Option<WarmInstance>,
    /// The state that the last call ran against.
    handle: Option<Arc<StateHandle>>,
    gate: OutputGate,
    /// The counters of the version that ran last.
    counts: Option<Arc<VersionCounters>>,
    /// The size of the last reply, which is the estimate for the next one.
    reply_bytes: usize,
    /// Details of the current call's failure, if any.
    failure_context: Option<Box<FailureContext>>,
}

impl ShardTask {
    /// Creates a task without an instance. The first call creates one.
    pub fn new(
        context: Arc<TaskContext>,
        shard: ShardId,
        (load, states): (Arc<LoadCounter>, Arc<StateHandles>),
        on_finished: FinishedCallback,
    ) -> ShardTask {
        let gate = OutputGate::new(Arc::clone(&context.commit_latency));
        let (warm, handle, counts, failure_context) = (None, None, None, None);
        ShardTask {
            context,
            shard,
            load,
            on_finished,
            states,
            warm,
            handle,
            gate,
            counts,
            reply_bytes: 0,
            failure_context,
        }
    }

    /// Runs calls until the queue is closed and every result has been released.
    pub async fn run(mut self, mut queue: mpsc::Receiver<QueuedCall>) {
        let mut open = true;
        while open || !self.gate.is_empty() {
            let finished = tokio::select! {
                call = queue.recv(), if open && self.gate.has_capacity() => match call {
                    Some(call) => {
                        if queue.is_empty() {
                            stages::yield_if_busy().await;
                        }
                        // Boxed, because most tasks are idle, and recently freed memory is still in the CPU
                        // cache.
                        Box::pin(self.process(call)).await
                    }
                    None => {
                        open = false;
                        0
                    }
                },
                finished = self.gate.progress() => finished,
            };
            (self.on_finished)(finished);
        }
    }

    /// Runs one call, and returns the number of calls that finished in the meantime.
    async fn process(&mut self, call: QueuedCall) -> usize {
        let (busy_permit, mut finished) = self.acquire_busy_permit(&call).await;
        self.load.record_dequeue();
        self.context.metrics.queue_depth.dec();
        if self.warm.is_none() {
            finished += self.wait_until_ready(&call).await;
        }
        if let Some(input) = call.cancel_handle.start() {
            finished += self.run_call(call, &input).await;
        } else {
            finished += 1;
        }
        drop(busy_permit);
        finished
    }

    /// Waits until another object may run. Also returns the number of earlier calls that finished in the
    /// meantime.
    async fn acquire_busy_permit(&mut self, call: &QueuedCall) -> (Option<OwnedSemaphorePermit>, usize) {
        let (instances, name) = (&self.context.instances, &call.workload.name);
        match call.workload.spec.state_scope {
            _ if call.query.is_some() => {
                self.gate.release_while(pin!(instances.acquire_for_query(name))).await
            }
            StateScope::Object if !call.is_enqueue => {
                self.gate.release_while(pin!(instances.acquire(name))).await
            }
            _ => (None, 0),
        }
    }

    /// Waits for the component to compile, which may take a minute, for example after an upgrade. The call
    /// has not started until then, so a caller that cancels learns that it did not run. Returns the number of
    /// earlier calls that finished in the meantime.
    async fn wait_until_ready(&mut self, call: &QueuedCall) -> usize {
        let view = self.context.cluster.view();
        let Some(workload) = view.workloads.get(&call.workload.name) else { return 0 };
        let component = workload.on_shard(self.shard).spec.component;
        let guests = Arc::clone(&self.context.guests);
        let time = Arc::clone(&self.context.time);
        let needs_guest = !call.is_enqueue;
        let ready = async {
            if needs_guest {
                // The call itself reports any error when it loads the component.
                drop(guests.handler(&component).await);
            }
            if view.format_level >= TIMERS_SINCE && time.now().is_none() {
                // This happens only in the first milliseconds after startup. Guests need the time to set
                // timers.
                let _ = tokio::time::timeout(TIME_WAIT_MAX, time.wait_until_known()).await;
            }
        };
        self.gate.release_while(pin!(ready)).await.1
    }

    /// Runs a call that can no longer be cancelled, and returns the number of calls that finished.
    async fn run_call(&mut self, call: QueuedCall, input: &CallInput) -> usize {
        let _ = call.request.set(Arc::clone(&input.request));
        let is_served = call.permit.may_reply();
        // Take the view after checking the lease, because an older view may have outdated permissions.
        let view = self.context.cluster.view();
        let prepared = match is_served && call.may_start(&self.context.start_guard) {
            true => self
                .current_version(&call, &view)
                .and_then(|workload| Ok((workload, self.open_state(&call, &view)?))),
            false => Err(CallOutcome::NotRun),
        };
        let (workload, (handle, lost)) = match prepared {
            Ok(prepared) => prepared,
            Err(outcome) => {
                drop(call.permit);
                let _ = call.reply.send(outcome);
                return 1;
            }
        };
        if self.would_miss_deadline(&call) {
            let message =
                "commit latency exceeds the call's remaining time: retry later, or raise the timeout";
            let problem = Problem::new(Code::Overloaded, message).with_epoch(call.permit.epoch());
            drop(call.permit);
            let _ = call.reply.send(CallOutcome::Failed(problem));
            return lost + 1;
        }
        if let Some(Err(problem)) = input.in_flight.as_ref().map(|permit| permit.start(self.reply_bytes))
            && self.is_new(&call)
        {
            let problem = problem.with_epoch(call.permit.epoch());
            drop(call.permit);
            let _ = call.reply.send(CallOutcome::Failed(problem));
            return lost + 1;
        }
        let recorder = CallRecorder::new(&self.context.records, &workload, &input.request, &input.kind);
        let mut tracker = self.track_call(&workload, recorder);
        let mut gate = std::mem::take(&mut self.gate);
        let (CallCompletion { outcome, wrote, upto }, mut released) =
            gate.release_while(pin!(self.execute(&call, input, &workload, (&view, &handle)))).await;
        if matches!(wrote, LogEffect::Appended) && !call.is_enqueue && handle.may_have_erasures() {
            let mut steps =
                Box::pin(erasure::try_finish(&self.context, (&call, &handle), &input.request.key));
            let (is_erased, finished) = gate.release_while(steps.as_mut()).await;
            released += finished;
            if is_erased {
                tracker.recorder.record_erasure(&input.request.key);
            }
        }
        self.gate = gate;
        if let CallOutcome::Ran { answer, .. } = &outcome {
            self.reply_bytes = answer.as_ref().map_or(0, |reply| reply.body.len());
        }
        if workload.spec.state_scope == StateScope::Object {
            self.return_instance(&workload, &handle, upto);
        }
        let since = Instant::now();
        tracker.failure = self.take_failure_report((&workload, input), &outcome, since >= call.deadline);
        tracker.recorder.record_phases(
            (call.queued_at, tracker.started_at),
            (call.guest_finished_at.get().copied(), since),
        );
        let gated =
            GatedReply { permit: call.permit, outcome, reply: call.reply, wrote, upto, tracker, since };
        lost + released + self.gate.push(gated)
    }

    /// Returns whether a call that starts now is unlikely to commit before its deadline. A call that an
    /// earlier attempt has executed is still looked up.
    fn would_miss_deadline(&self, call: &QueuedCall) -> bool {
        let now = Instant::now();
        let time_left = call.deadline.saturating_duration_since(now);
        time_left < self.context.commit_latency.expected(now) && self.is_new(call)
    }

    /// Returns whether no earlier attempt has executed the call.
    fn is_new(&self, call: &QueuedCall) -> bool {
        let is_new =
            |state: &ShardState| matches!(state.earlier_attempt(call.id), Ok(PriorOutcome::NotExecuted));
        call.attempt == Attempt::First || self.handle.as_ref().is_some_and(|handle| is_new(&handle.state))
    }

    /// Creates the tracker for a call that starts now.
    fn track_call(&mut self, workload: &Workload, recorder: CallRecorder) -> CallTracker {
        let counts = match self.counts.take().filter(|counts| counts.is_for(workload)) {
            Some(counts) => counts,
            None => self.context.version_counts.for_version(workload),
        };
        self.counts = Some(Arc::clone(&counts));
        CallTracker { counts, recorder, started_at: Instant::now(), failure: None }
    }

    /// Returns the version that runs on this shard according to the latest applied state, which may be newer
    /// than the router's. The applied state only advances, so the shard returns to an older version only
    /// through the control log.
    fn current_version(&self, call: &QueuedCall, view: &View) -> Result<Arc<Workload>, CallOutcome> {
        match view.workloads.get(&call.workload.name) {
            None if call.attempt == Attempt::First => Err(CallOutcome::NotRun),
            // The log may have the call's reply. Otherwise its writes will be rejected.
            None => Ok(Arc::clone(&call.workload)),
            Some(current) if !current.spec.placement().is_compatible_with(call.workload.spec.placement()) => {
                Err(CallOutcome::NotRun)
            }
            Some(current) => Some(current.on_shard(self.shard))
                .filter(|current| !call.is_misqueued(current))
                .ok_or(CallOutcome::NotRun),
        }
    }

    /// Switches to the state of the call's epoch. Also returns the number of calls of an older epoch that are
    /// lost as a result.
    fn open_state(
        &mut self,
        call: &QueuedCall,
        view: &View,
    ) -> Result<(Arc<StateHandle>, usize), CallOutcome> {
        let (epoch, name) = (call.permit.epoch(), &call.workload.name);
        if let Some(handle) = self.handle.as_ref().filter(|handle| handle.is_current(epoch, name, view)) {
            return Ok((Arc::clone(handle), 0));
        }
        let handle = self.states.open(&self.context.cluster, (self.shard, epoch), name, view);
        let handle = handle.filter(|handle| handle.epoch == epoch).ok_or(CallOutcome::NotRun)?;
        // Replies that await their commit in this epoch use the same log, even if the state was deleted.
        let is_new = self.handle.as_ref().is_none_or(|before| before.epoch != epoch);
        let lost = if is_new { self.gate.switch_to(&handle.state) } else { 0 };
        self.handle = Some(Arc::clone(&handle));
        Ok((handle, lost))
    }

    /// Executes one call against the open state. `cluster_view` is the view from when the call started.
    async fn execute(
        &mut self,
        call: &QueuedCall,
        input: &CallInput,
        workload: &Arc<Workload>,
        (cluster_view, handle): (&View, &StateHandle),
    ) -> CallCompletion {
        let nothing = CallCompletion::without_writes;
        let state = &*handle.state;
        let run =
            RunRequest::new(Arc::clone(workload), input.kind.trigger(&input.request), input.request.target());
        let authorized = check_access(&input.identity, run, &cluster_view.access);
        let request = match &authorized {
            Ok(authorized) => with_caller_headers(&input.request, authorized, &cluster_view.access),
            Err(_) => Arc::clone(&input.request),
        };
        // If authorization failed, the request still names the caller that another node assumed, who may have
        // stored replies here.
        let idempotent = IdempotentCall::from_request(&request, cluster_view.format_level.0)
            .filter(|_| authorized.is_ok() && call.query.is_none());
        let idempotent = match input.kind {
            CallKind::Send => idempotent.map(IdempotentCall::deferred),
            _ => idempotent,
        };
        if call.attempt == Attempt::Repeated {
            let at = (call.permit.epoch(), workload.version);
            match earlier_attempts::find_outcome(state, call.id, (&*handle.view, idempotent.as_ref()), at) {
                Ok(None) => {}
                Ok(Some((outcome, upto))) => {
                    return CallCompletion { outcome, wrote: LogEffect::Appended, upto };
                }
                // The shard's next owner can determine the outcome.
                Err(_) => return nothing(CallOutcome::NotRun, Position(0)),
            }
        }
        if is_deleted(call, cluster_view) {
            return nothing(
                CallOutcome::Failed(state_deleted_problem(&workload.name).with_epoch(call.permit.epoch())),
                state.last(),
            );
        }
        if let Some(idempotency) = &idempotent {
            // An earlier owner may have left the reply of an erased object.
            if !call.is_enqueue && handle.may_have_erasures() {
                Box::pin(erasure::try_finish(&self.context, (call, handle), &input.request.key)).await;
            }
            match idempotency.look_up(&*handle.view).map(|known| outcome::replay(known, call.permit.epoch()))
            {
                Ok(None) => {}
                // The call that stored the reply may not have committed yet.
                Ok(Some(outcome)) => return nothing(outcome, state.last()),
                Err(error) => return nothing(read_failure(error, call), state.last()),
            }
        }
        // An attempt that was already executed got its reply above, even if its caller has since lost access.
        let authorized = match authorized {
            Ok(authorized) => authorized,
            Err(denied) => {
                let problem = Problem::from(denied).with_epoch(call.permit.epoch());
                return nothing(CallOutcome::Failed(problem), Position(0));
            }
        };
        if input.kind.is_rate_limited()
            && cluster_view.format_level >= OWNER_AUTH_SINCE
            && let Err(problem) = check_rate_limits(&self.context.limiter, &authorized, &request.key)
        {
            return nothing(CallOutcome::Failed(problem.with_epoch(call.permit.epoch())), Position(0));
        }
        // Rare paths are boxed to keep the future of every call small.
        if let Some(query_guard) = &call.query {
            return Box::pin(self.run_query(
                (call, &authorized, handle),
                (input, &request),
                &query_guard.object,
            ))
            .await;
        }
        if let Ok(parts) = handle.take_orphaned_chunks()
            && !parts.is_empty()
        {
            Box::pin(remove_chunks(&self.context, call, handle, &parts)).await;
        }
        let (mut gone_until, mut _running) = (None, None);
        if !call.is_enqueue && handle.may_need_cleanup().unwrap_or(true) {
            let cleared = async {
                erasure::finish(&self.context, (call, handle), &input.request.key).await?;
                expire_for_call(&self.context, (call, workload, handle), input).await
            };
            match Box::pin(cleared).await {
                Ok((until, running)) => (gone_until, _running) = (until, Some(running)),
                Err(error) => {
                    let at = (call.permit.epoch(), workload.version);
                    return self.complete(
                        workload,
                        Err(error),
                        Ok(Ok(timer::empty_reply())),
                        at,
                        state.last(),
                    );
                }
            }
        }
        let view = handle.view_for_key(workload.spec.state_scope, &input.request.key, gone_until);
        // Keep the guest's quota reservation until its writes are logged.
        let _reserved = Arc::clone(&view);
        match &input.kind {
            CallKind::Call | CallKind::Socket(_) | CallKind::Query(_) => {}
            CallKind::SocketsClosed(ends) => {
                return Box::pin(self.handle_closed_sockets((call, &authorized, handle), ends)).await;
            }
            CallKind::EditRows(changes) => {
                return Box::pin(self.edit_rows((call, &authorized, handle), &input.request.key, changes))
                    .await;
            }
            CallKind::Replace(rows) => {
                return Box::pin(self.replace((call, &authorized, handle), &input.request.key, rows)).await;
            }
            CallKind::Erase => {
                return Box::pin(self.erase((call, &authorized, handle), &input.request.key)).await;
            }
            CallKind::Timer(turn) => {
                let call_context = (call, &authorized, &*input.request.key);
                return Box::pin(self.handle_timer(call_context, turn, (handle, view))).await;
            }
            CallKind::Message(turn) => {
                let call_context = (call, &authorized, handle);
                return Box::pin(self.change_message(call_context, &input.request.key, **turn)).await;
            }
            CallKind::Deliver(delivery) => {
                return Box::pin(self.deliver((call, &authorized, handle), delivery)).await;
            }
            CallKind::Send => {
                return Box::pin(self.send((call, &authorized, handle), &request, idempotent)).await;
            }
        }
        self.run_guest((call, &authorized, handle), (input, &request), view, idempotent).await
    }
}

/// Returns whether the workload's state was deleted after the call was received.
fn is_deleted(call: &QueuedCall, view: &View) -> bool {
    view.erasures.last(&call.workload.name) > call.workload.activation
}

/// Returns the error for a call whose workload and state are gone, even if the name was deployed again.
pub fn state_deleted_problem(name: &str) -> Problem {
    let detail =
        format!("the state of {name} was deleted, restored or converted while the call was in flight");
    Problem::new(Code::UnknownWorkload, detail)
}

/// Returns the outcome for a call whose state could not be read.
fn read_failure(error: StateError, call: &QueuedCall) -> CallOutcome {
    let problem = Problem::new(Code::Internal, error.to_string()).executed(Executed::No);
    CallOutcome::Failed(problem.with_epoch(call.permit.epoch()))
}
