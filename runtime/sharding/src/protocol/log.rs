//! An index of a shard log that maps positions to stamps, without storing the entries.
//!
//! Positions only increase, and stamps never decrease along the log. The index is therefore a base (the last
//! entry that was truncated or replaced by a snapshot) followed by a few runs of equal stamps. That is enough
//! to match entries, find conflicts and determine the tail.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ids::{Epoch, Position, Tail};

/// Consecutive entries with the same stamp, from `first` up to the next run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StampRun {
    pub stamp: Epoch,
    pub first: Position,
}

/// The stamps of a shard log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct LogIndex {
    base: Tail,
    last: Position,
    runs: SmallVec<StampRun, 2>,
}

impl LogIndex {
    /// Creates an empty log whose state already contains everything up to `base`.
    pub fn starting_after(base: Tail) -> LogIndex {
        LogIndex { base, last: base.position, runs: SmallVec::new() }
    }

    /// Returns the last entry that was dropped from the log because the state contains it.
    pub fn base(&self) -> Tail {
        self.base
    }

    /// Returns the stamp and position of the last entry, which may be the base.
    pub fn tail(&self) -> Tail {
        Tail { stamp: self.runs.last().map_or(self.base.stamp, |run| run.stamp), position: self.last }
    }

    /// Returns the runs of equal stamps after the base, in order.
    pub fn runs(&self) -> &[StampRun] {
        &self.runs
    }

    /// Returns the stamp at `position`, or `None` if that is before the base or after the tail.
    pub fn stamp(&self, position: Position) -> Option<Epoch> {
        if position == self.base.position {
            return Some(self.base.stamp);
        }
        if position < self.base.position || position > self.last {
            return None;
        }
        self.runs.iter().rev().find(|run| run.first <= position).map(|run| run.stamp)
    }

    /// Returns the entry at `position` as a tail, or `None` if its stamp is unknown.
    pub fn tail_at(&self, position: Position) -> Option<Tail> {
        self.stamp(position).map(|stamp| Tail { stamp, position })
    }

    /// Whether the log or its base contains `entry`. Entries before the base are committed, as are those of
    /// any log that reaches back to them. Their stamps are unknown, though, so the base itself is the
    /// earliest entry that can match.
    pub fn contains(&self, entry: Tail) -> bool {
        self.stamp(entry.position) == Some(entry.stamp)
    }

    /// Appends an entry and returns its position.
    pub fn push(&mut self, stamp: Epoch) -> Position {
        self.last = self.last.next();
        if self.runs.last().is_none_or(|run| run.stamp != stamp) {
            self.runs.push(StampRun { stamp, first: self.last });
        }
        self.last
    }

    /// Removes all entries after `position`, which must not be before the base.
    pub fn truncate_after(&mut self, position: Position) {
        debug_assert!(position >= self.base.position);
        if position >= self.last {
            return;
        }
        self.last = position.max(self.base.position);
        while self.runs.last().is_some_and(|run| run.first > self.last) {
            self.runs.pop();
        }
    }

    /// Drops the entries up to and including `position`, which the state contains. Does nothing if `position`
    /// is not in the log.
    pub fn truncate(&mut self, position: Position) {
        let Some(base) = self.tail_at(position) else { return };
        self.base = base;
        let first = position.next();
        let first_retained = self.runs.iter().rposition(|run| run.first <= first).unwrap_or(0);
        self.runs.drain(..first_retained);
        if let Some(run) = self.runs.first_mut() {
            run.first = run.first.max(first);
        }
        if self.last == position {
            self.runs.clear();
        }
    }

    /// Returns the last entry that both logs contain, if their known ranges overlap. Entries that are in one
    /// log and before the other's base are committed, and therefore equal.
    pub fn last_common(&self, other: &LogIndex) -> Option<Tail> {
        let mut position = self.last.min(other.last);
        let floor = self.base.position.max(other.base.position);
        while position >= floor {
            let (own_stamp, other_stamp) = (self.stamp(position)?, other.stamp(position)?);
            if own_stamp == other_stamp {
                return Some(Tail { stamp: own_stamp, position });
            }
            // No position in the run with the higher stamp can match, so continue before that run.
            let later =
                if own_stamp > other_stamp { self.run_start(position) } else { other.run_start(position) };
            if later <= floor {
                return None;
            }
            position = Position(later.0 - 1);
        }
        None
    }

    /// Asserts in debug builds that the runs cover every position from the base to the tail.
    pub(super) fn check_invariants(&self) {
        debug_assert!(self.base.position <= self.last, "the base is after the tail: {self:?}");
        debug_assert_eq!(
            self.runs.first().map(|run| run.first),
            (self.base.position < self.last).then(|| self.base.position.next()),
            "the first run does not follow the base: {self:?}"
        );
        debug_assert!(self.runs.is_sorted_by(|a, b| a.first < b.first), "runs are out of order: {self:?}");
        debug_assert!(
            self.runs.last().is_none_or(|run| run.first <= self.last),
            "a run starts after the tail: {self:?}"
        );
    }

    fn run_start(&self, position: Position) -> Position {
        let run = self.runs.iter().rev().find(|run| run.first <= position);
        run.map_or(self.base.position, |run| run.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(stamps: &[u64]) -> LogIndex {
        let mut log = LogIndex::default();
        for stamp in stamps {
            log.push(Epoch(*stamp));
        }
        log
    }

    fn tail(stamp: u64, position: u64) -> Tail {
        Tail { stamp: Epoch(stamp), position: Position(position) }
    }

    #[test]
    fn stamp_lookup_by_position() {
        let log = log(&[1, 1, 3]);
        assert_eq!(log.tail(), tail(3, 3));
        assert_eq!(log.stamp(Position(0)), Some(Epoch(0)));
        assert_eq!(log.stamp(Position(2)), Some(Epoch(1)));
        assert_eq!(log.stamp(Position(4)), None);
    }

    #[test]
    fn cut_log_equals_shorter_log() {
        for position in 0..6 {
            let mut cut_log = log(&[1, 1, 3, 3, 4]);
            cut_log.truncate_after(Position(position));
            assert_eq!(cut_log, log(&[1, 1, 3, 3, 4][..(position as usize).min(5)]));
        }
    }

    #[test]
    fn truncation_keeps_tail_and_later_stamps() {
        for at in 0..=5 {
            let full_log = log(&[1, 1, 3, 3, 4]);
            let mut short_log = full_log.clone();
            short_log.truncate(Position(at));
            assert_eq!(short_log.tail(), full_log.tail());
            for position in 0..=6 {
                let expected = if position < at { None } else { full_log.stamp(Position(position)) };
                assert_eq!(
                    short_log.stamp(Position(position)),
                    expected,
                    "truncated at {at}, read at {position}"
                );
            }
            let mut grown = short_log.clone();
            grown.push(Epoch(4));
            assert_eq!(grown.tail(), tail(4, 6));
        }
    }

    #[test]
    fn last_common_precedes_first_difference() {
        assert_eq!(log(&[1, 1, 3]).last_common(&log(&[1, 1, 1, 1])), Some(tail(1, 2)));
        assert_eq!(log(&[1, 2, 4]).last_common(&log(&[1, 3, 3])), Some(tail(1, 1)));
        assert_eq!(log(&[]).last_common(&log(&[1])), Some(tail(0, 0)));
        let mut truncated_log = log(&[1, 1, 3]);
        truncated_log.truncate(Position(2));
        assert_eq!(truncated_log.last_common(&log(&[1])), None);
        assert_eq!(truncated_log.last_common(&log(&[1, 1, 1])), Some(tail(1, 2)));
    }
}
