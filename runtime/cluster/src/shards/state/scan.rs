//! Merges the overlay and the database into one scan, in key order.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use shardloom_store::state::Direction;

use super::limits::SCAN_PAGE_ROWS;

/// The limits of one scan. A result below both limits contains all rows to the end of the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanLimit {
    /// The maximum number of rows.
    pub rows: usize,
    /// The limit on bytes of keys and values. The row that reaches it is the last one returned.
    pub bytes: usize,
}

/// A range to read, in one direction and up to a limit.
#[derive(Clone, Debug)]
pub(super) struct PageRequest {
    pub(super) keys: Range<Bytes>,
    pub(super) direction: Direction,
    pub(super) limit: ScanLimit,
}

impl PageRequest {
    /// Returns the first rows of `range`, which are all in the requested range and in key order.
    pub(super) fn take<T>(&self, range: impl DoubleEndedIterator<Item = T>) -> Vec<T> {
        match self.direction {
            Direction::Forward => range.take(self.limit.rows).collect(),
            Direction::Reverse => range.rev().take(self.limit.rows).collect(),
        }
    }

    /// Compares two keys by the order in which they are read.
    fn compare(&self, left: &Bytes, right: &Bytes) -> Ordering {
        match self.direction {
            Direction::Forward => left.cmp(right),
            Direction::Reverse => right.cmp(left),
        }
    }
}

/// Overlay rows may be tombstones.
type OverlayRows = Vec<(Bytes, Option<Bytes>)>;
type DbRows = Vec<(Bytes, Bytes)>;

/// The fewest rows in any page but the first, in case most rows are deleted in the overlay.
const LATER_PAGE_ROWS_MIN: usize = 32;

/// Merges the pages of two readers. `scan_overlay` is read first, so that a row that is flushed during the
/// scan is seen at least once. Only `scan_db` may apply the limit on bytes.
pub(super) fn merge<E>(
    mut page: PageRequest,
    mut scan_overlay: impl FnMut(&PageRequest) -> Result<OverlayRows, E>,
    mut scan_db: impl FnMut(&PageRequest) -> Result<DbRows, E>,
) -> Result<DbRows, E> {
    let (mut merged_rows, mut bytes, mut rows_min, limit) = (Vec::new(), 0, 1, page.limit);
    while !page.keys.is_empty() && merged_rows.len() < limit.rows {
        let rows = (limit.rows - merged_rows.len()).clamp(rows_min, SCAN_PAGE_ROWS);
        (page.limit, rows_min) = (ScanLimit { rows, bytes: limit.bytes - bytes }, LATER_PAGE_ROWS_MIN);
        let (top, under) = (scan_overlay(&page)?, scan_db(&page)?);
        // A full page says nothing about the keys after its last row.
        let under_bytes: usize = under.iter().map(|(key, value)| key.len() + value.len()).sum();
        let is_under_full = under.len() == rows || under_bytes >= page.limit.bytes;
        let last_top = top.last().filter(|_| top.len() == rows).map(|(key, _)| key.clone());
        let last_under = under.last().filter(|_| is_under_full).map(|(key, _)| key.clone());
        let horizon = last_top.into_iter().chain(last_under).min_by(|left, right| page.compare(left, right));
        let is_within =
            |key: &Bytes| horizon.as_ref().is_none_or(|horizon| page.compare(key, horizon).is_le());
        let mut top = top.into_iter().take_while(|(key, _)| is_within(key)).peekable();
        let mut under = under.into_iter().take_while(|(key, _)| is_within(key)).peekable();
        loop {
            let order = match (top.peek(), under.peek()) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((upper, _)), Some((lower, _))) => page.compare(upper, lower),
            };
            let lower = under.next_if(|_| order.is_ge());
            let row = top.next_if(|_| order.is_le()).map_or(lower, |(key, value)| Some((key, value?)));
            let Some((key, value)) = row else { continue };
            bytes += key.len() + value.len();
            merged_rows.push((key, value));
            if merged_rows.len() == limit.rows || bytes >= limit.bytes {
                return Ok(merged_rows);
            }
        }
        match (horizon, page.direction) {
            (Some(horizon), Direction::Forward) => page.keys.start = next_key(&horizon),
            (Some(horizon), Direction::Reverse) => page.keys.end = horizon,
            (None, _) => break,
        }
    }
    Ok(merged_rows)
}

/// Returns the smallest key greater than `key`.
pub(crate) fn next_key(key: &Bytes) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn key(number: u16) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    /// Returns the rows up to the one that reaches a limit.
    fn limited(rows: Vec<(Bytes, Bytes)>, limit: ScanLimit) -> DbRows {
        let mut bytes = 0;
        let last = rows.iter().position(|(key, value)| {
            bytes += key.len() + value.len();
            bytes >= limit.bytes
        });
        rows.into_iter().take(last.map_or(usize::MAX, |last| last + 1).min(limit.rows)).collect()
    }

    proptest! {
        #[test]
        fn overlay_shadows_database(
            top in prop::collection::btree_map(0u16..800, prop::option::of(0usize..9), 0..600),
            under in prop::collection::btree_map(0u16..800, 0usize..9, 0..600),
            start in 0u16..800, end in 0u16..801, rows in 0usize..600, bytes in 0usize..4000, is_reverse: bool,
        ) {
            let value = |length: usize| Bytes::from(vec![7; length]);
            let top: BTreeMap<_, _> = top.into_iter().map(|(n, length)| (key(n), length.map(value))).collect();
            let under: BTreeMap<_, _> = under.into_iter().map(|(n, length)| (key(n), value(length))).collect();
            let mut model = under.clone();
            for (key, value) in top.clone() {
                match value {
                    Some(value) => model.insert(key, value),
                    None => model.remove(&key),
                };
            }
            let read = |rows: &BTreeMap<Bytes, Bytes>, page: &PageRequest| {
                let rows = rows.clone().into_iter().filter(|(key, _)| page.keys.contains(key));
                limited(page.take(rows), page.limit)
            };
            let direction = if is_reverse { Direction::Reverse } else { Direction::Forward };
            let request = PageRequest { keys: key(start)..key(end), direction, limit: ScanLimit { rows, bytes } };
            let found = merge::<()>(
                request.clone(),
                |page| Ok(page.take(top.clone().into_iter().filter(|(key, _)| page.keys.contains(key)))),
                |page| Ok(read(&under, page)),
            );
            prop_assert_eq!(found, Ok(read(&model, &request)));
        }
    }
}
