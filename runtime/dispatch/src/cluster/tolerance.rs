//! Collects the input of the fault tolerance calculation from the control log and the leader's reports.

use std::collections::BTreeSet;

use shardloom_control::MembershipState;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::tolerance::{Availability, NodeCondition, Tolerance, Topology};

use super::ClusterClient;
use crate::view::View;

/// The cluster's fault tolerance, and the failures that it already accounts for.
#[derive(Debug)]
pub struct Assessment {
    /// The failures that the cluster still survives.
    pub tolerance: Tolerance,
    /// The members that do not renew their lease, or do not acknowledge the control log.
    pub down: BTreeSet<NodeId>,
}

/// Assesses the cluster as this node knows it. Without a leader nothing is served and the liveness of the
/// members is unknown, so no failure is tolerated.
pub fn assess(cluster: &ClusterClient, view: &View, has_leader: bool) -> Assessment {
    assess_without(cluster, view, has_leader, std::iter::empty())
}

/// Like [`assess`], but does not count the `damaged` replicas.
pub fn assess_without(
    cluster: &ClusterClient,
    view: &View,
    has_leader: bool,
    damaged: impl Iterator<Item = (ShardId, NodeId)>,
) -> Assessment {
    let applied = cluster.handle.applied().read();
    let Some(state) = &applied.control else {
        unreachable!("a node starts its server after it has applied the founding of its cluster")
    };
    let members = || state.members.values().filter(|member| member.standing != MembershipState::Pending);
    // A node whose disk hangs in a write of the control log keeps renewing until a grant or a shard needs it.
    let is_down = |node: &NodeId| !view.is_live(*node) || state.unreachable.contains(node);
    let down_nodes: BTreeSet<NodeId> = members().map(|member| member.node).filter(is_down).collect();
    let nodes = members().map(|member| {
        let availability = if !has_leader || down_nodes.contains(&member.node) {
            Availability::Down
        } else if view.full.contains(&member.node) {
            Availability::DiskFull
        } else {
            Availability::Up
        };
        (member.node, NodeCondition { disk: member.disk, zone: member.zone.clone(), availability })
    });
    let voters = applied.membership.membership().get_joint_config();
    let mut topology = Topology::new(&nodes.collect(), voters, &state.shards);
    drop(applied);
    damaged.for_each(|(shard, node)| topology.exclude_replica(shard, node));
    Assessment { tolerance: topology.tolerance(), down: down_nodes }
}
