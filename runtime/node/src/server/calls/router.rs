//! The router: takes a call, finds its shard, and acts on what the pure core says until the call has an answer.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use opentelemetry::KeyValue;
use shardloom_control::Level;
use shardloom_protocol::call::{Call, CallReply, Executed};
use shardloom_protocol::peer::ShardLoad;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::route::{Refusal, Route, Travel, route};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::agenda::Agenda;
use super::attempt::Attempt;
use super::audience::Audience;
use super::deployed::workload;
use super::detours::Detours;
use super::dispatch::dispatch;
use super::elsewhere::{elsewhere, spent};
use super::errand::Errand;
use super::exchange::Exchange;
use super::failed_functions::FailedFunctions;
use super::failures::Failures;
use super::forward::{LargeCalls, Owner, forward, replies_are_large, sendable};
use super::in_flight::InFlight;
use super::instances::Instances;
use super::object_key;
use super::opened::Opened;
use super::others::Asks;
use super::outcome::{Answer, to_wire};
use super::passing::{SINCE as PASSED_ON_SINCE, pass_on};
use super::placing::{NoShard, shard_of};
use super::records::CallRecords;
use super::request_ids::{OpenRequest, RequestIds};
use super::slots::Slots;
use super::task::{TaskContext, deleted};
use super::trip::{Step, Taken, Trip};
use super::undelivered::Undelivered;
use super::version_counts::VersionCounts;
use super::wait::{AFTER_NO_CHANGE, AFTER_REFUSAL, WaitingRoom, refused};
use crate::server::admission::KeyBounds;
use crate::server::allow::{Identity, OWNERS_DECIDE_SINCE};
use crate::server::cluster_time::ClusterTime;
use crate::server::fabric::{Fabric, Permit, view_when};
use crate::server::guests::Guests;
use crate::server::limits::Limits;
use crate::server::metrics::Metrics;
use crate::server::problem::{Code, Problem};
use crate::server::view::{View, Workload};

/// How long an owner waits to learn what the sender of a call knows already: a newer epoch or activation. Longer is no lag but
/// a fault, and the sender can look again.
const CATCH_UP_MAX: Duration = Duration::from_millis(500);

/// Finds the owner of each call's shard, and the call an answer.
pub struct CallRouter {
    /// How many calls there are for keys that are bounded.
    pub bounds: Arc<KeyBounds>,
    fabric: Arc<dyn Fabric>,
    guests: Arc<Guests>,
    metrics: Arc<Metrics>,
    waiting: WaitingRoom,
    /// Shard functions that have failed here.
    pub failed_functions: FailedFunctions,
    /// How the versions of workloads fare here.
    pub version_counts: Arc<VersionCounts>,
    /// What is remembered of calls.
    pub records: Arc<CallRecords>,
    /// What calls are in flight here, those of peers included.
    pub in_flight: Arc<InFlight>,
    /// When timers are due on the shards of this node.
    pub agenda: Arc<Agenda>,
    /// By which clock.
    pub time: Arc<ClusterTime>,
    /// Where messages wait to be delivered.
    pub undelivered: Arc<Undelivered>,
    /// The questions of guests.
    pub asks: Arc<Asks>,
    /// Who follows the objects of this node.
    pub audience: Arc<Audience>,
    /// Which owners are reached by way of other nodes.
    pub detours: Detours,
    /// Made with the first call, when the cluster's shard count is known.
    slots: OnceLock<Slots>,
    tasks: TaskTracker,
    /// Bodies on their way to other nodes and back.
    passing: TaskTracker,
    tasks_max: usize,
    queue_max: usize,
    busy_objects_max: usize,
    ids: Arc<RequestIds>,
    /// Places of calls with large bodies that are passed on.
    large: LargeCalls,
}

/// What to do next with a call; a [`Route`] with leave to dispatch.
enum Next {
    Dispatch(Permit),
    Forward(Owner),
    Wait,
    Refuse(Refusal),
}

