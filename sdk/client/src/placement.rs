//! Predicts the shard of a key from earlier replies.
//!
//! A reply describes its workload's layout in `shardloom-layout`, unless that is the default layout. Its
//! shard count is then inferred: the built-in shard function is monotonic in the count, so each reply narrows
//! the range of possible counts. Keys whose shard was not predicted are cached.

use std::collections::BTreeMap;
use std::ops::Range;

use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use shardloom_sharding::map::SHARD_COUNT_MAX;

/// Maximum cached keys per workload (about 1 MB). The cache is cleared when it is full.
const KEYS_MAX: usize = 10_000;

const ANY_COUNT: Rule = Rule::Inferred { count_min: 1, count_max: SHARD_COUNT_MAX };

/// The mapping of a workload's keys to shards.
#[derive(Debug)]
pub(crate) struct Placement {
    rule: Rule,
    /// The shards of keys that were not predicted. They take precedence over the rule.
    keys: BTreeMap<String, ShardId>,
}

#[derive(Debug, PartialEq, Eq)]
enum Rule {
    /// The default layout, with a shard count in `count_min..=count_max`.
    Inferred { count_min: u32, count_max: u32 },
    /// The built-in function over these shards. There are none if only the node can compute a key's shard.
    Reported(Vec<Range<u32>>),
}

impl Placement {
    /// Assumes the default layout until a reply reports another one.
    pub(crate) fn new(default_shard_count: Option<u32>) -> Placement {
        let rule = default_shard_count
            .map_or(ANY_COUNT, |count| Rule::Inferred { count_min: count, count_max: count });
        Placement { rule, keys: BTreeMap::new() }
    }

    /// Returns the key's shard, if earlier replies determine it.
    pub(crate) fn shard(&self, key: &str) -> Option<ShardId> {
        self.keys.get(key).copied().or_else(|| self.rule.shard(key))
    }

    /// Records the shard and the layout header of a reply for `key`.
    pub(crate) fn observe(&mut self, key: &str, shard: ShardId, layout: Option<&str>) {
        if self.shard(key) != Some(shard) {
            if self.keys.len() >= KEYS_MAX && !self.keys.contains_key(key) {
                self.keys.clear();
            }
            self.keys.insert(key.to_owned(), shard);
        }
        self.rule = match layout {
            Some(layout) => Rule::Reported(parse_ranges(layout).unwrap_or_default()),
            None => self.rule.narrow(key, shard),
        };
    }
}

impl Rule {
    fn shard(&self, key: &str) -> Option<ShardId> {
        match self {
            Rule::Inferred { count_min, count_max } => {
                let shard = shard_of_str(key, *count_min);
                (shard == shard_of_str(key, *count_max)).then_some(shard)
            }
            Rule::Reported(ranges) => {
                let count: u32 = ranges.iter().map(|range| range.end - range.start).sum();
                ranges.iter().cloned().flatten().nth(shard_of_str(key, count).0 as usize).map(ShardId)
            }
        }
    }

    /// Keeps the counts that map the key to the shard. If there are none, the inference starts again.
    fn narrow(&self, key: &str, shard: ShardId) -> Rule {
        let Rule::Inferred { count_min, count_max } = *self else { return ANY_COUNT };
        let from = partition_point(count_min, count_max, |count| shard_of_str(key, count) >= shard);
        let until = partition_point(count_min, count_max, |count| shard_of_str(key, count) > shard);
        if from < until { Rule::Inferred { count_min: from, count_max: until - 1 } } else { ANY_COUNT }
    }
}

