//! The scan progress through the timers of one workload on one shard.
//!
//! Every due row is at or after a cursor, among a key's deferred rows, or in the scan that is in flight.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;

/// The scheduler's state for one workload on one shard.
#[derive(Debug, Default)]
pub(super) struct ScanCursors {
    /// The first row that may have to run.
    pub(super) due: Option<Bytes>,
    /// The first row with a future due time that has not been scanned since the shard was opened.
    pub(super) early: Option<Bytes>,
    /// The time and row at which to retry after a failed scan or run.
    pub(super) retry: Option<(u64, Bytes)>,
    /// Whether the retry also scans future due times.
    pub(super) retries_early: bool,
    /// Keys that are running or queued.
    pub(super) keys: BTreeMap<String, KeyRows>,
    /// Whether the shard is in its workload's queue.
    pub(super) is_queued: bool,
}

impl ScanCursors {
    /// Makes the next scan start at or before `row`.
    pub(super) fn rewind(&mut self, row: Bytes) {
        if self.due.as_ref().is_none_or(|due| row < *due) {
            self.due = Some(row);
        }
    }

    /// Schedules a rewind to `row` no later than `retry_time`.
    pub(super) fn retry(&mut self, retry_time: u64, row: Bytes) {
        self.retry = Some(match self.retry.take() {
            Some((earlier_time, from)) => (earlier_time.min(retry_time), from.min(row)),
            None => (retry_time, row),
        });
    }

    /// Returns when this shard next needs attention.
    pub(super) fn wakeup_time(&self) -> Option<u64> {
        let due = self.due.as_deref().filter(|_| !self.is_queued).map(due_time_of);
        due.into_iter().chain(self.retry.as_ref().map(|(retry_time, _)| *retry_time)).min()
    }

    /// Whether this state can be dropped without losing anything.
    pub(super) fn is_empty(&self) -> bool {
        let retries = self.retry.is_some() || self.retries_early;
        self.due.is_none() && self.early.is_none() && !retries && self.keys.is_empty()
    }
}

/// The ranges in which a key has due rows. They run in rounds, so that a timer that is repeatedly due cannot
/// starve the others.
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

    /// Takes the rest of the current round, or else the next round.
    pub(super) fn take(&mut self) -> Option<RangeInclusive<Bytes>> {
        self.this_round.take().or_else(|| self.next_round.take())
    }

    /// Puts back the unscanned rest of the current round.
    pub(super) fn put_back(&mut self, rest: RangeInclusive<Bytes>) {
        self.this_round = Some(rest).filter(|rest| !rest.is_empty());
    }

    /// Whether no round is left.
    pub(super) fn is_empty(&self) -> bool {
        self.this_round.is_none() && self.next_round.is_none()
    }
}

/// Returns the due time of a row, or of a cursor between rows.
pub(super) fn due_time_of(row: &[u8]) -> u64 {
    row.get(1..).and_then(<[u8]>::first_chunk).map_or(0, |date| u64::from_be_bytes(*date))
}
