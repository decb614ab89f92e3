//! Lists the cluster's problems by severity, each with its duration, impact and remedy. Written for an
//! on-call operator.

use std::collections::BTreeSet;

use shardloom_api::calendar::format_span;
use shardloom_api::nodes::NodeRole;
use shardloom_api::status::{Health, ShardTotals};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::timing::Time;
use shardloom_sharding::route::HandoverStatus;

use super::tolerance::{next_failure, node_warning, single_replica_warning, zone_warning};
use crate::cluster::tolerance::Assessment;
use crate::view::{Member, View};

/// Returns the cluster's health and its problems, most severe first, based on this node's view and the nodes
/// that just replied.
pub fn check(
    view: &View,
    responded: &BTreeSet<NodeId>,
    assessment: &Assessment,
    shards: ShardTotals,
    now: Time,
) -> (Health, Vec<String>) {
    if let Some(outage) = outage(view, responded, now) {
        return (Health::Down, vec![outage]);
    }
    let lost = unavailable(view, assessment).or_else(|| ownerless(shards));
    let unreachable = unreachable_nodes(view, assessment, now);
    let health = match (&lost, &unreachable) {
        (Some(_), _) => Health::Down,
        (None, Some(_)) => Health::Degraded,
        (None, None) => Health::Ok,
    };
    let nodes = unreachable.or_else(|| node_warning(view, &assessment.tolerance));
    let zones = zone_warning(view, &assessment.tolerance).filter(|_| lost.is_none());
    (health, lost.into_iter().chain(nodes).chain(single_replica_warning(view)).chain(zones).collect())
}

/// Returns the leader only if a majority follows it. A partitioned leader still believes that it leads.
pub fn leader(view: &View, responded: &BTreeSet<NodeId>) -> Option<NodeId> {
    // A leader that is slow to reply still counts if this node holds a live lease from it.
    let voters = || view.members.iter().filter(|(_, member)| member.role != NodeRole::Learner);
    let reachable = voters().filter(|(node, _)| responded.contains(node)).count();
    let is_followed = |leader| responded.contains(&leader) && reachable * 2 > voters().count();
    view.leader.filter(|leader| view.lease_live || is_followed(*leader))
}

/// Reports an outage if there is no leader, because no node may serve without one.
fn outage(view: &View, responded: &BTreeSet<NodeId>, now: Time) -> Option<String> {
    let voters: Vec<(&NodeId, &Member)> =
        view.members.iter().filter(|(_, member)| member.role != NodeRole::Learner).collect();
    let missing: Vec<&(&NodeId, &Member)> =
        voters.iter().filter(|(node, _)| !responded.contains(node)).collect();
    let (all, reachable, needed) = (voters.len(), voters.len() - missing.len(), voters.len() / 2 + 1);
    if leader(view, responded).is_some() {
        return None;
    }
    let lost = missing.iter().filter_map(|(node, _)| view.unreachable_since.get(node)).max();
    let since = view.leaderless_since.as_ref().or(lost);
    let since =
        since.map(|since| format!(" for {}", format_span(now.since(*since).as_secs()))).unwrap_or_default();
    let counted =
        format!("no leader{since}, so the cluster is unavailable: {reachable} of {all} voters are reachable");
    if reachable >= needed {
        return Some(format!("{counted}, and an election is in progress"));
    }
    let missing: Vec<String> = missing.iter().map(|(node, member)| format_node(**node, member)).collect();
    Some(format!(
        "{counted}, but a quorum needs {needed}. Start {}. If a majority is permanently lost, see \
         `shardloom repair control --help`",
        missing.join(" and ")
    ))
}

/// Reports the members that the leader cannot reach.
fn unreachable_nodes(view: &View, assessment: &Assessment, now: Time) -> Option<String> {
    let down: Vec<(&NodeId, &Member)> =
        view.members.iter().filter(|(node, _)| assessment.down.contains(node)).collect();
    if down.is_empty() {
        return None;
    }
    let describe = |(node, member): &(&NodeId, &Member)| {
        let since = view
            .unreachable_since
            .get(node)
            .map(|since| format!(" for {}", format_span(now.since(*since).as_secs())));
        format!("{} has not responded{}", format_node(**node, member), since.unwrap_or_default())
    };
    let next = next_failure(view, &assessment.tolerance);
    let (first, _) = down[0];
    Some(format!(
        "{}: {next}. Start any node that is down, or check its disk if it is running. If it is permanently \
         lost, run `shardloom node remove {first} --force`",
        down.iter().map(describe).collect::<Vec<_>>().join(", ")
    ))
}

fn unavailable(view: &View, assessment: &Assessment) -> Option<String> {
    let lost = view.unsettled.values().filter(|progress| **progress == HandoverStatus::Unavailable).count();
    let start = if assessment.down.is_empty() { "" } else { " Start the nodes that are down." };
    (lost > 0).then(|| {
        format!(
            "{lost} of {} shards are unavailable: too few of their replicas are reachable and intact.{start} \
             To list the shards and the ways to recover, run `shardloom repair shards` (a dry run). Do not \
             remove a node whose disk may be recoverable, because it may hold the last replica",
            view.shard_count()
        )
    })
}

/// Reports unavailable shards that have enough replicas, but no owner with a lease.
fn ownerless(ShardTotals { total, unavailable, .. }: ShardTotals) -> Option<String> {
    (unavailable > 0).then(|| {
        format!(
            "{unavailable} of {total} shards are unavailable: they have no owner with a valid lease. If \
             this persists, check the nodes' logs, disks and network"
        )
    })
}

fn format_node(node: NodeId, member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("node {node} ({})", member.http),
        name => format!("node {node} ({name}, {})", member.http),
    }
}
