//! Moves the rows of a backup to the shards of another shard count or shard function.
//!
//! The invariant: **every object finds on its new shard what it had on its old one, and no row of a moved
//! workload depends on an old shard number or on a counter of an old shard.** `row_role` decides what that
//! means for each kind of row.
//!
//! There are two steps, and each needs only one shard at a time:
//!
//! 1. A [`Splitter`] reads each old shard, and assigns *staged* rows to new shards. The caller stores them.
//! 2. [`merge_shard`] reads the staged rows of a new shard in any order, and produces the rows to restore.
//!
//! The result depends only on the backup and the [`ReshardPlan`], so an interrupted restore can resume.

mod merge;
mod row_role;
mod split;

use std::collections::BTreeMap;

use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::ShardId;

use crate::state::StateError;
pub use merge::merge_shard;
pub use split::{FullestShard, SplitSummary, Splitter};

/// Passes all rows of a shard to its argument. It is called twice, and must produce the same rows.
pub type RowReader<'a, E> = dyn Fn(&mut dyn FnMut(StateRow) -> Result<(), E>) -> Result<(), E> + 'a;

/// Returns the new shard of a workload's key.
pub type ShardLookup<'a> = dyn Fn(&str, &str) -> Result<ShardId, StateError> + 'a;

/// The movement of a restored workload's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyMovement {
    /// The shard count and the shard function are unchanged.
    None,
    /// The built-in function applies before and after. It maps each old shard to a range of new ones.
    Rescaled,
    /// Any key can move to any shard.
    Arbitrary,
}

/// The differences between a backup and the cluster that it is restored into.
#[derive(Clone, Debug)]
pub struct ReshardPlan {
    pub old_shard_count: u32,
    pub new_shard_count: u32,
    /// The workloads to restore. The rows of all others are skipped.
    pub workloads: BTreeMap<String, KeyMovement>,
    /// Whether the backup is from the target cluster. Workloads that are not restored then have delivery
    /// marks for the backup's messages.
    pub is_same_cluster: bool,
    /// The origin of renamed messages. No delivery mark in the backup may have it.
    pub origin: u64,
}

impl ReshardPlan {
    /// Whether a workload is restored, and its keys move.
    pub fn moves(&self, workload: &str) -> bool {
        self.workloads.get(workload).is_some_and(|movement| *movement != KeyMovement::None)
    }
}

fn split_key(row: &StateRow) -> Result<(&str, bytes::Bytes), StateError> {
    row.split_key().map_err(|error| StateError::new(error.to_string()))
}

#[cfg(test)]
mod tests;
