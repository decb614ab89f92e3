//! Shard weights. Ownership is balanced by the weigher's weights, and replicas by weights that are derived
//! from the shards' sizes.

use std::borrow::Cow;

/// Maximum weight of a shard. It keeps sums over all of a cluster's shards below 2^53, where the planner's
/// arithmetic is exact.
pub const WEIGHT_MAX: u32 = 1_000_000_000;

/// An empty replica weighs the mean shard size divided by this. It has a cost too, and a node can own only
/// shards that it holds, so replica counts must not drift far apart.
const EMPTY_REPLICA_DIVISOR: u64 = 4;

/// The minimum weight of an empty replica. Sizes are ignored while all shards are smaller than this, because
/// balancing so little data is not worth a pause.
const EMPTY_REPLICA_MIB_MIN: u64 = 4;

/// Maximum number of times that the cap on a replica's weight is lowered. Each time brings it closer to its
/// final value by a constant factor.
const CAP_ROUNDS_MAX: usize = 16;

/// The weights of all shards. No weight is 0, so an idle shard is distributed like any other, but last.
#[derive(Clone)]
pub(super) struct Weights<'a> {
    values: Cow<'a, [u32]>,
    shard_count: u32,
    /// Whether all shards weigh the same. Each then counts as 1.
    is_uniform: bool,
}

impl<'a> Weights<'a> {
    pub(super) fn new(values: impl Into<Cow<'a, [u32]>>, shard_count: u32) -> Weights<'a> {
        let values = values.into();
        let used = &values[..values.len().min(shard_count as usize)];
        let first = used.first().copied().unwrap_or(1).max(1);
        let is_complete = used.len() == shard_count as usize;
        let is_uniform = used.iter().all(|weight| (*weight).max(1) == first) && (is_complete || first == 1);
        Weights { values, shard_count, is_uniform }
    }

    /// Derives the weight of each shard's replicas from its size. Missing sizes count as 0.
    ///
    /// No replica weighs more than half of the average node's share. A node with one huge shard would
    /// otherwise give up all of its other replicas, and could own nothing else.
    pub(super) fn from_sizes(
        sizes_mib: &[u32],
        shard_count: u32,
        replicas: usize,
        nodes: usize,
    ) -> Weights<'a> {
        let sum = |values: &[u32]| values.iter().copied().map(u64::from).sum::<u64>();
        if sizes_mib.iter().all(|size| u64::from(*size) < EMPTY_REPLICA_MIB_MIN) {
            return Weights::new(Vec::new(), shard_count);
        }
        let mean_mib = sum(sizes_mib) / u64::from(shard_count.max(1));
        let empty = (mean_mib / EMPTY_REPLICA_DIVISOR).max(EMPTY_REPLICA_MIB_MIN);
        let size = |shard: usize| sizes_mib.get(shard).copied().map_or(0, u64::from);
        let weight = |shard| (empty + size(shard)).min(u64::from(WEIGHT_MAX)) as u32;
        let mut values: Vec<u32> = (0..shard_count as usize).map(weight).collect();
        for _ in 0..CAP_ROUNDS_MAX {
            let cap = (sum(&values) * replicas as u64 / (2 * nodes.max(1) as u64)).max(empty);
            if values.iter().all(|value| u64::from(*value) <= cap) {
                break;
            }
            values.iter_mut().for_each(|value| *value = u64::from(*value).min(cap) as u32);
        }
        Weights::new(values, shard_count)
    }

    #[inline]
    pub(super) fn get(&self, shard: u32) -> u64 {
        match self.is_uniform {
            true => 1,
            false => u64::from(self.values.get(shard as usize).copied().unwrap_or(1).max(1)),
        }
    }

    pub(super) fn is_uniform(&self) -> bool {
        self.is_uniform
    }

    pub(super) fn total(&self) -> u64 {
        match self.is_uniform {
            true => u64::from(self.shard_count),
            false => (0..self.shard_count).map(|shard| self.get(shard)).sum(),
        }
    }

    /// Sorts shards by descending weight, then by number. Heavy shards are the hardest to place, and
    /// balancing them takes the fewest moves.
    pub(super) fn heaviest_first(&self, mut shards: Vec<u32>) -> Vec<u32> {
        if self.is_uniform {
            shards.sort_unstable();
            return shards;
        }
        let key = |shard: u32| (!self.get(shard) << u32::BITS) | u64::from(shard);
        let mut keys: Vec<u64> = shards.into_iter().map(key).collect();
        keys.sort_unstable();
        keys.into_iter().map(|key| key as u32).collect()
    }
}
