//! Summarizes a shard function's results. [`Distribution`] is also the command's JSON output.

use std::cmp::Reverse;

use serde::Serialize;

/// The number of fullest shards to list.
const FULLEST_MAX: usize = 5;
/// The number of example keys per shard, and of example failures and moves.
const EXAMPLES_MAX: usize = 3;
/// The ratio of the fullest shard to the mean from which a distribution counts as heavily skewed.
const SKEW_RATIO: f64 = 2.0;

/// The function's result for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyResult {
    Shard(u32),
    Failed(Box<str>),
    /// The function had already failed too often.
    Skipped,
}

#[derive(Debug, Serialize)]
pub(super) struct Distribution {
    /// The number of distinct keys, including failed and skipped ones.
    pub(super) keys: usize,
    pub(super) shard_count: u32,
    pub(super) keys_per_shard: Vec<usize>,
    pub(super) mean: f64,
    pub(super) empty_shards: Vec<u32>,
    /// The fullest shard comes first.
    pub(super) fullest: Vec<FullShard>,
    pub(super) is_skewed: bool,
    pub(super) failures: Sample<KeyFailure>,
    pub(super) skipped: usize,
    /// The objects that would move. `None` unless the keys are those of a workload.
    pub(super) moved: Option<Sample<KeyMove>>,
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct FullShard {
    pub(super) shard: u32,
    pub(super) keys: usize,
    pub(super) examples: Vec<String>,
}

/// A number of items, and the first few of them.
#[derive(Debug, Serialize)]
pub(super) struct Sample<T> {
    pub(super) count: usize,
    pub(super) examples: Vec<T>,
}

#[derive(Debug, Serialize)]
pub(super) struct KeyFailure {
    pub(super) key: String,
    pub(super) error: String,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct KeyMove {
    pub(super) key: String,
    pub(super) from: u32,
    pub(super) to: u32,
}

impl<T> FromIterator<T> for Sample<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Sample<T> {
        let mut items = items.into_iter().fuse();
        let examples: Vec<T> = items.by_ref().take(EXAMPLES_MAX).collect();
        Sample { count: examples.len() + items.count(), examples }
    }
}

impl Distribution {
    pub(super) fn new(results: &[(&str, KeyResult)], shard_count: u32) -> Distribution {
        let mut shards: Vec<FullShard> =
            (0..shard_count).map(|shard| FullShard { shard, keys: 0, examples: Vec::new() }).collect();
        for (key, result) in results {
            let KeyResult::Shard(shard) = result else { continue };
            let shard = &mut shards[*shard as usize];
            shard.keys += 1;
            if shard.examples.len() < EXAMPLES_MAX {
                shard.examples.push((*key).to_owned());
            }
        }
        let keys_per_shard: Vec<usize> = shards.iter().map(|shard| shard.keys).collect();
        let empty_shards = shards.extract_if(.., |shard| shard.keys == 0).map(|shard| shard.shard).collect();
        shards.sort_by_key(|shard| Reverse(shard.keys));
        shards.truncate(FULLEST_MAX);
        let placed: usize = keys_per_shard.iter().sum();
        let mean = placed as f64 / f64::from(shard_count);
        let skew_warning = shards.first().filter(|fullest| is_skewed(fullest.keys, mean)).map(|fullest| {
            format!(
                "heavy skew: shard {} has {} of {placed} keys ({:.0}%), {:.1} times the mean. A shard is never \
                 split, so one node would serve all of these keys",
                fullest.shard,
                fullest.keys,
                100.0 * fullest.keys as f64 / placed as f64,
                fullest.keys as f64 / mean
            )
        });
        let failures = results.iter().filter_map(|(key, result)| match result {
            KeyResult::Failed(error) => Some(KeyFailure { key: (*key).to_owned(), error: error.to_string() }),
            _ => None,
        });
        Distribution {
            keys: results.len(),
            shard_count,
            keys_per_shard,
            mean,
            empty_shards,
            fullest: shards,
            is_skewed: skew_warning.is_some(),
            failures: failures.collect(),
            skipped: results.iter().filter(|(_, result)| *result == KeyResult::Skipped).count(),
            moved: None,
            notes: Vec::new(),
            warnings: skew_warning.into_iter().collect(),
        }
    }
}

/// Returns the keys whose shard differs between two runs over the same keys.
pub(super) fn moves(before: &[(&str, KeyResult)], after: &[(&str, KeyResult)]) -> Sample<KeyMove> {
    let moves = before.iter().zip(after).filter_map(|pair| match pair {
        ((key, KeyResult::Shard(from)), (_, KeyResult::Shard(to))) if from != to => {
            Some(KeyMove { key: (*key).to_owned(), from: *from, to: *to })
        }
        _ => None,
    });
    moves.collect()
}

/// Returns whether the fullest shard is far above the mean, and further than a uniform hash would put it by
/// chance: five standard deviations, plus a margin for the long tail of small means.
fn is_skewed(fullest: usize, mean: f64) -> bool {
    fullest as f64 >= (SKEW_RATIO * mean).max(mean + 5.0 * mean.sqrt() + 5.0)
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::key::shard_of_str;

    use super::*;

    fn distribute(key_count: usize, shard_count: u32, function: impl Fn(&str) -> u32) -> Distribution {
        let keys: Vec<String> = (0..key_count).map(|number| format!("user-{number}")).collect();
        let results: Vec<_> =
            keys.iter().map(|key| (key.as_str(), KeyResult::Shard(function(key)))).collect();
        Distribution::new(&results, shard_count)
    }

    #[test]
    fn warns_about_skew_but_not_about_chance() {
        for shard_count in [2, 16, 1_024, 65_536] {
            for key_count in [1, 3, 50, 200, 20_000] {
                let uniform = distribute(key_count, shard_count, |key| shard_of_str(key, shard_count).0);
                assert!(!uniform.is_skewed, "{key_count} keys on {shard_count} shards");
                assert_eq!(uniform.keys_per_shard.iter().sum::<usize>(), key_count);
            }
            let skewed = distribute(200, shard_count, |_| 1);
            assert!(skewed.warnings[0].contains("shard 1 has 200 of 200 keys"), "{:?}", skewed.warnings);
            assert_eq!(skewed.empty_shards.len(), shard_count as usize - 1);
        }
    }

    #[test]
    fn failed_key_does_not_count_as_moved() {
        let before = ["a", "b", "c"].map(|key| (key, KeyResult::Shard(0)));
        let after =
            [("a", KeyResult::Shard(0)), ("b", KeyResult::Shard(1)), ("c", KeyResult::Failed("trap".into()))];
        assert_eq!(moves(&before, &after).examples, [KeyMove { key: "b".into(), from: 0, to: 1 }]);
        assert_eq!(Distribution::new(&after, 2).failures.count, 1);
    }
}
