//! Finds the replicas whose state is damaged or missing. Their logs are intact and they keep their place in
//! the shard map, so only their own nodes know about them.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::time::Duration;

use shardloom_control::features;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;

use crate::cluster::peers::skip_failures;
use crate::server::NodeServer;
use crate::view::View;

/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// The damaged replicas, by shard.
#[derive(Debug, Default)]
pub struct DamagedReplicas(BTreeMap<ShardId, BTreeSet<NodeId>>);

impl DamagedReplicas {
    /// Queries all live nodes, or only this one if some of them are too old to reply.
    pub async fn collect(server: &NodeServer, view: &View) -> DamagedReplicas {
        let can_reply =
            |node: &NodeId| *node == view.this_node || view.format_level >= features::DAMAGED_SHARDS;
        let nodes = view.live_nodes().filter(can_reply).collect();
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

    pub fn iter(&self) -> impl Iterator<Item = (ShardId, NodeId)> {
        self.0.iter().flat_map(|(shard, nodes)| nodes.iter().map(|node| (*shard, *node)))
    }

    /// Returns a warning for each node that is rebuilding replicas. A shard without an intact replica is
    /// reported as unavailable instead.
    pub fn warnings(&self, view: &View) -> Vec<String> {
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (_, node) in self.iter().filter(|(shard, _)| self.count(*shard) < view.map.replicas(*shard).len())
        {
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
