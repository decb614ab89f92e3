//! Reads one page of the timers that fire, by the rows that have them in the order of their dates.

use std::ops::RangeInclusive;

use bytes::Bytes;
use shardloom_sharding::protocol::rules::AllRules;

use crate::rows::after;
use crate::state::{StateError, StateView};
use crate::timers::{DUE, due_row, due_until};

/// Rows of a page: about as many as may run at once.
const PAGE_ROWS: usize = 32;

/// Which rows of a workload on a shard are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Look {
    /// From this row on, those whose date has come.
    Due(Bytes),
    /// From this row on, those that fire whatever their date is: a wrong clock has put it too far off.
    Early(Bytes),
    /// Among these rows, those of one key.
    Key(String, RangeInclusive<Bytes>),
}

/// What a look has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The rows of timers that fire, in order.
    pub firing: Vec<Bytes>,
    /// Where the look goes on, unless it has seen all.
    pub next: Option<Bytes>,
    /// The first row that it has seen of a timer that waits for its date.
    pub waiting: Option<Bytes>,
}

impl Look {
    /// Reads the page.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn read(&self, view: &dyn StateView, now: u64) -> Result<Page, StateError> {
        let (start, end) = match self {
            Look::Due(from) => (from, due_until(now).end.max(from.clone())),
            Look::Early(from) => (from, Bytes::from_static(&[DUE + 1])),
            Look::Key(_, rows) => (rows.start(), after(rows.end())),
        };
        let rows = view.scan(start, Some(&end), PAGE_ROWS, usize::MAX)?;
        let next = rows.get(PAGE_ROWS - 1).map(|(last, _)| after(last)).filter(|next| *next < end);
        let mut page = Page { next, ..Page::default() };
        for (row, _) in rows {
            let Some((due, name)) = due_row(&row) else { continue };
            if matches!(self, Look::Key(key, _) if key != name.key) {
                continue;
            }
            // A timer that cannot be read holds up no other.
            if due <= now
                || matches!(name.read(view), Ok(Some(timer)) if timer.fires(AllRules, name.name, now))
            {
                page.firing.push(row);
            } else {
                page.waiting.get_or_insert(row);
            }
        }
        if matches!(self, Look::Due(_)) && page.next.is_none() {
            page.waiting = view.scan(&end, Some(&[DUE + 1]), 1, 0)?.pop().map(|(row, _)| row);
        }
        Ok(page)
    }
}
