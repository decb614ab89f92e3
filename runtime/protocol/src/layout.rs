//! A workload's layout: the rule that gives each key a pool, the number of shards that it uses in each pool,
//! and the function that chooses among them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::pools::{DEFAULT_POOL, POOL_NAME_BYTES_MAX, Pool, Pools};

use crate::digest::Digest;

/// The start of the ID of an object with a jurisdiction. Another ID starts like this with a probability of
/// 2^-48.
const JURISDICTION_MARK: &str = "6a7572697364";

/// The number of digits after the mark, which hold the jurisdiction's name, padded with zero bytes.
const JURISDICTION_DIGITS: usize = 16;

/// The pools of a workload's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PoolLayout {
    /// The pool of the keys for which nothing else chooses one. Null is the pool `default`.
    pub pool: Option<String>,
    /// Pools by key prefix. The longest matching prefix applies.
    pub prefixes: BTreeMap<String, String>,
    /// The SHA-256 digest of a component that chooses the pool of each key that no prefix matches.
    #[schemars(with = "Option<String>")]
    pub function: Option<Digest>,
    /// Whether a Durable Object's jurisdiction is its pool. The node sets this.
    pub jurisdictions: bool,
    /// The number of shards in use, for each pool in which that is not the pool's initial number. The node
    /// sets this.
    pub shard_counts: BTreeMap<String, u32>,
}

/// The layout of a workload that chooses nothing.
pub static DEFAULT_POOLS: PoolLayout = PoolLayout {
    pool: None,
    prefixes: BTreeMap::new(),
    function: None,
    jurisdictions: false,
    shard_counts: BTreeMap::new(),
};

/// Everything that decides a key's shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Layout {
    /// The SHA-256 digest of a component that maps keys to shards, or null for the built-in function.
    #[schemars(with = "Option<String>")]
    pub shard_function: Option<Digest>,
    pub pools: PoolLayout,
}

/// A borrowed [`Layout`].
#[derive(Clone, Copy, Debug, Eq)]
pub struct LayoutRef<'a> {
    pub shard_function: Option<Digest>,
    pub pools: &'a PoolLayout,
}

impl PartialEq for LayoutRef<'_> {
    /// Every call compares a layout with itself, and may have many prefixes.
    fn eq(&self, other: &LayoutRef<'_>) -> bool {
        self.shard_function == other.shard_function
            && (std::ptr::eq(self.pools, other.pools) || self.pools == other.pools)
    }
}

impl Layout {
    pub fn as_ref(&self) -> LayoutRef<'_> {
        LayoutRef { shard_function: self.shard_function, pools: &self.pools }
    }
}

impl LayoutRef<'_> {
    pub fn to_layout(self) -> Layout {
        Layout { shard_function: self.shard_function, pools: self.pools.clone() }
    }

    /// Returns the components that the layout runs.
    pub fn components(self) -> impl Iterator<Item = Digest> + use<> {
        self.shard_function.into_iter().chain(self.pools.function)
    }
}

/// Returns the error for a name that no pool has.
pub fn unknown_pool(name: &str) -> String {
    // A pool function can return any text.
    let name = &name[..name.floor_char_boundary(2 * POOL_NAME_BYTES_MAX)];
    format!(
        "there is no pool {name:?}: list pools with `shardloom pools`, or create it with `shardloom pool create`"
    )
}

impl PoolLayout {
    pub fn is_default(&self) -> bool {
        *self == DEFAULT_POOLS
    }

    /// Returns the pool of the keys for which nothing else chooses one.
    pub fn fallback(&self) -> &str {
        self.pool.as_deref().unwrap_or(DEFAULT_POOL)
    }

    /// Returns whether a key can select a pool that the layout does not name.
    pub fn may_use_any_pool(&self) -> bool {
        self.function.is_some() || self.jurisdictions
    }

    pub fn named_pools(&self) -> BTreeSet<&str> {
        self.prefixes.values().map(String::as_str).chain([self.fallback()]).collect()
    }

    /// Returns whether some key may be in this pool.
    pub fn may_use(&self, pool: &str) -> bool {
        self.may_use_any_pool() || self.fallback() == pool || self.prefixes.values().any(|name| name == pool)
    }

    /// Returns whether both give every key the same pool.
    pub fn has_same_rule(&self, other: &PoolLayout) -> bool {
        (self.fallback(), &self.prefixes, self.function, self.jurisdictions)
            == (other.fallback(), &other.prefixes, other.function, other.jurisdictions)
    }

