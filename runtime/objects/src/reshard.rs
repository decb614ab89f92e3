//! Moves the rows of a backup to the shards of another layout. [`live`] does so in a running cluster.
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

pub mod live;
mod merge;
mod row_role;
mod split;

use std::collections::BTreeMap;

pub use merge::merge_shard;
use shardloom_protocol::layout::{Layout, LayoutRef};
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::pools::Pools;
pub use split::{FullestShard, SplitSummary, Splitter};

use crate::state::StateError;

/// Passes all rows of a shard to its argument. It is called twice, and must produce the same rows.
pub type RowReader<'a, E> = dyn Fn(&mut dyn FnMut(StateRow) -> Result<(), E>) -> Result<(), E> + 'a;

/// Returns the new shard of a workload's key.
pub type ShardLookup<'a> = dyn Fn(&str, &str) -> Result<ShardId, StateError> + 'a;

/// A layout, with the pools of the cluster that it applies in.
pub type ClusterLayout<'a> = (LayoutRef<'a>, &'a Pools);

/// Returns the new shards that the keys of an old shard can move to, in ascending order.
pub fn possible_shards(
    (old, old_pools): ClusterLayout<'_>,
    (new, new_pools): ClusterLayout<'_>,
    shard: ShardId,
) -> Vec<ShardId> {
    let within_pool = || {
        let (name, old_pool) = old_pools.of_shard(shard).filter(|_| old.pools.has_same_rule(new.pools))?;
        let (index, new_pool) = (u64::from(old_pool.index_of(shard)?), new_pools.get(name)?);
        let old_count = u64::from(old.pools.shard_count(name, old_pool));
        let new_count = u64::from(new.pools.shard_count(name, new_pool));
        let (first, last) = match (old.shard_function, new.shard_function) {
            // The built-in function maps each old shard to a range of new ones.
            (None, None) => (index * new_count / old_count, ((index + 1) * new_count - 1) / old_count),
            (old, new) if old == new && old_count == new_count => (index, index),
            _ => (0, new_count - 1),
        };
        Some(new.pools.shards_in(name, new_pool).take(last as usize + 1).skip(first as usize).collect())
    };
    within_pool().unwrap_or_else(|| new.pools.shards(new_pools))
}

/// The movement of a restored workload's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyMovement {
    /// Every key keeps its shard.
    None,
    /// The keys of a shard stay together, but their pool has other shard numbers in the cluster.
    Renumbered(BTreeMap<ShardId, ShardId>),
    /// Each key moves on its own.
    ByKey { old: Box<Layout>, new: Box<Layout> },
}

/// The differences between a backup and the cluster that it is restored into.
#[derive(Clone, Debug)]
pub struct ReshardPlan {
    pub old_pools: Pools,
    pub new_pools: Pools,
    /// The workloads to restore. The rows of all others are skipped.
    pub workloads: BTreeMap<String, KeyMovement>,
    /// Whether the backup is from the target cluster. Workloads that are not restored then have delivery
    /// marks for the backup's messages.
    pub is_same_cluster: bool,
    /// The origin of renamed messages. No delivery mark in the backup may have it.
    pub origin: u64,
}

impl ReshardPlan {
    /// Whether a workload is restored, and the rows of one shard can go to several.
    pub fn divides(&self, workload: &str) -> bool {
        matches!(self.workloads.get(workload), Some(KeyMovement::ByKey { .. }))
    }

    /// Returns the new shard of the rows of a workload that is not divided.
    fn whole_shard(&self, workload: &str, shard: ShardId) -> Option<ShardId> {
        match self.workloads.get(workload)? {
            KeyMovement::Renumbered(shards) => shards.get(&shard).copied(),
            KeyMovement::None | KeyMovement::ByKey { .. } => {
                Some(shard).filter(|shard| shard.0 < self.new_pools.shard_count())
            }
        }
    }

    /// Whether each shard number of the backup means the same in the cluster.
    fn keeps_numbers(&self) -> bool {
        self.old_pools.iter().all(|(name, old)| {
            self.new_pools.get(name).is_some_and(|new| new.ranges().starts_with(old.ranges()))
        })
    }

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
