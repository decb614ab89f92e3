//! Lists the cluster's problems by severity, each with its duration, impact and remedy. Written for an
//! on-call operator.

use std::collections::BTreeSet;

use shardloom::cluster::tolerance::Assessment;
use shardloom::view::{Member, View};
use shardloom_api::calendar::format_span;
use shardloom_api::nodes::NodeRole;
use shardloom_api::status::{Health, ShardTotals};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::timing::Time;
use shardloom_sharding::route::HandoverStatus;

use super::damaged_replicas::DamagedReplicas;
use super::tolerance::{next_failure, node_warning, single_replica_warning, zone_warning};

/// Returns the cluster's health and its problems, most severe first, based on this node's view and the nodes
/// that just replied.
pub fn check(
    view: &View,
    responders: &BTreeSet<NodeId>,
    assessment: &Assessment,
    damaged: &DamagedReplicas,
    shards: ShardTotals,
    now: Time,
) -> (Health, Vec<String>) {
    if let Some(outage) = outage(view, responders, now) {
        return (Health::Down, vec![outage]);
    }
    let lost = unavailable(view, assessment).or_else(|| damaged.outage(view)).or_else(|| ownerless(shards));
    let unreachable = unreachable_nodes(view, assessment, now);
    let health = match (&lost, &unreachable) {
        (Some(_), _) => Health::Down,
        (None, None) if damaged.is_empty() => Health::Ok,
        (None, _) => Health::Degraded,
    };
    let nodes = unreachable.or_else(|| node_warning(view, &assessment.tolerance));
    let zones = zone_warning(view, &assessment.tolerance).filter(|_| lost.is_none());
    let problems = lost.into_iter().chain(damaged.warnings(view));
    (health, problems.chain(nodes).chain(single_replica_warning(view)).chain(zones).collect())
}

/// Returns the leader only if a majority follows it. A partitioned leader still believes that it leads.
pub fn leader(view: &View, responders: &BTreeSet<NodeId>) -> Option<NodeId> {
    // A leader that is slow to reply still counts if this node holds a live lease from it.
    let voters = || view.members.iter().filter(|(_, member)| member.role != NodeRole::Learner);
    let reachable = voters().filter(|(node, _)| responders.contains(node)).count();
    let is_followed = |leader| responders.contains(&leader) && reachable * 2 > voters().count();
    view.leader.filter(|leader| view.lease_live || is_followed(*leader))
}

/// Reports an outage if there is no leader, because no node may serve without one.
fn outage(view: &View, responders: &BTreeSet<NodeId>, now: Time) -> Option<String> {
    let voters: Vec<(&NodeId, &Member)> =
        view.members.iter().filter(|(_, member)| member.role != NodeRole::Learner).collect();
    let missing_voters: Vec<&(&NodeId, &Member)> =
        voters.iter().filter(|(node, _)| !responders.contains(node)).collect();
    let (voter_count, reachable, quorum) =
        (voters.len(), voters.len() - missing_voters.len(), voters.len() / 2 + 1);
    if leader(view, responders).is_some() {
        return None;
    }
    let quorum_lost_at = missing_voters.iter().filter_map(|(node, _)| view.unreachable_since.get(node)).max();
    let since = view.leaderless_since.as_ref().or(quorum_lost_at);
    let since =
        since.map(|since| format!(" for {}", format_span(now.since(*since).as_secs()))).unwrap_or_default();
    let summary = format!(
        "no leader{since}, so the cluster is unavailable: {reachable} of {voter_count} voters are reachable"
    );
    if reachable >= quorum {
        return Some(format!("{summary}, and an election is in progress"));
    }
    let missing_voters: Vec<String> =
        missing_voters.iter().map(|(node, member)| format_node(**node, member)).collect();
    Some(format!(
        "{summary}, but a quorum needs {quorum}. Start {}. If a majority is permanently lost, see \
         `shardloom repair control --help`",
        missing_voters.join(" and ")
    ))
}

/// Reports the members that the leader cannot reach.
fn unreachable_nodes(view: &View, assessment: &Assessment, now: Time) -> Option<String> {
    let down_members: Vec<(&NodeId, &Member)> =
        view.members.iter().filter(|(node, _)| assessment.down.contains(node)).collect();
    if down_members.is_empty() {
        return None;
    }
    let describe = |(node, member): &(&NodeId, &Member)| {
        let duration_text = view
            .unreachable_since
            .get(node)
            .map(|duration_text| format!(" for {}", format_span(now.since(*duration_text).as_secs())));
        format!("{} has not responded{}", format_node(**node, member), duration_text.unwrap_or_default())
    };
    let next = next_failure(view, &assessment.tolerance);
    let (first, _) = down_members[0];
    Some(format!(
        "{}: {next}. Start any node that is down, or check its disk if it is running. If it is permanently \
         lost, run `shardloom node remove {first} --force`",
        down_members.iter().map(describe).collect::<Vec<_>>().join(", ")
    ))
}

fn unavailable(view: &View, assessment: &Assessment) -> Option<String> {
    let unavailable_count =
        view.unsettled.values().filter(|progress| **progress == HandoverStatus::Unavailable).count();
    let start = if assessment.down.is_empty() { "" } else { " Start the nodes that are down." };
    (unavailable_count > 0).then(|| {
        format!(
            "{unavailable_count} of {} shards are unavailable: too few of their replicas are reachable and intact.{start} \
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
