//! The in-memory index of the write-ahead log: all logs and registers, and the live data in each segment.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::entries::{DiskLocation, LogEntries, RecordLocation, release_capacity};
use super::error::WalError;
use super::record::{DiskRecord, LogId, RECORD_HEADER_BYTES, Record, RecordKind};

/// A small durable value.
#[derive(Debug)]
struct Register {
    value: Bytes,
    location: RecordLocation,
}

/// The amount of live data in a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentUsage {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

/// The source from which to read an entry.
#[derive(Debug)]
pub(crate) enum EntrySource {
    Memory(Bytes),
    Disk(DiskLocation),
}

impl EntrySource {
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            EntrySource::Memory(payload) => payload.len(),
            EntrySource::Disk(location) => location.bytes as usize - RECORD_HEADER_BYTES,
        }
    }
}

/// All logs and registers, as of the last submission.
#[derive(Debug, Default)]
pub(crate) struct WalIndex {
    logs: BTreeMap<u64, LogEntries>,
    registers: BTreeMap<u64, Register>,
    usage: BTreeMap<u32, SegmentUsage>,
    cached_bytes: usize,
    cached_payloads: usize,
    /// The log, index and expiry time of each cached entry, oldest first. May include entries that are no
    /// longer cached.
    cached_order: VecDeque<(u64, u64, Instant)>,
}

/// The lifetime of a cached payload: twice the flush interval of shard states. An older entry is usually read
/// only for a lagging replica.
pub(crate) const CACHE_TTL: Duration = Duration::from_secs(20);
/// The number of stale items tolerated in `cached_order`, beyond one for each cached entry.
const STALE_CACHE_KEYS_MAX: usize = 4096;

impl WalIndex {
    /// Checks that the records can be applied in order.
    pub(crate) fn check(&self, records: &[Record]) -> Result<(), WalError> {
        // The base and last index of each log that these records change.
        let mut changed_logs: BTreeMap<LogId, Option<(u64, u64)>> = BTreeMap::new();
        for record in records {
            let bounds = |log: &LogId| self.logs.get(&log.0).map(|entries| (entries.base(), entries.last()));
            match record {
                Record::Append { log, index, .. } => {
                    let current = changed_logs.entry(*log).or_insert_with(|| bounds(log));
                    let (base, last) = current.unwrap_or((index.saturating_sub(1), index.saturating_sub(1)));
                    if *index != last + 1 {
                        return Err(WalError::OutOfOrder { log: *log, index: *index, expected: last + 1 });
                    }
                    *current = Some((base, *index));
                }
                Record::Truncate { log, from } => {
                    let current = changed_logs.entry(*log).or_insert_with(|| bounds(log));
                    let Some((base, last)) = current else { continue };
                    if *from <= *base {
                        return Err(WalError::TruncateBelowFirst {
                            log: *log,
                            from: *from,
                            first: *base + 1,
                        });
                    }
                    *last = (*last).min(from - 1);
                }
                Record::Purge { log, upto } => {
                    let current = changed_logs.entry(*log).or_insert_with(|| bounds(log));
                    let (base, last) = current.unwrap_or((*upto, *upto));
                    *current = Some((base.max(*upto), last.max(*upto)));
                }
                Record::Drop { log } => {
                    changed_logs.insert(*log, None);
                }
                Record::Set { slot, .. } | Record::Clear { slot } => {
                    if *slot >= super::FIRST_RESERVED_SLOT {
                        return Err(WalError::ReservedSlot { slot: *slot });
                    }
                }
            }
        }
        Ok(())
    }

    /// Applies a record stored at `location`. Returns false if it is inconsistent with earlier records.
    pub(crate) fn apply(&mut self, record: &DiskRecord, location: RecordLocation) -> bool {
        match record.kind {
            RecordKind::Append => return self.append(record, location),
            RecordKind::Relocated => self.apply_relocated(record, location),
            RecordKind::Base => return self.apply_base(record, location),
            RecordKind::Truncate => self.truncate(record.key, record.index),
            RecordKind::Purge => self.purge(record.key, record.index, location),
            RecordKind::Drop => self.drop_log(record.key),
            RecordKind::Set => {
                let register = Register { value: record.payload.clone(), location };
                let old_register = self.registers.insert(record.key, register);
                self.retain(location, record.disk_bytes());
                self.release_register(old_register);
            }
            RecordKind::Clear => {
                let old_register = self.registers.remove(&record.key);
                self.release_register(old_register);
            }
        }
        true
    }

