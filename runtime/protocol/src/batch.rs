//! The encoding of one call's writes in a shard's log.
//!
//! ```text
//!  0     1         2       3              19            27
//! +-----+---------+-------+--------------+-------------+------+----------+---------------+-------------+-----
//! | 'W' | version | flags | request u128 | growth: i64 | n u8 | workload | [n u32 reply] | changes u32 | ...
//! +-----+---------+-------+--------------+-------------+------+----------+---------------+-------------+-----
//! change:  key bytes u16 | value bytes u32, or 2^32 - 1 for a removal | key | value ```
//!
//! Integers are little-endian. The reply is present if bit 0 of the flags is set, and all other bits must
//! be 0. *Growth* is the number of bytes that the batch adds to the workload's state on this shard. The
//! writer knows the previous values, so replicas need not read them when they apply the batch.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

const MAGIC: u8 = b'W';
const VERSION: u8 = 1;
const FLAG_REPLY: u8 = 1;
const HEADER_BYTES: usize = 27;
/// The size of a change's header, which precedes its key.
const CHANGE_HEADER_BYTES: usize = 6;
/// The value length that marks a removal.
const REMOVED: u32 = u32::MAX;

/// The first bytes of the server's internal rows, such as idempotency records and timers. Guests' keys start
/// with other bytes.
pub const INTERNAL_KEYS: Range<u8> = 0x02..0x10;
/// The prefix of the row with which the erasure of an object starts.
pub const ERASURE_MARKERS: [u8; 2] = [0x0f, 0x06];
/// Maximum bytes of internal rows that a removal may write when the disk is full: enough for a short reply.
const INTERNAL_BYTES_MAX: usize = 1 << 10;

/// The first bytes of the rows that hold a message: pending, dead-lettered, sent and retained.
const MESSAGE_KEYS: [u8; 4] = [0x09, 0x0a, 0x0b, 0x0e];
/// Maximum size of a row's value, because a read loads a whole row. From format level 12, the row of a
/// message may exceed it, and is then a *large row*.
pub const ROW_BYTES_MAX: usize = 60 << 10;
/// Maximum size of a large row's value: a body of 1 MiB, with its method, headers and last error.
pub const LARGE_ROW_BYTES_MAX: usize = (1 << 20) + (128 << 10);
/// Maximum total size of the large rows in one batch, which is two messages of maximum size from a handler.
/// With its other rows, the batch must fit in one submission to the write-ahead log (4 MiB).
pub const LARGE_ROWS_BYTES_MAX: usize = (2 << 20) + (64 << 10);

/// Returns the size of a row's value if it is a large row, and otherwise 0.
pub fn large_row_bytes(key: &[u8], value: Option<&Bytes>) -> usize {
    let bytes = value.map_or(0, Bytes::len);
    let is_large = bytes > ROW_BYTES_MAX && key.first().is_some_and(|kind| MESSAGE_KEYS.contains(kind));
    if is_large { bytes } else { 0 }
}

/// Maximum size of a workload name. Its length is encoded in one byte, both here and in state keys.
pub const WORKLOAD_BYTES_MAX: usize = u8::MAX as usize;

/// Reserved for idempotency data in a batch. This version has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Idempotency {}

/// One key, set or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key within the workload's state.
    pub key: Bytes,
    /// The new value, or `None` to remove the key.
    pub value: Option<Bytes>,
}

/// The writes of one call, which are applied atomically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteBatch {
    /// The call's request ID.
    pub request: u128,
    /// The workload whose state changes.
    pub workload: String,
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// The reply to the caller, as opaque bytes. A retry with the same request ID gets it again.
    pub reply: Option<Bytes>,
    /// Reserved.
    pub idempotency: Option<Idempotency>,
}

/// A batch as it is read back from a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedBatch {
    pub batch: WriteBatch,
    /// The bytes of keys and values that the batch added to the workload's state.
    pub growth: i64,
}

