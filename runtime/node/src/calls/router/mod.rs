//! The router: finds a call's shard, and executes the decisions of the pure routing core until the call has a
//! result. After a handover or a lost reply, it retries the call under the same ID.
//!
//! | the shard is | the call is handled by |
//! |---|---|
//! | served here | [`mod@dispatch`] |
//! | served elsewhere | [`mod@forward`] and `from_peer`, through [`relays`] if the owner is unreachable |
//! | not served | [`wait`] |
//!
//! A call with streamed bodies is sent by [`stream_out`] and received by [`stream_in`]. In a cluster of older
//! builds, its caller gets a [`redirect`] instead.

mod clock_polling;
pub mod dispatch;
pub mod find_workload;
pub mod forward;
mod from_peer;
pub mod peer_clocks;
pub mod redirect;
pub mod relays;
pub(crate) mod stream_chunks;
pub mod stream_in;
pub mod stream_out;
pub mod wait;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use opentelemetry::KeyValue;
use shardloom_cluster::shards::serving::CallPermit;
use shardloom_control::FormatLevel;
use shardloom_protocol::call::Executed;
use shardloom_protocol::peer::ShardLoad;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::route::{HopState, Route, RouteRejection, route};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use self::dispatch::dispatch;
use self::find_workload::lookup_workload;
use self::forward::{BulkCallLimiter, ForwardAttempt, replies_are_large};
use self::redirect::{consumed_body_error, redirect_to_owner};
use self::relays::Relays;
use self::stream_out::{STREAM_FORWARDING_SINCE, forward_stream};
use self::wait::{RECHECK_INTERVAL, REJECTED_RETRY_DELAY, ShardWaiters, rejection_problem};
use super::attempt::Attempt;
use super::call_kind::CallKind;
use super::follow_up::subscriptions::Subscriptions;
use super::follow_up::timer_queue::TimerQueue;
use super::follow_up::undelivered::DeliveryQueue;
use super::in_flight::InFlightLimiter;
use super::key_to_shard::{ShardLookupError, shard_of};
use super::object_key;
use super::other_objects::QueryQueue;
use super::outcome::CallResponse;
use super::records::CallRecords;
use super::records::failed_functions::FailedFunctions;
use super::records::failures::FailureLog;
use super::records::version_counts::VersionCounts;
use super::request_ids::{OpenRequest, RequestIds};
use super::route_state::{CallRequest, RouteState, RouteStep, ShardOwner};
use super::slots::ShardSlots;
use super::start_guard::StartGuard;
use super::state_handles::StateHandle;
use super::task::instances::InstancePool;
use super::task::{TaskContext, state_deleted_problem};
use crate::admission::KeyLimiter;
use crate::cluster::ClusterClient;
use crate::cluster::time::ClusterTime;
use crate::config::limits::Limits;
use crate::guests::GuestRuntime;
use crate::problem::{Code, Problem};
use crate::telemetry::metrics::Metrics;
use crate::view::{View, Workload};

/// How long an owner waits to learn of a newer epoch or activation that the sender already knows. A longer
/// delay indicates a fault, and the sender can route the call again.
const CATCH_UP_MAX: Duration = Duration::from_millis(500);

