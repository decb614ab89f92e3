//! A shard task runs the calls of one workload on one shard, one at a time. In shard scope it keeps a warm
//! instance. In object scope each object has its own task, which borrows an instance for each call.
//!
//! Calls wait in the task's [`queue`]. The call of an idle object starts [`inline`], without an async task.
//! A write passes through `call`, `execute`, `warm_instance`, `write` and `reply`, and
//! then waits at the [`gate`].
//!
//! | topic | modules |
//! |---|---|
//! | other kinds of calls with a guest | `streamed`, `query`, `timer`, `messages` |
//! | operators' calls without a guest | `row_edits`, `sql`, `migrate`, `staged_restore`, `erasure` |
//! | internal calls without a guest | `expiry`, `closed_sockets` |
//! | waiting calls | [`abort`] for interrupts and lost epochs, `parking` |
//! | Durable Objects that commit early or call others | `partial_commit`, `event_link` |
//! | deduplication | [`earlier_attempts`] |
//! | instances | the pool of [`instances`], `residents`; `request_gate` holds back outgoing requests |
//! | writes | `history`, `large_values`, `page_patch`, `placement_guard`, and the [`query_lock`] |
//! | statistics | `failure_report`, [`commit_latency`] |

pub mod abort;
mod call;
mod closed_sockets;
pub mod commit_latency;
pub mod earlier_attempts;
mod erasure;
mod event_link;
pub mod execute;
mod expiry;
pub mod failure_report;
mod feed_rows;
mod finish;
pub mod flush;
pub mod gate;
mod history;
pub mod inline;
pub mod instances;
mod large_values;
mod messages;
mod migrate;
mod page_patch;
mod parking;
mod partial_commit;
mod placement_guard;
mod query;
pub mod query_lock;
pub mod queue;
mod reply;
mod request_gate;
pub mod residents;
mod row_edits;
pub mod sql;
mod staged_restore;
pub mod streamed;
mod timer;
mod timer_mutation;
pub mod warm_instance;
mod write;

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use shardloom_cluster::shards::state::PriorOutcome;
use shardloom_host::meter_cpu;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_threads::stages;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::task::TaskTracker;

use self::call::{CallContext, CallParts, StoredCallRecord};
pub use self::call::{FROM_HEADER, QueuedCall};
use self::commit_latency::CommitLatency;
pub use self::erasure::ROWS_DELETED_HEADER;
use self::failure_report::FailureContext;
use self::gate::{GatedReply, LogEffect, OutputGate};
pub use self::history::RESTORE_POINT_HEADER;
use self::instances::InstancePool;
use self::query_lock::ObjectLocks;
use self::queue::CallReceiver;
use self::reply::CallCompletion;
pub use self::reply::state_deleted_problem;
use self::residents::Residents;
pub use self::timer::http_target;
pub use self::warm_instance::{QUERY_TIMEOUT, WarmInstance, call_duration_max};
use super::follow_up::FollowUp;
use super::outcome::CallOutcome;
use super::records::load_meter::Usage;
use super::records::loads::LoadCounter;
use super::records::method_counts::MethodIndex;
use super::records::version_counts::{CallTracker, VersionCounters, VersionCounts};
use super::records::{CallRecorder, CallRecords};
use super::request::{Attempt, CallRequest};
use super::start_guard::StartGuard;
use super::state_handles::{StateHandle, StateHandles};
use crate::admission::KeyLimiter;
use crate::cluster::ClusterClient;
use crate::cluster::state::ShardState;
use crate::cluster::time::ClusterTime;
use crate::guests::GuestRuntime;
use crate::problem::{Code, Problem};
use crate::telemetry::metrics::Metrics;
use crate::view::{View, Workload};

/// The longest that a call waits for this node to learn the cluster time. Unresponsive members must not
/// prevent it from serving calls.
const CLUSTER_TIME_TIMEOUT: Duration = Duration::from_secs(1);

