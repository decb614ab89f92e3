//! The settings that determine where a workload's state is stored, and the request that checks a new shard
//! function against that state.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::pools::{Pools, check_pool_name};

use crate::digest::Digest;
use crate::key_from::KeyFrom;
use crate::layout::{Layout, LayoutRef, unknown_pool};
use crate::workload::{StateScope, WorkloadKind, WorkloadSpec};

/// Maximum total size of the prefixes and their pools' names, which each version stores in the control log.
/// A pool function can express a larger rule.
const PREFIXES_BYTES_MAX: usize = 64 << 10;

/// The settings that map a workload's keys to shards and to state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPlacement<'a> {
    pub layout: LayoutRef<'a>,
    /// The source of HTTP request keys, or `None` for a shard handler.
    pub key_from: Option<&'a KeyFrom>,
    pub state_scope: StateScope,
}

impl KeyPlacement<'_> {
    pub fn kind(self) -> WorkloadKind {
        match (self.key_from, self.state_scope) {
            (Some(KeyFrom::None), _) => WorkloadKind::Gateway,
            (_, StateScope::Object) => WorkloadKind::Objects,
            (_, StateScope::Shard) => WorkloadKind::Shards,
        }
    }

    /// Whether both look for a key's state in the same location.
    pub fn is_compatible_with(self, other: KeyPlacement<'_>) -> bool {
        let same_part = match (self.key_from, other.key_from) {
            (Some(ours), Some(other)) => ours.part() == other.part(),
            // A gateway reaches no state.
            (Some(KeyFrom::None), None) | (None, Some(KeyFrom::None)) => false,
            // A shard handler gets its keys from the caller.
            _ => true,
        };
        self.layout == other.layout && same_part && self.state_scope == other.state_scope
    }

    /// Whether both use object scope, and differ only in their layout. All state then belongs to keys, so
    /// the layouts are interchangeable if they agree on those keys.
    pub fn is_comparable_with(self, other: KeyPlacement<'_>) -> bool {
        self.state_scope == StateScope::Object
            && self.layout != other.layout
            && KeyPlacement { layout: other.layout, ..self }.is_compatible_with(other)
    }
}

impl WorkloadSpec {
    /// Returns the settings that determine where the workload's state is stored.
    pub fn placement(&self) -> KeyPlacement<'_> {
        let key_from = self.http.as_ref().map(|http| &http.key_from);
        KeyPlacement { layout: self.layout(), key_from, state_scope: self.state_scope }
    }
}

/// Asks an owner whether a new layout would move any of a workload's objects. The owner takes the pools from
/// the workload and from the lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonRequest {
    pub workload: String,
    /// The function in use, or `None` for the built-in one.
    pub current: Option<Digest>,
    /// The new function, or `None` for the built-in one.
    pub candidate: Option<Digest>,
    /// The index of the entry that locked the workload. The owner must apply it before it reads any row.
    pub lock: u64,
    pub shards: Vec<ShardId>,
}

/// The result of a [`ComparisonRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonReport {
    /// The shards that were read completely, and on which no key would move.
    pub shards: Vec<ShardId>,
    /// The number of objects on those shards.
    pub objects: u64,
    /// The number of keys on those shards of which only a hash is stored, in idempotency records.
    pub hashed_keys: u64,
    /// The first key that would move.
    pub moved: Option<MovedKey>,
}

impl ComparisonReport {
    /// Adds the result for other shards.
    pub fn merge(&mut self, other: ComparisonReport) {
        self.shards.extend(other.shards);
        self.objects += other.objects;
        self.hashed_keys += other.hashed_keys;
        self.moved = self.moved.take().or(other.moved);
    }
}

/// A key that a new shard function places differently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedKey {
    pub key: String,
    pub from: ShardId,
    /// The new shard, or `None` if the function fails on the key.
    pub to: Option<ShardId>,
}

impl WorkloadSpec {
    pub fn layout(&self) -> LayoutRef<'_> {
        LayoutRef { shard_function: self.shard_function, pools: &self.pools }
    }

    pub fn set_layout(&mut self, layout: &Layout) {
        (self.shard_function, self.pools) = (layout.shard_function, layout.pools.clone());
    }
}

impl KeyPlacement<'_> {
    /// Checks that the pools exist, and that this kind of workload can use them.
    pub fn check_pools(self, name: &str, pools: &Pools) -> Result<(), String> {
        let layout = self.layout.pools;
        match self.kind() {
            WorkloadKind::Gateway if !layout.is_default() => {
                return Err(format!(
                    "{name} is a gateway, and runs on every node: pools belong on the workloads that it calls"
                ));
            }
            WorkloadKind::Shards if layout.function.is_some() || !layout.prefixes.is_empty() => {
                return Err(format!(
                    "{name} has shard scope, so all its keys are in one pool: use only --pool"
                ));
            }
            _ => {}
        }
        let bytes: usize = layout.prefixes.iter().map(|(prefix, pool)| prefix.len() + pool.len()).sum();
        if bytes > PREFIXES_BYTES_MAX {
            return Err(format!(
                "the pool prefixes of {name} take {bytes} bytes, over the limit of {PREFIXES_BYTES_MAX}: use a pool \
                 function"
            ));
        }
        for pool_name in
            layout.named_pools().into_iter().chain(layout.shard_counts.keys().map(String::as_str))
        {
            check_pool_name(pool_name)?;
            let pool = pools.get(pool_name).ok_or_else(|| unknown_pool(pool_name))?;
            let count = layout.shard_count(pool_name, pool);
            if !(1..=pool.shard_count()).contains(&count) {
                return Err(format!(
                    "{name} needs {count} shards in pool {pool_name}, which has {}",
                    pool.shard_count()
                ));
            }
        }
        Ok(())
    }
}