impl CallRouter {
    /// A router without any shard task.
    pub fn new(
        fabric: Arc<dyn Fabric>,
        guests: Arc<Guests>,
        metrics: Arc<Metrics>,
        limits: &Limits,
        tasks: TaskTracker,
    ) -> CallRouter {
        let count = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
        let per_shard_max = u32::try_from(limits.shard_queue_calls_max).unwrap_or(u32::MAX);
        CallRouter {
            in_flight: InFlight::new(
                limits.calls_in_flight_max,
                limits.calls_in_flight_bytes_max,
                metrics.calls_in_flight.clone(),
            ),
            failed_functions: FailedFunctions::default(),
            version_counts: Arc::default(),
            records: Arc::new(CallRecords::new(Failures::new(
                Arc::clone(guests.lines()),
                Arc::clone(&metrics),
            ))),
            detours: Detours::default(),
            agenda: Arc::new(Agenda::new(count(limits.busy_objects_max))),
            time: Arc::default(),
            undelivered: Arc::default(),
            asks: Arc::default(),
            audience: Arc::default(),
            bounds: Arc::default(),
            waiting: WaitingRoom::new(Arc::clone(&metrics), per_shard_max),
            slots: OnceLock::new(),
            tasks_max: count(limits.instances_max),
            queue_max: count(limits.shard_queue_calls_max),
            busy_objects_max: count(limits.busy_objects_max),
            fabric,
            guests,
            metrics,
            tasks,
            passing: TaskTracker::new(),
            // The standard library draws it from the system's random numbers.
            ids: RequestIds::new(RandomState::new().build_hasher().finish()),
            large: LargeCalls::default(),
        }
    }

    /// Begins a call that a client has sent here: to be kept until the client has its answer, or has gone.
    pub fn begin(&self) -> OpenRequest {
        self.ids.begin()
    }

    /// An id that no other request of this cluster has, for a write that nobody asks for again.
    pub fn new_id(&self) -> u128 {
        self.begin().id()
    }

    /// Answers a call that a client has sent to this node.
    ///
    /// # Errors
    /// Everything that callers may hear but the guest's own refusals, which are answers.
    pub async fn call(&self, taken: Taken) -> Result<Answer, Problem> {
        let mut trip = Trip::new(taken);
        let result = self.travel(&mut trip).await;
        let result = match (result, trip.attempt) {
            // The last attempt did not run. An earlier one may have: nobody was found who knows.
            (Err(problem), Attempt::Repeated) if problem.executed == Executed::No => {
                let detail =
                    format!("an earlier attempt may have been carried out; the last one: {}", problem.detail);
                Err(Problem::new(Code::OwnerLost, detail).at(problem.epoch))
            }
            (result, _) => result,
        };
        // Callers may make up names, and the log is for workloads.
        let is_deployed = || self.fabric.view().workloads.contains_key(&trip.taken.workload);
        if let Some(problem) = result.as_ref().err().filter(|_| is_deployed()) {
            self.records.failures.note_unserved(&trip, problem);
        }
        result
    }

