//! What is wrong with the cluster, worst first: since when, what it means, and what helps. For somebody who
//! is woken at night.

use std::collections::BTreeSet;

use shardloom_api::calendar::span;
use shardloom_api::nodes::NodeRole;
use shardloom_api::status::{Health, ShardTotals};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::timing::Time;
use shardloom_sharding::route::Progress;

use super::tolerance::{next_failure, node_warning, single_replica_warning, zone_warning};
use crate::cluster::tolerance::Assessment;
use crate::view::{Member, View};

/// What is wrong, worst first, by what this node knows and who has answered it just now.
pub fn check(
    view: &View,
    answered: &BTreeSet<NodeId>,
    assessment: &Assessment,
    shards: ShardTotals,
    now: Time,
) -> (Health, Vec<String>) {
    if let Some(outage) = outage(view, answered, now) {
        return (Health::Down, vec![outage]);
    }
    let lost = unavailable(view, assessment).or_else(|| ownerless(shards));
    let silent = silent(view, assessment, now);
    let health = match (&lost, &silent) {
        (Some(_), _) => Health::Down,
        (None, Some(_)) => Health::Degraded,
        (None, None) => Health::Ok,
    };
    let nodes = silent.or_else(|| node_warning(view, &assessment.tolerance));
    let zones = zone_warning(view, &assessment.tolerance).filter(|_| lost.is_none());
    (health, lost.into_iter().chain(nodes).chain(single_replica_warning(view)).chain(zones).collect())
}

/// Who leads with a majority behind it: a leader that is cut off does not know better.
pub fn leader(view: &View, answered: &BTreeSet<NodeId>) -> Option<NodeId> {
    // A leader that is slow to answer leads all the same: this node has its lease from it.
    let voters = || view.members.iter().filter(|(_, member)| member.role != NodeRole::Learner);
    let here = voters().filter(|(node, _)| answered.contains(node)).count();
    let is_followed = |leader| answered.contains(&leader) && here * 2 > voters().count();
    view.leader.filter(|leader| view.lease_live || is_followed(*leader))
}

/// Nobody leads: then nobody may serve.
fn outage(view: &View, answered: &BTreeSet<NodeId>, now: Time) -> Option<String> {
    let voters: Vec<(&NodeId, &Member)> =
        view.members.iter().filter(|(_, member)| member.role != NodeRole::Learner).collect();
    let away: Vec<&(&NodeId, &Member)> = voters.iter().filter(|(node, _)| !answered.contains(node)).collect();
    let (all, here, needed) = (voters.len(), voters.len() - away.len(), voters.len() / 2 + 1);
    if leader(view, answered).is_some() {
        return None;
    }
    let lost = away.iter().filter_map(|(node, _)| view.silent_since.get(node)).max();
    let since = view.leaderless_since.as_ref().or(lost);
    let since = since.map(|since| format!(" for {}", span(now.since(*since).as_secs()))).unwrap_or_default();
    let counted =
        format!("no leader{since}, so the cluster is unavailable: {here} of {all} voters are reachable");
    if here >= needed {
        return Some(format!("{counted}, and an election is in progress"));
    }
    let away: Vec<String> = away.iter().map(|(node, member)| place(**node, member)).collect();
    Some(format!(
        "{counted}, but a quorum needs {needed}. Start {}. If a majority is permanently lost, see \
         `shardloom repair control --help`",
        away.join(" and ")
    ))
}

/// Members that the leader does not hear.
fn silent(view: &View, assessment: &Assessment, now: Time) -> Option<String> {
    let silent: Vec<(&NodeId, &Member)> =
        view.members.iter().filter(|(node, _)| assessment.down.contains(node)).collect();
    if silent.is_empty() {
        return None;
    }
    let shown = |(node, member): &(&NodeId, &Member)| {
        let since =
            view.silent_since.get(node).map(|since| format!(" for {}", span(now.since(*since).as_secs())));
        format!("{} has not responded{}", place(**node, member), since.unwrap_or_default())
    };
    let next = next_failure(view, &assessment.tolerance);
    let (first, _) = silent[0];
    Some(format!(
        "{}: {next}. Start any node that is down, or check its disk if it is running. If it is permanently \
         lost, run `shardloom node remove {first} --force`",
        silent.iter().map(shown).collect::<Vec<_>>().join(", ")
    ))
}

fn unavailable(view: &View, assessment: &Assessment) -> Option<String> {
    let lost = view.unsettled.values().filter(|progress| **progress == Progress::Unavailable).count();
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

fn place(node: NodeId, member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("node {node} ({})", member.http),
        name => format!("node {node} ({name}, {})", member.http),
    }
}
