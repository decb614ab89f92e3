//! The instance that runs a task's calls. It is recreated when the epoch or the version changes. A
//! shard-scope task keeps its instance, and an object's task borrows one for each call.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use prometheus_client::metrics::gauge::Gauge;
use shardloom_host::{
    CallError, CallOutput, Clock, HandlerInstance, HttpTarget, InstanceContext, InstanceInfo, InvocationKind,
    RecipientError, Recipients, Request, SharedLog, StateView, TimeoutKind, Write,
};
use shardloom_protocol::call::{GuestFailure, GuestReply, GuestRequest};
use shardloom_protocol::operation::Operation;
use shardloom_protocol::trailers;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;
use tokio::sync::Notify;

use super::ShardTask;
use super::call::{AuthorizedCall, CallContext, FROM_HEADER};
use super::event_link::EventLink;
use super::instances::ObservedState;
use super::request_gate::RequestGate;
use super::residents::PendingTimeouts;
use super::residents::flush_call::{FLUSH_TIMEOUT, is_flush};
use super::residents::last_call::{LastCall, Timeouts};
use crate::calls::failure_codes;
use crate::calls::other_objects::GuestEgress;
use crate::calls::outcome::{self, Waiter};
use crate::calls::state_handles::StateHandle;
use crate::cluster::state::ShardWriteError;
use crate::guests;
use crate::guests::outgoing::GrantedHosts;
use crate::problem::{Code, Problem};
use crate::view::{Workload, WorkloadRevision};

/// An instance that is retained for the next call.
#[derive(Debug)]
pub struct WarmInstance {
    pub(super) instance: HandlerInstance,
    pub(super) epoch: Epoch,
    pub(super) revision: WorkloadRevision,
    /// Set if the workload may send HTTP requests.
    requests: Option<Arc<RequestGate>>,
    /// Set if the instance is a Durable Object's own, except while it runs a call.
    link: Option<EventLink>,
    tenancy: Tenancy,
    /// Whether the guest's failures have [codes](failure_codes).
    has_failure_codes: bool,
    last_call: LastCall,
    /// The timeouts as of the last call that committed.
    timeouts: Timeouts,
    _gauge_guard: InstanceGaugeGuard,
}

/// The objects that an instance serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tenancy {
    Pooled,
    /// It was created for one resident object.
    Resident,
    /// It has left the pool for one object, at the guest's request, and is then treated like a resident one.
    Promoted,
}

/// Counts an instance in a gauge until drop.
#[derive(Debug)]
pub(crate) struct InstanceGaugeGuard(Gauge);

impl InstanceGaugeGuard {
    pub(crate) fn new(instances: &Gauge) -> InstanceGaugeGuard {
        instances.inc();
        InstanceGaugeGuard(instances.clone())
    }
}

impl Drop for InstanceGaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl WarmInstance {
    /// Runs one call.
    pub(super) async fn call(
        self,
        request: Request,
        deadline: Instant,
        state: Arc<dyn StateView>,
    ) -> (WarmInstance, CallOutput) {
        let (instance, mut output) = self.instance.call_owned(request, deadline, state).await;
        if self.has_failure_codes {
            output.result = output.result.map_err(failure_codes::decode_exception);
        }
        let last_call = match self.tenancy {
            Tenancy::Pooled => LastCall::Completed(Timeouts::None),
            tenancy => match LastCall::take_from(&mut output, &instance, self.has_failure_codes) {
                // Like a pooled instance, the guest itself drops what depends on the discarded writes.
                LastCall::Discarded if tenancy == Tenancy::Promoted => LastCall::Completed(Timeouts::None),
                last_call => last_call,
            },
        };
        (WarmInstance { instance, last_call, ..self }, output)
    }

    /// Accepts or undoes the last call's changes to the memory. Returns false if the memory may still depend
    /// on writes that were not logged.
    fn settle_memory(&mut self, is_written: bool) -> bool {
        match (self.last_call, is_written) {
            (LastCall::Completed(timeouts), true) => {
                self.timeouts = timeouts;
                self.instance.commit_memory(timeouts == Timeouts::Checkpointed);
                true
            }
            (LastCall::Rejected, true) => true,
            (LastCall::Erased, true) => false,
            _ => self.instance.roll_back_memory(),
        }
    }

