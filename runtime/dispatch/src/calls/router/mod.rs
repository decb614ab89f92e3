//! The router: finds a call's shard, and executes the decisions of the pure routing core until the call has a
//! result. After a handover or a lost reply, it retries the call under the same ID.
//!
//! | the shard is | the call is handled by |
//! |---|---|
//! | served here | `dispatch` in this file, which queues it on a shard task |
//! | served elsewhere | `forward` and `from_peer`, through [`relays`] if the owner is unreachable |
//! | not served | `wait` |
//!
//! [`streams`] forwards calls with streamed bodies. `peer_clocks` converts deadlines to the owner's clock,
//! using the readings that `clock_polling` requests.

mod clock_polling;
mod forward;
mod from_peer;
mod peer_clocks;
pub mod relays;
mod shedding;
mod wait;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use shardloom_cluster::clock;
use shardloom_cluster::shards::serving::CallPermit;
use shardloom_protocol::call::Executed;
use shardloom_protocol::credentials::Credentials;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::peer::ComponentRole;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::requests::attempts::{Attempts, StartLimit};
use shardloom_sharding::route::{HopState, Route, RouteRejection, route};
use shardloom_sharding::tasks::TaskName;
use shardloom_threads::stages;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;

use self::forward::BulkCallLimiter;
pub use self::forward::streams;
use self::relays::Relays;
use self::wait::{RECHECK_INTERVAL, REJECTED_RETRY_DELAY, rejection_problem};
use super::cancel_handle::CancelHandle;
use super::follow_up::FollowUp;
use super::in_flight::InFlightLimiter;
use super::lookup::{ShardLookupError, check_not_gateway, lookup_workload, shard_of};
use super::object_key;
use super::outcome::{CallLocation, CallOutcome, CallResponse};
use super::records::CallRecords;
use super::records::failed_functions::FailedFunctions;
use super::records::failures::FailureLog;
use super::records::version_counts::VersionCounts;
use super::request::{Attempt, CallRequest, OpenRequest, RequestIds};
use super::slots::{ShardSlots, TaskStart};
use super::start_guard::StartGuard;
use super::state_handles::StateHandle;
use super::task::instances::InstancePool;
use super::task::query_lock::QueryTier;
use super::task::residents::{Residents, flush_call};
use super::task::{QueuedCall, TaskContext, state_deleted_problem};
use crate::access::Identity;
use crate::admission::KeyLimiter;
use crate::cluster::ClusterClient;
use crate::cluster::time::ClusterTime;
use crate::config::limits::Limits;
use crate::guests::GuestRuntime;
use crate::guests::load_results::LoadStatus;
use crate::problem::{Code, Problem};
use crate::telemetry::metrics::Metrics;
use crate::view::{View, Workload};

/// How long an owner waits to learn of a newer epoch or activation that the sender already knows. A longer
/// delay indicates a fault, and the sender can route the call again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// A queued call is cancelled this long before its deadline, so that the forwarding node learns in time that
/// it did not run.
const CANCEL_MARGIN: Duration = Duration::from_millis(100);

/// Routes each call to its shard's owner and returns the result.
pub struct CallRouter {
    cluster: Arc<ClusterClient>,
    guests: Arc<GuestRuntime>,
    metrics: Arc<Metrics>,
    limits: Limits,
    /// The clock for timers.
    pub time: Arc<ClusterTime>,
    pub follow_up: FollowUp,

    // Admission.
    ids: Arc<RequestIds>,
    /// The calls in flight on this node, including those from peers.
    pub in_flight: InFlightLimiter,
    /// Call counts for keys that have limits.
    pub limiter: Arc<KeyLimiter>,
    /// Decides whether attempts that peers have forwarded may still start.
    pub start_guard: Arc<StartGuard>,

    // Local shards.
    /// Created on the first call, when this node's ID is known.
    slots: OnceLock<Arc<ShardSlots>>,
    tasks: TaskTracker,

    // Forwarding.
    /// Tracks the owners that must be reached through another node.
    pub relays: Relays,
    /// Limits concurrent forwarded calls with large bodies.
    bulk_limiter: BulkCallLimiter,
    /// The tasks that forward streamed bodies to other nodes and back.
    stream_tasks: TaskTracker,