    async fn travel(&self, trip: &mut Trip) -> Result<Answer, Problem> {
        loop {
            if let Some(problem) = spent(trip) {
                return Err(problem);
            }
            let view = self.view_with(&trip.taken.workload).await;
            let workload = workload(&view, &trip.taken.workload)?;
            if trip.is_deleted(&view, &workload) {
                return Err(deleted(&workload.name));
            }
            if trip.has_other_key(&workload) {
                let words =
                    "has its keys from another part of requests since this one was taken: send it again";
                return Err(Problem::new(Code::Resharding, format!("{} {words}", workload.name)));
            }
            if workload.spec.state_scope == StateScope::Object || matches!(trip.taken.errand, Errand::Send) {
                object_key::check(&trip.taken.request.key)?;
            }
            let shard = self.shard(&view, &workload, trip).await?;
            let step = match self.next(&view, shard, trip.travel) {
                Next::Dispatch(permit) => {
                    dispatch(
                        self.slots(&view),
                        view.this_node,
                        shard,
                        permit,
                        &workload,
                        &trip.taken,
                        trip.attempt,
                    )
                    .await
                }
                Next::Forward(owner) if trip.taken.exchange.is_some() && view.formats < PASSED_ON_SINCE => {
                    Step::Done(elsewhere(&view, owner, &workload, &trip.taken))
                }
                Next::Forward(owner) => {
                    let large = replies_are_large(&workload, shard, view.formats);
                    let _place = self.large.place(owner.node, &trip.taken, large).await;
                    self.metrics.calls_forwarded.inc();
                    let (traced, since) =
                        (self.records.traces.of(&trip.taken.request.headers), Instant::now());
                    let step = match trip.taken.exchange.clone() {
                        Some(exchange) => {
                            let to = (owner, view.formats, &*workload);
                            Box::pin(pass_on(&self.fabric, to, trip, &exchange, &self.passing)).await
                        }
                        None => {
                            forward((&self.fabric, &self.detours), (owner, view.formats), &workload, trip)
                                .await
                        }
                    };
                    if let Some(traced) = traced {
                        let Owner { shard, node, epoch } = owner;
                        let about = format!("shard {shard}, node {node}, epoch {epoch}");
                        let about = vec![KeyValue::new("shardloom.owner", about)];
                        let while_away = (since.into_std(), Instant::now().into_std());
                        self.records.traces.part(&traced, "forward", while_away, about);
                    }
                    step
                }
                Next::Wait => {
                    self.wait(&view, shard, trip, AFTER_NO_CHANGE).await?;
                    Step::Again
                }
                Next::Refuse(refusal) => Step::Done(Err(refused(refusal, shard).at(view.map.epoch(shard)))),
            };
            match step {
                Step::Done(result) => return result,
                Step::Again => {}
                Step::AgainLater => self.wait(&view, shard, trip, AFTER_REFUSAL).await?,
                Step::AgainInDoubt => {
                    trip.attempt = trip.taken.again();
                    self.wait(&view, shard, trip, AFTER_REFUSAL).await?;
                }
            }
            trip.renew_id(&self.ids);
        }
    }

    /// The level of formats that all nodes know.
    pub fn formats(&self) -> Level {
        self.fabric.view().formats
    }

    /// Answers a call that a peer has forwarded: runs it, or says that the shard is not here. It never waits for a shard to be
    /// served, since the router that took the call does, and loses nothing if this node dies meanwhile.
    pub async fn answer_peer(
        &self,
        call: Call,
        (errand, by): (Errand, Identity),
        exchange: Option<Arc<Exchange>>,
    ) -> CallReply {
        // Calls that fill the node may be waiting for a handler's question (rule 39).
        let room =
            (!errand.is_nodes_question()).then(|| self.in_flight.enter(call.request.body.len() as u64));
        let room = match room.transpose() {
            Ok(room) => room.map(Arc::new),
            Err(problem) => return to_wire(Err(problem)),
        };
        let deadline = Instant::now() + Duration::from_millis(call.time_left_ms.into());
        let view = self.catch_up(&call, deadline).await;
        let moved = CallReply::Moved { epoch: view.map.epoch(call.shard) };
        if matches!(by, Identity::Vouched(_)) && view.formats >= OWNERS_DECIDE_SINCE {
            // At this level no node's word counts for a client. The other one has yet to hear of it, and sends the call again.
            return moved;
        }
        let travel = Travel { epoch: call.epoch, hops: call.hops };
        let workload = match workload(&view, &call.workload) {
            Ok(workload) if call.shard.0 < view.shard_count() => workload,
            Ok(_) => return to_wire(Err(Problem::new(Code::BadRequest, "there is no such shard"))),
            Err(problem) => return to_wire(Err(problem)),
        };
        if workload.activation < call.activation {
            // This node lags: what it would answer from may be deleted.
            return moved;
        }
        if call.request.http.is_some() && workload.activation != call.activation {
            // Its key may be from another part of the request by now: whoever took it will see.
            return moved;
        }
        // A component picks the shard, or the workload has changed on the way: both nodes must come to the same one.
        if workload.spec.shard_function.is_some() || workload.activation != call.activation {
            match self.place(&view, &workload, &call.request.key).await {
                Ok(shard) if shard == call.shard => {}
                // The other node goes by what is over, with another shard function.
                Ok(_) if workload.activation != call.activation => return moved,
                Ok(shard) => {
                    let reason = format!(
                        "it says shard {shard} on node {}, and shard {} on the node that took the call",
                        view.this_node, call.shard
                    );
                    return to_wire(Err(self.no_shard(&workload, &call.request.key, &reason)));
                }
                Err(problem) => return to_wire(Err(problem)),
            }
        }
        let Next::Dispatch(permit) = self.next(&view, call.shard, travel) else { return moved };
        // Else the sender went by another version, and may have sent the call beside small ones.
        let large =
            workload.activation == call.activation && replies_are_large(&workload, call.shard, view.formats);
        let Call { id, workload: name, request, .. } = call;
        let taken =
            Taken { id, workload: name, key_from: None, request, errand, by, exchange, room, deadline };
        // An attempt that was sent before this one may have come, or may yet come after it.
        let attempt = taken.again();
        let step =
            dispatch(self.slots(&view), view.this_node, call.shard, permit, &workload, &taken, attempt).await;
        match step {
            Step::Done(result) => sendable(to_wire(result), &taken.request, large),
            Step::Again | Step::AgainLater => moved,
            Step::AgainInDoubt => CallReply::InDoubt { epoch: view.map.epoch(call.shard) },
        }
    }

