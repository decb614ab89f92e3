//! Per-key state, for workloads in object scope.
//!
//! ```text
//! rows of a workload on a shard:   0x10 | the object's key | 0x00 | the key as the guest's interface lays it out
//! ```
//!
//! An object's key contains no zero byte, so its rows are contiguous, and the next object's rows start at
//! `0x10 | key | 0x01`.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{BufMut, Bytes, BytesMut};
use shardloom_protocol::workload::StateScope;

use crate::expiry::{parse_ttl_row, ttl_row};
use crate::key_layout::{OUTBOX, TIMERS};
use crate::rows::{ERASED, EVENTS, RowKind, WATCHED};
use crate::scan::ScanMode;
use crate::state::{StateError, StateView, Write};

/// Maximum size of an object's key. Together with the guest's key, the bucket name and separators, a state
/// key is at most 2 KiB.
pub const KEY_BYTES_MAX: usize = 512;
/// The first byte of all object rows.
const OBJECTS: u8 = RowKind::ObjectValue as u8;

/// Returns the common prefix of an object's rows.
pub fn prefix(object: &str) -> Bytes {
    let mut prefix = BytesMut::with_capacity(object.len() + 2);
    prefix.put_u8(OBJECTS);
    prefix.put_slice(object.as_bytes());
    prefix.put_u8(0);
    prefix.freeze()
}

/// Returns the range of an object's rows.
pub(crate) fn range(object: &str) -> Range<Bytes> {
    prefix(object)..start_after(object)
}

/// Returns the object that a row belongs to, if any.
pub fn object_of(row: &[u8]) -> Option<&str> {
    let rest = row.strip_prefix(&[OBJECTS])?;
    let end = rest.iter().position(|byte| *byte == 0)?;
    std::str::from_utf8(&rest[..end]).ok()
}

/// Returns the lower bound of the rows of objects whose key is at least `object`.
pub fn start_at(object: &str) -> Bytes {
    [&[OBJECTS], object.as_bytes()].concat().into()
}

/// Returns the lower bound of the rows of objects whose key is greater than `object`.
pub fn start_after(object: &str) -> Bytes {
    [&[OBJECTS], object.as_bytes(), &[1]].concat().into()
}

/// Converts a call's writes to their keys in the workload's state.
pub fn scope_writes(scope: StateScope, object: &str, writes: Vec<Write>) -> Vec<Write> {
    if scope == StateScope::Shard {
        return writes;
    }
    let prefix = prefix(object);
    let add_prefix = |Write { key, value }| Write { key: scoped_key(&prefix, &key).into(), value };
    writes.into_iter().map(add_prefix).collect()
}

/// Converts an object's row key to its key in the workload's state. Timer, erasure and socket rows already
/// contain the object's key, outbox rows are shared by all objects, and event rows get the key later. In a
/// TTL row, the prefix goes on the embedded value key.
/// Returns the key under which a row of an object's extract is stored.
pub(crate) fn stored_row(object: &str, row: &[u8]) -> Vec<u8> {
    scoped_key(&prefix(object), row)
}

fn scoped_key(prefix: &[u8], key: &[u8]) -> Vec<u8> {
    match (key.first(), parse_ttl_row(key)) {
        (_, Some(key)) => ttl_row(&[prefix, key].concat()).into(),
        (Some(&(TIMERS | OUTBOX)), _) => key.to_vec(),
        _ if key.starts_with(&ERASED) || key.starts_with(&WATCHED) || key == EVENTS => key.to_vec(),
        _ => [prefix, key].concat(),
    }
}

/// One object's view of a workload's state.
pub struct ObjectState {
    workload: Arc<dyn StateView>,
    prefix: Bytes,
    /// Quota bytes reserved by all running calls. `reserved` is this call's share.
    reserved_by_all: Arc<AtomicU64>,
    reserved: AtomicU64,
}

impl ObjectState {
    pub fn new(workload: Arc<dyn StateView>, object: &str) -> ObjectState {
        ObjectState::with_reservations(workload, object, Arc::default())
    }

    /// Creates a view for a call that shares the quota, and the reservation counter, with concurrent calls.
    pub fn with_reservations(
        workload: Arc<dyn StateView>,
        object: &str,
        reserved_by_all: Arc<AtomicU64>,
    ) -> ObjectState {
        ObjectState { workload, prefix: prefix(object), reserved_by_all, reserved: AtomicU64::new(0) }
    }

    fn state_key(&self, key: &[u8]) -> Vec<u8> {
        scoped_key(&self.prefix, key)
    }

    /// Returns the exclusive upper bound of the object's rows.
    fn end(&self) -> Vec<u8> {
        let mut end = self.prefix.to_vec();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        end
    }