    // Statistics.
    pub records: Arc<CallRecords>,
    pub version_counts: Arc<VersionCounts>,
    /// Shard functions that have failed here.
    pub failed_functions: FailedFunctions,
}

/// The router's state for one call while it looks for the shard's owner.
#[derive(Debug)]
struct RouteState {
    call: CallRequest,
    /// The key's shard once it is known, with the workload activation that it was computed for.
    shard: Option<(u64, ShardId)>,
    /// The workload's activation when the call was received.
    activation: Option<u64>,
    /// The hop count and the newest epoch seen so far.
    hop_state: HopState,
    /// Wakes a waiting call. It exists from the first wait on, so that no change between deciding and waiting
    /// is missed.
    changed: Option<watch::Receiver<u64>>,
    /// Whether the call has had to wait, for the metrics.
    has_waited: bool,
    /// Whether an earlier attempt started and was rolled back.
    was_aborted: bool,
    /// Whether an earlier attempt may have been executed.
    attempt: Attempt,
    /// The attempts that may have run, or may still start.
    attempts: Attempts,
    /// The owner as it reported itself. Its epoch may be newer than this node's view.
    reported_owner: Option<ShardOwner>,
    /// Keeps open the ID that replaced the call's original one.
    renewed_id: Option<OpenRequest>,
}

/// The destination of a call.
#[derive(Debug, Clone, Copy)]
struct ShardOwner {
    shard: ShardId,
    node: NodeId,
    /// The epoch in which the node owns the shard.
    epoch: Epoch,
}

/// The result of one routing attempt.
#[derive(Debug)]
pub enum RouteStep {
    /// The call has its result.
    Done(Result<CallResponse, Problem>),
    /// The call did not run. Route it again.
    Retry,
    /// The call did not run, and would not run now. Route it again after a change or a short delay.
    RetryLater,
    /// The call started and was rolled back. Route it again as for [`RouteStep::RetryLater`].
    RetryAborted,
    /// The call may have run on an owner that lost the shard or is unreachable. The shard's log has the
    /// outcome under the request ID (rule 26). Route it again as for [`RouteStep::RetryLater`].
    RetryInDoubt,
}

/// The next action for a call: a [`Route`] that includes the permit to dispatch.
enum RouteAction {
    Dispatch(CallPermit),
    Forward(ShardOwner),
    Wait,
    Reject(RouteRejection),
}

impl CallRouter {
    pub fn new(
        cluster: Arc<ClusterClient>,
        guests: Arc<GuestRuntime>,
        metrics: Arc<Metrics>,
        limits: &Limits,
        tasks: TaskTracker,
    ) -> CallRouter {
        CallRouter {
            in_flight: InFlightLimiter::new(
                limits.calls_in_flight_max,
                limits.calls_in_flight_bytes_max,
                [metrics.calls_in_flight.clone(), metrics.bytes_in_flight.clone()],
            ),
            failed_functions: FailedFunctions::default(),
            version_counts: Arc::new(VersionCounts::new(Arc::clone(&metrics.methods))),
            records: Arc::new(CallRecords::new(FailureLog::new(
                Arc::clone(guests.lines()),
                Arc::clone(&metrics),
            ))),
            relays: Relays::default(),
            start_guard: Arc::default(),
            time: Arc::default(),
            follow_up: FollowUp::new(to_usize(limits.busy_objects_max), to_usize(limits.outgoing_requests())),
            limiter: Arc::default(),
            slots: OnceLock::new(),
            limits: limits.clone(),
            cluster,
            guests,
            metrics,
            tasks,
            stream_tasks: TaskTracker::new(),
            // The standard library seeds this from the system's random number generator.
            ids: RequestIds::new(RandomState::new().build_hasher().finish()),
            bulk_limiter: BulkCallLimiter::default(),
        }
    }

    /// Allocates the ID for a client's call. Hold the result until the client has its reply or has
    /// disconnected.
    pub fn register_call(&self) -> OpenRequest {
        self.ids.begin()
    }

    /// Returns a cluster-unique request ID for a write that is never retried.
    pub fn new_id(&self) -> u128 {
        self.register_call().id()
    }

