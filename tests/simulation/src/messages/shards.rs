//! What the shards keep, and what of it they may still lose.

use std::collections::{BTreeSet, VecDeque};

use shardloom_objects::memory::Rows;
use shardloom_sharding::ids::{Epoch, Position};

/// Committed states that a repair may go back to.
const REPAIRED: u64 = 4;

/// A message, counted up over the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Message {
    pub(super) number: u64,
    pub(super) from: u64,
    pub(super) to: u64,
}

/// The product's rows, and beside them what the log says has happened.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) rows: Rows,
    /// On the sending shard those that were sent; on the others those that were carried out or given up.
    pub(super) messages: Vec<Message>,
}

/// A shard's states, each by the position of its last entry.
pub(super) struct Log {
    states: VecDeque<State>,
    /// The position of the first one.
    pub(super) first: u64,
    pub(super) committed: u64,
    pub(super) epoch: Epoch,
}

impl Log {
    /// One that begins with this state.
    pub(super) fn new(state: State) -> Log {
        Log { states: VecDeque::from([state]), first: 0, committed: 0, epoch: Epoch(1) }
    }

    pub(super) fn last(&self) -> Position {
        Position(self.first + self.states.len() as u64 - 1)
    }

    /// What the owner reads.
    pub(super) fn state(&self) -> &State {
        &self.states[self.states.len() - 1]
    }

    pub(super) fn committed_state(&self) -> &State {
        &self.states[(self.committed - self.first) as usize]
    }

    pub(super) fn write(&mut self, change: impl FnOnce(&mut State)) {
        let mut next = self.state().clone();
        change(&mut next);
        self.states.push_back(next);
    }

    /// One more entry is committed; says whether there was one.
    pub(super) fn commit(&mut self) -> bool {
        let is_left = self.committed < self.last().0;
        self.committed += u64::from(is_left);
        while self.committed - self.first > REPAIRED {
            self.states.pop_front();
            self.first += 1;
        }
        is_left
    }

    /// The next owner has all up to there.
    pub(super) fn pass_on(&mut self, until: u64) {
        self.states.truncate((until - self.first) as usize + 1);
        self.committed = self.committed.min(until);
        self.epoch.0 += 1;
    }
}

/// What is wrong with the messages that have `ended`: each of `due` must be there once, each of `may` once at most, and
/// no other. Those `in_order` come in the order of their numbers from one key to another.
pub(super) fn wrong(
    ended: &[Message],
    (due, may): (&BTreeSet<Message>, &BTreeSet<Message>),
    in_order: impl Fn(&Message) -> bool,
) -> Option<String> {
    let mut seen = BTreeSet::new();
    for message in ended {
        let is_later = |seen: &Message| (seen.from, seen.to) == (message.from, message.to) && seen > message;
        if in_order(message) && seen.iter().any(is_later) {
            return Some(format!("{message:?} is overtaken"));
        }
        if !seen.insert(*message) {
            return Some(format!("{message:?} is carried out twice"));
        }
        if !due.contains(message) && !may.contains(message) {
            return Some(format!("{message:?} is carried out, and was never sent to this state"));
        }
    }
    due.difference(&seen).next().map(|message| format!("{message:?} is lost, or stands still"))
}