/// Decodes a batch one change at a time, without allocating.
#[derive(Debug)]
pub struct BatchReader {
    pub request: u128,
    pub growth: i64,
    pub reply: Option<Bytes>,
    workload: Bytes,
    /// The number of changes in `bytes`.
    remaining: usize,
    bytes: Bytes,
}

/// An error in encoding or decoding a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The length, the magic number or a field is invalid.
    #[error("malformed write batch")]
    Malformed,
    /// Written by a newer build.
    #[error("the batch has format {found}, but this node supports up to {VERSION}; upgrade this node")]
    NewerVersion {
        /// The batch's format version.
        found: u8,
    },
    /// A length does not fit in its field.
    #[error("{what} of {bytes} bytes is too large for a write batch")]
    TooLong {
        /// The item that is too long.
        what: &'static str,
        bytes: usize,
    },
}

impl WriteBatch {
    /// Returns the total size of the values of the batch's [large rows](large_row_bytes).
    pub fn large_rows_bytes(&self) -> usize {
        self.changes.iter().map(|change| large_row_bytes(&change.key, change.value.as_ref())).sum()
    }

    /// Returns the size of the output of [`WriteBatch::encode`].
    pub fn encoded_bytes(&self) -> usize {
        let change = |change: &Change| {
            CHANGE_HEADER_BYTES + change.key.len() + change.value.as_ref().map_or(0, Bytes::len)
        };
        let reply = self.reply.as_ref().map_or(0, |reply| 4 + reply.len());
        HEADER_BYTES + 1 + self.workload.len() + reply + 4 + self.changes.iter().map(change).sum::<usize>()
    }

    /// Whether the batch frees space: its `growth` is negative, or it only removes a guest's rows or
    /// starts an erasure. Such a removal may also write the call's idempotency record.
    pub fn frees_space(&self, growth: i64) -> bool {
        let (internal, guests): (Vec<&Change>, _) = self
            .changes
            .iter()
            .partition(|change| change.key.first().is_some_and(|byte| INTERNAL_KEYS.contains(byte)));
        let internal_bytes: usize =
            internal.iter().filter_map(|change| change.value.as_ref()).map(Bytes::len).sum();
        let removes = |changes: &[&Change]| changes.iter().all(|change| change.value.is_none());
        let is_erasure = internal.iter().any(|change| change.key.starts_with(&ERASURE_MARKERS));
        let internal_bytes_max = if guests.is_empty() && !is_erasure { 0 } else { INTERNAL_BYTES_MAX };
        growth < 0 || (!self.changes.is_empty() && removes(&guests) && internal_bytes <= internal_bytes_max)
    }

    /// Encodes the batch. Fails if a length does not fit in its field.
    pub fn encode(&self, growth: i64) -> Result<Bytes, BatchError> {
        let mut out = BytesMut::with_capacity(self.encoded_bytes());
        out.put_slice(&[MAGIC, VERSION, if self.reply.is_some() { FLAG_REPLY } else { 0 }]);
        out.put_u128_le(self.request);
        out.put_i64_le(growth);
        out.put_u8(u8::try_from(self.workload.len()).map_err(too_long("a workload's name", &self.workload))?);
        out.put_slice(self.workload.as_bytes());
        if let Some(reply) = &self.reply {
            out.put_u32_le(u32::try_from(reply.len()).map_err(too_long("a reply", reply))?);
            out.put_slice(reply);
        }
        let changes = u32::try_from(self.changes.len());
        out.put_u32_le(
            changes.map_err(|_| BatchError::TooLong { what: "a list", bytes: self.changes.len() })?,
        );
        for Change { key, value } in &self.changes {
            out.put_u16_le(u16::try_from(key.len()).map_err(too_long("a key", key))?);
            match value {
                Some(value) => {
                    let bytes = u32::try_from(value.len()).ok().filter(|bytes| *bytes != REMOVED);
                    out.put_u32_le(bytes.ok_or(BatchError::TooLong { what: "a value", bytes: value.len() })?);
                    out.put_slice(key);
                    out.put_slice(value);
                }
                None => {
                    out.put_u32_le(REMOVED);
                    out.put_slice(key);
                }
            }
        }
        Ok(out.freeze())
    }
}

