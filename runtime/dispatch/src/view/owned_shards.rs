//! Tracks which of a node's shards a background task has opened, at a cost that depends only on the number of
//! shards that change.

use std::collections::BTreeSet;
use std::sync::Arc;

use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::map::ShardMap;

/// The shards that a node owns. Each must be opened once per epoch.
#[derive(Debug, Default)]
pub struct OwnedShards {
    /// The map of the last update.
    map: Option<Arc<ShardMap>>,
    opened: BTreeSet<ShardId>,
    unopened: BTreeSet<ShardId>,
}

impl OwnedShards {
    /// Applies a newer map. Returns whether `node` has lost a shard.
    pub fn update(&mut self, map: &Arc<ShardMap>, node: NodeId) -> bool {
        let changed_shards: Vec<ShardId> = match self.map.replace(Arc::clone(map)) {
            Some(earlier) => map.changed_since(&earlier).collect(),
            None => map.shards().collect(),
        };
        let mut has_lost_shard = false;
        for shard in changed_shards {
            let was_owned = self.opened.remove(&shard) || self.unopened.remove(&shard);
            if map.owner(shard) == Some(node) {
                self.unopened.insert(shard);
            } else {
                has_lost_shard |= was_owned;
            }
        }
        has_lost_shard
    }

    /// Returns the shards that have been opened in their current epoch.
    pub fn opened(&self) -> impl Iterator<Item = ShardId> {
        self.opened.iter().copied()
    }

    /// Returns the shards that have yet to be opened.
    pub fn unopened(&self) -> Vec<ShardId> {
        self.unopened.iter().copied().collect()
    }

    pub fn mark_opened(&mut self, shard: ShardId) {
        if self.unopened.remove(&shard) {
            self.opened.insert(shard);
        }
    }

    /// Requires the shard to be opened again. Returns whether it was open.
    pub fn close(&mut self, shard: ShardId) -> bool {
        self.opened.remove(&shard) && self.unopened.insert(shard)
    }

    /// Requires all shards to be opened again.
    pub fn close_all(&mut self) {
        self.unopened.append(&mut self.opened);
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::{DiskId, Epoch, Replica};

    use super::*;

    #[test]
    fn shard_is_opened_once_per_epoch() {
        let (mut map, mut shards) = (ShardMap::new(200), OwnedShards::default());
        let mut assign = |shard: u32, epoch: u64, node: u64| {
            let replica = Replica { node: NodeId(node), disk: DiskId(node) };
            map.assign(ShardId(shard), Epoch(epoch), Some(replica.node), &[replica]).unwrap();
            Arc::new(map.clone())
        };
        assert!(!shards.update(&assign(7, 1, 1), NodeId(1)));
        shards.mark_opened(ShardId(7));
        assert!(!shards.update(&assign(199, 2, 1), NodeId(1)));
        assert_eq!(shards.unopened(), [ShardId(199)]);
        assert!(!shards.update(&assign(7, 3, 1), NodeId(1)));
        assert_eq!(shards.unopened(), [ShardId(7), ShardId(199)]);
        shards.mark_opened(ShardId(199));
        assert!(shards.update(&assign(7, 4, 2), NodeId(1)));
        assert!(!shards.close(ShardId(7)));
        assert_eq!(shards.opened().collect::<Vec<_>>(), [ShardId(199)]);
        shards.close_all();
        assert_eq!((shards.opened().count(), shards.unopened()), (0, vec![ShardId(199)]));
    }
}
