//! A lazy iterator over a range of the state, from either end.

use std::collections::VecDeque;
use std::fmt;

use crate::host::{Host, Row};

/// Rows in the first page of a scan. Each further page doubles, so a scan that stops early, as with `take`,
/// reads few rows beyond those that it uses.
const FIRST_PAGE_ROWS: u32 = 24;
/// The host's maximum rows per page.
const PAGE_ROWS_MAX: u32 = 1_000;

/// An iterator over the rows of a scan, in key order. `rev` reads from the end of the range.
///
/// Pages start small and grow, so `rev().take(20)` reads about 20 rows however large the range is.
pub struct Rows<'a> {
    host: &'a dyn Host,
    /// The start of the range that is not fetched yet, or `None` once that range is known to be empty.
    start: Option<Vec<u8>>,
    end: Option<Vec<u8>>,
    /// Fetched rows before `start`, in key order.
    front: VecDeque<Row>,
    /// Fetched rows from `end` on, in descending order.
    back: VecDeque<Row>,
    page_rows: u32,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(host: &'a dyn Host, start: &[u8], end: Option<&[u8]>) -> Rows<'a> {
        Rows {
            host,
            start: Some(start.to_vec()),
            end: end.map(<[u8]>::to_vec),
            front: VecDeque::new(),
            back: VecDeque::new(),
            page_rows: FIRST_PAGE_ROWS,
        }
    }

    fn next_page_rows(&mut self) -> u32 {
        let rows = self.page_rows;
        self.page_rows = PAGE_ROWS_MAX.min(2 * rows);
        rows
    }
}

impl Iterator for Rows<'_> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        if let Some(start) = self.start.take_if(|_| self.front.is_empty()) {
            let rows = self.next_page_rows();
            self.front = self.host.scan(&start, self.end.as_deref(), rows).into();
            // A short page is not necessarily the last, because pages also have a byte limit.
            self.start = self.front.back().map(|(key, _)| [key, &[0][..]].concat());
        }
        self.front.pop_front().or_else(|| self.back.pop_back())
    }
}

impl DoubleEndedIterator for Rows<'_> {
    fn next_back(&mut self) -> Option<Row> {
        if let Some(start) = self.start.take_if(|_| self.back.is_empty()) {
            let rows = self.next_page_rows();
            let page = self.host.scan_reverse(&start, self.end.as_deref(), rows);
            if let Some((last, _)) = page.last() {
                self.start = Some(start);
                self.end = Some(last.clone());
            }
            self.back = page.into();
        }
        self.back.pop_front().or_else(|| self.front.pop_back())
    }
}

impl fmt::Debug for Rows<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("start", &self.start).field("end", &self.end).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Shard;
    use crate::{Call, Failure, Reply, State};

    const ROWS: u8 = 200;

    fn shard(handler: crate::Handler) -> Shard {
        let shard = Shard::new(handler).with_row("l", "").with_row("n", "");
        (0..ROWS).fold(shard, |shard, number| shard.with_row([b'm', number], [number]))
    }

    /// Takes a row from the back at every step whose number is a multiple of the body, and otherwise from the
    /// front.
    fn read_from_both_ends(call: &Call, state: &mut State) -> Result<Reply, Failure> {
        let (period, mut rows, mut expected): (usize, _, _) = (call.json()?, state.scan_prefix("m"), 0..ROWS);
        for step in 1..usize::from(ROWS) + 5 {
            let (row, number) = match step % period {
                0 => (rows.next_back(), expected.next_back()),
                _ => (rows.next(), expected.next()),
            };
            assert_eq!(row, number.map(|number| (vec![b'm', number], vec![number])), "step {step}");
        }
        Ok(Reply::empty())
    }

    #[test]
    fn both_ends_yield_each_row_once() {
        let mut shard = shard(read_from_both_ends);
        for period in ["1", "2", "7", "150", "1000"] {
            shard.call("k", "", period).unwrap();
        }
    }

    #[test]
    fn take_fetches_one_small_page() {
        let mut shard = shard(|_, state| {
            let mut rows = state.scan_prefix("m");
            let used = rows.by_ref().rev().take(20).count();
            Ok(Reply::text(format!("{used} used, {} unused", rows.front.len() + rows.back.len())))
        });
        assert_eq!(shard.call("k", "", "").unwrap().body, b"20 used, 4 unused");
    }
}
