//! The settings that determine where a workload's state is stored.

use crate::digest::Digest;
use crate::key_from::KeyFrom;
use crate::workload::{StateScope, WorkloadSpec};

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
    /// Whether both look for a key's state in the same location.
    pub fn is_compatible_with(self, other: KeyPlacement<'_>) -> bool {
        let same_part = match (self.key_from, other.key_from) {
            (Some(ours), Some(other)) => ours.part() == other.part(),
            // A shard handler gets its keys from the caller.
            _ => true,
        };
        self.shard_function == other.shard_function && same_part && self.state_scope == other.state_scope
    }
}

impl WorkloadSpec {
    /// Returns the settings that determine where the workload's state is stored.
    pub fn placement(&self) -> KeyPlacement<'_> {
        let key_from = self.http.as_ref().map(|http| &http.key_from);
        KeyPlacement { shard_function: self.shard_function, key_from, state_scope: self.state_scope }
    }
}
