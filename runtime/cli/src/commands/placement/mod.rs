//! Commands that explain and change the placement of shards.

pub(super) mod plan;
pub(super) mod pool_function;
pub(super) mod pools;
pub(super) mod rebalance;
pub(super) mod reshard;
pub(super) mod shard_function;
pub(super) mod shards;
pub(super) mod top;
pub(super) mod weigher;
pub(super) mod why;