/// Routes each call to its shard's owner and returns the result.
pub struct CallRouter {
    /// Call counts for keys that have limits.
    pub limiter: Arc<KeyLimiter>,
    cluster: Arc<ClusterClient>,
    guests: Arc<GuestRuntime>,
    metrics: Arc<Metrics>,
    waiting: ShardWaiters,
    /// Shard functions that have failed here.
    pub failed_functions: FailedFunctions,
    pub version_counts: Arc<VersionCounts>,
    pub records: Arc<CallRecords>,
    /// The calls in flight on this node, including those from peers.
    pub in_flight: Arc<InFlightLimiter>,
    /// The due timers of this node's shards.
    pub timer_queue: Arc<TimerQueue>,
    /// The clock for timers.
    pub time: Arc<ClusterTime>,
    pub deliveries: Arc<DeliveryQueue>,
    pub queries: Arc<QueryQueue>,
    /// The subscriptions to this node's objects.
    pub subscriptions: Arc<Subscriptions>,
    /// Tracks the owners that must be reached through another node.
    pub relays: Relays,
    /// Decides whether attempts that peers have forwarded may still start.
    pub start_guard: Arc<StartGuard>,
    /// Created on the first call, when the cluster's shard count is known.
    slots: OnceLock<ShardSlots>,
    tasks: TaskTracker,
    /// The tasks that forward streamed bodies to other nodes and back.
    stream_tasks: TaskTracker,
    tasks_max: usize,
    queue_max: usize,
    busy_objects_max: usize,
    ids: Arc<RequestIds>,
    /// Limits concurrent forwarded calls with large bodies.
    bulk_limiter: BulkCallLimiter,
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
        let count = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
        let per_shard_max = u32::try_from(limits.shard_queue_calls_max).unwrap_or(u32::MAX);
        CallRouter {
            in_flight: InFlightLimiter::new(
                limits.calls_in_flight_max,
                limits.calls_in_flight_bytes_max,
                metrics.calls_in_flight.clone(),
            ),
            failed_functions: FailedFunctions::default(),
            version_counts: Arc::default(),
            records: Arc::new(CallRecords::new(FailureLog::new(
                Arc::clone(guests.lines()),
                Arc::clone(&metrics),
            ))),
            relays: Relays::default(),
            start_guard: Arc::default(),
            timer_queue: Arc::new(TimerQueue::new(count(limits.busy_objects_max))),
            time: Arc::default(),
            deliveries: Arc::default(),
            queries: Arc::default(),
            subscriptions: Arc::default(),
            limiter: Arc::default(),
            waiting: ShardWaiters::new(Arc::clone(&metrics), per_shard_max),
            slots: OnceLock::new(),
            tasks_max: count(limits.instances_max),
            queue_max: count(limits.shard_queue_calls_max),
            busy_objects_max: count(limits.busy_objects_max),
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
    pub fn begin(&self) -> OpenRequest {
        self.ids.begin()
    }

    /// Returns a cluster-unique request ID for a write that is never retried.
    pub fn new_id(&self) -> u128 {
        self.begin().id()
    }

    /// Executes a call that a client sent to this node. The guest's own failures are returned as responses,
    /// not as errors.
    pub async fn call(&self, call: CallRequest) -> Result<CallResponse, Problem> {
        let mut routing = RouteState::new(call);
        let result = self.route_until_done(&mut routing).await;
        if let (Some((_, shard)), Attempt::Repeated) = (routing.shard, routing.attempt) {
            // The client must not get an answer while a delayed attempt could still start (rule 44).
            let may_answer = |view: &View| routing.attempts.may_answer(AllRules, view.map.epoch(shard));
            self.cluster.view_when(may_answer, routing.call.deadline).await;
        }
        let result = match (result, routing.attempt) {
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
        let is_deployed = || self.cluster.view().workloads.contains_key(&routing.call.workload);
        if let Some(problem) = result.as_ref().err().filter(|_| is_deployed()) {
            self.records.failures.record_cluster_failure(&routing, problem);
        }
        result
    }

    async fn route_until_done(&self, routing: &mut RouteState) -> Result<CallResponse, Problem> {
        loop {
            if let Some(problem) = consumed_body_error(routing) {
                return Err(problem);
            }
            let view = self.view_for_workload(&routing.call.workload).await;
            let workload = lookup_workload(&view, &routing.call.workload)?;
            if routing.is_deleted(&view, &workload) {
                return Err(state_deleted_problem(&workload.name));
            }
            if routing.key_source_changed(&workload) {
                let message = "changed its --key-from while this request was in flight: retry the request";
                return Err(Problem::new(Code::Resharding, format!("{} {message}", workload.name)));
            }
            if workload.spec.state_scope == StateScope::Object || matches!(routing.call.kind, CallKind::Send)
            {
                object_key::check(&routing.call.request.key)?;
            }
            let shard = self.cached_shard(&view, &workload, routing).await?;
            let step = match self.next_action(&view, shard, routing.travel) {
                RouteAction::Dispatch(permit) => {
                    let slots = self.slots(&view);
                    dispatch(slots, shard, permit, &workload, &routing.call, routing.attempt, None).await
                }
                RouteAction::Forward(owner)
                    if routing.call.bodies.is_some() && view.format_level < STREAM_FORWARDING_SINCE =>
                {
                    RouteStep::Done(redirect_to_owner(&view, owner, &workload, &routing.call))
                }
                RouteAction::Forward(owner) => {
                    self.forward(routing.latest(owner), view.format_level, &workload, routing).await
                }
                RouteAction::Wait => {
                    self.wait(&view, shard, routing, RECHECK_INTERVAL).await?;
                    RouteStep::Retry
                }
                RouteAction::Reject(rejection) => RouteStep::Done(Err(
                    rejection_problem(rejection, shard).with_epoch(view.map.epoch(shard))
                )),
            };
            match step {
                RouteStep::Done(result) => return result,
                RouteStep::Retry => {}
                RouteStep::RetryLater => self.wait(&view, shard, routing, REJECTED_RETRY_DELAY).await?,
                RouteStep::RetryInDoubt => {
                    routing.attempt = routing.call.next_attempt();
                    if routing.attempt == Attempt::Repeated {
                        routing.attempts.retry();
                    }
                    self.wait(&view, shard, routing, REJECTED_RETRY_DELAY).await?;
                }
            }
            routing.renew_id(&self.ids);
        }
    }

    async fn forward(
        &self,
        owner: ShardOwner,
        formats: FormatLevel,
        workload: &Arc<Workload>,
        routing: &mut RouteState,
    ) -> RouteStep<Result<CallResponse, Problem>> {
        let large = replies_are_large(workload, owner.shard, formats);
        let _permit = self.bulk_limiter.acquire(owner.node, &routing.call, large).await;
        let (traced, started_at) =
            (self.records.traces.context_from_headers(&routing.call.request.headers), Instant::now());
        let Some(forward) =
            ForwardAttempt::prepare(&self.cluster, &self.relays, owner, formats, routing).await
        else {
            return RouteStep::RetryLater;
        };
        self.metrics.calls_forwarded.inc();
        let step = match routing.call.bodies.clone() {
            Some(exchange) => {
                Box::pin(forward_stream(&forward, workload, routing, &exchange, &self.stream_tasks)).await
            }
            None => forward.send(workload, routing).await,
        };
        if let Some(traced) = traced {
            let ShardOwner { shard, node, epoch } = owner;
            let attributes = format!("shard {shard}, node {node}, epoch {epoch}");
            let attributes = vec![KeyValue::new("shardloom.owner", attributes)];
            let span_times = (started_at.into_std(), Instant::now().into_std());
            self.records.traces.record_span(&traced, "forward", span_times, attributes);
        }
        step
    }

    /// Returns the format level that all nodes support.
    pub fn formats(&self) -> FormatLevel {
        self.cluster.view().format_level
    }

    /// Runs a call that this node originated, if it serves the shard.
    pub async fn run_local(
        &self,
        shard: ShardId,
        workload: &Arc<Workload>,
        call: &CallRequest,
    ) -> RouteStep<Result<CallResponse, Problem>> {
        let view = self.cluster.view();
        let Ok(permit) = self.cluster.enter(shard) else { return RouteStep::RetryLater };
        dispatch(self.slots(&view), shard, permit, workload, call, Attempt::First, None).await
    }

    fn next_action(&self, view: &View, shard: ShardId, travel: HopState) -> RouteAction {
        // Requesting a permit is the only way to know whether the shard is served here right now.
        let permit = match view.map.owner(shard) {
            Some(owner) if owner == view.this_node => self.cluster.enter(shard).ok(),
            _ => None,
        };
        match route(&view.shard(shard, permit.as_ref().map(CallPermit::epoch)), travel) {
            Route::Dispatch { .. } => permit.map_or(RouteAction::Wait, RouteAction::Dispatch),
            Route::Forward { node, epoch } => RouteAction::Forward(ShardOwner { shard, node, epoch }),
            Route::Wait => RouteAction::Wait,
            Route::Reject(rejection) => RouteAction::Reject(rejection),
        }
    }

    async fn wait(
        &self,
        view: &View,
        shard: ShardId,
        routing: &mut RouteState,
        pause_max: Duration,
    ) -> Result<(), Problem> {
        let slot =
            self.slots(view).slot(shard).ok_or_else(|| Problem::new(Code::Internal, "no such shard"))?;
        self.waiting.wait(&self.cluster, slot, shard, routing, pause_max).await
    }

    /// Returns the shard of the call's key. It is computed once per activation, because the shard function
    /// may change while the workload has no state.
    async fn cached_shard(
        &self,
        view: &View,
        workload: &Workload,
        routing: &mut RouteState,
    ) -> Result<ShardId, Problem> {
        if let Some((activation, shard)) = routing.shard
            && activation == workload.activation
        {
            return Ok(shard);
        }
        let shard = self.shard_for_key(view, workload, &routing.call.request.key).await?;
        routing.shard = Some((workload.activation, shard));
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
        self.cluster.view_when(is_ready, Instant::now() + CATCH_UP_MAX).await
    }

    fn slots(&self, view: &View) -> &ShardSlots {
        self.slots.get_or_init(|| {
            let context = TaskContext {
                cluster: Arc::clone(&self.cluster),
                node: view.this_node,
                shard_count: view.shard_count(),
                guests: Arc::clone(&self.guests),
                metrics: Arc::clone(&self.metrics),
                version_counts: Arc::clone(&self.version_counts),
                records: Arc::clone(&self.records),
                streams: TaskTracker::new(),
                commit_latency: Arc::default(),
                start_guard: Arc::clone(&self.start_guard),
                instances: InstancePool::new(self.busy_objects_max),
                object_locks: Default::default(),
                queries: Arc::clone(&self.queries),
                subscriptions: Arc::clone(&self.subscriptions),
                timer_queue: Arc::clone(&self.timer_queue),
                time: Arc::clone(&self.time),
                deliveries: Arc::clone(&self.deliveries),
                limiter: Arc::clone(&self.limiter),
            };
            ShardSlots::new(Arc::new(context), self.tasks_max, self.queue_max, self.tasks.clone())
        })
    }

    /// Returns the handle to a workload's state on a shard, if this node serves the shard.
    pub fn state_handle(&self, shard: ShardId, workload: &str) -> Option<Arc<StateHandle>> {
        let (view, epoch) = (self.cluster.view(), self.cluster.serving_epoch(shard)?);
        self.slots(&view).state_handle((shard, epoch), workload, &view)
    }

    /// Returns the loads of the shards that this node owns.
    pub fn loads(&self) -> Vec<ShardLoad> {
        let view = self.cluster.view();
        self.slots(&view).loads(&view)
    }

    /// Returns the shard slots, if they have been created.
    pub fn started_slots(&self) -> Option<&ShardSlots> {
        self.slots.get()
    }
}
