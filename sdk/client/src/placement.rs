//! Infers the shard of a key from earlier replies, since the shard count is not available without a token.
//!
//! The built-in shard function is monotonic in the shard count. Each reply names the shard of its key, and so
//! narrows the range of possible counts. A few replies leave a single count. If the range becomes empty, the
//! workload has a custom shard function, and shards are cached per key.

use std::collections::BTreeMap;

use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use shardloom_sharding::map::SHARD_COUNT_MAX;

/// Maximum cached keys per workload (about 1 MB). The cache is cleared when it is full.
const KEYS_MAX: usize = 10_000;

/// The mapping of a workload's keys to shards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Placement {
    /// The built-in function, with a shard count in `count_min..=count_max`.
    BuiltIn {
        /// The lowest shard count consistent with all replies.
        count_min: u32,
        /// The highest shard count consistent with all replies.
        count_max: u32,
    },
    /// A custom shard function.
    Custom(BTreeMap<String, ShardId>),
}

impl Placement {
    pub(crate) fn unknown() -> Placement {
        Placement::BuiltIn { count_min: 1, count_max: SHARD_COUNT_MAX }
    }

    pub(crate) fn with_shard_count(shard_count: u32) -> Placement {
        Placement::BuiltIn { count_min: shard_count, count_max: shard_count }
    }

    /// Returns the key's shard, if it is the same for every possible shard count.
    pub(crate) fn shard(&self, key: &str) -> Option<ShardId> {
        match self {
            Placement::BuiltIn { count_min, count_max } => {
                let shard = shard_of_str(key, *count_min);
                (shard == shard_of_str(key, *count_max)).then_some(shard)
            }
            Placement::Custom(keys) => keys.get(key).copied(),
        }
    }

    /// Records the shard that a reply reported for `key`.
    pub(crate) fn observe(&mut self, key: &str, shard: ShardId) {
        match self {
            Placement::BuiltIn { count_min, count_max } => {
                let from = partition_point(*count_min, *count_max, |count| shard_of_str(key, count) >= shard);
                let until = partition_point(*count_min, *count_max, |count| shard_of_str(key, count) > shard);
                *self = match from < until {
                    true => Placement::BuiltIn { count_min: from, count_max: until - 1 },
                    false => Placement::Custom(BTreeMap::from([(key.to_owned(), shard)])),
                };
            }
            Placement::Custom(keys) => {
                if keys.len() >= KEYS_MAX && !keys.contains_key(key) {
                    keys.clear();
                }
                keys.insert(key.to_owned(), shard);
            }
        }
    }
}

/// Returns the first value in `low..=high` that satisfies the monotonic predicate, or `high + 1` if there is
/// none.
fn partition_point(low: u32, high: u32, predicate: impl Fn(u32) -> bool) -> u32 {
    let (mut low, mut high) = (low, high + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        if predicate(middle) { high = middle } else { low = middle + 1 }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> String {
        format!("key {number}")
    }

    #[test]
    fn infers_shard_count_from_replies() {
        for shard_count in [1, 7, 1024, 10_000, SHARD_COUNT_MAX] {
            let mut placement = Placement::unknown();
            let replies_needed = (0..).find(|number| {
                placement.observe(&key(*number), shard_of_str(&key(*number), shard_count));
                placement == Placement::with_shard_count(shard_count)
            });
            assert!(replies_needed.unwrap() < 100, "{shard_count} shards: {replies_needed:?} replies");
        }
    }

    #[test]
    fn built_in_predictions_are_always_correct() {
        let mut placement = Placement::unknown();
        for number in 0..1_000 {
            let shard = shard_of_str(&key(number), 1024);
            assert!(placement.shard(&key(number)).is_none_or(|predicted| predicted == shard), "{number}");
            placement.observe(&key(number), shard);
            assert_eq!(placement.shard(&key(number)), Some(shard), "{placement:?}");
        }
    }

    #[test]
    fn custom_function_uses_bounded_key_cache() {
        let mut placement = Placement::with_shard_count(1024);
        let custom_shard = ShardId(shard_of_str("a", 1024).0 ^ 1);
        placement.observe("a", custom_shard);
        assert_eq!(placement.shard("a"), Some(custom_shard));
        assert_eq!(placement.shard("b"), None);
        for number in 0..KEYS_MAX as u32 {
            placement.observe(&key(number), ShardId(number % 7));
        }
        let Placement::Custom(keys) = &placement else { panic!("{placement:?}") };
        assert!(keys.len() <= KEYS_MAX);
        assert_eq!(placement.shard(&key(9_999)), Some(ShardId(9_999 % 7)));
    }
}