    fn append(&mut self, record: &DiskRecord, location: RecordLocation) -> bool {
        let Some(base) = record.index.checked_sub(1) else { return false };
        let is_new = !self.logs.contains_key(&record.key);
        let entries = self.logs.entry(record.key).or_insert_with(|| LogEntries::new(base, location));
        if record.index <= entries.last() {
            return false;
        }
        entries.extend_to(base);
        let cache = matches!(location, RecordLocation::Queued(_));
        entries.push(location, cache.then(|| record.payload.clone()));
        if cache {
            self.cached_bytes += record.payload.len();
            self.cached_payloads += 1;
            self.cached_order.push_back((record.key, record.index, Instant::now() + CACHE_TTL));
        }
        self.retain(location, record.disk_bytes());
        if is_new {
            self.retain(location, RECORD_HEADER_BYTES);
        }
        true
    }

    /// Applies an entry that was relocated from a segment that may have been deleted. Only called during
    /// replay.
    fn apply_relocated(&mut self, record: &DiskRecord, location: RecordLocation) {
        let base = record.index.saturating_sub(1);
        let is_new = !self.logs.contains_key(&record.key);
        let entries = self.logs.entry(record.key).or_insert_with(|| LogEntries::new(base, location));
        entries.lower_base(entries.base().min(base));
        entries.extend_to(record.index);
        let old_location = entries.replace(record.index, location);
        self.retain(location, record.disk_bytes());
        self.release(old_location.unwrap_or(RecordLocation::Hole));
        if is_new {
            self.retain(location, RECORD_HEADER_BYTES);
        }
    }

    /// Applies a relocated base of a log. Only called during replay.
    fn apply_base(&mut self, record: &DiskRecord, location: RecordLocation) -> bool {
        let entries = self
            .logs
            .entry(record.key)
            .or_insert_with(|| LogEntries::new(record.index, RecordLocation::Hole));
        if entries.base() < record.index {
            return false;
        }
        entries.lower_base(record.index);
        let old_location = entries.replace_base_location(location);
        self.retain(location, RECORD_HEADER_BYTES);
        self.release_base(old_location);
        true
    }

    fn truncate(&mut self, key: u64, first_index: u64) {
        let Some(entries) = self.logs.get_mut(&key) else { return };
        let mut removed_entries = Vec::new();
        // Indexes start at 1. Truncating from 0 would loop forever.
        while entries.last() >= first_index.max(1) {
            match entries.pop_last() {
                Some(entry) => removed_entries.push(entry),
                // During replay, the entries in between were in segments that have been deleted.
                None => entries.rebase(first_index.saturating_sub(1)),
            }
        }
        self.release_entries(removed_entries);
    }

    fn purge(&mut self, key: u64, last_index: u64, location: RecordLocation) {
        let is_new = !self.logs.contains_key(&key);
        let entries =
            self.logs.entry(key).or_insert_with(|| LogEntries::new(last_index, RecordLocation::Hole));
        if last_index <= entries.base() && !is_new {
            return;
        }
        let mut removed_entries = Vec::new();
        while entries.base() < last_index {
            match entries.pop_first() {
                Some(entry) => removed_entries.push(entry),
                None => entries.rebase(last_index),
            }
        }
        let old_location = entries.replace_base_location(location);
        self.retain(location, RECORD_HEADER_BYTES);
        self.release_base(old_location);
        self.release_entries(removed_entries);
    }

    fn drop_log(&mut self, key: u64) {
        let Some(mut entries) = self.logs.remove(&key) else { return };
        self.release_base(entries.base_location());
        let mut removed_entries = Vec::new();
        while let Some(entry) = entries.pop_last() {
            removed_entries.push(entry);
        }
        self.release_entries(removed_entries);
    }

    /// Releases the disk and cache usage of entries that were removed from their log.
    fn release_entries(&mut self, removed_entries: Vec<(RecordLocation, Option<Bytes>)>) {
        for (location, payload) in removed_entries {
            self.release(location);
            if let Some(payload) = payload {
                self.cached_bytes -= payload.len();
                self.cached_payloads -= 1;
            }
        }
    }

