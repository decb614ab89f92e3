//! Forwards a call to its shard's owner.

pub mod streams;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry::KeyValue;
use parking_lot::Mutex;
use shardloom_cluster::clock;
use shardloom_control::level::FORWARDED_OPERATIONS;
use shardloom_protocol::call::{Call, CallReply, Executed, GuestRequest};
use shardloom_protocol::credentials::Credentials;
use shardloom_protocol::operation::{ForwardedOperation, Operation};
use shardloom_protocol::peer::PeerReply;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_sharding::protocol::timing::Time;
use shardloom_sharding::requests::attempts::{PeerClock, StartLimit};
use shardloom_transport::{PeerOptions, TrafficClass};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};

use self::streams::forward_stream;
use super::peer_clocks::UPDATE_AGE;
use super::relays::{PeerPath, Relays};
use super::{CallRouter, REJECTED_RETRY_DELAY, RouteState, RouteStep, ShardOwner, deadline_exceeded};
use crate::access::Identity;
use crate::calls::outcome::{CallLocation, CallResponse, to_wire};
use crate::calls::request::{Attempt, CallRequest};
use crate::cluster::ClusterClient;
use crate::cluster::peers::PeerRequestError;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// Larger bodies use their own streams, so that small calls do not queue behind them.
const SMALL_BODY_BYTES_MAX: usize = 64 << 10;
/// The largest reply that may share a stream with small calls. A call whose reply may be larger uses its own
/// stream.
const SMALL_REPLY_BYTES_MAX: u64 = 8 << 20;
/// The maximum number of concurrent large calls forwarded to one node. It is three quarters of a peer's limit
/// for the bulk class, which leaves capacity for deploys and shard moves.
const LARGE_IN_FLIGHT_MAX: usize = 48;
/// The maximum encoding overhead of a header in a peer message, beyond its name and value.
const HEADER_OVERHEAD_BYTES: usize = 10;
/// The maximum encoding overhead of a reply, beyond its headers and body.
const REPLY_OVERHEAD_BYTES: usize = 64;
/// How long a former owner's reply may still be in transit after a newer epoch with another owner is
/// committed.
const FORMER_OWNER_GRACE: Duration = Duration::from_millis(100);

impl CallRouter {
    /// Makes one attempt to run the call on `owner`.
    pub(super) async fn forward(
        &self,
        owner: ShardOwner,

        workload: &Arc<Workload>,
        route_state: &mut RouteState,
    ) -> RouteStep {
        let large = replies_are_large(workload, owner.shard);
        let _permit = self.bulk_limiter.acquire(owner.node, &route_state.call, large).await;
        let trace = self
            .records
            .traces
            .context_from_headers(&route_state.call.request.headers)
            .map(|trace| (trace, Instant::now()));
        let Some(forward) = ForwardAttempt::prepare(&self.cluster, &self.relays, owner, route_state).await
        else {
            return RouteStep::RetryLater;
        };
        self.metrics.calls_forwarded.inc();
        let step = match route_state.call.streamed_bodies.clone() {
            Some(bodies) => {
                Box::pin(forward_stream(&forward, workload, route_state, &bodies, &self.stream_tasks)).await
            }
            None => forward.send(workload, route_state).await,
        };
        if let Some((trace, started_at)) = trace {
            let ShardOwner { shard, node, epoch } = owner;
            let attributes = format!("shard {shard}, node {node}, epoch {epoch}");
            let attributes = vec![KeyValue::new("shardloom.owner", attributes)];
            let times = started_at.into_std()..Instant::now().into_std();
            self.records.traces.record_span(&trace, "forward", times, attributes);
        }
        step
    }
}

/// One attempt to forward a call.
pub(super) struct ForwardAttempt<'a> {
    pub(super) cluster: &'a Arc<ClusterClient>,
    relays: &'a Relays,
    pub(super) owner: ShardOwner,

    path: PeerPath,
    limit: Option<StartLimit>,
    /// Whether the reply's clock reading is worth storing.
    wants_reading: bool,
}

