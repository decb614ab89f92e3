//! The in-memory layer of a shard's state: writes that are not flushed yet, and may not be committed.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_sharding::ids::Position;
use shardloom_sharding::requests::RequestHistory;

use super::keys::{state_end, state_key};
use super::meta::ShardMeta;
use super::recent::RecentCalls;
use super::scan::PageRequest;

/// The capacity that `order` keeps after a complete flush. Enough for a small workload's writes between two
/// flushes.
const ORDER_RETAINED_CAPACITY: usize = 16;

/// The newest values, by [`state_key`]. A deleted key has a tombstone.
#[derive(Debug)]
pub(crate) struct Overlay {
    rows: BTreeMap<Bytes, (Position, Option<Bytes>)>,
    /// Every write to `rows` in order, including overwritten ones.
    order: VecDeque<(Position, Bytes)>,
    sizes: BTreeMap<String, u64>,
    /// The position of each workload's newest batch that passed through this overlay.
    written: BTreeMap<String, Position>,
    /// The position of the newest write evicted after a flush.
    evicted: Position,
    /// The calls that may still be retried.
    pub(crate) recent: RecentCalls,
}

impl Overlay {
    /// Creates an empty overlay on top of the database.
    pub(crate) fn new(meta: ShardMeta, requests: RequestHistory) -> Overlay {
        let recent = RecentCalls::new(requests);
        let (rows, order, written) = (BTreeMap::new(), VecDeque::new(), BTreeMap::new());
        Overlay { rows, order, sizes: meta.bytes, written, evicted: Position(0), recent }
    }

    /// Applies a new batch.
    pub(crate) fn write(&mut self, position: Position, batch: &WriteBatch, growth: i64) {
        self.apply_changes(position, batch, growth);
        if let Some(reply) = &batch.reply {
            self.recent.push(batch.request, position, reply.clone());
        }
    }

    /// Applies a batch that was already in the log when this node started serving the shard.
    pub(crate) fn replay(&mut self, position: Position, batch: &WriteBatch, growth: i64) {
        self.apply_changes(position, batch, growth);
        if let Some(reply) = &batch.reply {
            self.recent.inherit(batch.request, position, reply);
        }
    }

    fn apply_changes(&mut self, position: Position, batch: &WriteBatch, growth: i64) {
        for Change { key, value } in &batch.changes {
            let key = state_key(&batch.workload, key);
            self.rows.insert(key.clone(), (position, value.clone()));
            self.order.push_back((position, key));
        }
        if growth != 0 {
            let size = self.sizes.get(&batch.workload).copied().unwrap_or(0).saturating_add_signed(growth);
            match self.sizes.get_mut(&batch.workload) {
                Some(current_size) => *current_size = size,
                None => drop(self.sizes.insert(batch.workload.clone(), size)),
            }
        }
        match self.written.get_mut(&batch.workload) {
            Some(newest) => *newest = position,
            None => drop(self.written.insert(batch.workload.clone(), position)),
        }
    }

    /// Returns the position of the workload's newest batch in this overlay, or 0 if there has been none.
    pub(crate) fn written(&self, workload: &str) -> Position {
        self.written.get(workload).copied().unwrap_or_default()
    }

    /// Returns whether any row that `batch` changes may have been written after `base_position`.
    pub(crate) fn has_changed(&self, batch: &WriteBatch, base_position: Position) -> bool {
        let is_newer = |change: &Change| {
            self.rows
                .get(&state_key(&batch.workload, &change.key))
                .is_some_and(|(position, _)| *position > base_position)
        };
        self.written(&batch.workload) > base_position
            && (self.evicted > base_position || batch.changes.iter().any(is_newer))
    }

    /// Returns the value of a key. An outer `None` means that the database must be consulted.
    pub(crate) fn get(&self, state_key: &[u8]) -> Option<Option<Bytes>> {
        self.rows.get(state_key).map(|(_, value)| value.clone())
    }

    /// Returns the requested number of rows, including tombstones.
    pub(super) fn page(&self, page: &PageRequest) -> Vec<(Bytes, Option<Bytes>)> {
        if page.keys.is_empty() {
            return Vec::new();
        }
        page.take(self.rows.range(page.keys.clone()).map(|(key, (_, value))| (key.clone(), value.clone())))
    }

    /// Returns all rows, including tombstones.
    pub(crate) fn rows(&self) -> BTreeMap<Bytes, Option<Bytes>> {
        self.rows.iter().map(|(key, (_, value))| (key.clone(), value.clone())).collect()
    }

    /// Returns the total bytes of a workload's keys and values, including unflushed writes.
    pub(crate) fn bytes(&self, workload: &str) -> u64 {
        self.sizes.get(workload).copied().unwrap_or(0)
    }

