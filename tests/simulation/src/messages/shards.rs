//! The simulated shard logs, including the entries that may still be lost.

use std::collections::{BTreeSet, VecDeque};

use shardloom_objects::memory::MemoryState;
use shardloom_sharding::ids::{Epoch, Position};

/// The number of committed states that a repair may roll back.
const REPAIR_DEPTH: u64 = 4;

/// A message, numbered sequentially within a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TrackedMessage {
    pub(super) number: u64,
    pub(super) from: u64,
    pub(super) to: u64,
}

/// A shard's production rows, and the history of messages according to its log.
#[derive(Clone, Debug, Default)]
pub(super) struct ShardState {
    pub(super) rows: MemoryState,
    /// The messages that were sent (on the sending shard), or processed or dead-lettered (on the others).
    pub(super) messages: Vec<TrackedMessage>,
}

/// A shard's states, indexed by the position of their last entry.
pub(super) struct StateLog {
    states: VecDeque<ShardState>,
    /// The position of the first state.
    pub(super) first: u64,
    pub(super) committed: u64,
    pub(super) epoch: Epoch,
}

impl StateLog {
    pub(super) fn new(state: ShardState) -> StateLog {
        StateLog { states: VecDeque::from([state]), first: 0, committed: 0, epoch: Epoch(1) }
    }

    pub(super) fn last(&self) -> Position {
        Position(self.first + self.states.len() as u64 - 1)
    }

    /// Returns the newest state, which the owner reads.
    pub(super) fn state(&self) -> &ShardState {
        &self.states[self.states.len() - 1]
    }

    pub(super) fn committed_state(&self) -> &ShardState {
        &self.states[(self.committed - self.first) as usize]
    }

    pub(super) fn write(&mut self, change: impl FnOnce(&mut ShardState)) {
        let mut next = self.state().clone();
        change(&mut next);
        self.states.push_back(next);
    }

    /// Commits one more entry. Returns whether there was one.
    pub(super) fn commit(&mut self) -> bool {
        let has_uncommitted = self.committed < self.last().0;
        self.committed += u64::from(has_uncommitted);
        while self.committed - self.first > REPAIR_DEPTH {
            self.states.pop_front();
            self.first += 1;
        }
        has_uncommitted
    }

    /// Fails over to a new owner, whose log ends at `last_kept`.
    pub(super) fn fail_over(&mut self, last_kept: u64) {
        self.states.truncate((last_kept - self.first) as usize + 1);
        self.committed = self.committed.min(last_kept);
        self.epoch.0 += 1;
    }
}

/// Checks the `finished_messages` messages. Each `required_messages` message must appear exactly once, each
/// `optional` one at most once, and no others. Messages that satisfy `in_order` must be in numerical order
/// for each pair of sender and receiver.
pub(super) fn find_violation(
    finished_messages: &[TrackedMessage],
    required_messages: &BTreeSet<TrackedMessage>,
    optional: &BTreeSet<TrackedMessage>,
    in_order: impl Fn(&TrackedMessage) -> bool,
) -> Option<String> {
    let mut seen = BTreeSet::new();
    for message in finished_messages {
        let is_later =
            |seen: &TrackedMessage| (seen.from, seen.to) == (message.from, message.to) && seen > message;
        if in_order(message) && seen.iter().any(is_later) {
            return Some(format!("{message:?} is overtaken"));
        }
        if !seen.insert(*message) {
            return Some(format!("{message:?} is executed twice"));
        }
        if !required_messages.contains(message) && !optional.contains(message) {
            return Some(format!("{message:?} is executed, but was never sent to this state"));
        }
    }
    required_messages.difference(&seen).next().map(|message| format!("{message:?} is lost or stalled"))
}