    /// Executes a call to `workload` on its shard's owner. `key_from` is the part of the HTTP request that
    /// the key came from, if any. The guest's own failures are returned as responses, not as errors.
    pub async fn call(
        &self,
        workload: &str,
        key_from: Option<&KeyFrom>,
        call: CallRequest,
    ) -> Result<CallResponse, Problem> {
        let mut route_state = RouteState::new(call);
        let result = self.route_until_done(workload, key_from, &mut route_state).await;
        if let (Some((_, shard)), Attempt::Repeated) = (route_state.shard, route_state.attempt) {
            // The client must not get an answer while a delayed attempt could still start (rule 44).
            let may_answer = |view: &View| route_state.attempts.may_answer(AllRules, view.map.epoch(shard));
            self.cluster.view_when(may_answer, route_state.call.deadline).await;
        }
        let result = match (result, route_state.attempt) {
            // The last attempt did not run, but an earlier one may have, and no node could confirm that.
            (Err(problem), Attempt::Repeated) if problem.executed == Executed::No => {
                let detail = format!(
                    "an earlier attempt may have been executed; the last attempt failed: {}",
                    problem.detail
                );
                Err(Problem::new(Code::OwnerLost, detail).with_epoch(problem.epoch))
            }
            (result, _) => result,
        };
        // Callers can send arbitrary names, and only deployed workloads have logs.
        let is_deployed = || self.cluster.view().workloads.contains_key(workload);
        if let Some(problem) = result.as_ref().err().filter(|_| is_deployed()) {
            let shard = route_state.shard.map_or(ShardId(0), |(_, shard)| shard);
            self.records.failures.record_cluster_failure(workload, shard, &route_state.call, problem);
        }
        // The guest's HTTP requests may have been sent. The node itself repeats the other kinds of call.
        let has_run = route_state.was_aborted && matches!(route_state.call.operation, Operation::Call);
        result.map_err(|problem| match problem.executed {
            Executed::No if has_run => problem.executed(Executed::RolledBack),
            _ => problem,
        })
    }

    async fn route_until_done(
        &self,
        name: &str,
        key_from: Option<&KeyFrom>,
        route_state: &mut RouteState,
    ) -> Result<CallResponse, Problem> {
        loop {
            if let Some(problem) = route_state.consumed_body_error() {
                return Err(problem);
            }
            let view = self.view_for_workload(name).await;
            let workload = lookup_workload(&view, name)?;
            check_not_gateway(&workload)?;
            if route_state.is_deleted(&view, &workload) {
                return Err(state_deleted_problem(&view, &workload.name));
            }
            if route_state.is_outdated_delivery(&view, &workload) {
                return Err(Problem::new(Code::Resharding, "these messages were sent before a reshard"));
            }
            let current_key_from = workload.spec.http.as_ref().map(|http| &http.key_from);
            if key_from.zip(current_key_from).is_some_and(|(used, current)| used.part() != current.part()) {
                let message = "changed its --key-from while this request was in flight: retry the request";
                return Err(Problem::new(Code::Resharding, format!("{} {message}", workload.name)));
            }
            if workload.spec.state_scope == StateScope::Object
                || matches!(route_state.call.operation, Operation::Send)
            {
                object_key::check(&route_state.call.request.key)?;
            }
            let shard = self.cached_shard(&view, &workload, route_state).await?;
            if view.reshard.is_some() && route_state.waits_for_reshard(&view, &workload) {
                self.wait_for_reshard(&view, &workload, route_state).await?;
                route_state.renew_id(&self.ids);
                continue;
            }
            let step = match self.next_action(&view, shard, route_state.hop_state) {
                RouteAction::Dispatch(permit) => {
                    let slots = self.slots(&view);
                    dispatch(slots, shard, permit, &workload, &route_state.call, route_state.attempt, None)
                        .await
                }
                RouteAction::Forward(owner) => {
                    self.forward(route_state.latest_owner(owner), &workload, route_state).await
                }
                RouteAction::Wait => {
                    self.wait(&view, shard, route_state, RECHECK_INTERVAL).await?;
                    RouteStep::Retry
                }
                RouteAction::Reject(rejection) => RouteStep::Done(Err(
                    rejection_problem(rejection, shard).with_epoch(view.map.epoch(shard))
                )),
            };
            match step {
                RouteStep::Done(result) => return result,
                RouteStep::Retry => {}
                RouteStep::RetryLater => self.wait(&view, shard, route_state, REJECTED_RETRY_DELAY).await?,
                RouteStep::RetryAborted => {
                    route_state.was_aborted = true;
                    self.wait(&view, shard, route_state, REJECTED_RETRY_DELAY).await?;
                }
                RouteStep::RetryInDoubt => {
                    route_state.attempt = route_state.call.next_attempt();
                    if route_state.attempt == Attempt::Repeated {
                        route_state.attempts.retry();
                    }
                    self.wait(&view, shard, route_state, REJECTED_RETRY_DELAY).await?;
                }
            }
            route_state.renew_id(&self.ids);
        }
    }