    /// Runs a call of this node's own, if it serves the shard.
    pub async fn run_here(
        &self,
        shard: ShardId,
        workload: &Arc<Workload>,
        taken: &Taken,
    ) -> Step<Result<Answer, Problem>> {
        let view = self.fabric.view();
        let Ok(permit) = self.fabric.enter(shard) else { return Step::AgainLater };
        dispatch(self.slots(&view), view.this_node, shard, permit, workload, taken, Attempt::First).await
    }

    fn next(&self, view: &View, shard: ShardId, travel: Travel) -> Next {
        // To ask for leave is the only way to know whether the shard is served here at this moment.
        let permit = match view.map.owner(shard) {
            Some(owner) if owner == view.this_node => self.fabric.enter(shard).ok(),
            _ => None,
        };
        match route(&view.shard(shard, permit.as_ref().map(Permit::epoch)), travel) {
            Route::Dispatch { .. } => permit.map_or(Next::Wait, Next::Dispatch),
            Route::Forward { node, epoch } => Next::Forward(Owner { shard, node, epoch }),
            Route::Wait => Next::Wait,
            Route::Refuse(refusal) => Next::Refuse(refusal),
        }
    }

    async fn wait(
        &self,
        view: &View,
        shard: ShardId,
        trip: &mut Trip,
        pause_max: Duration,
    ) -> Result<(), Problem> {
        let slot =
            self.slots(view).slot(shard).ok_or_else(|| Problem::new(Code::Internal, "no such shard"))?;
        self.waiting.wait(&*self.fabric, slot, shard, trip, pause_max).await
    }

    /// The shard of the call's key: asked for once for each activation, since a shard function may change where there is no state.
    async fn shard(&self, view: &View, workload: &Workload, trip: &mut Trip) -> Result<ShardId, Problem> {
        if let Some((activation, shard)) = trip.shard
            && activation == workload.activation
        {
            return Ok(shard);
        }
        let shard = self.place(view, workload, &trip.taken.request.key).await?;
        trip.shard = Some((workload.activation, shard));
        Ok(shard)
    }

