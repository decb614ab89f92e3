//! Decides how long a feed retains its events, and schedules the timer that trims and removes it.
//!
//! Every call's events are retained for [`RETENTION_MS`], however many follow. A feed that would exceed
//! [`RETAINED_BYTES_MAX`] rejects new events instead of dropping old ones.

use bytes::Bytes;

use super::layout::{FeedHead, StoredCall, call_row, parse_call_row};
use crate::messages::decode;
use crate::state::{StateError, StateView, Write};
use crate::timers::{FEED_CLEANUP, Timer, TimerName};

/// The minimum time for which events are retained. A client takes up to 45 s to notice a dead connection.
pub const RETENTION_MS: u64 = 60_000;
/// The number of newest calls that are retained for longer, so that the subscribers of a quiet feed can
/// resume at any time.
pub const CALLS_RETAINED: u64 = 64;
/// The maximum total size of those calls.
const QUIET_BYTES_MAX: u64 = 3 << 20;
/// The maximum size of a feed. It moves with its shard, so this equals the default state quota.
pub(super) const RETAINED_BYTES_MAX: u64 = 256 << 20;

/// Maximum bytes of row keys that one batch deletes. The batch also holds a call's own writes.
const TRIM_KEY_BYTES_MAX: usize = 32 << 10;
/// Bytes of rows that one batch reads in order to delete them, unless its call publishes more.
pub(super) const TRIM_BYTES: usize = 1 << 20;
/// Minimum interval between two runs of the timer for a busy feed, whose calls do most of the trimming.
const TRIM_INTERVAL_MS: u64 = 10_000;
/// Interval between checks for subscribers. Two consecutive checks that find none remove the feed.
const IDLE_CHECK_INTERVAL_MS: u64 = 600_000;
/// The timer's method after a check that found no subscribers.
const IDLE_METHOD: &str = "unfollowed";

/// Whether an object has subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriberPresence {
    Some,
    /// None that the owner knows of.
    None,
}

/// The result of trimming a feed.
#[derive(Debug, Default)]
pub(super) struct Trimming {
    pub(super) removals: Vec<Write>,
    /// The time at which more rows can be deleted, if the feed has more than it needs.
    pub(super) next_at: Option<u64>,
}

impl FeedHead {
    /// Whether the feed holds more than a quiet feed retains.
    pub(super) fn is_oversized(&self) -> bool {
        (self.last.call + 1).saturating_sub(self.retention.first_call) > CALLS_RETAINED
            || self.retention.bytes > QUIET_BYTES_MAX
    }

    /// Whether the oldest stored call belongs to a removed feed.
    pub(super) fn is_purging(&self) -> bool {
        self.retention.first_call <= self.retention.purge_through
    }

    /// Deletes expired calls below `end_call`, reading about `bytes_max` at most.
    pub(super) fn trim(
        &mut self,
        view: &dyn StateView,
        key: &str,
        end_call: u64,
        bytes_max: usize,
        now: u64,
    ) -> Result<Trimming, StateError> {
        let mut trimming = Trimming::default();
        if !self.is_purging() && !self.is_oversized() {
            return Ok(trimming);
        }
        let (start, end) = (call_row(key, self.retention.first_call), call_row(key, end_call));
        // A point read is much cheaper than a scan, and most calls of a busy feed have nothing to trim.
        if let Some(oldest) = view.get(&start)? {
            trimming.next_at = self.expiry(&decode(&oldest)?).filter(|at| *at > now);
            if trimming.next_at.is_some() {
                return Ok(trimming);
            }
        }
        let rows_max = TRIM_KEY_BYTES_MAX / start.len();
        let page =
            if start < end { view.scan_keys(&start, Some(&end), rows_max, bytes_max)? } else { Vec::new() };
        let page_bytes: usize = page.iter().map(|(row, value)| row.len() + value.len()).sum();
        let has_more = page.len() >= rows_max || page_bytes >= bytes_max;
        for (row, value) in page {
            let (call, is_part) =
                parse_call_row(key, &row).ok_or_else(|| StateError::new("a feed's row is corrupt"))?;
            self.retention.first_call = call;
            // A part follows its call's row, or was left by a call that failed.
            if !is_part {
                let stored: StoredCall = decode(&value)?;
                trimming.next_at = self.expiry(&stored);
                if trimming.next_at.is_none_or(|at| at > now) {
                    return Ok(trimming);
                }
                self.retention.bytes = self.retention.bytes.saturating_sub(stored.bytes(key));
            }
            trimming.removals.push(Write { key: row, value: None });
        }
        if has_more {
            trimming.next_at = Some(now);
        } else {
            self.retention.first_call = self.retention.first_call.max(end_call);
            trimming.next_at = (self.is_purging() || self.is_oversized()).then_some(now + RETENTION_MS);
        }
        Ok(trimming)
    }

    /// Returns the time at which the oldest call expires, or `None` if it stays until more calls follow.
    fn expiry(&self, oldest: &StoredCall) -> Option<u64> {
        let by_age = oldest.stored_at + RETENTION_MS;
        if oldest.last.call <= self.retention.hidden_through {
            Some(0)
        } else if self.is_purging() {
            Some(by_age.min(self.retention.purge_at))
        } else {
            self.is_oversized().then_some(by_age)
        }
    }
}

/// Whether rows of a removed feed remain that no subscriber may read.
pub fn has_rows_to_purge(view: &dyn StateView, key: &str) -> Result<bool, StateError> {
    Ok(FeedHead::read(view, key)?
        .is_some_and(|head| head.retention.first_call <= head.retention.hidden_through))
}

/// The state of a feed's checks for subscribers, which is stored in its timer.
#[derive(Clone, Copy, Debug)]
pub(super) struct IdleCheck {
    /// The time of the next check. The timer's body holds it, because trimming may make the timer due sooner.
    pub(super) due: u64,
    /// Whether the last check found no subscribers.
    pub(super) was_idle: bool,
}

impl IdleCheck {
    pub(super) fn new(now: u64, was_idle: bool) -> IdleCheck {
        IdleCheck { due: now + IDLE_CHECK_INTERVAL_MS, was_idle }
    }

    pub(super) fn read(view: &dyn StateView, key: &str, now: u64) -> Result<IdleCheck, StateError> {
        let Some(timer) = cleanup_timer(key).read(view)? else { return Ok(IdleCheck::new(now, false)) };
        let due = timer.body.first_chunk().map(|due| u64::from_be_bytes(*due)).or(timer.schedule.due);
        Ok(IdleCheck { due: due.unwrap_or(now), was_idle: timer.method == IDLE_METHOD })
    }

    /// Returns the write that sets the timer for this check, or for `trim_at` if that is earlier.
    pub(super) fn write(self, key: &str, trim_at: Option<u64>, now: u64) -> Result<Write, StateError> {
        let trim_at = trim_at.map(|at| if at <= now { now } else { at.max(now + TRIM_INTERVAL_MS) });
        let mut timer = Timer::internal(trim_at.map_or(self.due, |at| at.min(self.due)));
        timer.method.push_str(if self.was_idle { IDLE_METHOD } else { "" });
        timer.body = Bytes::copy_from_slice(&self.due.to_be_bytes());
        cleanup_timer(key).write(Some(&timer))
    }
}

pub(super) fn cleanup_timer(key: &str) -> TimerName<'_> {
    TimerName { key, name: FEED_CLEANUP }
}