    /// Runs a call that this node originated, if it serves the shard.
    pub async fn run_local(&self, shard: ShardId, workload: &Arc<Workload>, call: &CallRequest) -> RouteStep {
        let view = self.cluster.view();
        let Ok(permit) = self.cluster.enter(shard) else { return RouteStep::RetryLater };
        dispatch(self.slots(&view), shard, permit, workload, call, Attempt::First, None).await
    }

    fn next_action(&self, view: &View, shard: ShardId, hop_state: HopState) -> RouteAction {
        // Requesting a permit is the only way to know whether the shard is served here right now.
        let permit = match view.map.owner(shard) {
            Some(owner) if owner == view.this_node => self.cluster.enter(shard).ok(),
            _ => None,
        };
        match route(&view.shard(shard, permit.as_ref().map(CallPermit::epoch)), hop_state) {
            Route::Dispatch { .. } => permit.map_or(RouteAction::Wait, RouteAction::Dispatch),
            Route::Forward { node, epoch } => RouteAction::Forward(ShardOwner { shard, node, epoch }),
            Route::Wait => RouteAction::Wait,
            Route::Reject(rejection) => RouteAction::Reject(rejection),
        }
    }

    /// Returns the shard of the call's key. It is computed once per activation, because a deploy may
    /// change the shard function.
    async fn cached_shard(
        &self,
        view: &View,
        workload: &Workload,
        route_state: &mut RouteState,
    ) -> Result<ShardId, Problem> {
        if let Some((activation, shard)) = route_state.shard
            && activation == workload.activation
        {
            return Ok(shard);
        }
        let shard = self.shard_for_key(view, workload, &route_state.call.request.key).await?;
        if route_state.attempt == Attempt::Repeated && route_state.shard.is_some_and(|(_, old)| old != shard)
        {
            // Only the old shard's log knows whether the earlier attempt was executed.
            let message = format!("a new layout of {} moved the key", workload.name);
            return Err(Problem::new(Code::Resharding, message));
        }
        route_state.shard = Some((workload.activation, shard));
        Ok(shard)
    }

    /// Returns the shard of a key. Fails if the shard function does.
    pub async fn shard_for_key(
        &self,
        view: &View,
        workload: &Workload,
        key: &str,
    ) -> Result<ShardId, Problem> {
        match shard_of(&self.guests, view, workload, key).await {
            Ok(shard) => Ok(shard),
            Err(ShardLookupError::NotLoaded(message)) => {
                Err(Problem::new(Code::ShardFunctionFailed, format!("{}: {message}", workload.name)))
            }
            Err(ShardLookupError::FunctionFailed(message)) => {
                Err(self.shard_function_failed(workload, key, &message))
            }
        }
    }

    /// Returns the version that a call to `key` runs, as far as this node knows. A canary has its own callers
    /// and limits. Fails if there is a canary and the key has no shard.
    pub async fn version_for(
        &self,
        view: &View,
        workload: &Arc<Workload>,
        key: &str,
    ) -> Result<Arc<Workload>, Problem> {
        match workload.canary {
            None => Ok(Arc::clone(workload)),
            Some(_) => Ok(workload.on_shard(self.shard_for_key(view, workload, key).await?)),
        }
    }