    /// Updates the index after a record is written: references to `old_location` now point to `new_location`.
    pub(crate) fn mark_written(
        &mut self,
        record: &DiskRecord,
        old_location: RecordLocation,
        new_location: DiskLocation,
    ) {
        let location = RecordLocation::Disk(new_location);
        if matches!(record.kind, RecordKind::Set) {
            if let Some(register) =
                self.registers.get_mut(&record.key).filter(|register| register.location == old_location)
            {
                register.location = location;
                self.retain(location, record.disk_bytes());
                self.release(old_location);
            }
            return;
        }
        let Some(entries) = self.logs.get_mut(&record.key) else { return };
        let is_entry = matches!(record.kind, RecordKind::Append | RecordKind::Relocated)
            && entries.location(record.index) == Some(old_location);
        let is_base =
            !matches!(record.kind, RecordKind::Relocated) && entries.base_location() == old_location;
        if is_entry {
            entries.replace(record.index, location);
        }
        if is_base {
            entries.replace_base_location(location);
        }
        if is_entry {
            self.retain(location, record.disk_bytes());
            self.release(old_location);
        }
        if is_base {
            self.retain(location, RECORD_HEADER_BYTES);
            self.release_base(old_location);
        }
    }

    /// Appends to `live` the parts of an old record that must be rewritten before its segment can be deleted.
    pub(crate) fn collect_live(
        &self,
        record: &DiskRecord,
        location: DiskLocation,
        live: &mut Vec<DiskRecord>,
    ) {
        let location = RecordLocation::Disk(location);
        match record.kind {
            RecordKind::Set => {
                if self.registers.get(&record.key).is_some_and(|register| register.location == location) {
                    live.push(record.clone());
                }
            }
            RecordKind::Append | RecordKind::Relocated | RecordKind::Purge | RecordKind::Base => {
                let Some(entries) = self.logs.get(&record.key) else { return };
                if entries.base_location() == location {
                    let (key, index) = (record.key, entries.base());
                    live.push(DiskRecord { kind: RecordKind::Base, key, index, payload: Bytes::new() });
                }
                let is_entry = matches!(record.kind, RecordKind::Append | RecordKind::Relocated);
                if is_entry && entries.location(record.index) == Some(location) {
                    live.push(DiskRecord { kind: RecordKind::Relocated, ..record.clone() });
                }
            }
            RecordKind::Truncate | RecordKind::Drop | RecordKind::Clear => {}
        }
    }

    /// Returns the first entry of any log that is in no segment. This only happens after damage.
    pub(crate) fn first_hole(&self) -> Option<(LogId, u64)> {
        self.logs.iter().find_map(|(log, entries)| Some((LogId(*log), entries.first_hole()?)))
    }

    /// Evicts cached payloads, oldest first, until at most `bytes_max` remain and none has expired. Never
    /// evicts a payload that is not on disk yet.
    pub(crate) fn evict(&mut self, bytes_max: usize, now: Instant) {
        while let Some(&(key, index, expires_at)) = self.cached_order.front()
            && (self.cached_bytes > bytes_max || expires_at <= now)
        {
            self.cached_order.pop_front();
            let Some(entries) = self.logs.get_mut(&key) else { continue };
            while let Some(bytes) = entries.evict_upto(index) {
                self.cached_bytes -= bytes;
                self.cached_payloads -= 1;
            }
            if entries.is_cached(index) {
                self.cached_order.push_front((key, index, expires_at));
                return;
            }
        }
        release_capacity(&mut self.cached_order);
        if self.cached_order.len() > self.cached_payloads * 2 + STALE_CACHE_KEYS_MAX {
            let logs = &self.logs;
            self.cached_order
                .retain(|(key, index, _)| logs.get(key).is_some_and(|entries| entries.is_cached(*index)));
        }
    }

    /// Returns the sources of the entries in `range`, from the first that exists, up to `bytes_max`.
    pub(crate) fn find(&self, log: LogId, range: Range<u64>, bytes_max: usize) -> Vec<(u64, EntrySource)> {
        let Some(entries) = self.logs.get(&log.0) else { return Vec::new() };
        let range = range.start.max(entries.base() + 1)..range.end.min(entries.last() + 1);
        let (mut sources, mut bytes) = (Vec::new(), 0);
        for index in range {
            let entry = match (entries.cached(index), entries.location(index)) {
                (Some(payload), _) => EntrySource::Memory(payload.clone()),
                (None, Some(RecordLocation::Disk(location))) => EntrySource::Disk(location),
                _ => break,
            };
            bytes += entry.payload_bytes();
            if bytes > bytes_max && !sources.is_empty() {
                break;
            }
            sources.push((index, entry));
        }
        sources
    }