    /// Returns whether a write fence has stopped a request of the last call. The call then fails, whatever
    /// the guest made of that error.
    pub(super) fn was_fenced(&self) -> bool {
        self.requests.as_ref().is_some_and(|requests| requests.was_fenced())
    }

    /// Keeps a client from retrying a fenced call that has had an effect on another host.
    pub(super) fn refine_fence_error(&self, error: ShardWriteError) -> ShardWriteError {
        let has_had_effect = self.requests.as_ref().is_some_and(|requests| requests.has_had_effect());
        match error {
            ShardWriteError::Fenced if has_had_effect => ShardWriteError::FencedAfterRequest,
            error => error,
        }
    }

    /// Holds the call's HTTP requests until the writes that it can read are committed, and adds them to its
    /// trace.
    pub(super) fn gate_requests(&self, cx: &CallContext<'_>) {
        if let Some(requests) = &self.requests {
            let tracer = cx.trace().and_then(|parent| cx.services.records.traces.request_tracer(parent));
            requests.close_until(cx.handle.state.committed(), cx.handle.state.last_write_position(), tracer);
        }
    }
}

/// The header that tells a guest that its memory may cache the state of the call's object.
const RESIDENT_HEADER: &str = "shardloom-resident";

/// The header with which a timer's reply asks to keep its instance for the object. The calls on that instance
/// then have it too.
const PROMOTED_HEADER: &str = "shardloom-promoted";

/// The header that tells a class to return an uncaught exception instead of exiting, because its memory is
/// restored or dropped if the call fails.
const CHECKPOINT_HEADER: &str = "shardloom-checkpoint";

/// How long before the caller's deadline a running call is aborted, but at most a tenth of the remaining
/// time.
const REPLY_MARGIN: Duration = Duration::from_millis(100);

/// Maximum time that a call waits for a thread or for remote hosts, in addition to its compute time. A longer
/// timeout of the workload extends it.
const CALL_WAIT_TIME_MAX: Duration = Duration::from_secs(59);

/// The time limit of a query, which blocks its object's writes while it runs.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the longest time that one call may occupy its shard. The caller's deadline is ignored here,
/// because an impatient caller would otherwise discard the guest's memory for everyone.
pub fn call_duration_max(workload: &Workload) -> Duration {
    let compute_time = Duration::from_millis(guests::limits(&workload.spec.limits).deadline_ms.into());
    (compute_time + CALL_WAIT_TIME_MAX).max(workload.spec.wait_max())
}

/// A guest's reply or failure, or the error that prevented one.
pub(super) type GuestResult = Result<Result<GuestReply, GuestFailure>, Problem>;

/// The result of running a guest.
pub(super) struct GuestRun {
    pub(super) warm: WarmInstance,
    pub(super) answer: GuestResult,
    pub(super) writes: Vec<Write>,
}