    /// Like [`CallRouter::version_for`], but looks up the workload by name.
    pub async fn version_by_name(
        &self,
        view: &View,
        name: &str,
        key: &str,
    ) -> Result<Arc<Workload>, Problem> {
        self.version_for(view, &lookup_workload(view, name)?, key).await
    }

    /// Raises an alarm for a failed shard function, and returns the error for the call.
    fn shard_function_failed(&self, workload: &Workload, key: &str, reason: &str) -> Problem {
        self.failed_functions.record(workload, key, reason);
        Problem::new(Code::ShardFunctionFailed, format!("{}: {reason}", workload.name))
    }

    /// Returns the view for a call to `workload`. A node that has just started may first have to wait until
    /// it knows what is deployed.
    pub async fn view_for_workload(&self, workload: &str) -> Arc<View> {
        let is_ready = |view: &View| view.lease_live || view.workloads.contains_key(workload);
        let view = self.cluster.view();
        if is_ready(&view) {
            return view;
        }
        self.cluster.view_when(is_ready, Instant::now() + CATCH_UP_TIMEOUT).await
    }

    fn slots(&self, view: &View) -> &ShardSlots {
        self.slots.get_or_init(|| {
            let context = TaskContext {
                cluster: Arc::clone(&self.cluster),
                node: view.this_node,
                guests: Arc::clone(&self.guests),
                metrics: Arc::clone(&self.metrics),
                version_counts: Arc::clone(&self.version_counts),
                records: Arc::clone(&self.records),
                streams: TaskTracker::new(),
                commit_latency: Arc::default(),
                start_guard: Arc::clone(&self.start_guard),
                instances: InstancePool::new(to_usize(self.limits.busy_objects_max)),
                residents: Residents::new(to_usize(self.limits.instances_max)),
                object_locks: Default::default(),
                time: Arc::clone(&self.time),
                follow_up: self.follow_up.clone(),
                limiter: Arc::clone(&self.limiter),
            };
            let tasks_max = to_usize(self.limits.instances_max);
            let queue_max = to_usize(self.limits.shard_queue_calls_max);
            let ids = Arc::clone(&self.ids);
            let tasks = self.tasks.clone();
            let slots = Arc::new(ShardSlots::new(Arc::new(context), ids, tasks_max, queue_max, tasks));
            shardloom_host::register_idle_instances(&slots);
            slots
        })
    }

    /// Returns the handle to a workload's state on a shard, if this node serves the shard.
    pub fn state_handle(&self, shard: ShardId, workload: &str) -> Option<Arc<StateHandle>> {
        let (view, epoch) = (self.cluster.view(), self.cluster.serving_epoch(shard)?);
        self.slots(&view).state_handle(shard, epoch, workload, &view)
    }

    /// Returns the shard slots, if they have been created.
    pub fn started_slots(&self) -> Option<&ShardSlots> {
        self.slots.get().map(Arc::as_ref)
    }
}

impl RouteState {
    fn new(call: CallRequest) -> RouteState {
        RouteState {
            call,
            shard: None,
            activation: None,
            hop_state: HopState { epoch: Epoch(0), hops: 0 },
            changed: None,
            has_waited: false,
            was_aborted: false,
            attempt: Attempt::First,
            attempts: Attempts::default(),
            reported_owner: None,
            renewed_id: None,
        }
    }

    /// Returns the error for a call whose bodies were consumed before its response started. This node cannot
    /// retry such a call.
    fn consumed_body_error(&self) -> Option<Problem> {
        self.call.streamed_bodies.as_ref().filter(|bodies| bodies.is_taken())?;
        Some(match self.attempt {
            Attempt::First => {
                let message = "the shard moved before the response started, or an operator changed the object. The \
                    call was rolled back: retry the request";
                Problem::new(Code::Resharding, message).executed(Executed::RolledBack)
            }
            Attempt::Repeated => {
                let message = "the shard moved or its owner became unreachable before the response started, \
                    and a streamed call is not repeated: its writes may have been committed";
                Problem::new(Code::OwnerLost, message)
            }
        })
    }

    /// Returns whether the workload's state was deleted after the call was received.
    fn is_deleted(&mut self, view: &View, workload: &Workload) -> bool {
        let first_activation = *self.activation.get_or_insert(workload.activation);
        view.erasures.last(&workload.name) > first_activation
    }

