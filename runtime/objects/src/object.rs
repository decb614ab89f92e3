//! The state of an object: of a key whose workload keeps a state for each.
//!
//! ```text
//! rows of a workload on a shard:   0x10 | the object's key | 0x00 | the key as the guest's interface lays it out
//! ```
//!
//! An object's key has no zero byte, so the rows of one object lie together, and those of the next begin at
//! `0x10 | key | 0x01`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{BufMut, Bytes, BytesMut};
use shardloom_protocol::workload::StateScope;

use crate::expiry::{of_value, value_of};
use crate::key_layout::{OUTBOX, TIMERS};
use crate::rows::{ERASED, EVENTS, Kind};
use crate::state::{Scan, StateError, StateView, Write};

/// Bytes of an object's key: with the guest's own key, the bucket's name and what is between them, a key of the state has 2 KiB
/// at most.
pub const KEY_BYTES_MAX: usize = 512;
/// Begins the rows of all objects.
const OBJECTS: u8 = Kind::ObjectValue as u8;

/// What stands before each key of an object's state.
pub fn prefix(object: &str) -> Bytes {
    let mut prefix = BytesMut::with_capacity(object.len() + 2);
    prefix.put_u8(OBJECTS);
    prefix.put_slice(object.as_bytes());
    prefix.put_u8(0);
    prefix.freeze()
}

/// The object of a row, if it is one's.
pub fn object_of(row: &[u8]) -> Option<&str> {
    let rest = row.strip_prefix(&[OBJECTS])?;
    let end = rest.iter().position(|byte| *byte == 0)?;
    std::str::from_utf8(&rest[..end]).ok()
}

/// Where the rows of objects begin whose keys are not below this one.
pub fn from(object: &str) -> Bytes {
    [&[OBJECTS], object.as_bytes()].concat().into()
}

/// Where the rows begin of the objects after this one.
pub fn after(object: &str) -> Bytes {
    [&[OBJECTS], object.as_bytes(), &[1]].concat().into()
}

/// A call's writes by the keys that they have in the workload's state.
pub fn placed(scope: StateScope, object: &str, writes: Vec<Write>) -> Vec<Write> {
    if scope == StateScope::Shard {
        return writes;
    }
    let prefix = prefix(object);
    let place = |Write { key, value }| Write { key: row_of(&prefix, &key).into(), value };
    writes.into_iter().map(place).collect()
}

/// The key that a row of an object has in the workload's state. Those of its timers and its erasure have the object's key
/// already, messages are of all objects, and events get theirs later. One that says when a value expires has the value's key behind its own bytes.
fn row_of(prefix: &[u8], key: &[u8]) -> Vec<u8> {
    match (key.first(), value_of(key)) {
        (_, Some(key)) => of_value(&[prefix, key].concat()).into(),
        (Some(&(TIMERS | OUTBOX)), _) => key.to_vec(),
        _ if key.starts_with(&ERASED) || key == EVENTS => key.to_vec(),
        _ => [prefix, key].concat(),
    }
}

/// The part of a workload's state that one object sees.
pub struct ObjectState {
    workload: Arc<dyn StateView>,
    prefix: Bytes,
    /// Bytes that all calls under way have reserved, and those of this one.
    reserved_by_all: Arc<AtomicU64>,
    reserved: AtomicU64,
}

impl ObjectState {
    /// The part of the object of this key.
    pub fn new(workload: Arc<dyn StateView>, object: &str) -> ObjectState {
        ObjectState::beside(workload, object, Arc::default())
    }

    /// The same for a call that shares the quota with others, and this count of what they have reserved.
    pub fn beside(
        workload: Arc<dyn StateView>,
        object: &str,
        reserved_by_all: Arc<AtomicU64>,
    ) -> ObjectState {
        ObjectState { workload, prefix: prefix(object), reserved_by_all, reserved: AtomicU64::new(0) }
    }

    fn placed(&self, key: &[u8]) -> Vec<u8> {
        row_of(&self.prefix, key)
    }

    /// The first key that is no more of the object.
    fn end(&self) -> Vec<u8> {
        let mut end = self.prefix.to_vec();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        end
    }