impl<'a> ForwardAttempt<'a> {
    /// Converts the deadline to the owner's clock. Returns `None` if that clock cannot be read now.
    async fn prepare(
        cluster: &'a Arc<ClusterClient>,
        relays: &'a Relays,
        owner: ShardOwner,

        route_state: &RouteState,
    ) -> Option<ForwardAttempt<'a>> {
        // In this order, a delay between the two clocks makes the deadline earlier.
        let now = clock::now();
        let time_left = route_state.call.deadline.saturating_duration_since(Instant::now());
        // A streamed body cannot be resent, so its limit must not be based on an earlier process's clock.
        let min_epoch = if route_state.call.streamed_bodies.is_some() { owner.epoch } else { Epoch(0) };
        let (path, cached_clock) = {
            let peers = relays.peers();
            (peers.path(owner.node), peers.clocks.usable(owner.node, min_epoch, time_left))
        };
        let forward = ForwardAttempt { cluster, relays, owner, path, limit: None, wants_reading: false };
        if time_left.is_zero() {
            return Some(forward);
        }
        let owner_clock = match cached_clock {
            Some(cached_clock) => cached_clock,
            None => Box::pin(forward.read_clock(route_state.call.deadline)).await?,
        };
        let limit = Some(route_state.attempts.limit(&owner_clock, owner.epoch, now + time_left));
        Some(ForwardAttempt { limit, wants_reading: owner_clock.age(now) >= UPDATE_AGE, ..forward })
    }

    async fn read_clock(&self, deadline: Instant) -> Option<PeerClock> {
        tokio::select! {
            read = self.relays.read_clock(self.cluster, self.owner.node, self.owner.epoch, deadline) => read,
            () = owner_changed(self.cluster, self.owner) => None,
        }
    }

    /// Sends the call and waits for the reply: until the deadline, or until the owner has lost the shard.
    async fn send(&self, workload: &Arc<Workload>, route_state: &mut RouteState) -> RouteStep {
        let bytes = match self.encode(workload, route_state) {
            Ok(bytes) => bytes,
            Err(problem) => return RouteStep::Done(Err(problem)),
        };
        let class = match &route_state.call.operation {
            Operation::Deliver(delivery) if delivery.bytes() > SMALL_BODY_BYTES_MAX => TrafficClass::Bulk,
            Operation::Replace(_) | Operation::Restore(_) => TrafficClass::Bulk,
            _ => traffic_class(&route_state.call.request, replies_are_large(workload, self.owner.shard)),
        };
        let (deadline, retry_copy) = (
            route_state.call.deadline,
            route_state.call.operation.is_internal_query().then(|| bytes.clone()),
        );
        let send = |class, bytes| self.relays.send(self.cluster, self.path, class, bytes, deadline);
        let send_future = async {
            match (send(class, bytes).await, retry_copy) {
                // The calls that fill the normal class may be waiting for this query (rule 39). They never
                // fill the bulk class.
                (Err(PeerRequestError::Overloaded), Some(bytes)) => {
                    Box::pin(send(TrafficClass::Bulk, bytes)).await
                }
                (reply, _) => reply,
            }
        };
        tokio::select! {
            biased;
            reply = send_future => self.handle_reply(reply, route_state),
            () = owner_changed(self.cluster, self.owner) => RouteStep::RetryInDoubt,
        }
    }

    /// Prevents this attempt from starting, for a call that cannot be repeated. Its caller would otherwise
    /// wait until the deadline (rule 44). The owner gets a retry that has already expired, which leaves only
    /// a fence.
    async fn cancel(&self, workload: &Workload, route_state: &mut RouteState) {
        let Some(mut limit) = self.limit else { return };
        limit.retries += 1;
        limit.deadline.time = Time(0);
        let (retry, node) = (ForwardAttempt { limit: Some(limit), ..*self }, self.owner.node);
        // Encoding fails once the deadline has passed.
        while let Ok(request) = retry.encode(workload, route_state) {
            let reply = self
                .relays
                .request(self.cluster, node, TrafficClass::Requests, request, route_state.call.deadline)
                .await;
            // Only the owner's own reply has a clock reading.
            if reply.is_ok_and(|reply| matches!(PeerReply::decode_with_clock(&reply), Ok((Some(_), _)))) {
                return route_state.attempts.replied(node);
            }
            sleep(REJECTED_RETRY_DELAY).await;
        }
    }

    /// Encodes the request to the owner. Fails if the call's deadline has passed.
    pub(super) fn encode(&self, workload: &Workload, route_state: &RouteState) -> Result<Bytes, Problem> {
        let remaining_time = route_state
            .call
            .deadline
            .checked_duration_since(Instant::now())
            .filter(|remaining_time| !remaining_time.is_zero());
        let time_left =
            remaining_time.ok_or_else(|| deadline_exceeded(Executed::No).with_epoch(self.owner.epoch))?;
        let call = Call {
            id: route_state.call.id,
            workload: workload.name.clone(),
            activation: workload.activation,
            shard: self.owner.shard,
            epoch: self.owner.epoch,
            hops: route_state.hop_state.hops + 1,
            time_left_ms: u32::try_from(time_left.as_millis()).unwrap_or(u32::MAX).max(1),
            request: Arc::clone(&route_state.call.request),
            limit: self.limit,
        };
        let credentials = match &route_state.call.identity {
            Identity::Client(credentials) => credentials.clone(),
            Identity::Node(_) | Identity::ViaRemovedNode => Credentials::Nothing,
        };
        let forwarded =
            ForwardedOperation { call, credentials, operation: route_state.call.operation.clone() };
        let encoded = match self.cluster.view().format_level >= FORWARDED_OPERATIONS {
            true => forwarded.encode(ForwardedOperation::into_request),
            false => forwarded.encode(ForwardedOperation::into_level_11),
        };
        encoded.map_err(|error| {
            Problem::new(Code::Internal, format!("cannot forward the call: {error}")).executed(Executed::No)
        })
    }

    /// Decides the call's next step from the owner's reply.
    pub(super) fn handle_reply(
        &self,
        reply: Result<Bytes, PeerRequestError>,
        route_state: &mut RouteState,
    ) -> RouteStep {
        let owner = self.owner;
        let bytes = match reply {
            Ok(bytes) => bytes,
            Err(PeerRequestError::NotSent(_)) => return RouteStep::RetryLater,
            Err(error @ PeerRequestError::Overloaded) => {
                return RouteStep::Done(Err(
                    Problem::new(Code::Overloaded, error.to_string()).with_epoch(owner.epoch)
                ));
            }
            Err(PeerRequestError::Unknown(detail)) => return self.handle_no_reply(route_state, &detail),
        };
        let (clock_reading, reply) = match PeerReply::decode_with_clock(&bytes) {
            Ok((clock_reading, PeerReply::Call(reply))) => (clock_reading, reply),
            Ok((_, other)) => {
                return self.handle_no_reply(route_state, &format!("unexpected reply: {other:?}"));
            }
            Err(error) => return self.handle_no_reply(route_state, &error.to_string()),
        };
        if let Some(clock_reading) = clock_reading {
            route_state.attempts.replied(owner.node);
            if self.wants_reading || matches!(reply, CallReply::Stale { .. }) {
                self.relays.peers().clocks.update(owner.node, owner.epoch, clock_reading, clock::now());
            }
        }
        match reply {
            CallReply::Ran { epoch, version, given, answer } => {
                let location = CallLocation {
                    node: owner.node,
                    shard: owner.shard,
                    epoch,
                    version,
                    reply_source: given,
                };
                RouteStep::Done(Ok(CallResponse { location, result: answer }))
            }
            CallReply::Bounded { detail, retry_after_s, epoch } => {
                let problem = Problem::new(Code::TooManyCalls, detail).retry_after(retry_after_s);
                RouteStep::Done(Err(problem.with_epoch(epoch)))
            }
            CallReply::Moved { epoch } if epoch > owner.epoch => {
                // The call was routed by an outdated epoch, which counts as a hop. The next attempt waits
                // until this node knows the newer epoch.
                route_state.hop_state.hops += 1;
                route_state.hop_state.epoch = route_state.hop_state.epoch.max(epoch);
                RouteStep::Retry
            }
            CallReply::Moved { .. } => RouteStep::RetryLater,
            CallReply::Aborted => RouteStep::RetryAborted,
            CallReply::Stale { epoch } => {
                route_state.reported_owner = Some(ShardOwner { epoch, ..owner });
                RouteStep::RetryLater
            }
            CallReply::InDoubt { .. } => {
                // Without a reading it may come from a relay that got no reply itself.
                if clock_reading.is_none() {
                    self.record_unanswered(route_state);
                }
                RouteStep::RetryInDoubt
            }
            CallReply::Failed { code, detail, executed, epoch } => {
                RouteStep::Done(Err(Problem::new(Code::from_name(&code), detail)
                    .executed(executed)
                    .with_epoch(epoch)))
            }
        }
    }

    fn handle_no_reply(&self, route_state: &mut RouteState, detail: &str) -> RouteStep {
        let ShardOwner { shard, node, epoch } = self.owner;
        if Instant::now() >= route_state.call.deadline {
            return RouteStep::Done(Err(deadline_exceeded(Executed::Unknown).with_epoch(epoch)));
        }
        tracing::debug!(%node, %shard, detail, "outcome of forwarded call is not known yet");
        self.record_unanswered(route_state);
        RouteStep::RetryInDoubt
    }

    /// Records that this attempt may still start. That is harmless for a query, which writes nothing.
    fn record_unanswered(&self, route_state: &mut RouteState) {
        if self.limit.is_some() && route_state.call.next_attempt() == Attempt::Repeated {
            route_state.attempts.no_reply(self.owner.node, self.owner.epoch);
        }
    }
}

