//! Warnings about failures that the cluster would not survive.

use std::collections::BTreeSet;

use shardloom::view::remedies::sanitize;
use shardloom::view::{Member, View};
use shardloom_api::nodes::NodeState;
use shardloom_api::tolerance::any_zone;
use shardloom_sharding::protocol::leader::RebalancingMode;
use shardloom_sharding::tolerance::Tolerance;

/// Describes the effect of the next node failure.
pub(super) fn next_failure(view: &View, tolerance: &Tolerance) -> String {
    match tolerance {
        Tolerance { voter_failures: 0, .. } => "one more failure would stop the cluster".to_owned(),
        Tolerance { node_failures: 0, shards_at_risk: 0, .. } => {
            "some shards have no write quorum".to_owned()
        }
        Tolerance { node_failures: 0, shards_at_risk, .. } => format!(
            "{shards_at_risk} of {} shards have no spare replica, so another failure can make them unavailable",
            view.shard_count()
        ),
        Tolerance { node_failures: 1, .. } => "the cluster can survive one more failure".to_owned(),
        Tolerance { node_failures, .. } => format!("the cluster can survive {node_failures} more failures"),
    }
}

/// Warns if all nodes are up and a single failure is not survivable. With `replicas = 1` the operator has
/// accepted that for shards, so only the voters count.
pub(super) fn node_warning(view: &View, tolerance: &Tolerance) -> Option<String> {
    if tolerance.voter_failures > 0 {
        return (tolerance.node_failures == 0 && view.replicas > 1).then(|| next_failure(view, tolerance));
    }
    Some(match active(view).count() {
        1 => "the cluster has a single node and cannot survive its loss; add two more nodes".to_owned(),
        2 => "the cluster has two nodes but only one voter, and stops if that voter fails; add a third node"
            .to_owned(),
        _ => format!("the cluster does not have three voters yet: {}", next_failure(view, tolerance)),
    })
}

/// Warns about shards that are stored on one disk, although the cluster is set up to replicate them.
pub(super) fn single_replica_warning(view: &View) -> Option<String> {
    let single = view.map.shards().filter(|shard| view.map.replicas(*shard).len() == 1).count();
    (single > 0 && view.replicas > 1 && active(view).count() > 1).then(|| {
        format!(
            "{single} of {} shards have only one replica, so the loss of one disk can lose data",
            view.shard_count()
        )
    })
}

/// Names the zones whose loss is not survivable. A cluster in a single zone gets no warning.
pub(super) fn zone_warning(view: &View, tolerance: &Tolerance) -> Option<String> {
    let members = view.members.values().filter(|member| member.state != NodeState::Pending);
    if zone_count(members) < 2 {
        return None;
    }
    let critical = || tolerance.critical_zones.iter();
    let fatal = any_zone(critical().filter(|(_, impact)| impact.stops_cluster).map(|(zone, _)| zone));
    let mut losses = Vec::new();
    if !fatal.is_empty() {
        losses.push(format!("the loss of {fatal} would stop the cluster"));
    }
    for (zone, impact) in critical().filter(|(_, impact)| !impact.stops_cluster && view.replicas > 1) {
        let (zone, unavailable_count, shard_count) =
            (any_zone([zone]), impact.shards_unavailable, view.shard_count());
        losses.push(format!(
            "the loss of {zone} would make {unavailable_count} of {shard_count} shards unavailable"
        ));
    }
    if losses.is_empty() {
        return None;
    }
    let advice = if zone_count(active(view).filter(|member| member.live)) < 3 {
        ". To survive the loss of any zone, run live, undrained nodes in three zones"
    } else if view.settings.rebalancing() == RebalancingMode::Paused {
        ". Replicas will not be spread across zones until you run `shardloom rebalance resume`"
    } else {
        ""
    };
    Some(format!("{}{advice}", sanitize(&losses.join("; "))))
}

fn active(view: &View) -> impl Iterator<Item = &Member> {
    view.members.values().filter(|member| !matches!(member.state, NodeState::Draining | NodeState::Pending))
}

fn zone_count<'a>(members: impl Iterator<Item = &'a Member>) -> usize {
    members.map(|member| &member.zone).collect::<BTreeSet<_>>().len()
}
