//! Iterates over several runs in key order.

use std::ops::Range;

use bytes::Bytes;

use super::ReadError;
use super::layout::Run;
use super::table::{Access, Entries, Entry};

/// The order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Reverse,
}

/// The location of an entry, as indexes into the merged runs and into that run's slices.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) run: usize,
    pub(super) slice: usize,
}

/// Yields the newest entry of each key, including tombstones.
pub(super) struct Merge<'a> {
    /// From the oldest run to the newest.
    cursors: Vec<Cursor<'a>>,
    keys: Range<Bytes>,
    direction: Direction,
    access: Access,
}

struct Cursor<'a> {
    run: &'a Run,
    /// The slices that have not been opened.
    unread: Range<usize>,
    slice: usize,
    entries: Option<Entries>,
    head: Option<Entry>,
}

impl<'a> Merge<'a> {
    pub(super) fn new(
        runs: &'a [Run],
        keys: Range<Bytes>,
        direction: Direction,
        access: Access,
    ) -> Result<Merge<'a>, ReadError> {
        let cursor = |run: &'a Run| {
            let end = run.slices.partition_point(|slice| slice.start < keys.end);
            let unread = run.slice_of(&keys.start).unwrap_or(0)..end;
            Cursor { run, unread, slice: 0, entries: None, head: None }
        };
        let mut merge = Merge { cursors: runs.iter().map(cursor).collect(), keys, direction, access };
        (0..runs.len()).try_for_each(|run| merge.advance(run).map(drop))?;
        Ok(merge)
    }

    /// Returns the key of the next entry.
    pub(super) fn peek(&self) -> Option<&Bytes> {
        self.cursors[self.next_run()?].head.as_ref().map(|entry| &entry.key)
    }

    /// Returns the next entry. `consume` sees that entry, and the older ones that it hides.
    pub(super) fn next(
        &mut self,
        mut consume: impl FnMut(Source, &Entry),
    ) -> Result<Option<Entry>, ReadError> {
        let Some(newest) = self.next_run() else { return Ok(None) };
        let slice = self.cursors[newest].slice;
        let Some(entry) = self.advance(newest)? else { return Ok(None) };
        consume(Source { run: newest, slice }, &entry);
        for run in 0..newest {
            let Cursor { head, slice, .. } = &self.cursors[run];
            if let Some(hidden) = head.as_ref().filter(|head| head.key == entry.key) {
                consume(Source { run, slice: *slice }, hidden);
                self.advance(run)?;
            }
        }
        Ok(Some(entry))
    }

    /// Returns the newest run that has the next key. A group has few runs, so a heap would not pay off.
    fn next_run(&self) -> Option<usize> {
        let heads = self.cursors.iter().enumerate().rev();
        let heads = heads.filter_map(|(run, cursor)| Some((run, &cursor.head.as_ref()?.key)));
        let next = match self.direction {
            Direction::Forward => heads.min_by(|(_, left), (_, right)| left.cmp(right)),
            Direction::Reverse => heads.min_by(|(_, left), (_, right)| right.cmp(left)),
        };
        next.map(|(run, _)| run)
    }

    /// Moves a run to its next entry, and returns the previous one.
    fn advance(&mut self, run: usize) -> Result<Option<Entry>, ReadError> {
        let cursor = &mut self.cursors[run];
        loop {
            if let Some(entry) = cursor.entries.as_mut().and_then(|entries| step(entries, self.direction)) {
                return Ok(cursor.head.replace(entry?));
            }
            cursor.entries = None;
            let Some(index) = step(&mut cursor.unread, self.direction) else { return Ok(cursor.head.take()) };
            let slice = &cursor.run.slices[index];
            let start = Ord::max(&slice.start, &self.keys.start).clone();
            cursor.entries = Some(slice.table.range(start, self.keys.end.clone(), self.access)?);
            cursor.slice = index;
        }
    }
}

fn step<I: DoubleEndedIterator>(items: &mut I, direction: Direction) -> Option<I::Item> {
    match direction {
        Direction::Forward => items.next(),
        Direction::Reverse => items.next_back(),
    }
}