fn traffic_class(request: &GuestRequest, replies_are_large: bool) -> TrafficClass {
    let is_large = replies_are_large || request.body.len() > SMALL_BODY_BYTES_MAX;
    if is_large { TrafficClass::Bulk } else { TrafficClass::Requests }
}

/// Returns whether the version that runs on `shard` may return replies that are too large for the normal
/// class.
pub(super) fn replies_are_large(workload: &Arc<Workload>, shard: ShardId) -> bool {
    let reply_bytes = workload.on_shard(shard).spec.limits.reply_bytes.unwrap_or_default();
    reply_bytes > SMALL_REPLY_BYTES_MAX
}

/// Limits concurrent forwarded calls with large bodies, per destination node.
#[derive(Debug, Default)]
pub(super) struct BulkCallLimiter(Mutex<HashMap<NodeId, Arc<Semaphore>>>);

impl BulkCallLimiter {
    /// Waits for a permit. Returns `None` for a small call, or if the deadline passes first.
    async fn acquire(
        &self,
        peer: NodeId,
        call: &CallRequest,
        replies_are_large: bool,
    ) -> Option<OwnedSemaphorePermit> {
        if traffic_class(&call.request, replies_are_large) != TrafficClass::Bulk {
            return None;
        }
        timeout_at(call.deadline, self.semaphore(peer).acquire_owned()).await.ok()?.ok()
    }

