//! A node of the model: the production core of one shard, its disk and its applied state.

use shardloom_sharding::protocol::control::ShardRow;
use shardloom_sharding::protocol::shard::ShardCore;

use super::disk::{CompactEntry, ModelDisk};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ModelNode {
    pub(super) core: ShardCore,
    pub(super) disk: ModelDisk,
    /// The number of control log entries applied, and the resulting row.
    pub(super) applied: u8,
    pub(super) row: ShardRow,
    /// The entries of the shard's log that the node has applied.
    pub(super) state: Vec<CompactEntry>,
    /// Whether the node's lease has expired.
    pub(super) lease_expired: bool,
}

impl ModelNode {
    pub(super) fn new(disk: ModelDisk) -> ModelNode {
        ModelNode {
            core: ShardCore::restore(disk.stored()),
            disk,
            applied: 0,
            row: ShardRow::default(),
            state: Vec::new(),
            lease_expired: false,
        }
    }
}