fn too_long<E>(field: &'static str, value: &(impl AsRef<[u8]> + ?Sized)) -> impl FnOnce(E) -> BatchError {
    let bytes = value.as_ref().len();
    move |_| BatchError::TooLong { what: field, bytes }
}

impl LoggedBatch {
    /// Whether the batch frees space. See [`WriteBatch::frees_space`].
    pub fn frees_space(&self) -> bool {
        self.batch.frees_space(self.growth)
    }

    /// Returns the number of bytes by which an encoded batch shrinks the state, reading only its header.
    pub fn freed_bytes(bytes: &[u8]) -> u64 {
        let growth = bytes.get(..HEADER_BYTES).and_then(<[u8]>::last_chunk);
        growth.map_or(0, |growth| i64::from_le_bytes(*growth).min(0).unsigned_abs())
    }

    /// Decodes a batch. Keys, values and the reply are slices of `bytes`.
    pub fn decode(bytes: Bytes) -> Result<LoggedBatch, BatchError> {
        let mut reader = BatchReader::new(bytes)?;
        let mut changes = Vec::with_capacity(reader.remaining);
        while let Some(change) = reader.next_change()? {
            changes.push(change);
        }
        let workload = reader.workload().to_owned();
        let BatchReader { request, growth, reply, .. } = reader;
        Ok(LoggedBatch { batch: WriteBatch { request, workload, changes, reply, idempotency: None }, growth })
    }
}

impl BatchReader {
    /// Decodes all that precedes the changes.
    pub fn new(mut bytes: Bytes) -> Result<BatchReader, BatchError> {
        match bytes.first_chunk::<2>() {
            Some(&[MAGIC, version]) if version > VERSION => {
                return Err(BatchError::NewerVersion { found: version });
            }
            Some(&[MAGIC, VERSION]) if bytes.len() > HEADER_BYTES => bytes.advance(2),
            _ => return Err(BatchError::Malformed),
        }
        let flags = bytes.get_u8();
        if flags & !FLAG_REPLY != 0 {
            return Err(BatchError::Malformed);
        }
        let (request, growth) = (bytes.get_u128_le(), bytes.get_i64_le());
        let name = bytes.get_u8();
        let workload = take(&mut bytes, usize::from(name))?;
        str::from_utf8(&workload).map_err(|_| BatchError::Malformed)?;
        let reply = match flags & FLAG_REPLY {
            0 => None,
            _ => {
                let length = length(&mut bytes)?;
                Some(take(&mut bytes, length as usize)?)
            }
        };
        let count = length(&mut bytes)? as usize;
        if count > bytes.len() / CHANGE_HEADER_BYTES {
            return Err(BatchError::Malformed);
        }
        Ok(BatchReader { request, growth, reply, workload, remaining: count, bytes })
    }

    pub fn workload(&self) -> &str {
        str::from_utf8(&self.workload).expect("the name has been checked")
    }

    pub fn next_change(&mut self) -> Result<Option<Change>, BatchError> {
        let bytes = &mut self.bytes;
        if self.remaining == 0 {
            return if bytes.is_empty() { Ok(None) } else { Err(BatchError::Malformed) };
        }
        self.remaining -= 1;
        let key = bytes.try_get_u16_le().map_err(|_| BatchError::Malformed)?;
        let value = length(bytes)?;
        let key = take(bytes, usize::from(key))?;
        let value = if value == REMOVED { None } else { Some(take(bytes, value as usize)?) };
        Ok(Some(Change { key, value }))
    }
}

fn length(bytes: &mut Bytes) -> Result<u32, BatchError> {
    bytes.try_get_u32_le().map_err(|_| BatchError::Malformed)
}

