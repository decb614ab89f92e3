//! Finds the replicas whose state is damaged or missing. Their logs are intact and they keep their place in
//! the shard map, so only their own nodes know about them.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::time::Duration;

use shardloom::cluster::peers::skip_failures;
use shardloom::view::View;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// The damaged replicas, by shard.
#[derive(Debug, Default)]
pub struct DamagedReplicas(BTreeMap<ShardId, BTreeSet<NodeId>>);

impl DamagedReplicas {
    /// Queries all live nodes.
    pub async fn collect(server: &NodeServer, view: &View) -> DamagedReplicas {
        let nodes = view.live_nodes().collect();
        let local = || ready(server.cluster.damaged_shards());
        let replies = server
            .cluster
            .fan_out(nodes, TrafficClass::Control, rpc::DamagedShards, REPLY_TIMEOUT, local)
            .await;
        let mut damaged = DamagedReplicas::default();
        for (node, shards) in skip_failures(replies, "failed to get the damaged shards of node") {
            let is_replica = |shard: &ShardId| {
                shard.0 < view.shard_count() && view.map.replicas(*shard).any(|replica| replica.node == node)
            };
            for shard in shards.into_iter().filter(is_replica) {
                damaged.0.entry(shard).or_default().insert(node);
            }
        }
        damaged
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of a shard's replicas that are damaged.
    pub fn count(&self, shard: ShardId) -> usize {
        self.0.get(&shard).map_or(0, BTreeSet::len)
    }

    /// Returns whether damage leaves a shard without an intact replica on any live node.
    pub fn is_lost(&self, view: &View, shard: ShardId) -> bool {
        let is_live = |node: &NodeId| view.members.get(node).is_some_and(|member| member.live);
        self.0.get(&shard).is_some_and(|damaged_nodes| {
            view.map
                .replicas(shard)
                .all(|replica| damaged_nodes.contains(&replica.node) || !is_live(&replica.node))
        })
    }

    /// Reports the shards that damage has made unavailable.
    pub fn outage(&self, view: &View) -> Option<String> {
        let (shards, nodes): (BTreeSet<ShardId>, BTreeSet<NodeId>) =
            self.iter().filter(|(shard, _)| self.is_lost(view, *shard)).unzip();
        (!shards.is_empty()).then(|| {
            format!(
                "{} of {} shards are unavailable: their state is damaged or missing on node {}, and no other live \
                 node has a replica. Start any node that is down, and do not remove it, because it may hold the \
                 last one. To list the other ways to recover, run `shardloom repair shards` (a dry run)",
                shards.len(),
                view.shard_count(),
                Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(" and ")
            )
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = (ShardId, NodeId)> {
        self.0.iter().flat_map(|(shard, nodes)| nodes.iter().map(|node| (*shard, *node)))
    }

    /// Returns a warning for each node that is rebuilding replicas. A shard without an intact replica is
    /// reported as unavailable instead.
    pub fn warnings(&self, view: &View) -> Vec<String> {
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (_, node) in self.iter().filter(|(shard, _)| !self.is_lost(view, *shard)) {
            *counts.entry(node).or_default() += 1;
        }
        let warning = |node: NodeId, count: usize| {
            format!(
                "node {node} is rebuilding damaged or missing state from other nodes: {count} of its {} shards \
                 are left, and have one fewer replica until then. Do not stop other nodes or replace their \
                 disks. The `move_rate` setting limits the speed",
                view.map.replica_count(node)
            )
        };
        counts.into_iter().map(|(node, count)| warning(node, count)).collect()
    }
}
