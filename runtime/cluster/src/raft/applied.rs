//! Shared access to the applied control state.

use parking_lot::{RwLock, RwLockReadGuard};
use shardloom_sharding::ids::{Epoch, ShardId};
use tokio::sync::watch;

use super::config::{LogId, StoredMembership};
use shardloom_control::ControlState;
use shardloom_control::level::{FormatLevel, LEVEL_MIN};

/// A consistent view of the last applied entry, the Raft membership and the control state.
#[derive(Clone, Debug, Default)]
pub struct AppliedState {
    /// The last applied entry.
    pub last: Option<LogId>,
    /// Voters and learners of the Raft group.
    pub membership: StoredMembership,
    /// The control state, once the cluster has been bootstrapped.
    pub control: Option<ControlState>,
}

/// The applied control state, written by the state machine and shared with all readers.
#[derive(Debug)]
pub struct SharedAppliedState {
    state: RwLock<AppliedState>,
    index: watch::Sender<u64>,
}

/// Sent to the protocol shell for each batch of applied entries.
#[derive(Debug)]
pub struct AppliedEvent {
    /// Index of the last entry in the batch.
    pub index: u64,
    /// The newest proposal up to that index.
    pub newest_proposal: Epoch,
    /// Shards whose assignment changed.
    pub changed: Vec<ShardId>,
    /// The whole state was replaced by a snapshot: every shard may have changed.
    pub replaced: bool,
}

impl AppliedState {
    /// Returns the cluster's format level.
    pub fn level(&self) -> FormatLevel {
        self.control.as_ref().map_or(LEVEL_MIN, ControlState::level)
    }

    pub(super) fn newest_proposal(&self) -> Epoch {
        self.control.as_ref().map_or(Epoch(0), |state| state.shards.newest_proposal())
    }
}

impl SharedAppliedState {
    pub(super) fn new(state: AppliedState) -> SharedAppliedState {
        let index = state.last.map_or(0, |id| id.index);
        SharedAppliedState { state: RwLock::new(state), index: watch::channel(index).0 }
    }

    /// Modifies the state without notifying index watchers.
    pub(super) fn write<T>(&self, change: impl FnOnce(&mut AppliedState) -> T) -> T {
        change(&mut self.state.write())
    }

    /// Notifies watchers that all entries up to `index` are applied.
    pub(super) fn publish_index(&self, index: u64) {
        self.index.send_replace(index);
    }

    /// Reads the state. Hold the guard briefly and never across an await: the state machine waits for it.
    pub fn read(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.state.read()
    }

    /// Returns the cluster's format level, as known to this node.
    pub fn level(&self) -> FormatLevel {
        self.read().level()
    }

    /// Returns a watch on the index of the last applied entry.
    pub fn index(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    pub(super) fn replace(&self, next: AppliedState) {
        let index = next.last.map_or(0, |id| id.index);
        self.write(|state| *state = next);
        self.publish_index(index);
    }
}
