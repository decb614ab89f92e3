//! Tracks the owner of each key's shard, from the shard map and from responses.
//!
//! A key's shard is fixed as long as the workload's shard function is, but the shard's owner can change. A
//! call that finds a new owner therefore updates it for all keys of the shard.

use std::collections::HashMap;

use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

/// The known owner of each key.
#[derive(Debug, Default)]
pub(super) struct OwnerCache {
    /// Indexed by key.
    shards: Vec<Option<ShardId>>,
    nodes: HashMap<ShardId, usize>,
}

impl OwnerCache {
    /// Creates an empty cache for `keys` keys.
    pub(super) fn new(keys: u32) -> OwnerCache {
        OwnerCache { shards: vec![None; keys as usize], nodes: HashMap::new() }
    }

    /// Maps keys to shards with the built-in shard function. If the workload uses another one, responses
    /// correct the mapping.
    pub(super) fn assume_builtin_shards(&mut self, shard_count: u32, name: impl Fn(u32) -> String) {
        for (key, shard) in (0..).zip(&mut self.shards) {
            *shard = Some(shard_of_str(&name(key), shard_count));
        }
    }

    pub(super) fn set_owner(&mut self, shard: ShardId, node: usize) {
        self.nodes.insert(shard, node);
    }

    /// Records the shard and node that ran a call for `key`.
    pub(super) fn record(&mut self, key: u32, shard: ShardId, node: usize) {
        if let Some(known) = self.shards.get_mut(key as usize) {
            *known = Some(shard);
            self.set_owner(shard, node);
        }
    }

    /// Returns the owner of a key's shard.
    pub(super) fn owner(&self, key: u32) -> Option<usize> {
        let shard = self.shards.get(key as usize).copied().flatten()?;
        self.nodes.get(&shard).copied()
    }

    /// Forgets the unreachable owner of a key's shard. The next call for the key goes to any node, and learns
    /// the new owner.
    pub(super) fn forget(&mut self, key: u32) {
        if let Some(shard) = self.shards.get(key as usize).copied().flatten() {
            self.nodes.remove(&shard);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_updates_owner_of_whole_shard() {
        let mut owners = OwnerCache::new(3);
        assert_eq!(owners.owner(0), None);
        owners.record(0, ShardId(5), 1);
        owners.record(1, ShardId(5), 2);
        assert_eq!((owners.owner(0), owners.owner(1), owners.owner(2)), (Some(2), Some(2), None));
        owners.forget(1);
        assert_eq!(owners.owner(0), None);
        owners.record(9, ShardId(5), 1);
        assert_eq!((owners.owner(0), owners.owner(9)), (None, None));
    }

    #[test]
    fn response_corrects_assumed_shard() {
        let name = |key: u32| format!("key-{key}");
        let mut owners = OwnerCache::new(2);
        owners.assume_builtin_shards(4, name);
        let guessed_shard = shard_of_str(&name(0), 4);
        owners.set_owner(guessed_shard, 7);
        assert_eq!(owners.owner(0), Some(7));
        owners.record(0, ShardId(100), 8);
        assert_eq!(owners.owner(0), Some(8));
    }
}
