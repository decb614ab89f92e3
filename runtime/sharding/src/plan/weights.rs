//! Shard weights.

/// Maximum weight of a shard. It keeps sums over all of a cluster's shards below 2^53, where the planner's
/// arithmetic is exact.
pub const WEIGHT_MAX: u32 = 1_000_000_000;

/// The weights of all shards. No weight is 0, so an idle shard is distributed like any other, but last.
pub(super) struct Weights<'a> {
    values: &'a [u32],
    shard_count: u32,
    /// The weight of each shard, if it is the same for all.
    uniform: Option<u32>,
}

impl<'a> Weights<'a> {
    pub(super) fn new(values: &'a [u32], shard_count: u32) -> Weights<'a> {
        let values = &values[..values.len().min(shard_count as usize)];
        let first = values.first().copied().unwrap_or(1).max(1);
        let is_complete = values.len() == shard_count as usize;
        let is_uniform = values.iter().all(|weight| (*weight).max(1) == first) && (is_complete || first == 1);
        Weights { values, shard_count, uniform: is_uniform.then_some(1) }
    }

    pub(super) fn get(&self, shard: u32) -> u64 {
        match self.uniform {
            Some(weight) => u64::from(weight),
            None => u64::from(self.values.get(shard as usize).copied().unwrap_or(1).max(1)),
        }
    }

    pub(super) fn is_uniform(&self) -> bool {
        self.uniform.is_some()
    }

    pub(super) fn total(&self) -> u64 {
        match self.uniform {
            Some(weight) => u64::from(weight) * u64::from(self.shard_count),
            None => (0..self.shard_count).map(|shard| self.get(shard)).sum(),
        }
    }

    /// Returns all shards, heaviest first. Heavy shards are the hardest to place, and balancing them takes
    /// the fewest moves.
    pub(super) fn heaviest_first(&self) -> Vec<u32> {
        let mut shards: Vec<u32> = (0..self.shard_count).collect();
        if !self.is_uniform() {
            shards.sort_by_key(|shard| std::cmp::Reverse(self.get(*shard)));
        }
        shards
    }
}