    /// Returns a key's pool. `run_function` runs the pool function, which leaves a key to the fallback by
    /// returning the empty string.
    #[inline]
    pub fn pool_of<E>(
        &self,
        key: &str,
        run_function: impl FnOnce(&Digest) -> Result<String, E>,
    ) -> Result<Cow<'_, str>, E> {
        if self.jurisdictions
            && let Some(pool) = jurisdiction(key)
        {
            return Ok(Cow::Owned(pool));
        }
        if let Some(pool) = self.longest_prefix(key) {
            return Ok(Cow::Borrowed(pool));
        }
        let chosen = self.function.as_ref().map(run_function).transpose()?.filter(|pool| !pool.is_empty());
        Ok(chosen.map_or(Cow::Borrowed(self.fallback()), Cow::Owned))
    }

    fn longest_prefix(&self, mut key: &str) -> Option<&str> {
        loop {
            let at_most_key = (Bound::Unbounded, Bound::Included(key));
            let (prefix, pool) = self.prefixes.range::<str, _>(at_most_key).next_back()?;
            let shared = prefix.bytes().zip(key.bytes()).take_while(|(a, b)| a == b).count();
            if shared == prefix.len() {
                return Some(pool);
            }
            // A longer match would sort between the two.
            key = &key[..key.floor_char_boundary(shared)];
        }
    }

    /// Returns the number of shards that the workload uses in a pool.
    #[inline]
    pub fn shard_count(&self, name: &str, pool: &Pool) -> u32 {
        self.shard_counts.get(name).copied().unwrap_or_else(|| pool.initial_shard_count())
    }

    /// Returns the shards that the workload uses in a pool.
    pub fn shards_in<'a>(&self, name: &str, pool: &'a Pool) -> impl Iterator<Item = ShardId> + use<'a> {
        pool.shards().take(self.shard_count(name, pool) as usize)
    }

    /// Returns the shards that can have the workload's keys, in ascending order.
    pub fn shards(&self, pools: &Pools) -> Vec<ShardId> {
        let used = pools.iter().filter(|(name, _)| self.may_use(name));
        let mut shards = Vec::from_iter(used.flat_map(|(name, pool)| self.shards_in(name, pool)));
        shards.sort_unstable();
        shards
    }

    /// Returns the layout with the shard counts that `count` chooses, in the one form that equal layouts
    /// share.
    #[must_use]
    pub fn with_shard_counts(mut self, pools: &Pools, count: impl Fn(&str, &Pool) -> u32) -> PoolLayout {
        self.pool.take_if(|pool| pool == DEFAULT_POOL);
        let used = pools
            .iter()
            .filter(|(name, pool)| self.may_use(name) && count(name, pool) != pool.initial_shard_count());
        self.shard_counts = used.map(|(name, pool)| (name.to_owned(), count(name, pool))).collect();
        self
    }

    /// Returns the layout that uses all shards that its pools have now.
    #[must_use]
    pub fn with_all_shards(self, pools: &Pools) -> PoolLayout {
        self.with_shard_counts(pools, |_, pool| pool.shard_count())
    }
}

impl fmt::Display for PoolLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pool {}", self.fallback())?;
        if let Some(function) = &self.function {
            write!(f, " with the pool function {function}")?;
        }
        if !self.prefixes.is_empty() {
            write!(f, " with {} prefix(es)", self.prefixes.len())?;
        }
        self.shard_counts.iter().try_for_each(|(pool, count)| write!(f, ", {count} shards in {pool}"))
    }
}

/// Returns the jurisdiction in the ID of a Durable Object's key, if it has one.
fn jurisdiction(key: &str) -> Option<String> {
    let digits = key.split_once('/')?.1.strip_prefix(JURISDICTION_MARK)?.get(..JURISDICTION_DIGITS)?;
    let name = u64::from_str_radix(digits, 16).ok()?.to_be_bytes();
    Some(String::from_utf8_lossy(&name).trim_end_matches('\0').to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn longest_prefix_wins(prefixes in prop::collection::btree_set("[abéè]{0,4}", 0..12), key in "[abéè]{0,5}") {
            let expected = prefixes.iter().filter(|prefix| key.starts_with(*prefix)).max_by_key(|prefix| prefix.len());
            let prefixes = prefixes.iter().map(|prefix| (prefix.clone(), prefix.clone())).collect();
            let layout = PoolLayout { prefixes, ..PoolLayout::default() };
            prop_assert_eq!(layout.longest_prefix(&key), expected.map(String::as_str));
        }
    }

    #[test]
    fn growing_a_pool_changes_no_layout() {
        let mut pools = Pools::new(4);
        pools.append("eu", 2);
        let layout = PoolLayout { prefixes: [("eu/".into(), "eu".into())].into(), ..PoolLayout::default() };
        let before = layout.shards(&pools);
        pools.append("eu", 2);
        assert_eq!(layout.shards(&pools), before);
        assert_eq!(layout.with_all_shards(&pools).shards(&pools).len(), 8);
    }
}
