//! How far the timers of one workload on one shard have been looked through.
//!
//! Each row that is due lies at or behind a cursor, among the rows of a key, or in the look that is under way.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;

/// What is remembered of one place.
#[derive(Debug, Default)]
pub(super) struct Cursors {
    /// The first row that may have to run.
    pub(super) due: Option<Bytes>,
    /// The first row of the dates to come that was not looked at since the place was opened.
    pub(super) early: Option<Bytes>,
    /// When to go back, and to which row: it could not be read, or run.
    pub(super) retry: Option<(u64, Bytes)>,
    /// Whether dates to come are looked through then, too.
    pub(super) retries_early: bool,
    /// Keys that run, or wait for their next turn.
    pub(super) keys: BTreeMap<String, KeyRows>,
    /// Whether the place waits for its turn.
    pub(super) is_queued: bool,
}

impl Cursors {
    /// Has the next look begin at this row, or before.
    pub(super) fn rewind(&mut self, row: Bytes) {
        if self.due.as_ref().is_none_or(|due| row < *due) {
            self.due = Some(row);
        }
    }

    /// The same at that time, or before.
    pub(super) fn retry(&mut self, at: u64, row: Bytes) {
        self.retry = Some(match self.retry.take() {
            Some((known, from)) => (known.min(at), from.min(row)),
            None => (at, row),
        });
    }

    /// When there is something to do.
    pub(super) fn date(&self) -> Option<u64> {
        let due = self.due.as_deref().filter(|_| !self.is_queued).map(date_of);
        due.into_iter().chain(self.retry.as_ref().map(|(at, _)| *at)).min()
    }

    /// Whether nothing is lost if the place is forgotten.
    pub(super) fn is_empty(&self) -> bool {
        let retries = self.retry.is_some() || self.retries_early;
        self.due.is_none() && self.early.is_none() && !retries && self.keys.is_empty()
    }
}

/// Where a key has rows that are due. They run in rounds, so one that is due again and again leaves the
/// others their turn.
#[derive(Debug, Default)]
pub(super) struct KeyRows {
    this_round: Option<RangeInclusive<Bytes>>,
    next_round: Option<RangeInclusive<Bytes>>,
}

impl KeyRows {
    /// Adds a row to the next round.
    pub(super) fn add(&mut self, row: Bytes) {
        self.next_round = Some(match self.next_round.take().map(RangeInclusive::into_inner) {
            Some((first, last)) => first.min(row.clone())..=last.max(row),
            None => row.clone()..=row,
        });
    }

    /// Takes what is left of this round, or else the next one.
    pub(super) fn take(&mut self) -> Option<RangeInclusive<Bytes>> {
        self.this_round.take().or_else(|| self.next_round.take())
    }

    /// Puts back what a look has left of it.
    pub(super) fn put_back(&mut self, rest: RangeInclusive<Bytes>) {
        self.this_round = Some(rest).filter(|rest| !rest.is_empty());
    }

    /// Whether no round is left.
    pub(super) fn is_empty(&self) -> bool {
        self.this_round.is_none() && self.next_round.is_none()
    }
}

/// The date of a row, or of a cursor between two.
pub(super) fn date_of(row: &[u8]) -> u64 {
    row.get(1..).and_then(<[u8]>::first_chunk).map_or(0, |date| u64::from_be_bytes(*date))
}