    /// A delivery that a reshard has overtaken is a duplicate, because the reshard waited for every message.
    fn is_outdated_delivery(&self, view: &View, workload: &Workload) -> bool {
        matches!(self.call.operation, Operation::Deliver(_))
            && self.activation.is_some_and(|first| view.is_relocated_since(&workload.name, first))
    }

    /// A call that may have run asks its old shard first, because only that shard's log knows the outcome.
    fn waits_for_reshard(&self, view: &View, workload: &Workload) -> bool {
        self.attempt == Attempt::First
            && view.holds_for_reshard(&workload.name, &self.call.operation, is_query(workload, &self.call))
    }

    /// Assigns a new ID to a call that has certainly not run. A shard cannot tell whether an old ID was
    /// executed if very many calls came after it.
    fn renew_id(&mut self, ids: &Arc<RequestIds>) {
        if self.attempt == Attempt::First {
            self.call.id = self.renewed_id.insert(ids.begin()).id();
        }
    }

    /// Returns `owner` with the epoch that it has reported, if that is newer.
    fn latest_owner(&self, owner: ShardOwner) -> ShardOwner {
        let is_newer = |reported_owner: &ShardOwner| {
            (reported_owner.shard, reported_owner.node) == (owner.shard, owner.node)
                && reported_owner.epoch > owner.epoch
        };
        self.reported_owner.filter(is_newer).unwrap_or(owner)
    }
}

/// Queues the call and waits for its outcome, at most until the call's deadline.
///
/// # Cancel safety
/// If the future is dropped, a call that has started runs to completion, and a queued call never starts.
async fn dispatch(
    slots: &ShardSlots,
    shard: ShardId,
    permit: CallPermit,
    workload: &Arc<Workload>,
    call: &CallRequest,
    attempt: Attempt,
    limit: Option<StartLimit>,
) -> RouteStep {
    let (node, epoch) = (slots.node(), permit.epoch());
    // From here on, every setting comes from the version that runs on this shard.
    let workload = &workload.on_shard(shard);
    let now = Instant::now();
    if now >= call.deadline {
        return RouteStep::Done(Err(deadline_exceeded(Executed::No).with_epoch(epoch)));
    }
    let mut start_deadline = call.deadline - CANCEL_MARGIN.min((call.deadline - now) / 10);
    if let Some(limit) = limit {
        start_deadline = start_deadline.min(now + limit.deadline.time.since(clock::now()));
    }
    if flush_call::precedes(&call.operation) {
        // As an interrupt like the edit, so that no call between the two leaves new timeouts.
        slots.queue_flush(shard, workload, &call.request.key, true);
    }
    let (reply, mut outcome) = oneshot::channel();
    let cancel_handle = Arc::new(CancelHandle::new(call.clone()));
    let (query_guard, name) = match workload.spec.state_scope {
        _ if call.operation.is_enqueue() => (None, TaskName::arrivals(&workload.name)),
        _ if is_query(workload, call) => {
            let (query_guard, name) = slots.object_locks().register_query(
                workload,
                shard,
                &call.request.key,
                QueryTier::of(&call.operation),
            );
            (Some(query_guard), name)
        }
        StateScope::Object => (None, TaskName::object(&workload.name, &call.request.key)),
        StateScope::Shard => (None, TaskName::workload(&workload.name)),
    };
    let queued_call = QueuedCall {
        permit,
        id: call.id,
        is_enqueue: call.operation.is_enqueue(),
        is_interrupt: call.is_interrupt(&workload.spec),
        query: query_guard,
        request: OnceLock::new(),
        attempt,
        workload: Arc::clone(workload),
        deadline: call.deadline.into_std(),
        limit,
        cancel_handle: Arc::clone(&cancel_handle),
        reply,
        queued_at: now.into_std(),
        guest_finished_at: OnceLock::new(),
        restore_point: OnceLock::new(),
    };
    let _cancel_guard = CancelOnDrop(&cancel_handle);
    let Ok(gate) = slots.submit(shard, &name, queued_call, task_start(call)) else {
        slots.overload.record_refusal(&workload.name, &shedding::queue_name(workload, shard, call));
        let problem =
            Problem::at_limit("shard_queue_calls_max", format!("shard {shard}: call queue is full"));
        return RouteStep::Done(Err(problem.with_epoch(epoch)));
    };
    if let Some(mut gate) = gate
        && timeout_at(call.deadline, gate.release()).await.is_err()
    {
        return RouteStep::Done(Err(deadline_exceeded(Executed::Unknown).with_epoch(epoch)));
    }
    let started = tokio::select! {
        biased;
        started = timeout_at(start_deadline, &mut outcome) => started,
        // Boxed on first use, because most calls finish without waiting.
        problem = async {
            Box::pin(shedding::shed(&slots.overload, workload, shard, call, &cancel_handle, now)).await
        } => return RouteStep::Done(Err(problem.with_epoch(epoch))),
    };
    let result = match started {
        Err(_) if cancel_handle.cancel() => {
            return RouteStep::Done(Err(not_started(slots, workload).with_epoch(epoch)));
        }
        Err(_) => timeout_at(call.deadline, outcome).await,
        result => result,
    };
    // A gateway holds an instance while it waits.
    if !matches!(call.identity, Identity::Client(Credentials::Gateway(_))) {
        stages::yield_if_busy().await;
    }
    match result {
        Ok(Ok(CallOutcome::Ran { epoch, version, given, answer })) => RouteStep::Done(Ok(CallResponse {
            location: CallLocation { node, shard, epoch, version, reply_source: given },
            result: answer,
        })),
        Ok(Ok(CallOutcome::NotRun)) => RouteStep::RetryLater,
        Ok(Ok(CallOutcome::Aborted)) => RouteStep::RetryAborted,
        Ok(Ok(CallOutcome::Lost)) => RouteStep::RetryInDoubt,
        Ok(Ok(CallOutcome::Failed(problem))) => RouteStep::Done(Err(problem)),
        // The task exited without replying, so the process is shutting down.
        Ok(Err(_)) if cancel_handle.cancel() => RouteStep::RetryLater,
        Ok(Err(_)) => {
            RouteStep::Done(Err(Problem::new(Code::OwnerLost, "the node is shutting down").with_epoch(epoch)))
        }
        Err(_) => RouteStep::Done(Err(deadline_exceeded(Executed::Unknown).with_epoch(epoch))),
    }
}

