//! Tests for request routing.

use shardloom_sharding::ids::{Epoch, NodeId};
use shardloom_sharding::route::{
    HOPS_MAX, HandoverStatus, HopState, LeaderStatus, LeaseStatus, Route, RouteRejection, ShardView, route,
};

const HERE: NodeId = NodeId(1);
const THERE: NodeId = NodeId(2);
const FROM_CLIENT: HopState = HopState { epoch: Epoch(0), hops: 0 };

/// Returns the view of a node that owns and serves the shard.
fn serving() -> ShardView {
    ShardView {
        local_node: HERE,
        owner: Some(HERE),
        epoch: Epoch(5),
        handover: HandoverStatus::Settled,
        serving: Some(Epoch(5)),
        lease: LeaseStatus::Valid,
        leader: LeaderStatus::Known,
    }
}

fn elsewhere() -> ShardView {
    ShardView { owner: Some(THERE), serving: None, ..serving() }
}

#[test]
fn owner_dispatches() {
    assert_eq!(route(&serving(), FROM_CLIENT), Route::Dispatch { epoch: Epoch(5) });
}

#[test]
fn non_owner_forwards() {
    assert_eq!(route(&elsewhere(), FROM_CLIENT), Route::Forward { node: THERE, epoch: Epoch(5) });
}

#[test]
fn waits_while_owner_cannot_serve() {
    for view in [
        ShardView { lease: LeaseStatus::Expired, ..serving() },
        ShardView { serving: None, ..serving() },
        ShardView { serving: Some(Epoch(4)), ..serving() },
        ShardView { handover: HandoverStatus::Resharding, ..serving() },
        ShardView { handover: HandoverStatus::Unavailable, ..serving() },
        ShardView { owner: None, epoch: Epoch(0), ..serving() },
        ShardView { handover: HandoverStatus::Resharding, ..elsewhere() },
    ] {
        assert_eq!(route(&view, FROM_CLIENT), Route::Wait, "{view:?}");
    }
}

#[test]
fn stale_view_waits_for_epoch() {
    let newer = HopState { epoch: Epoch(6), hops: 1 };
    assert_eq!(route(&serving(), newer), Route::Wait);
    assert_eq!(route(&elsewhere(), newer), Route::Wait);
    let older = HopState { epoch: Epoch(4), hops: 1 };
    assert_eq!(route(&serving(), older), Route::Dispatch { epoch: Epoch(5) });
}

#[test]
fn forwarding_stops_at_hop_limit() {
    let last = HopState { epoch: Epoch(5), hops: HOPS_MAX - 1 };
    assert!(matches!(route(&elsewhere(), last), Route::Forward { .. }));
    let exhausted_hops = HopState { epoch: Epoch(5), hops: HOPS_MAX };
    assert_eq!(route(&elsewhere(), exhausted_hops), Route::Reject(RouteRejection::TooManyHops));
    assert!(
        matches!(route(&serving(), exhausted_hops), Route::Dispatch { .. }),
        "the owner runs it all the same"
    );
}

#[test]
fn timeout_reports_its_cause() {
    assert_eq!(ShardView { leader: LeaderStatus::Unknown, ..serving() }.rejection().code(), "no-leader");
    assert_eq!(
        ShardView { handover: HandoverStatus::Resharding, ..serving() }.rejection().code(),
        "resharding"
    );
    assert_eq!(
        ShardView { handover: HandoverStatus::Unavailable, ..serving() }.rejection().code(),
        "shard-unavailable"
    );
}