impl ShardTask {
    /// Runs a request on an instance. Returns `None` if the call is [aborted](super::abort).
    pub(super) async fn invoke(
        &mut self,
        cx: &AuthorizedCall<'_>,
        mut warm: WarmInstance,
        mut request: Request,
        view: Arc<dyn StateView>,
    ) -> Option<GuestRun> {
        let (workload, started) = (cx.workload, Instant::now());
        let mut deadline = started + call_duration_max(workload);
        let caller_deadline = cx.call.deadline - REPLY_MARGIN.min((cx.call.deadline - started) / 10);
        let is_query = cx.call.query.is_some() && !workload.spec.read_only.contains(&request.method);
        if is_query {
            deadline = deadline.min(started + QUERY_TIMEOUT);
        }
        if is_flush(&cx.input.operation) {
            deadline = deadline.min(started + FLUSH_TIMEOUT);
        }
        // A single-use instance can stop at the caller's deadline, so the caller learns the outcome of its
        // writes.
        let uses_caller_deadline = !workload.reuses_instances() && caller_deadline < deadline;
        if uses_caller_deadline {
            deadline = caller_deadline;
        }
        let waiter = match cx.input.operation {
            _ if is_query => Waiter::Query,
            Operation::Call if request.http.is_some() => Waiter::HttpClient,
            _ => Waiter::Other,
        };
        translate_sender(&cx.run, &mut request);
        match warm.tenancy {
            Tenancy::Pooled => {}
            Tenancy::Resident => request.headers.push((RESIDENT_HEADER.to_owned(), true.to_string())),
            Tenancy::Promoted => request.headers.push((PROMOTED_HEADER.to_owned(), true.to_string())),
        }
        if warm.timeouts == Timeouts::Checkpointed && warm.has_failure_codes {
            request.headers.push((CHECKPOINT_HEADER.to_owned(), true.to_string()));
        }
        warm.gate_requests(cx);
        let (requests, mut link, notify) = (warm.requests.clone(), warm.link.take(), Notify::new());
        let has_called = link.is_some().then_some(&notify);
        let (call_result, commit_error) = {
            let (interrupts, busy_permit) = (self.queue.interrupts(), &mut self.busy_permit);
            let call = pin!(warm.call(request, deadline, view));
            let event = pin!(async {
                tokio::select! {
                    biased;
                    call_result = call => Some(call_result),
                    // Boxed on first use, because most calls finish without waiting.
                    () = async { Box::pin(cx.must_abort(interrupts)).await } => None,
                    never = async { Box::pin(cx.park(requests.as_deref(), has_called, busy_permit)).await } => {
                        match never {}
                    }
                }
            });
            match &mut link {
                Some(link) => link.serve(cx, &notify, event).await,
                None => (event.await, None),
            }
        };
        let (mut warm, CallOutput { result, writes }) = call_result?;
        warm.link = link;
        if let Some(error) = commit_error {
            let problem = cx.write_problem(warm.refine_fence_error(error))?;
            return Some(GuestRun { warm, answer: Err(problem), writes: Vec::new() });
        }
        if warm.last_call.leaves_timeouts() && !cx.may_leave_timeouts() {
            return None;
        }
        if matches!(cx.input.operation, Operation::Timer(_))
            && (warm.tenancy, workload.spec.state_scope) == (Tenancy::Pooled, StateScope::Object)
            && let Ok(reply) = &result
            && reply.headers.iter().any(|(name, _)| name == PROMOTED_HEADER)
        {
            cx.handle.has_promotions.store(true, Ordering::Relaxed);
            warm.tenancy = Tenancy::Promoted;
        }
        let has_timed_out = matches!(result, Err(CallError::Timeout(TimeoutKind::Deadline)));
        let answer =
            self.classify_result(workload, result, || warm.instance.error_tail()).map_err(|problem| {
                if !has_timed_out {
                    return problem;
                }
                let problem = outcome::explain_timeout(problem, deadline - started, waiter);
                if uses_caller_deadline { outcome::to_deadline_exceeded(problem) } else { problem }
            });
        let answer = match answer {
            Ok(Err(failure)) if warm.has_failure_codes => Ok(Err(failure_codes::decode(failure))),
            answer => answer,
        };
        Some(GuestRun { warm, answer, writes })
    }

    /// Retains a call's instance for the next call, if it is reusable.
    pub(super) fn retain_instance(&mut self, workload: &Workload, mut warm: WarmInstance, is_written: bool) {
        warm.instance.release_buffers();
        // Otherwise the guest's memory may depend on discarded writes, or must not be exposed to the next
        // caller.
        let is_reusable =
            !warm.instance.is_dead() && warm.settle_memory(is_written) && workload.reuses_instances();
        let needs_recycling = is_reusable && warm.instance.needs_recycling();
        if needs_recycling {
            self.context.metrics.instances_recycled.inc();
        }
        let awaits_flush = warm.timeouts != Timeouts::None;
        self.warm = (is_reusable && (!needs_recycling || awaits_flush)).then_some(warm);
    }