    /// Like [`Overlay::bytes`], summed over all workloads.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.sizes.values().fold(0, |sum, bytes| sum.saturating_add(*bytes))
    }

    /// Returns the workloads with a nonzero recorded size.
    pub(crate) fn workloads(&self) -> Vec<String> {
        let nonempty_workloads = self.sizes.iter().filter(|(_, bytes)| **bytes > 0);
        nonempty_workloads.map(|(workload, _)| workload.clone()).collect()
    }

    /// Returns whether the overlay has any row of a workload.
    #[cfg(test)]
    fn has(&self, workload: &str) -> bool {
        let (start, end) = (state_key(workload, &[]), state_end(workload));
        self.rows.range(start..end).next().is_some()
    }

    /// Evicts at most `writes` flushed writes, up to position `flushed_position`. Returns true if none
    /// remain.
    pub(crate) fn evict_flushed(&mut self, flushed_position: Position, writes: usize) -> bool {
        for _ in 0..writes {
            let Some((position, key)) =
                self.order.pop_front_if(|(position, _)| *position <= flushed_position)
            else {
                // Release the capacity left over from a burst.
                self.order.shrink_to(ORDER_RETAINED_CAPACITY);
                return true;
            };
            self.evicted = position;
            if self.rows.get(&key).is_some_and(|(newest, _)| *newest == position) {
                self.rows.remove(&key);
            }
        }
        false
    }
}

/// Returns a workload's key range from `start` to `end` (exclusive), or to its last key.
pub(crate) fn key_range(workload: &str, start: &[u8], end: Option<&[u8]>) -> Range<Bytes> {
    let end = end.map_or_else(|| state_end(workload), |end| state_key(workload, end));
    state_key(workload, start)..end
}

#[cfg(test)]
mod tests {
    use shardloom_store::state::Direction;

    use super::super::scan::ScanLimit;
    use super::*;

    fn batch(workload: &str, key: &'static str, value: Option<&'static str>) -> WriteBatch {
        WriteBatch {
            request: 1,
            workload: workload.into(),
            changes: vec![Change { key: key.into(), value: value.map(Bytes::from) }],
            reply: None,
            idempotency: None,
        }
    }

    #[test]
    fn newest_write_wins_until_flushed() {
        let mut overlay = Overlay::new(ShardMeta::default(), RequestHistory::default());
        overlay.write(Position(1), &batch("w", "a", Some("1")), 2);
        overlay.write(Position(2), &batch("w", "a", Some("2")), 0);
        overlay.write(Position(3), &batch("w", "b", None), 0);
        overlay.write(Position(4), &batch("v", "a", Some("9")), 2);
        let key = state_key("w", b"a");
        assert_eq!(overlay.get(&key), Some(Some("2".into())));
        assert_eq!(overlay.get(&state_key("w", b"b")), Some(None));
        assert_eq!((overlay.bytes("w"), overlay.total_bytes()), (2, 4));
        assert!(overlay.evict_flushed(Position(1), 10));
        assert_eq!(overlay.get(&key), Some(Some("2".into())), "a newer write stays");
        assert!(!overlay.evict_flushed(Position(3), 1), "in steps");
        assert!(overlay.evict_flushed(Position(3), 10));
        assert_eq!(overlay.get(&key), None);
        assert!(!overlay.has("w") && overlay.has("v"));
        assert_eq!(overlay.bytes("w"), 2, "its size is that of the whole state");
    }

    #[test]
    fn page_covers_one_workload() {
        let mut overlay = Overlay::new(ShardMeta::default(), RequestHistory::default());
        for (position, (workload, key)) in
            [("w", "c"), ("w", "a"), ("wx", "a"), ("v", "z"), ("w", "b")].into_iter().enumerate()
        {
            overlay.write(Position(position as u64 + 1), &batch(workload, key, Some("x")), 2);
        }
        let keys = |start: &[u8], end: Option<&[u8]>, direction, rows| {
            let limit = ScanLimit { rows, bytes: usize::MAX };
            let page = overlay.page(&PageRequest { keys: key_range("w", start, end), direction, limit });
            page.into_iter().map(|(key, _)| key.slice(2..)).collect::<Vec<Bytes>>()
        };
        assert_eq!(keys(b"", None, Direction::Forward, 9), ["a", "b", "c"]);
        assert_eq!(keys(b"", None, Direction::Reverse, 2), ["c", "b"]);
        assert_eq!(keys(b"b", Some(b"c"), Direction::Forward, 9), ["b"]);
        assert!(keys(b"c", Some(b"b"), Direction::Forward, 9).is_empty());
    }

    #[test]
    fn conflicts_only_on_own_rows() {
        let mut overlay = Overlay::new(ShardMeta::default(), RequestHistory::default());
        let own_batch = batch("w", "a", Some("1"));
        overlay.write(Position(1), &own_batch, 2);
        overlay.write(Position(2), &batch("w", "b", Some("1")), 2);
        assert_eq!([0, 1].map(|since| overlay.has_changed(&own_batch, Position(since))), [true, false]);
        overlay.evict_flushed(Position(1), 10);
        assert_eq!([0, 1].map(|since| overlay.has_changed(&own_batch, Position(since))), [true, false]);
    }
}