/// The services and state shared by all shard tasks of a node.
pub struct TaskContext {
    pub cluster: Arc<ClusterClient>,
    /// This node's ID, as reported to guests.
    pub node: NodeId,
    pub guests: Arc<GuestRuntime>,
    pub metrics: Arc<Metrics>,
    pub version_counts: Arc<VersionCounts>,
    pub records: Arc<CallRecords>,
    /// The tasks of guests that are streaming a response. Each stops when its caller disconnects.
    pub streams: TaskTracker,
    pub commit_latency: Arc<CommitLatency>,
    /// Decides whether a forwarded attempt may still start.
    pub start_guard: Arc<StartGuard>,
    /// The pool of instances for object-scope calls.
    pub instances: InstancePool<WarmInstance>,
    /// The instances of resident objects.
    pub residents: Residents<WarmInstance, StateHandle>,
    /// The locks that order each object's queries and writes.
    pub object_locks: ObjectLocks,
    pub follow_up: FollowUp,
    /// The clock for timers.
    pub time: Arc<ClusterTime>,
    /// Call counts for keys that have limits.
    pub limiter: Arc<KeyLimiter>,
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
    queue: CallReceiver,
    /// Counts the current call against `busy_objects_max`.
    busy_permit: Option<OwnedSemaphorePermit>,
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
        load: Arc<LoadCounter>,
        states: Arc<StateHandles>,
        queue: CallReceiver,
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
            queue,
            busy_permit: None,
            counts,
            reply_bytes: 0,
            failure_context,
        }
    }

    /// Runs calls until the queue is closed and every result has been released.
    async fn run(mut self) {
        // Calls borrow this reference, so that none has to touch the shared reference count.
        let services = Arc::clone(&self.context);
        let mut open = true;
        while open || !self.gate.is_empty() {
            let finished_count = tokio::select! {
                call = self.queue.recv(), if open && self.gate.has_capacity() => match call {
                    Some(call) => {
                        if self.queue.is_empty() {
                            stages::yield_if_busy().await;
                        }
                        // Boxed, because most tasks are idle, and recently freed memory is still in the CPU
                        // cache.
                        Box::pin(self.process(&services, call)).await
                    }
                    None => {
                        open = false;
                        0
                    }
                },
                finished_count = self.gate.progress() => finished_count,
            };
            (self.on_finished)(finished_count);
        }
    }

    /// Runs one call, and returns the number of calls that finished in the meantime.
    async fn process(&mut self, services: &TaskContext, call: QueuedCall) -> usize {
        if call.is_interrupt {
            self.queue.interrupts().remove();
        }
        let (busy_permit, mut finished_count) = self.acquire_busy_permit(&call).await;
        self.load.record_dequeue();
        self.context.metrics.queue_depth.dec();
        if !call.is_interrupt && self.queue.interrupts().is_any() {
            // The router queues the call again, behind the interrupt.
            drop(call.permit);
            let _ = call.reply.send(CallOutcome::NotRun);
            return finished_count + 1;
        }
        self.busy_permit = busy_permit;
        if self.warm.is_none() {
            finished_count += self.wait_until_ready(&call).await;
        }
        if let Some(input) = call.cancel_handle.start() {
            finished_count += self.run_call(services, call, &input).await;
        } else {
            finished_count += 1;
        }
        self.busy_permit = None;
        finished_count
    }

    /// Waits until another object may run, or until an interrupt overtakes the call. Also returns the number
    /// of earlier calls that finished in the meantime.
    async fn acquire_busy_permit(&mut self, call: &QueuedCall) -> (Option<OwnedSemaphorePermit>, usize) {
        let (instances, name) = (&self.context.instances, &call.workload.name);
        match call.workload.spec.state_scope {
            // A cancelled call must not delay those behind it.
            _ if !call.cancel_handle.is_queued() => (None, 0),
            _ if let Some(query) = &call.query => {
                self.gate.release_while(pin!(instances.acquire_for_query(name, query.tier))).await
            }
            _ if call.is_interrupt => {
                self.gate.release_while(pin!(instances.acquire_for_interrupt(name))).await
            }
            StateScope::Object if !call.is_enqueue => {
                let permit = async {
                    tokio::select! {
                        biased;
                        permit = instances.acquire(name) => permit,
                        () = self.queue.interrupts().wait() => None,
                    }
                };
                self.gate.release_while(pin!(permit)).await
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
        let (cluster, shard, epoch) = (&self.context.cluster, self.shard, call.permit.epoch());
        let needs_guest = !call.is_enqueue;
        let ready = async {
            if needs_guest {
                let has_moved = |view: &View| view.map.epoch(shard) > epoch;
                tokio::select! {
                    biased;
                    // The call itself reports any error when it loads the component.
                    _ = guests.handler(&component) => {}
                    // The next owner may have compiled it already.
                    () = async { Box::pin(cluster.wait_for(has_moved)).await } => {}
                }
            }
            if !time.is_known() {
                // This happens only in the first milliseconds after startup. Guests need the time to set
                // timers.
                let _ = tokio::time::timeout(CLUSTER_TIME_TIMEOUT, time.wait_until_known()).await;
            }
        };
        self.gate.release_while(pin!(ready)).await.1
    }

    /// Runs a call that can no longer be cancelled, and returns the number of calls that finished.
    async fn run_call(&mut self, services: &TaskContext, call: QueuedCall, input: &CallRequest) -> usize {
        let _ = call.request.set(Arc::clone(&input.request));
        let is_served = call.permit.may_reply();
        let started_at = Instant::now();
        // Take the view after checking the lease, because an older view may have outdated permissions.
        let view = self.context.cluster.view();
        let preparation = match is_served && call.may_start(&self.context.start_guard, started_at) {
            true => self
                .current_version(&call, &view)
                .and_then(|workload| Ok((workload, self.open_state(&call, &view)?))),
            false => Err(CallOutcome::NotRun),
        };
        let (workload, (handle, abandoned_count)) = match preparation {
            Ok(preparation) => preparation,
            Err(outcome) => {
                drop(call.permit);
                let _ = call.reply.send(outcome);
                return 1;
            }
        };
        if self.would_miss_deadline(&call, started_at) {
            let message =
                "commit latency exceeds the call's remaining time: retry later, or raise the timeout";
            let problem = Problem::new(Code::Overloaded, message).with_epoch(call.permit.epoch());
            drop(call.permit);
            let _ = call.reply.send(CallOutcome::Failed(problem));
            return abandoned_count + 1;
        }
        if let Some(Err(problem)) = input.in_flight.as_ref().map(|permit| permit.start(self.reply_bytes))
            && self.is_new(&call)
        {
            let problem = problem.with_epoch(call.permit.epoch());
            drop(call.permit);
            let _ = call.reply.send(CallOutcome::Failed(problem));
            return abandoned_count + 1;
        }
        let recorder = CallRecorder::new(&self.context.records, &workload, &input.request, &input.operation);
        let mut tracker = self.track_call(&workload, recorder, started_at);
        let (parts, stored) = (CallParts::default(), OnceLock::new());
        let cx = CallContext {
            services,
            call: &call,
            input,
            workload: &workload,
            handle: &handle,
            applied: view.applied,
            parts,
            stored,
        };
        let mut gate = std::mem::take(&mut self.gate);
        let (mut cpu, damaged_reads) = (Duration::ZERO, handle.state.damaged_reads());
        let (mut completion, mut released_count) =
            gate.release_while(pin!(meter_cpu(pin!(self.execute(&cx, &view)), |used| cpu += used))).await;
        if handle.state.damaged_reads() != damaged_reads {
            completion.retry_after_damage();
        }
        cx.account_for_parts(&mut completion);
        let CallCompletion { mut outcome, log_effect, upto } = completion;
        self.record_load(&cx, log_effect, cpu);
        if log_effect == LogEffect::Appended && cx.may_have_unfinished_writes() {
            let mut steps = Box::pin(cx.finish_writes(&mut outcome));
            let (has_erased, finished_count) = gate.release_while(steps.as_mut()).await;
            released_count += finished_count;
            if has_erased {
                tracker.recorder.record_erasure(&input.request.key);
                self.load.forget(&workload.name, &input.request.key);
            }
        }
        cx.report_restore_point(&mut outcome);
        self.gate = gate;
        if let CallOutcome::Ran { answer, .. } = &outcome {
            self.reply_bytes = answer.as_ref().map_or(0, |reply| reply.body.len());
        }
        let gated_at = Instant::now();
        if workload.spec.state_scope == StateScope::Object {
            self.return_instance(&cx, upto);
        }
        match cx.stored.into_inner() {
            Some(StoredCallRecord { method, trace }) => {
                tracker.method = method;
                if let Some((span, _)) = trace.map(|trace| *trace) {
                    tracker.recorder.set_span(span);
                }
            }
            None => tracker.method = tracker.counts.methods.find(&input.request.method),
        }
        tracker.failure = self.take_failure_report(&workload, input, &outcome, gated_at >= call.deadline);
        tracker.recorder.record_phases(
            call.queued_at,
            tracker.started_at,
            call.guest_finished_at.get().copied(),
            gated_at,
        );
        let gated_reply = GatedReply {
            permit: call.permit,
            outcome,
            reply: call.reply,
            log_effect,
            position: upto,
            tracker,
            gated_at,
        };
        abandoned_count + released_count + self.gate.push(gated_reply)
    }

    /// Adds a call to the shard's load. Internal and operators' work adds only its CPU time.
    fn record_load(&self, cx: &CallContext<'_>, log_effect: LogEffect, cpu: Duration) {
        let (key, usage) = match cx.input.operation.is_application_call() {
            true => (Some(cx.key()), Usage::call(log_effect == LogEffect::Appended, cpu)),
            false => (None, Usage::cpu(cpu)),
        };
        self.load.record(&cx.workload.name, key, usage);
    }

    /// Returns whether a call that starts now is unlikely to commit before its deadline. A call that an
    /// earlier attempt has executed is still looked up.
    fn would_miss_deadline(&self, call: &QueuedCall, now: Instant) -> bool {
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
    fn track_call(
        &mut self,
        workload: &Workload,
        recorder: CallRecorder,
        started_at: Instant,
    ) -> CallTracker {
        let counts = match self.counts.take().filter(|counts| counts.is_for(workload)) {
            Some(counts) => counts,
            None => self.context.version_counts.for_version(workload),
        };
        self.counts = Some(Arc::clone(&counts));
        CallTracker { counts, recorder, method: MethodIndex::default(), started_at, failure: None }
    }

    /// Returns the version that runs on this shard according to the latest applied state, which may be newer
    /// than the router's. The applied state only advances, so the shard returns to an older version only
    /// through the control log.
    fn current_version(&self, call: &QueuedCall, view: &View) -> Result<Arc<Workload>, CallOutcome> {
        match view.workloads.get(&call.workload.name) {
            None if call.attempt == Attempt::First => Err(CallOutcome::NotRun),
            // The log may have the call's reply. Otherwise its writes will be rejected.
            None => Ok(Arc::clone(&call.workload)),
            Some(current)
                if !current.spec.placement().is_compatible_with(call.workload.spec.placement())
                    || view.is_relocated_since(&current.name, call.workload.activation) =>
            {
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
        let handle = self.states.open(&self.context.cluster, self.shard, epoch, name, view);
        let handle = handle.filter(|handle| handle.epoch == epoch).ok_or(CallOutcome::NotRun)?;
        // Replies that await their commit in this epoch use the same log, even if the state was deleted.
        let is_new = self.handle.as_ref().is_none_or(|before| before.epoch != epoch);
        let abandoned_count = if is_new { self.gate.switch_to(&handle.state) } else { 0 };
        self.handle = Some(Arc::clone(&handle));
        Ok((handle, abandoned_count))
    }
}
