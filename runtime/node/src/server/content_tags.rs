//! Random numbers that identify the contents of shards, so that a backup can skip unchanged ones.
//!
//! A log position cannot do that: a node that goes back to a disk snapshot, or its clone, reaches the same
//! epoch and position with other rows. Within one process, however, a committed position has one content.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::ids::Tail;

/// The last position that a backup has read of each shard, with its tag.
#[derive(Default)]
pub(crate) struct ContentTags(Mutex<BTreeMap<ShardId, (Tail, u64)>>);

impl ContentTags {
    /// Records that this process serves a shard at a committed position.
    pub(crate) fn record(&self, shard: ShardId, tail: Tail) {
        if self.get(shard, tail).is_none()
            && let Ok(tag) = getrandom::u64()
        {
            self.0.lock().insert(shard, (tail, tag));
        }
    }

    pub(crate) fn get(&self, shard: ShardId, tail: Tail) -> Option<u64> {
        self.0.lock().get(&shard).filter(|(recorded, _)| *recorded == tail).map(|(_, tag)| *tag)
    }
}