    pub(crate) fn first(&self, log: LogId) -> Option<u64> {
        self.logs.get(&log.0).filter(|entries| !entries.is_empty()).map(|entries| entries.base() + 1)
    }

    pub(crate) fn last(&self, log: LogId) -> Option<u64> {
        self.logs.get(&log.0).map(LogEntries::last).filter(|last| *last > 0)
    }

    pub(crate) fn purged(&self, log: LogId) -> Option<u64> {
        self.logs.get(&log.0).map(LogEntries::base).filter(|base| *base > 0)
    }

    /// Returns the index to purge up to so that the remaining entries take at most `bytes_max`, or 0 if there
    /// is none.
    pub(crate) fn purge_index_to_fit(&self, log: LogId, bytes_max: u64) -> u64 {
        self.logs.get(&log.0).map_or(0, |entries| entries.purge_index_to_fit(bytes_max))
    }

    /// Returns the logs that start in `segment`, each with its last entry there.
    pub(crate) fn logs_starting_in(&self, segment: u32) -> Vec<(LogId, u64)> {
        let last_entry = |(log, entries): (&u64, &LogEntries)| Some((LogId(*log), entries.last_in(segment)?));
        self.logs.iter().filter_map(last_entry).collect()
    }

    pub(crate) fn logs(&self) -> Vec<LogId> {
        self.logs.keys().map(|log| LogId(*log)).collect()
    }

    pub(crate) fn register(&self, slot: u64) -> Option<Bytes> {
        self.registers.get(&slot).map(|register| register.value.clone())
    }

    pub(crate) fn registers(&self, slots: Range<u64>) -> Vec<(u64, Bytes)> {
        if slots.is_empty() {
            return Vec::new();
        }
        self.registers.range(slots).map(|(slot, register)| (*slot, register.value.clone())).collect()
    }

    pub(crate) fn usage(&self, segment: u32) -> SegmentUsage {
        self.usage.get(&segment).copied().unwrap_or_default()
    }

    /// Returns the size of the live data in all segments.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.usage.values().map(|usage| usage.bytes).sum()
    }

    fn retain(&mut self, location: RecordLocation, bytes: usize) {
        if let RecordLocation::Disk(disk_location) = location {
            let usage = self.usage.entry(disk_location.segment).or_default();
            usage.records += 1;
            usage.bytes += bytes as u64;
        }
    }

    fn release(&mut self, location: RecordLocation) {
        if let RecordLocation::Disk(disk_location) = location {
            self.release_bytes(disk_location, u64::from(disk_location.bytes));
        }
    }

    fn release_base(&mut self, location: RecordLocation) {
        if let RecordLocation::Disk(disk_location) = location {
            self.release_bytes(disk_location, RECORD_HEADER_BYTES as u64);
        }
    }

    fn release_bytes(&mut self, location: DiskLocation, bytes: u64) {
        let usage = self.usage.entry(location.segment).or_default();
        usage.records -= 1;
        usage.bytes -= bytes;
        if usage.records == 0 {
            self.usage.remove(&location.segment);
        }
    }

    fn release_register(&mut self, register: Option<Register>) {
        if let Some(register) = register {
            self.release(register.location);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_written_payloads_expire() {
        let mut index = WalIndex::default();
        let record = |index| DiskRecord { kind: RecordKind::Append, key: 7, index, payload: "entry".into() };
        for number in 1..=2 {
            assert!(index.apply(&record(number), RecordLocation::Queued(number)));
        }
        index.mark_written(
            &record(1),
            RecordLocation::Queued(1),
            DiskLocation { segment: 1, offset: 0, bytes: 64 },
        );
        let mut cached_at = |now| {
            index.evict(usize::MAX, now);
            let sources = index.find(LogId(7), 1..3, usize::MAX);
            Vec::from_iter(sources.iter().map(|(_, source)| matches!(source, EntrySource::Memory(_))))
        };
        assert_eq!(cached_at(Instant::now()), [true, true]);
        assert_eq!(cached_at(Instant::now() + CACHE_TTL), [false, true]);
    }
}