    /// Takes an instance of this epoch and revision, or creates one.
    pub(super) async fn acquire_instance(
        &mut self,
        cx: &AuthorizedCall<'_>,
    ) -> Result<WarmInstance, Problem> {
        let (workload, handle, is_resident) = (&cx.run, cx.handle, cx.is_resident());
        if let Some(counts) = self.counts.as_ref().filter(|counts| !counts.methods.is_declared()) {
            let methods = Box::pin(self.context.guests.class_methods(&workload.spec)).await;
            let methods = methods.ok().flatten().unwrap_or_default();
            counts.methods.declare(&self.context.metrics.methods, &workload.name, &methods);
        }
        if !workload.secrets.by_name.is_empty() {
            self.context.guests.secrets().ensure_values(&workload.name, &workload.secrets).await?;
        }
        let cached_instance = match workload.spec.state_scope {
            StateScope::Shard => self.warm.take(),
            StateScope::Object if is_resident => {
                self.context.residents.take(&workload.name, cx.key(), &cx.residency())
            }
            StateScope::Object => self.take_promoted(cx).or_else(|| self.borrow_instance(workload, handle)),
        };
        let is_reusable =
            |warm: &WarmInstance| warm.epoch == handle.epoch && warm.revision == workload.revision();
        if let Some(warm) = cached_instance.filter(is_reusable) {
            return Ok(warm);
        }
        let handler = self.context.guests.handler(&workload.spec.component).await.map_err(|error| {
            let (node, name) = (self.context.node, &workload.name);
            let detail = format!("the shard's owner, node {node}, cannot run {name}: {error}");
            Problem::new(Code::ShardUnavailable, detail)
        })?;
        // The compiled code can run even if the component's file is lost.
        let has_durable_objects = workload.spec.has_durable_objects();
        let has_failure_codes =
            has_durable_objects || self.context.guests.is_class(&workload.spec).await.unwrap_or(false);
        let limits = guests::limits(&workload.spec.limits);
        let mut setting = self.setting(workload, handle)?;
        let requests = setting.outgoing.take().map(RequestGate::new);
        setting.outgoing = requests.clone().map(|gate| gate as _);
        let mut instance = Box::pin(HandlerInstance::instantiate(&handler, &limits, setting))
            .await
            .map_err(|error| outcome::instantiate_problem(&error))?;
        let link = (has_durable_objects && is_resident).then(|| EventLink::attach(&mut instance));
        let metrics = &self.context.metrics;
        metrics.instances_created.inc();
        let (epoch, revision, _gauge_guard) =
            (handle.epoch, workload.revision(), InstanceGaugeGuard::new(&metrics.instances));
        Ok(WarmInstance {
            instance,
            epoch,
            revision,
            requests,
            link,
            tenancy: if is_resident { Tenancy::Resident } else { Tenancy::Pooled },
            has_failure_codes,
            last_call: LastCall::Completed(Timeouts::None),
            timeouts: Timeouts::None,
            _gauge_guard,
        })
    }

    /// Returns the clock that guests read, which also determines when their timers are due.
    pub(super) fn clock(&self) -> Clock {
        self.context.time.guest_clock()
    }

    /// Returns the check for which workloads this version may send messages to.
    fn recipients(&self, workload: &Workload) -> Recipients {
        let cluster = Arc::clone(&self.context.cluster);
        let (name, grants) = (workload.name.clone(), workload.spec.grants.clone());
        Recipients::new(move |to| {
            let view = cluster.view();
            if to != name && !grants.iter().any(|grant| grant.allows_messages(to)) {
                let detail = format!(
                    "{name} is not allowed to send messages to {to:?}: check the name, or deploy it with --grant call:{to}"
                );
                return Err(RecipientError::NotGranted(detail));
            }
            if view.workloads.get(to).is_some_and(|target| target.spec.is_gateway()) {
                return Err(RecipientError::NotGranted(format!("{to} is a gateway, and has no objects")));
            }
            if !view.workloads.contains_key(to) {
                return Err(RecipientError::NotDeployed(format!("workload {to:?} not found")));
            }
            Ok(view.applied)
        })
    }

    /// Returns the instance settings for this version on this shard.
    fn setting(&self, workload: &Workload, handle: &StateHandle) -> Result<InstanceContext, Problem> {
        handle.setting(workload.revision(), || self.create_setting(workload, handle))
    }

    fn create_setting(&self, workload: &Workload, handle: &StateHandle) -> Result<InstanceContext, Problem> {
        let (spec, context, guests) = (&workload.spec, &self.context, &self.context.guests);
        let view = context.cluster.view();
        let no_pool = || Problem::new(Code::Internal, format!("shard {} is in no pool", self.shard));
        let (pool_name, pool) = view.pools.of_shard(self.shard).ok_or_else(no_pool)?;
        Ok(InstanceContext {
            info: InstanceInfo {
                shard: ShardId(pool.index_of(self.shard).ok_or_else(no_pool)?),
                shard_count: spec.pools.shard_count(pool_name, pool),
                epoch: handle.epoch,
                node: context.node,
                workload: Arc::from(workload.name.as_str()),
                version: workload.version,
                placement: guests.placement(Some(self.shard)),
            },
            config: Arc::new(guests.secrets().overlay(
                spec.config.clone(),
                &workload.name,
                &workload.secrets,
            )?),
            log: SharedLog::new(
                guests.lines().sink(&workload.name, Some(self.shard)),
                &guests::limits(&spec.limits),
            ),
            outgoing: GrantedHosts::from_grants(&workload.name, spec, &context.cluster, guests.outgoing()),
            clock: self.clock(),
            recipients: self.recipients(workload).with_links(&spec.links),
            gateway: Some(Arc::new(GuestEgress {
                cluster: Arc::clone(&context.cluster),
                queries: Arc::clone(&context.follow_up.queries),
                subscriptions: Arc::clone(&context.follow_up.subscriptions),
                grants: spec.grants.to_vec(),
            })),
            spans: context.records.span_sink(),
            is_stateless: false,
        })
    }

