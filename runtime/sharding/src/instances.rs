//! Decides whether an instance may be reused on another shard or in another epoch, given that its memory may
//! hold state that it has read.

use crate::protocol::messages::ShardEpoch;
use crate::protocol::rules::{Rule, Rules};

/// Whether an instance may be reused on a given shard and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reusability {
    Yes,
    /// Only after more of the log is committed.
    NotYet,
    /// It has seen writes that will never be committed.
    Never,
}

/// The commit status of the state that an instance saw last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceMemory {
    /// The shard and epoch of that state.
    pub source: ShardEpoch,
    /// Whether all of that state is committed.
    pub is_committed: bool,
    /// Whether the epoch has ended, so that no more of it will be committed.
    pub is_epoch_over: bool,
}

impl InstanceMemory {
    /// Decides whether the instance may run on `target`. On the same shard and epoch, a reply waits for
    /// everything that the instance has seen. On another shard or epoch, replies do not wait for that state
    /// to commit, so the instance must hold no uncommitted state ([`Rule::MemoryOfCommitted`]).
    pub fn reusability(self, rules: impl Rules, target: ShardEpoch) -> Reusability {
        if self.source == target || self.is_committed || !rules.is_enabled(Rule::MemoryOfCommitted) {
            Reusability::Yes
        } else if self.is_epoch_over {
            Reusability::Never
        } else {
            Reusability::NotYet
        }
    }
}
