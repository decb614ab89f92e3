//! The settings that determine where a workload's state is stored, and the request that checks a new shard
//! function against that state.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;

use crate::digest::Digest;
use crate::key_from::KeyFrom;
use crate::workload::{StateScope, WorkloadKind, WorkloadSpec};

/// The settings that map a workload's keys to shards and to state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPlacement<'a> {
    /// The shard function, or `None` for the built-in one.
    pub shard_function: Option<Digest>,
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
        self.shard_function == other.shard_function && same_part && self.state_scope == other.state_scope
    }

    /// Whether both use object scope, and differ only in their shard function. All state then belongs to
    /// keys, so the functions are interchangeable if they agree on those keys.
    pub fn is_comparable_with(self, other: KeyPlacement<'_>) -> bool {
        self.state_scope == StateScope::Object
            && self.shard_function != other.shard_function
            && KeyPlacement { shard_function: other.shard_function, ..self }.is_compatible_with(other)
    }
}

impl WorkloadSpec {
    /// Returns the settings that determine where the workload's state is stored.
    pub fn placement(&self) -> KeyPlacement<'_> {
        let key_from = self.http.as_ref().map(|http| &http.key_from);
        KeyPlacement { shard_function: self.shard_function, key_from, state_scope: self.state_scope }
    }
}

/// Asks an owner whether a new shard function would move any of a workload's objects.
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