    fn scan_by(
        &self,
        mode: ScanMode,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        if start.first() == Some(&TIMERS) || start.starts_with(&WATCHED) {
            return mode.read(&*self.workload, start, end, rows, bytes);
        }
        let end = end.map_or_else(|| self.end(), |end| self.state_key(end));
        // The prefix does not count towards the guest's byte limit.
        let prefix_bytes = self.prefix.len().saturating_mul(rows);
        let stored_rows = mode.read(
            &*self.workload,
            &self.state_key(start),
            Some(&end),
            rows,
            bytes.saturating_add(prefix_bytes),
        )?;
        let object_rows = stored_rows.into_iter().map(|(key, value)| (key.slice(self.prefix.len()..), value));
        let (mut sum, mut is_full) = (0, false);
        let page = object_rows.take_while(|(key, value)| {
            let include = !is_full;
            sum += key.len() + value.len();
            is_full = sum >= bytes;
            include
        });
        Ok(page.collect())
    }
}

impl StateView for ObjectState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.workload.get(&self.state_key(key))
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(ScanMode::Forward, start, end, rows, bytes)
    }

    fn scan_reverse(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(ScanMode::Reverse, start, end, rows, bytes)
    }

    fn scan_keys(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(ScanMode::Keys, start, end, rows, bytes)
    }

    fn bytes(&self) -> u64 {
        self.workload.bytes()
    }

    fn reserve(&self, bytes: u64) -> u64 {
        let old_bytes = self.reserved.swap(bytes, Ordering::Relaxed);
        self.reserved_by_all.fetch_add(bytes.wrapping_sub(old_bytes), Ordering::AcqRel) - old_bytes
    }

    fn own_bytes(&self) -> Result<u64, StateError> {
        self.workload.object_bytes(object_of(&self.prefix).unwrap_or_default())
    }

    fn is_object(&self) -> bool {
        true
    }
}

impl Drop for ObjectState {
    fn drop(&mut self) {
        self.reserve(0);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::memory::MemoryState;

    fn rows() -> Arc<MemoryState> {
        let mut rows = BTreeMap::new();
        for object in ["", "a", "ab", "b", "é"] {
            for key in [&b"\0x"[..], b"\0y", b"\x01\x01bz"] {
                let value = format!("{object}:{}", key.len()).into();
                rows.insert([&prefix(object)[..], key].concat(), value);
            }
        }
        rows.insert(b"\0x".to_vec(), Bytes::from_static(b"of the shard"));
        rows.insert(b"\x02record".to_vec(), Bytes::from_static(b"of the server"));
        Arc::new(MemoryState(rows.into_iter().map(|(key, value)| (key.into(), value)).collect()))
    }

    #[test]
    fn object_sees_only_own_rows() {
        for object in ["", "a", "ab", "b", "é"] {
            let state = ObjectState::new(rows(), object);
            assert_eq!(state.get(b"\0x").unwrap().unwrap(), format!("{object}:2"));
            let all_rows = state.scan(b"", None, 100, usize::MAX).unwrap();
            let keys: Vec<&[u8]> = all_rows.iter().map(|(key, _)| &key[..]).collect();
            assert_eq!(keys, [&b"\0x"[..], b"\0y", b"\x01\x01bz"], "{object:?}");
            assert!(all_rows.iter().all(|(_, value)| value.starts_with(format!("{object}:").as_bytes())));
            assert_eq!(state.scan(b"\0y", Some(b"\x01"), 100, usize::MAX).unwrap().len(), 1);
        }
        assert_eq!(ObjectState::new(rows(), "c").scan(b"", None, 100, usize::MAX).unwrap(), []);
    }

    #[test]
    fn page_ends_at_byte_limit() {
        let state = ObjectState::new(rows(), "ab");
        // Each row has 6 bytes, and the last one 9.
        for (bytes, rows) in [(1, 1), (6, 1), (7, 2), (12, 2), (13, 3), (100, 3)] {
            assert_eq!(state.scan(b"", None, 100, bytes).unwrap().len(), rows, "{bytes}");
        }
        assert_eq!(state.scan(b"", None, 2, usize::MAX).unwrap().len(), 2);
    }

    #[test]
    fn lists_objects_with_one_scan_each() {
        let rows = rows();
        let (mut listed_keys, mut start) = (Vec::new(), start_at(""));
        while let Some((row, _)) = rows.scan(&start, None, 1, 0).unwrap().into_iter().next() {
            let object = object_of(&row).unwrap().to_owned();
            start = start_after(&object);
            listed_keys.push(object);
        }
        assert_eq!(listed_keys, ["", "a", "ab", "b", "é"]);
    }
}
