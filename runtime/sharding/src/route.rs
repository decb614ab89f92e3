//! Decides how a node routes a request, given its view of the request's shard.
//!
//! Routing is stateless. A waiting request is routed again whenever the view changes, until its deadline.

use crate::ids::{Epoch, NodeId};

/// Maximum number of times that a request is forwarded: to a former owner, to the current one, and once more
/// for a change on the way. Without a limit, a request would circulate for as long as the nodes' maps differ.
pub const HOPS_MAX: u8 = 3;

/// The status of the shard's newest change, according to this node's applied control state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverStatus {
    /// No change is pending, and the committed owner serves the shard.
    Settled,
    /// A change is proposed but not committed, so the shard is paused.
    Resharding,
    /// The leader has reported that too few of the shard's replicas are reachable.
    Unavailable,
}

/// Whether this node has a valid lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseStatus {
    Valid,
    /// The node has no lease, or it has expired.
    Expired,
}

/// Whether this node is currently in contact with a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderStatus {
    Known,
    Unknown,
}

/// This node's view of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardView {
    pub local_node: NodeId,
    /// The committed owner, if the shard has ever had one.
    pub owner: Option<NodeId>,
    /// The committed epoch, or 0 if there is none.
    pub epoch: Epoch,
    pub handover: HandoverStatus,
    /// The epoch in which this node currently serves the shard.
    pub serving: Option<Epoch>,
    pub lease: LeaseStatus,
    pub leader: LeaderStatus,
}

/// The routing state that a request carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HopState {
    /// The newest epoch of the shard that any forwarding node has used, or 0 for a request from a client.
    pub epoch: Epoch,
    /// The number of times that the request has been forwarded.
    pub hops: u8,
}

/// A routing decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Run the request on this node.
    Dispatch {
        /// The epoch in which this node serves the shard.
        epoch: Epoch,
    },
    /// Forward the request to the owner.
    Forward {
        node: NodeId,
        /// The owner's epoch, which the owner must have reached.
        epoch: Epoch,
    },
    /// Hold the request until the view changes. If its deadline passes first, reply with
    /// [`ShardView::rejection`].
    Wait,
    /// Reject the request now.
    Reject(RouteRejection),
}

/// The reason why a request was not run. All of these are returned with status 503, `executed: no` and
/// `retry-after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum RouteRejection {
    /// This node knows no leader, so it cannot learn who owns the shard.
    #[error("no leader is known")]
    NoLeader,
    /// The shard is being handed over.
    #[error("the shard is being handed over")]
    Resharding,
    /// Too few of the shard's replicas are reachable.
    #[error("too few of the shard's replicas are reachable")]
    ShardUnavailable,
    /// The queue is full.
    #[error("too many requests are waiting")]
    Overloaded,
    /// The request has been forwarded [`HOPS_MAX`] times.
    #[error("the request was forwarded {HOPS_MAX} times without reaching the shard's owner")]
    TooManyHops,
}

impl RouteRejection {
    /// Returns the error's `code`.
    pub fn code(self) -> &'static str {
        match self {
            RouteRejection::NoLeader => "no-leader",
            RouteRejection::Resharding => "resharding",
            RouteRejection::ShardUnavailable => "shard-unavailable",
            RouteRejection::Overloaded => "overloaded",
            RouteRejection::TooManyHops => "too-many-hops",
        }
    }
}

/// Decides how this node routes the request now.
pub fn route(view: &ShardView, hop_state: HopState) -> Route {
    let Some(owner) = view.owner else { return Route::Wait };
    if view.handover != HandoverStatus::Settled || view.epoch < hop_state.epoch {
        return Route::Wait;
    }
    if owner != view.local_node {
        if hop_state.hops >= HOPS_MAX {
            return Route::Reject(RouteRejection::TooManyHops);
        }
        return Route::Forward { node: owner, epoch: view.epoch };
    }
    match (view.serving, view.lease) {
        (Some(epoch), LeaseStatus::Valid) if epoch == view.epoch => Route::Dispatch { epoch },
        _ => Route::Wait,
    }
}

impl ShardView {
    /// Returns the error for a request whose deadline passed before the shard was served.
    pub fn rejection(&self) -> RouteRejection {
        match (self.handover, self.leader) {
            (_, LeaderStatus::Unknown) => RouteRejection::NoLeader,
            (HandoverStatus::Unavailable, LeaderStatus::Known) => RouteRejection::ShardUnavailable,
            (HandoverStatus::Settled | HandoverStatus::Resharding, LeaderStatus::Known) => {
                RouteRejection::Resharding
            }
        }
    }
}
