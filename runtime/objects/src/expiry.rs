//! The rows that record the TTLs of values.
//!
//! ```text
//! 0x0f, 0x00, value key                                     expiry time (8 bytes)
//! 0x0f, 0x01, object key, 0x00, time, key within object     empty: an index by expiry time
//! 0x0f, 0x05, object key                                    a time (8 bytes), and a key of the index
//! ```
//!
//! Times are big-endian Unix milliseconds. In shard scope, the object key is empty. A call writes rows of the
//! first kind, and the index rows are added when its changes are written. A row of the third kind exists
//! while a [sweep](crate::sweep) takes several steps.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use crate::rows::{AuxiliaryKind, EXPIRY_WATERMARK, RowKind};
use crate::state::{StateError, StateView, Write};

/// The first byte of TTL rows and other auxiliary rows.
pub const EXPIRY: u8 = RowKind::Auxiliary as u8;
const BY_KEY: u8 = AuxiliaryKind::Ttl as u8;
const BY_TIME: u8 = AuxiliaryKind::TtlIndex as u8;

/// Records that an object's values have expired up to some time, although not all of them are removed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiryWatermark {
    /// Values that expire at or before this time count as removed.
    pub until: u64,
    /// The first index row that remains to be swept.
    pub resume_at: Bytes,
}

impl ExpiryWatermark {
    /// Reads an object's watermark.
    pub fn read(view: &dyn StateView, object: &str) -> Result<Option<ExpiryWatermark>, StateError> {
        let Some(row) = view.get(&ExpiryWatermark::row(object))? else { return Ok(None) };
        let corrupt = || StateError::new("a TTL expiry record is corrupt");
        let (expiry_bytes, rest) = row.split_first_chunk().ok_or_else(corrupt)?;
        Ok(Some(ExpiryWatermark { until: u64::from_be_bytes(*expiry_bytes), resume_at: row.slice_ref(rest) }))
    }

    /// Returns the write that sets or removes an object's watermark.
    pub fn write(object: &str, watermark: Option<&ExpiryWatermark>) -> Write {
        let value = watermark
            .map(|watermark| [&watermark.until.to_be_bytes()[..], &watermark.resume_at].concat().into());
        Write { key: ExpiryWatermark::row(object), value }
    }

    fn row(object: &str) -> Bytes {
        [&EXPIRY_WATERMARK, object.as_bytes()].concat().into()
    }
}

/// Whether the state has any TTL rows.
pub fn is_used(view: &dyn StateView) -> Result<bool, StateError> {
    let has_rows = |kind: u8| Ok(!view.scan(&[EXPIRY, kind], Some(&[EXPIRY, kind + 1]), 1, 0)?.is_empty());
    Ok(has_rows(BY_KEY)? || has_rows(EXPIRY_WATERMARK[1])?)
}

/// Returns the key of the row that stores a value's expiry time.
pub fn ttl_row(key: &[u8]) -> Bytes {
    [&[EXPIRY, BY_KEY], key].concat().into()
}

/// Returns the key of the value that a TTL row belongs to.
pub fn parse_ttl_row(row: &[u8]) -> Option<&[u8]> {
    row.strip_prefix(&[EXPIRY, BY_KEY])
}

/// Decodes the value of a TTL row.
pub fn decode_expiry(value: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(value.try_into().ok()?))
}

/// Returns a value's row in the expiry index. `key` is its key within the object.
pub fn index_row(object: &str, time: u64, key: &[u8]) -> Bytes {
    let mut row = index_prefix(object);
    row.put_u64(time);
    row.put_slice(key);
    row.freeze()
}

/// Returns the index range of an object's values that expire at or before `time`.
pub fn expired_range(object: &str, time: u64) -> Range<Bytes> {
    let start = index_prefix(object);
    let mut end = start.clone();
    match time.checked_add(1) {
        Some(next) => end.put_u64(next),
        None => end.put_slice(&[u8::MAX; 9]),
    }
    start.freeze()..end.freeze()
}

/// Parses an index row into the expiry time and the value's key within the object.
pub fn parse_index_row(object: &str, row: &Bytes) -> Option<(u64, Bytes)> {
    let prefix_len = index_prefix(object).len();
    let (time, _) = row.get(prefix_len..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*time), row.slice(prefix_len + size_of::<u64>()..)))
}

fn index_prefix(object: &str) -> BytesMut {
    let mut row = BytesMut::with_capacity(object.len() + 3 + size_of::<u64>());
    row.put_slice(&[EXPIRY, BY_TIME]);
    row.put_slice(object.as_bytes());
    row.put_u8(0);
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_format_is_stable() {
        assert_eq!(ttl_row(b"\0k"), b"\x0f\0\0k"[..]);
        assert_eq!(parse_ttl_row(b"\x0f\0\0k"), Some(&b"\0k"[..]));
        let row = index_row("a", 258, b"\0k");
        assert_eq!(row, b"\x0f\x01a\0\0\0\0\0\0\0\x01\x02\0k"[..]);
        assert_eq!(parse_index_row("a", &row), Some((258, Bytes::from_static(b"\0k"))));
        let is_expired = |object, time| expired_range(object, time).contains(&row);
        assert_eq!(
            [is_expired("a", 257), is_expired("a", 258), is_expired("a", u64::MAX), is_expired("", u64::MAX)],
            [false, true, true, false]
        );
    }

    #[test]
    fn watermark_format_is_stable() {
        let watermark = ExpiryWatermark { until: 258, resume_at: Bytes::from_static(b"next") };
        let write = ExpiryWatermark::write("a", Some(&watermark));
        assert_eq!(write.key, b"\x0f\x05a"[..]);
        assert_eq!(write.value.as_deref(), Some(&b"\0\0\0\0\0\0\x01\x02next"[..]));
        let mut rows = crate::memory::MemoryState::default();
        rows.apply([write]);
        assert_eq!(
            [ExpiryWatermark::read(&rows, "a"), ExpiryWatermark::read(&rows, "")],
            [Ok(Some(watermark)), Ok(None)]
        );
        assert_eq!(is_used(&rows), Ok(true));
    }
}