    /// The shard of a key.
    ///
    /// # Errors
    /// The shard function gives none.
    pub async fn place(&self, view: &View, workload: &Workload, key: &str) -> Result<ShardId, Problem> {
        match shard_of(&self.guests, view, workload, key).await {
            Ok(shard) => Ok(shard),
            Err(NoShard::NotLoaded(words)) => {
                Err(Problem::new(Code::ShardFunctionFailed, format!("{}: {words}", workload.name)))
            }
            Err(NoShard::NotGiven(words)) => Err(self.no_shard(workload, key, &words)),
        }
    }

    /// The version that a call of this key runs, as far as this node knows: a canary has callers and bounds
    /// of its own.
    ///
    /// # Errors
    /// There is a canary, and the key has no shard.
    pub async fn version_for(
        &self,
        view: &View,
        workload: &Arc<Workload>,
        key: &str,
    ) -> Result<Arc<Workload>, Problem> {
        match workload.canary {
            None => Ok(Arc::clone(workload)),
            Some(_) => Ok(workload.on(self.place(view, workload, key).await?)),
        }
    }

    /// A call fails since its key has no shard; an alarm tells of it.
    fn no_shard(&self, workload: &Workload, key: &str, reason: &str) -> Problem {
        self.failed_functions.note(workload, key, reason);
        Problem::new(Code::ShardFunctionFailed, format!("{}: {reason}", workload.name))
    }

    /// Waits until this node knows the epoch and the activation that the sender went by.
    async fn catch_up(&self, call: &Call, deadline: Instant) -> Arc<View> {
        let knows = |view: &View| {
            call.shard.0 >= view.shard_count()
                || view.map.epoch(call.shard) >= call.epoch
                    && view
                        .workloads
                        .get(&call.workload)
                        .is_some_and(|found| found.activation >= call.activation)
        };
        let until = deadline.min(Instant::now() + CATCH_UP_MAX);
        self.view_when(knows, until).await
    }

    /// The view, for a call of this workload: a node that has just come may have to read first what is deployed.
    pub async fn view_with(&self, workload: &str) -> Arc<View> {
        let can_tell = |view: &View| view.lease_live || view.workloads.contains_key(workload);
        let view = self.fabric.view();
        if can_tell(&view) {
            return view;
        }
        self.view_when(can_tell, Instant::now() + CATCH_UP_MAX).await
    }

    /// The first view that satisfies `enough`, or the last one before `until`.
    pub async fn view_when(&self, enough: impl Fn(&View) -> bool, until: Instant) -> Arc<View> {
        view_when(&*self.fabric, enough, until).await
    }

    fn slots(&self, view: &View) -> &Slots {
        self.slots.get_or_init(|| {
            let context = TaskContext {
                fabric: Arc::clone(&self.fabric),
                node: view.this_node,
                shard_count: view.shard_count(),
                guests: Arc::clone(&self.guests),
                metrics: Arc::clone(&self.metrics),
                version_counts: Arc::clone(&self.version_counts),
                records: Arc::clone(&self.records),
                streams: TaskTracker::new(),
                commit_latency: Arc::default(),
                instances: Instances::new(self.busy_objects_max),
                objects: Default::default(),
                asks: Arc::clone(&self.asks),
                audience: Arc::clone(&self.audience),
                agenda: Arc::clone(&self.agenda),
                time: Arc::clone(&self.time),
                undelivered: Arc::clone(&self.undelivered),
                bounds: Arc::clone(&self.bounds),
            };
            Slots::new(Arc::new(context), self.tasks_max, self.queue_max, self.tasks.clone())
        })
    }

    /// What the workload keeps on a shard, as its calls there see it, if this node serves the shard.
    pub fn opened(&self, shard: ShardId, workload: &str) -> Option<Arc<Opened>> {
        let (view, epoch) = (self.fabric.view(), self.fabric.served(shard)?);
        self.slots(&view).opened((shard, epoch), workload, &view)
    }

    /// The loads of the shards that this node owns.
    pub fn loads(&self) -> Vec<ShardLoad> {
        let view = self.fabric.view();
        self.slots(&view).loads(&view)
    }

    /// The shard tasks, once there have been any.
    pub fn started_slots(&self) -> Option<&Slots> {
        self.slots.get()
    }
}
