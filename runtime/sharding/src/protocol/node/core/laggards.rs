//! Reports the lagging replicas of the shards that this node owns.

use std::collections::BTreeMap;

use crate::ids::{NodeId, ShardId};

use super::super::super::rules::Rules;
use super::super::LaggingNode;
use super::NodeCore;

/// Maximum number of shards listed per node. Any others are only counted.
const LISTED_MAX: usize = 8;

impl<R: Rules> NodeCore<R> {
    /// Returns the nodes that have lagging replicas of shards owned by this node.
    pub fn laggards(&self) -> Vec<LaggingNode> {
        let mut laggards: BTreeMap<NodeId, LaggingNode> = BTreeMap::new();
        for (index, shard) in self.shards.iter().enumerate() {
            let Some(owner) = shard.owner() else { continue };
            for (node, entries) in owner.lagging(shard.replica().log()) {
                let laggard = laggards.entry(node).or_insert_with(|| LaggingNode {
                    node,
                    shards: 0,
                    sample: Vec::new(),
                    lag_entries_max: 0,
                });
                laggard.shards += 1;
                laggard.lag_entries_max = laggard.lag_entries_max.max(entries);
                if laggard.sample.len() < LISTED_MAX {
                    laggard.sample.push(ShardId(index as u32));
                }
            }
        }
        laggards.into_values().collect()
    }
}