    fn semaphore(&self, peer: NodeId) -> Arc<Semaphore> {
        let mut semaphores = self.0.lock();
        // An unused semaphore is referenced only by this map.
        semaphores.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        Arc::clone(semaphores.entry(peer).or_insert_with(|| Arc::new(Semaphore::new(LARGE_IN_FLIGHT_MAX))))
    }
}

/// Replaces a reply that is too large to send to the peer with an error. Otherwise the peer would see no
/// reply and retry.
pub(super) fn limit_reply_size(
    reply: CallReply,
    request: &GuestRequest,
    replies_are_large: bool,
) -> CallReply {
    let CallReply::Ran { epoch, answer: Ok(guest_reply), .. } = &reply else { return reply };
    let headers =
        guest_reply.headers.iter().map(|(name, value)| name.len() + value.len() + HEADER_OVERHEAD_BYTES);
    let bytes = guest_reply.body.len() + headers.sum::<usize>() + REPLY_OVERHEAD_BYTES;
    let class = traffic_class(request, replies_are_large);
    let bytes_max = PeerOptions::default().limits(class).body_bytes_max;
    if bytes <= bytes_max {
        return reply;
    }
    let message = format!(
        "the call was executed, but its reply of {bytes} bytes is too large to forward (the limit is \
         {bytes_max}): send such calls to the shard's owner, or return a smaller reply"
    );
    let problem = Problem::new(Code::GuestLimit, message).executed(Executed::Unknown).with_epoch(*epoch);
    to_wire(Err(problem))
}

/// Returns once another node owns the shard in a newer epoch, and the grace period has passed.
pub(super) async fn owner_changed(cluster: &Arc<ClusterClient>, owner: ShardOwner) {
    let mut view_changes = cluster.changed();
    loop {
        let view = cluster.view();
        if view.map.epoch(owner.shard) > owner.epoch && view.map.owner(owner.shard) != Some(owner.node) {
            sleep(FORMER_OWNER_GRACE).await;
            return;
        }
        if view_changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
