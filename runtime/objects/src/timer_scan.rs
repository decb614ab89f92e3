//! Reads one page of firing timers from the index by due time.

use std::ops::RangeInclusive;

use bytes::Bytes;
use shardloom_sharding::protocol::rules::AllRules;

use crate::rows::next_key;
use crate::state::{StateError, StateView};
use crate::timers::{DUE, due_until, parse_due_row};

/// Rows per page: roughly the number of timers that can run concurrently.
const PAGE_ROWS: usize = 32;

/// A range of the due-time index of one workload on one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerScan {
    /// Timers that are due, starting at this row.
    Due(Bytes),
    /// Timers that fire before their due time, because a wrong clock set it too far ahead, starting at this
    /// row.
    Early(Bytes),
    /// One key's timers within this range.
    Key(String, RangeInclusive<Bytes>),
}

/// The result of a [`TimerScan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerPage {
    /// The index rows of the timers that fire, in order.
    pub firing: Vec<Bytes>,
    /// The row at which to resume, if the scan is incomplete.
    pub next: Option<Bytes>,
    /// The first row found whose timer is not due yet.
    pub waiting: Option<Bytes>,
}

impl TimerScan {
    pub fn read(&self, view: &dyn StateView, now: u64) -> Result<TimerPage, StateError> {
        let (start, end) = match self {
            TimerScan::Due(from) => (from, due_until(now).end.max(from.clone())),
            TimerScan::Early(from) => (from, Bytes::from_static(&[DUE + 1])),
            TimerScan::Key(_, rows) => (rows.start(), next_key(rows.end())),
        };
        let rows = view.scan(start, Some(&end), PAGE_ROWS, usize::MAX)?;
        let next = rows.get(PAGE_ROWS - 1).map(|(last, _)| next_key(last)).filter(|next| *next < end);
        let mut page = TimerPage { next, ..TimerPage::default() };
        for (row, _) in rows {
            let Some((due, name)) = parse_due_row(&row) else { continue };
            if matches!(self, TimerScan::Key(key, _) if key != name.key) {
                continue;
            }
            // An unreadable timer must not block the others.
            if due <= now
                || matches!(name.read(view), Ok(Some(timer)) if timer.fires(AllRules, name.name, now))
            {
                page.firing.push(row);
            } else {
                page.waiting.get_or_insert(row);
            }
        }
        if matches!(self, TimerScan::Due(_)) && page.next.is_none() {
            page.waiting = view.scan(&end, Some(&[DUE + 1]), 1, 0)?.pop().map(|(row, _)| row);
        }
        Ok(page)
    }
}