/// A client's call has an async task to itself. The node's own calls share one, and would not run in
/// parallel.
fn task_start(call: &CallRequest) -> TaskStart {
    match call.operation {
        Operation::Call if call.streamed_bodies.is_none() => TaskStart::Inline,
        _ => TaskStart::Spawned,
    }
}

/// Returns whether a call is read-only, either as a query or because its deploy declares the method
/// read-only.
fn is_query(workload: &Workload, call: &CallRequest) -> bool {
    match call.operation {
        Operation::Call => workload.is_read_only(&call.request.method),
        _ => call.operation.is_query(),
    }
}

/// Cancels a queued call when its caller stops waiting, so that it does not delay the calls behind it.
struct CancelOnDrop<'a>(&'a CancelHandle<CallRequest>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Returns the error for a call that was still queued at its deadline.
fn not_started(slots: &ShardSlots, workload: &Workload) -> Problem {
    let problem = deadline_exceeded(Executed::No);
    if slots.guests().results().status(&workload.spec.component, ComponentRole::Handler)
        == LoadStatus::Compiled
    {
        return problem;
    }
    let (node, name) = (slots.node(), &workload.name);
    let detail = format!("the deadline passed while the shard's owner, node {node}, was compiling {name}");
    Problem { detail, ..problem }
}

/// Returns the error for a call whose deadline has passed.
fn deadline_exceeded(executed: Executed) -> Problem {
    let detail = match executed {
        Executed::No => {
            "the deadline passed before the call started. An earlier call to the object may still be running, \
             or the workload may have `limits.busy_objects_max` busy objects on the owner"
        }
        Executed::RolledBack | Executed::Unknown => {
            "the deadline passed while the call was in flight. The deadline is the caller's timeout, or else \
             the workload's (`deploy --timeout`, up to 15m)"
        }
    };
    Problem::new(Code::DeadlineExceeded, detail).executed(executed)
}

fn to_usize(limit: u64) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX)
}