    /// Takes the object's promoted instance. Every call that can write must run on it, or drop it.
    fn take_promoted(&self, cx: &AuthorizedCall<'_>) -> Option<WarmInstance> {
        if cx.call.query.is_some() || !cx.handle.has_promotions.load(Ordering::Relaxed) {
            return None;
        }
        self.context.residents.take(&cx.workload.name, cx.key(), &cx.residency())
    }

    /// Borrows a pooled instance, which may have run for other objects on any shard.
    fn borrow_instance(&self, workload: &Workload, handle: &StateHandle) -> Option<WarmInstance> {
        let shard_epoch = ShardEpoch { shard: self.shard, epoch: handle.epoch };
        let mut warm = self.context.instances.take(&workload.name, workload.revision(), shard_epoch)?;
        let setting = self.setting(workload, handle).ok()?;
        warm.instance.reassign(setting.info, setting.log);
        warm.epoch = handle.epoch;
        Some(warm)
    }

    /// Stores the instance for a later call. Its last call saw the shard's log up to `position`.
    pub(super) fn return_instance(&mut self, cx: &CallContext<'_>, position: Position) {
        let Some(warm) = self.warm.take() else { return };
        let CallContext { workload, handle, .. } = cx;
        if warm.tenancy != Tenancy::Pooled {
            return self.return_resident(cx, warm);
        }
        let observed_state = ObservedState {
            shard_epoch: ShardEpoch { shard: self.shard, epoch: handle.epoch },
            last_seen_position: position,
            committed: handle.state.committed(),
        };
        self.context.instances.put(&workload.name, warm.revision, warm, observed_state);
    }

    fn return_resident(&self, cx: &CallContext<'_>, warm: WarmInstance) {
        let (name, permit) = (&cx.workload.name, &cx.call.permit);
        // After a discard, the restored memory lacks the writes that the call has kept.
        let is_evicted = warm.last_call == LastCall::Discarded || warm.instance.needs_recycling();
        let hold = permit.flush_hold().filter(|_| warm.timeouts != Timeouts::None);
        let timeouts = hold.map(|hold| PendingTimeouts { _hold: hold.clone(), is_evicted });
        let evicted_count = self.context.residents.put(name, cx.key(), warm, cx.residency(), timeouts);
        self.context.metrics.instances_evicted.inc_by(evicted_count as u64);
        // A change may have closed the workload while the call was running.
        if hold.is_some() && (is_evicted || !permit.hold_for_flush(name)) {
            self.context.cluster.flush_holds().request_flush();
        }
    }
}

/// Replaces the full name of a message's or query's sender with the name that the guest's code uses.
fn translate_sender(workload: &Workload, request: &mut Request) {
    let names = workload.names();
    if names.translates()
        && let Some((_, sender)) = request.headers.iter_mut().find(|(name, _)| name == FROM_HEADER)
        && let Some(translated) = names.translate_sender(sender)
    {
        *sender = translated;
    }
}

/// Converts a request to the host's type.
pub fn to_host_request(request: &GuestRequest) -> Request {
    let mut headers = request.headers.clone();
    let trailers = trailers::take_trailers(&mut headers);
    Request {
        key: request.key.clone(),
        method: request.method.clone(),
        headers,
        body: request.body.to_vec(),
        trailers,
        http: request.http.as_ref().map(|target| HttpTarget {
            tls: target.tls,
            authority: target.authority.clone(),
            path_and_query: target.path_and_query.clone(),
        }),
        // Anyone may send a preflight request.
        purpose: if request.is_preflight() { InvocationKind::Preflight } else { InvocationKind::Call },
        new_socket: None,
    }
}
