//! The router's state for one call while it looks for the shard's owner.

use std::sync::Arc;

use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_sharding::requests::attempts::Attempts;
use shardloom_sharding::route::HopState;
use tokio::sync::watch;
use tokio::time::Instant;

use super::attempt::Attempt;
use super::call_kind::CallKind;
use super::in_flight::InFlightPermit;
use super::request_ids::{OpenRequest, RequestIds};
use super::streamed_bodies::StreamedBodies;
use crate::access::Identity;
use crate::view::{View, Workload};

/// A call as this node received it.
#[derive(Debug, Clone)]
pub struct CallRequest {
    /// The request ID, by which the shard's log knows whether the call was executed. It is fixed from the
    /// first attempt that may have run.
    pub id: u128,
    /// The workload's name.
    pub workload: String,
    /// The part of the HTTP request that the key came from, if any.
    pub key_from: Option<KeyFrom>,
    pub request: Arc<GuestRequest>,
    pub kind: CallKind,
    /// The originator of the call.
    pub identity: Identity,
    /// Set if the call's bodies are streamed.
    pub bodies: Option<Arc<StreamedBodies>>,
    /// The call's share of the node's in-flight limits, released with the last reference.
    pub in_flight: Option<Arc<InFlightPermit>>,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

impl CallRequest {
    /// Returns the kind of attempt that follows one that may have run. A query can safely run again.
    pub fn next_attempt(&self) -> Attempt {
        if matches!(self.kind, CallKind::Query(_)) { Attempt::First } else { Attempt::Repeated }
    }
}

/// The routing state of a call.
#[derive(Debug)]
pub struct RouteState {
    pub call: CallRequest,
    /// The key's shard once it is known, with the workload activation that it was computed for.
    pub shard: Option<(u64, ShardId)>,
    /// The workload's activation when the call was received.
    pub activation: Option<u64>,
    /// The hop count and the newest epoch seen so far.
    pub travel: HopState,
    /// Wakes a waiting call. It exists from the first wait on, so that no change between deciding and waiting
    /// is missed.
    pub changed: Option<watch::Receiver<u64>>,
    /// Whether the call has had to wait, for the metrics.
    pub waited: WaitStatus,
    /// Whether an earlier attempt may have been executed.
    pub attempt: Attempt,
    /// The attempts that may have run, or may still start.
    pub attempts: Attempts,
    /// The owner as it reported itself. Its epoch may be newer than this node's view.
    pub reported: Option<ShardOwner>,
    /// Keeps open the ID that replaced the call's original one.
    renewed: Option<OpenRequest>,
}

/// The destination of a call.
#[derive(Debug, Clone, Copy)]
pub struct ShardOwner {
    pub shard: ShardId,
    pub node: NodeId,
    /// The epoch in which the node owns the shard.
    pub epoch: Epoch,
}

/// Whether a call has had to wait for its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitStatus {
    NotWaited,
    Waited,
}

/// The result of one routing attempt.
#[derive(Debug)]
pub enum RouteStep<T> {
    /// The call has its result.
    Done(T),
    /// The call did not run. Route it again.
    Retry,
    /// The call did not run, and would not run now. Route it again after a change or a short delay.
    RetryLater,
    /// The call may have run on an owner that lost the shard or is unreachable. The shard's log has the
    /// outcome under the request ID (rule 26). Route it again as for [`RouteStep::RetryLater`].
    RetryInDoubt,
}

impl RouteState {
    /// Returns whether the workload's state was deleted after the call was received.
    pub fn is_deleted(&mut self, view: &View, workload: &Workload) -> bool {
        let first_activation = *self.activation.get_or_insert(workload.activation);
        view.erasures.last(&workload.name) > first_activation
    }

    /// Returns whether the workload now takes its keys from a different part of the request than this call
    /// did.
    pub fn key_source_changed(&self, workload: &Workload) -> bool {
        let key_from = workload.spec.http.as_ref().map(|http| &http.key_from);
        self.call.key_from.as_ref().zip(key_from).is_some_and(|(found, now)| found.part() != now.part())
    }

    /// Assigns a new ID to a call that has certainly not run. A shard cannot tell whether an old ID was
    /// executed if very many calls came after it.
    pub fn renew_id(&mut self, ids: &Arc<RequestIds>) {
        if self.attempt == Attempt::First {
            self.call.id = self.renewed.insert(ids.begin()).id();
        }
    }

    /// Returns `owner` with the epoch that it has reported, if that is newer.
    pub fn latest(&self, owner: ShardOwner) -> ShardOwner {
        let is_newer = |known: &ShardOwner| {
            (known.shard, known.node) == (owner.shard, owner.node) && known.epoch > owner.epoch
        };
        self.reported.filter(is_newer).unwrap_or(owner)
    }

    /// Creates the state for a call that a client sent to this node.
    pub fn new(call: CallRequest) -> RouteState {
        let travel = HopState { epoch: Epoch(0), hops: 0 };
        RouteState {
            call,
            shard: None,
            activation: None,
            travel,
            changed: None,
            waited: WaitStatus::NotWaited,
            attempt: Attempt::First,
            attempts: Attempts::default(),
            reported: None,
            renewed: None,
        }
    }
}
