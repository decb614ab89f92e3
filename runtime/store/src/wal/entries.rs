//! The in-memory index of one log: the location of each entry, and the newest payloads.

use std::collections::VecDeque;

use bytes::Bytes;

use super::record::RECORD_HEADER_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordLocation {
    /// Not seen yet. During replay, the entry may appear later, relocated from a deleted segment.
    Hole,
    /// Waiting to be written, under this queue number.
    Queued(u64),
    Disk(DiskLocation),
}

/// The location of a record on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskLocation {
    pub(crate) segment: u32,
    pub(crate) offset: u32,
    pub(crate) bytes: u32,
}

/// The entries of one log: `base + 1 ..= base + locations.len()`.
#[derive(Debug)]
pub(crate) struct LogEntries {
    base: u64,
    base_location: RecordLocation,
    locations: VecDeque<RecordLocation>,
    /// The payloads of the newest entries, including every entry that is not on disk yet.
    cached: VecDeque<Bytes>,
    /// The total on-disk size of the entries.
    bytes: u64,
}

/// Returns the on-disk size of an entry.
fn disk_bytes(location: RecordLocation, payload: Option<&Bytes>) -> u64 {
    match location {
        RecordLocation::Hole => 0,
        RecordLocation::Disk(disk_location) => u64::from(disk_location.bytes),
        RecordLocation::Queued(_) => {
            payload.map_or(0, |payload| (RECORD_HEADER_BYTES + payload.len()) as u64)
        }
    }
}

/// Halves the capacity of a queue that is mostly empty. Otherwise each log would keep the memory of the
/// longest backlog that it has ever had.
pub(super) fn release_capacity<T>(queue: &mut VecDeque<T>) {
    const CAPACITY_MIN: usize = 8;
    if queue.capacity() > CAPACITY_MIN.max(4 * queue.len()) {
        queue.shrink_to(queue.capacity() / 2);
    }
}

impl LogEntries {
    pub(crate) fn new(base: u64, base_location: RecordLocation) -> LogEntries {
        LogEntries { base, base_location, locations: VecDeque::new(), cached: VecDeque::new(), bytes: 0 }
    }

    /// Returns the last purged index.
    pub(crate) fn base(&self) -> u64 {
        self.base
    }

    /// Returns the last index, or the base if there are no entries.
    pub(crate) fn last(&self) -> u64 {
        self.base + self.locations.len() as u64
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.locations.is_empty()
    }

    /// Returns the location of the record that defines the base.
    pub(crate) fn base_location(&self) -> RecordLocation {
        self.base_location
    }

    pub(crate) fn replace_base_location(&mut self, location: RecordLocation) -> RecordLocation {
        std::mem::replace(&mut self.base_location, location)
    }

    pub(crate) fn first_hole(&self) -> Option<u64> {
        let hole_slot = self.locations.iter().position(|location| *location == RecordLocation::Hole)?;
        Some(self.base + 1 + hole_slot as u64)
    }

    fn slot(&self, index: u64) -> Option<usize> {
        let slot = usize::try_from(index.checked_sub(self.base + 1)?).ok()?;
        (slot < self.locations.len()).then_some(slot)
    }

    pub(crate) fn location(&self, index: u64) -> Option<RecordLocation> {
        Some(self.locations[self.slot(index)?])
    }

    /// Sets the location of an existing entry, and returns its old location.
    pub(crate) fn replace(&mut self, index: u64, location: RecordLocation) -> Option<RecordLocation> {
        let slot = self.slot(index)?;
        let old_location = std::mem::replace(&mut self.locations[slot], location);
        // A queued entry is already counted with the size that it has on disk.
        if !matches!(old_location, RecordLocation::Queued(_)) {
            self.bytes = self.bytes - disk_bytes(old_location, None) + disk_bytes(location, None);
        }
        Some(old_location)
    }

    /// Adds holes at the end, up to and including `index`.
    pub(crate) fn extend_to(&mut self, index: u64) {
        while self.last() < index {
            self.locations.push_back(RecordLocation::Hole);
        }
    }

    /// Lowers the base to `base` by adding holes at the front.
    pub(crate) fn lower_base(&mut self, base: u64) {
        while self.base > base {
            self.locations.push_front(RecordLocation::Hole);
            self.base -= 1;
        }
    }

    /// Appends an entry, and caches its payload if one is given.
    pub(crate) fn push(&mut self, location: RecordLocation, payload: Option<Bytes>) {
        self.bytes += disk_bytes(location, payload.as_ref());
        self.locations.push_back(location);
        self.cached.extend(payload);
    }

    /// Removes the last entry. Returns its location, and its payload if cached.
    pub(crate) fn pop_last(&mut self) -> Option<(RecordLocation, Option<Bytes>)> {
        let location = self.locations.pop_back()?;
        let payload = self.cached.pop_back();
        self.bytes -= disk_bytes(location, payload.as_ref());
        Some((location, payload))
    }

    /// Removes the first entry and raises the base.
    pub(crate) fn pop_first(&mut self) -> Option<(RecordLocation, Option<Bytes>)> {
        let location = self.locations.pop_front()?;
        self.base += 1;
        let payload = if self.cached.len() > self.locations.len() { self.cached.pop_front() } else { None };
        release_capacity(&mut self.locations);
        release_capacity(&mut self.cached);
        self.bytes -= disk_bytes(location, payload.as_ref());
        Some((location, payload))
    }

    /// Returns the index to purge up to so that the remaining entries take at most `bytes_max`. Returns the
    /// base if they already fit.
    pub(crate) fn purge_index_to_fit(&self, bytes_max: u64) -> u64 {
        let (mut bytes, mut index) = (self.bytes, self.base);
        for location in &self.locations {
            if bytes <= bytes_max {
                break;
            }
            // Count queued entries as zero bytes. They are the newest, and small compared with `bytes_max`.
            bytes -= disk_bytes(*location, None);
            index += 1;
        }
        index
    }

    /// Returns the last index of the leading run of entries that are in `segment`.
    pub(crate) fn last_in(&self, segment: u32) -> Option<u64> {
        let is_in_segment = |location: &&RecordLocation| matches!(location, RecordLocation::Disk(at) if at.segment == segment);
        let count = self.locations.iter().take_while(is_in_segment).count() as u64;
        (count > 0).then(|| self.base + count)
    }

    /// Moves the base of an empty log.
    pub(crate) fn rebase(&mut self, base: u64) {
        debug_assert!(self.locations.is_empty(), "entries would change their indices");
        self.base = base;
    }

    /// Returns the payload of an entry, if it is cached.
    pub(crate) fn cached(&self, index: u64) -> Option<&Bytes> {
        let slot = self.slot(index)?;
        self.cached.get(slot.checked_sub(self.locations.len() - self.cached.len())?)
    }

    /// Evicts the oldest cached payload if its entry is on disk and not above `index`. Returns its size.
    pub(crate) fn evict_upto(&mut self, index: u64) -> Option<usize> {
        let slot = self.locations.len() - self.cached.len();
        let oldest = self.base + 1 + slot as u64;
        if oldest > index || !matches!(self.locations.get(slot), Some(RecordLocation::Disk(_))) {
            return None;
        }
        release_capacity(&mut self.cached);
        self.cached.pop_front().map(|payload| payload.len())
    }

    pub(crate) fn is_cached(&self, index: u64) -> bool {
        self.cached(index).is_some()
    }
}