fn take(bytes: &mut Bytes, count: usize) -> Result<Bytes, BatchError> {
    if count > bytes.len() { Err(BatchError::Malformed) } else { Ok(bytes.split_to(count)) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn change(key: &'static [u8], value: Option<&'static [u8]>) -> Change {
        Change { key: Bytes::from_static(key), value: value.map(Bytes::from_static) }
    }

    fn batch() -> WriteBatch {
        WriteBatch {
            request: 0x0102,
            workload: "wc".into(),
            changes: vec![change(b"a", Some(b"one")), change(b"bb", None), change(b"", Some(b""))],
            reply: Some(Bytes::from_static(b"ok")),
            idempotency: None,
        }
    }

    #[test]
    fn batch_format_is_stable() {
        let bytes = batch().encode(-3).unwrap();
        let expected = [
            &b"W\x01\x01\x02\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\xfd\xff\xff\xff\xff\xff\xff\xff"[..],
            b"\x02wc\x02\0\0\0ok\x03\0\0\0",
            b"\x01\0\x03\0\0\0aone\x02\0\xff\xff\xff\xffbb\0\0\0\0\0\0",
        ]
        .concat();
        assert_eq!(bytes, expected);
        assert_eq!(bytes.len(), batch().encoded_bytes());
        assert_eq!(LoggedBatch::decode(bytes), Ok(LoggedBatch { batch: batch(), growth: -3 }));
    }

    #[test]
    fn decode_does_not_copy_values() {
        let bytes = batch().encode(0).unwrap();
        let range = bytes.as_ptr_range();
        let decoded_batch = LoggedBatch::decode(bytes).unwrap();
        let value = decoded_batch.batch.changes[0].value.as_ref().unwrap();
        assert!(range.contains(&value.as_ptr()));
    }

    #[test]
    fn rejects_truncation_and_newer_version() {
        let bytes = batch().encode(9).unwrap();
        for cut in 0..bytes.len() {
            assert_eq!(LoggedBatch::decode(bytes.slice(..cut)), Err(BatchError::Malformed), "cut at {cut}");
        }
        let mut longer = bytes.to_vec();
        longer.push(0);
        assert_eq!(LoggedBatch::decode(longer.into()), Err(BatchError::Malformed));
        let mut newer = bytes.to_vec();
        newer[1] = 2;
        assert_eq!(LoggedBatch::decode(newer.into()), Err(BatchError::NewerVersion { found: 2 }));
    }

    #[test]
    fn removal_with_small_reply_frees_space() {
        let batch_of = |changes: Vec<Change>| WriteBatch { changes, ..batch() };
        let (removal, set) = (change(b"\0a", None), change(b"\0a", Some(b"1")));
        let reply = |bytes| Change { key: Bytes::from_static(b"\x02k"), value: Some(vec![0; bytes].into()) };
        assert!(
            batch_of(vec![removal.clone()]).frees_space(0) && batch_of(vec![set.clone()]).frees_space(-1)
        );
        assert!(batch_of(vec![removal.clone(), reply(100)]).frees_space(150));
        assert!(!batch_of(vec![removal.clone(), reply(20_000)]).frees_space(20_050));
        assert!(!batch_of(vec![removal, set, reply(100)]).frees_space(150));
        assert!(batch_of(vec![change(b"\x02k", None)]).frees_space(0), "as where deleted state goes");
        assert!(!batch_of(vec![reply(100)]).frees_space(150) && !batch_of(Vec::new()).frees_space(0));
    }

    #[test]
    fn rejects_oversized_workload_name() {
        let oversized_batch = WriteBatch { workload: "w".repeat(256), ..batch() };
        assert_eq!(
            oversized_batch.encode(0),
            Err(BatchError::TooLong { what: "a workload's name", bytes: 256 })
        );
    }

    proptest! {
        #[test]
        fn flipped_bytes_never_panic(at in 0usize..60, to in any::<u8>()) {
            let mut bytes = batch().encode(1).unwrap().to_vec();
            let at = at % bytes.len();
            bytes[at] = to;
            let _ = LoggedBatch::decode(bytes.into());
        }
    }
}
