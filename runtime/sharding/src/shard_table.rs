//! A table with a row for every shard that a cluster can have, so that readers need no lock when the map
//! grows.

use std::sync::OnceLock;

use crate::ids::ShardId;
use crate::map::SHARD_COUNT_MAX;

/// The number of rows that are allocated together.
const BLOCK_SHARDS: usize = 64;

/// Rows are allocated on first use.
#[derive(Debug)]
pub struct ShardTable<T> {
    blocks: Box<[OnceLock<Box<[T]>>]>,
}

impl<T> Default for ShardTable<T> {
    fn default() -> ShardTable<T> {
        ShardTable { blocks: (0..SHARD_COUNT_MAX as usize / BLOCK_SHARDS).map(|_| OnceLock::new()).collect() }
    }
}

impl<T: Default> ShardTable<T> {
    /// Returns a shard's row, or `None` if no cluster can have that shard.
    #[inline]
    pub fn get(&self, shard: ShardId) -> Option<&T> {
        let block = self.blocks.get(shard.index() / BLOCK_SHARDS)?;
        block
            .get_or_init(|| (0..BLOCK_SHARDS).map(|_| T::default()).collect())
            .get(shard.index() % BLOCK_SHARDS)
    }

    /// Returns the allocated rows in shard order. They include every row that was ever used.
    pub fn iter(&self) -> impl Iterator<Item = (ShardId, &T)> {
        let blocks = self.blocks.iter().enumerate().filter_map(|(index, block)| Some((index, block.get()?)));
        blocks.flat_map(|(index, block)| ((index * BLOCK_SHARDS) as u32..).map(ShardId).zip(block))
    }
}