/// Parses ascending, inclusive ranges such as `4-5,9-11`. Returns `None` for `per-key` and any other value.
fn parse_ranges(layout: &str) -> Option<Vec<Range<u32>>> {
    let mut ranges: Vec<Range<u32>> = Vec::new();
    for range in layout.split(',') {
        let (first, last) = range.split_once('-')?;
        let (first, last) = (first.parse::<u32>().ok()?, last.parse::<u32>().ok()?);
        if first < ranges.last().map_or(0, |range| range.end) || last < first || last >= SHARD_COUNT_MAX {
            return None;
        }
        ranges.push(first..last + 1);
    }
    Some(ranges)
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
    use std::collections::BTreeSet;

    use super::*;

    fn key(number: u32) -> String {
        format!("key {number}")
    }

    #[test]
    fn infers_shard_count_from_replies() {
        for shard_count in [1, 7, 1024, 10_000, SHARD_COUNT_MAX] {
            let mut placement = Placement::new(None);
            let replies_needed = (0..).find(|number| {
                placement.observe(&key(*number), shard_of_str(&key(*number), shard_count), None);
                placement.rule == Placement::new(Some(shard_count)).rule
            });
            assert!(replies_needed.unwrap() < 100, "{shard_count} shards: {replies_needed:?} replies");
        }
    }

    #[test]
    fn built_in_predictions_are_always_correct() {
        let mut placement = Placement::new(None);
        for number in 0..1_000 {
            let shard = shard_of_str(&key(number), 1024);
            assert!(placement.shard(&key(number)).is_none_or(|predicted| predicted == shard), "{number}");
            placement.observe(&key(number), shard, None);
            assert_eq!(placement.shard(&key(number)), Some(shard), "{placement:?}");
        }
    }

    #[test]
    fn per_key_layout_uses_bounded_key_cache() {
        let mut placement = Placement::new(Some(1024));
        let custom_shard = ShardId(shard_of_str("a", 1024).0 ^ 1);
        placement.observe("a", custom_shard, Some("per-key"));
        assert_eq!(placement.shard("a"), Some(custom_shard));
        assert_eq!(placement.shard("b"), None);
        for number in 0..KEYS_MAX as u32 {
            placement.observe(&key(number), ShardId(number % 7), Some("per-key"));
        }
        assert!(placement.keys.len() <= KEYS_MAX);
        assert_eq!(placement.shard(&key(9_999)), Some(ShardId(9_999 % 7)));
    }

    #[test]
    fn converges_after_every_reshard() {
        let layouts = [
            (None, Vec::from_iter(0..16)),
            (Some("16-16"), vec![16]),
            (Some("16-16,30-32"), vec![16, 30, 31, 32]),
            (Some("0-29"), Vec::from_iter(0..30)),
        ];
        let mut placement = Placement::new(None);
        for round in 0..100 {
            let (layout, shards) = &layouts[shard_of_str(&key(round), 4).0 as usize];
            let shard_of = |key: &str| ShardId(shards[shard_of_str(key, shards.len() as u32).0 as usize]);
            // A reply from before the switch can carry the new layout.
            placement.observe("late", ShardId(99), *layout);
            let replies = if layout.is_some() { 1 } else { 200 };
            for key in (0..replies).map(|number| format!("seen {round} {number}")) {
                placement.observe(&key, shard_of(&key), *layout);
            }
            for key in (0..50).map(key) {
                assert_eq!(placement.shard(&key), Some(shard_of(&key)), "round {round}: {layout:?}");
            }
        }
    }

    #[test]
    fn unexplained_key_is_missed_at_most_once() {
        for layout in [None, Some("0-3"), Some("per-key")] {
            let (mut placement, mut missed) = (Placement::new(None), BTreeSet::new());
            for number in (0..50_u32).cycle().take(200) {
                let shard = ShardId(7 + number % 3);
                assert!(placement.shard(&key(number)) == Some(shard) || missed.insert(number), "{layout:?}");
                placement.observe(&key(number), shard, layout);
            }
        }
    }

    #[test]
    fn rejects_invalid_ranges() {
        for layout in ["", "per-key", "3", "3-2", "0-3,3-4", "0-65536", "0-3,", "0-4294967295"] {
            assert_eq!(parse_ranges(layout), None, "{layout}");
        }
    }
}
