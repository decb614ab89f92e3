//! Computes the load of each node in a shard map.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Member;
use super::weights::Weights;
use crate::ids::NodeId;
use crate::map::ShardMap;

/// The load of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeBalance {
    /// The node's capacity relative to the others.
    pub capacity: u32,
    /// The number of shards that it owns.
    pub owned: u32,
    /// The total weight of the shards that it owns.
    pub owned_weight: u64,
    /// The number of shards that it replicates.
    pub held: u32,
    /// The total weight of the shards that it replicates.
    pub held_weight: u64,
}

/// Returns the load of each member, and of every other node that has a replica. `weights` is as for
/// [`plan`](super::plan).
pub fn balance(map: &ShardMap, members: &[Member], weights: &[u32]) -> BTreeMap<NodeId, NodeBalance> {
    let weights = Weights::new(weights, map.shard_count());
    let mut nodes: BTreeMap<NodeId, NodeBalance> = BTreeMap::new();
    for member in members {
        nodes.entry(member.replica.node).or_default().capacity = member.capacity;
    }
    for shard in map.shards() {
        let weight = weights.get(shard.0);
        if let Some(owner) = map.owner(shard) {
            let node = nodes.entry(owner).or_default();
            node.owned += 1;
            node.owned_weight += weight;
        }
        for replica in map.replicas(shard) {
            let node = nodes.entry(replica.node).or_default();
            node.held += 1;
            node.held_weight += weight;
        }
    }
    nodes
}