    /// Rows of the object by `scan`.
    fn scan_by(
        &self,
        scan: Scan,
        (start, end): (&[u8], Option<&[u8]>),
        (rows, bytes): (usize, usize),
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        if start.first() == Some(&TIMERS) {
            return scan(&*self.workload, start, end, rows, bytes);
        }
        let end = end.map_or_else(|| self.end(), |end| self.placed(end));
        // What stands before the keys is not the guest's bytes.
        let more = self.prefix.len().saturating_mul(rows);
        let found = scan(&*self.workload, &self.placed(start), Some(&end), rows, bytes.saturating_add(more))?;
        let own = found.into_iter().map(|(key, value)| (key.slice(self.prefix.len()..), value));
        let (mut sum, mut is_full) = (0, false);
        let page = own.take_while(|(key, value)| {
            let goes_on = !is_full;
            sum += key.len() + value.len();
            is_full = sum >= bytes;
            goes_on
        });
        Ok(page.collect())
    }
}

impl StateView for ObjectState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.workload.get(&self.placed(key))
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(<dyn StateView>::scan, (start, end), (rows, bytes))
    }

    fn scan_keys(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(<dyn StateView>::scan_keys, (start, end), (rows, bytes))
    }

    fn bytes(&self) -> u64 {
        self.workload.bytes()
    }

    fn reserve(&self, bytes: u64) -> u64 {
        let before = self.reserved.swap(bytes, Ordering::Relaxed);
        self.reserved_by_all.fetch_add(bytes.wrapping_sub(before), Ordering::AcqRel) - before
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
    use crate::memory::Rows;

    fn rows() -> Arc<Rows> {
        let mut rows = BTreeMap::new();
        for object in ["", "a", "ab", "b", "é"] {
            for key in [&b"\0x"[..], b"\0y", b"\x01\x01bz"] {
                let value = format!("{object}:{}", key.len()).into();
                rows.insert([&prefix(object)[..], key].concat(), value);
            }
        }
        rows.insert(b"\0x".to_vec(), Bytes::from_static(b"of the shard"));
        rows.insert(b"\x02record".to_vec(), Bytes::from_static(b"of the server"));
        Arc::new(Rows(rows.into_iter().map(|(key, value)| (key.into(), value)).collect()))
    }

    #[test]
    fn an_object_sees_its_own_rows_alone() {
        for object in ["", "a", "ab", "b", "é"] {
            let state = ObjectState::new(rows(), object);
            assert_eq!(state.get(b"\0x").unwrap().unwrap(), format!("{object}:2"));
            let all = state.scan(b"", None, 100, usize::MAX).unwrap();
            let keys: Vec<&[u8]> = all.iter().map(|(key, _)| &key[..]).collect();
            assert_eq!(keys, [&b"\0x"[..], b"\0y", b"\x01\x01bz"], "{object:?}");
            assert!(all.iter().all(|(_, value)| value.starts_with(format!("{object}:").as_bytes())));
            assert_eq!(state.scan(b"\0y", Some(b"\x01"), 100, usize::MAX).unwrap().len(), 1);
        }
        assert_eq!(ObjectState::new(rows(), "c").scan(b"", None, 100, usize::MAX).unwrap(), []);
    }

    #[test]
    fn a_page_ends_with_the_row_that_fills_it_and_no_earlier() {
        let state = ObjectState::new(rows(), "ab");
        // Each row has 6 bytes, and the last one 9.
        for (bytes, rows) in [(1, 1), (6, 1), (7, 2), (12, 2), (13, 3), (100, 3)] {
            assert_eq!(state.scan(b"", None, 100, bytes).unwrap().len(), rows, "{bytes}");
        }
        assert_eq!(state.scan(b"", None, 2, usize::MAX).unwrap().len(), 2);
    }

    #[test]
    fn objects_are_found_one_after_the_other_with_one_look_each() {
        let rows = rows();
        let (mut found, mut start) = (Vec::new(), from(""));
        while let Some((row, _)) = rows.scan(&start, None, 1, 0).unwrap().into_iter().next() {
            let object = object_of(&row).unwrap().to_owned();
            start = after(&object);
            found.push(object);
        }
        assert_eq!(found, ["", "a", "ab", "b", "é"]);
    }
}
