//! Pools: named ranges of the shard map, each with the labels that its nodes need and a replica count.
//!
//! Every shard belongs to exactly one pool. Shards are only ever appended, so a shard's pool and its index in
//! that pool never change.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::ids::ShardId;

/// The pool of the shards that a cluster is created with.
pub const DEFAULT_POOL: &str = "default";

/// Maximum number of pools. The planner runs once for each set of labels.
pub const POOLS_MAX: usize = 1_024;

/// Maximum length of a pool's name, which is that of a DNS label.
pub const POOL_NAME_BYTES_MAX: usize = 63;

/// Checks that a pool's name needs no quoting in a path, a header or a metric.
pub fn check_pool_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if name.len() <= POOL_NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
    {
        return Ok(());
    }
    Err(format!(
        "invalid pool name {name:?}: use up to {POOL_NAME_BYTES_MAX} lower-case letters, digits, `-` and `_`, and \
         start with a letter or digit"
    ))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// One range for the pool's creation, and one for each time that it grew.
    ranges: Vec<Range<u32>>,
    /// The labels that a node needs to own or store the pool's shards.
    pub labels: BTreeMap<String, String>,
    /// `None` follows the cluster's setting.
    pub replicas: Option<u8>,
}

impl Pool {
    pub fn ranges(&self) -> &[Range<u32>] {
        &self.ranges
    }

    pub fn shard_count(&self) -> u32 {
        self.ranges.iter().map(|range| range.end - range.start).sum()
    }

    /// Returns the number of shards that the pool was created with.
    pub fn initial_shard_count(&self) -> u32 {
        self.ranges.first().map_or(0, |range| range.end - range.start)
    }

    /// Returns the pool's shards in ascending order, which is also the order of their indices.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.ranges.iter().cloned().flatten().map(ShardId)
    }

    /// Returns the shard with this index in the pool.
    #[inline]
    pub fn shard(&self, index: u32) -> Option<ShardId> {
        self.ranges.iter().cloned().flatten().nth(index as usize).map(ShardId)
    }

    /// Returns a shard's index in the pool.
    pub fn index_of(&self, shard: ShardId) -> Option<u32> {
        let position = self.ranges.iter().position(|range| range.contains(&shard.0))?;
        let earlier: u32 = self.ranges[..position].iter().map(|range| range.end - range.start).sum();
        Some(earlier + shard.0 - self.ranges[position].start)
    }

    /// Returns whether a node with these labels belongs to the pool.
    pub fn admits(&self, node_labels: &BTreeMap<String, String>) -> bool {
        self.labels.iter().all(|(key, value)| node_labels.get(key) == Some(value))
    }
}

/// All pools of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, Pool>", into = "BTreeMap<String, Pool>")]
pub struct Pools {
    by_name: BTreeMap<String, Pool>,
    /// The pool of each range, by the range's end.
    by_end: BTreeMap<u32, String>,
}

impl Pools {
    /// Creates the pools of a new cluster.
    pub fn new(shard_count: u32) -> Pools {
        let mut pools = Pools::default();
        pools.append(DEFAULT_POOL, shard_count);
        pools
    }

    /// Returns whether these are the pools of a new cluster.
    pub fn is_initial(&self) -> bool {
        *self == Pools::new(self.shard_count())
    }

    pub fn shard_count(&self) -> u32 {
        self.by_end.last_key_value().map_or(0, |(end, _)| *end)
    }

    #[inline]
    pub fn get(&self, name: &str) -> Option<&Pool> {
        self.by_name.get(name)
    }

    /// Returns all pools, ordered by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Pool)> {
        self.by_name.iter().map(|(name, pool)| (name.as_str(), pool))
    }

    /// Returns the pool that a shard belongs to, and its name.
    pub fn of_shard(&self, shard: ShardId) -> Option<(&str, &Pool)> {
        let (_, name) = self.by_end.range(shard.0.checked_add(1)?..).next()?;
        Some((name, self.by_name.get(name)?))
    }

    pub fn are_in_one_pool(&self, shards: &[ShardId]) -> bool {
        let name = |shard: &ShardId| self.of_shard(*shard).map(|(name, _)| name);
        shards.iter().all(|shard| name(shard) == shards.first().and_then(name))
    }

    /// Gives a pool `count` further shards at the end of the map, and creates the pool if necessary.
    pub fn append(&mut self, name: &str, count: u32) -> &mut Pool {
        let start = self.shard_count();
        let pool = self.by_name.entry(name.to_owned()).or_default();
        if count > 0 {
            pool.ranges.push(start..start + count);
            self.by_end.insert(start + count, name.to_owned());
        }
        pool
    }
}

impl From<BTreeMap<String, Pool>> for Pools {
    fn from(by_name: BTreeMap<String, Pool>) -> Pools {
        let ranges =
            by_name.iter().flat_map(|(name, pool)| pool.ranges.iter().map(move |range| (range, name)));
        Pools { by_end: ranges.map(|(range, name)| (range.end, name.clone())).collect(), by_name }
    }
}

impl From<Pools> for BTreeMap<String, Pool> {
    fn from(pools: Pools) -> BTreeMap<String, Pool> {
        pools.by_name
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn growth_keeps_every_shard_in_its_place(steps in prop::collection::vec((0..4_usize, 0..70_u32), 0..12)) {
            let (mut pools, mut places) = (Pools::new(3), Vec::new());
            for (pool, count) in steps {
                pools.append([DEFAULT_POOL, "a", "b", "c"][pool], count);
                let place = |shard| {
                    let (name, pool) = pools.of_shard(ShardId(shard)).unwrap();
                    let index = pool.index_of(ShardId(shard)).unwrap();
                    assert_eq!(pool.shard(index), Some(ShardId(shard)));
                    (name.to_owned(), index)
                };
                let now = Vec::from_iter((0..pools.shard_count()).map(place));
                prop_assert!(now.starts_with(&places));
                places = now;
            }
            prop_assert_eq!(pools.of_shard(ShardId(pools.shard_count())), None);
            prop_assert_eq!(Pools::from(BTreeMap::from(pools.clone())), pools);
        }
    }
}
