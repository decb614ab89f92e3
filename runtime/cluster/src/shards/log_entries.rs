//! Encodes and reads shard log entries.
//!
//! ```text
//! entry of a shard log, at the log's index = position:
//!  0     1         2      3            11
//! +-----+---------+------+------------+----------------+
//! | 'E' | version | kind | stamp: u64 | batch (kind 1) |     kind 0: barrier, 1: batch
//! +-----+---------+------+------------+----------------+
//! ```
//!
//! Integers are little-endian.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use shardloom_sharding::ids::{Epoch, Position, ShardId, Tail};
use shardloom_sharding::protocol::messages::{Entry, EntryBody};
use shardloom_store::{LogId, Wal, WalError};

const MAGIC: u8 = b'E';
pub(crate) const VERSION: u8 = 1;
const KIND_BARRIER: u8 = 0;
const KIND_BATCH: u8 = 1;
const HEADER_BYTES: usize = 11;
/// The size of an allocation that entries share. One entry that is still in use keeps all of it.
const SHARED_BUFFER_BYTES: usize = 4 << 10;
/// The largest entry that shares an allocation, and so the most that is wasted at its end.
const SHARED_ENTRY_BYTES_MAX: usize = 512;

/// An error reading a shard log.
#[derive(Debug, thiserror::Error)]
pub enum ShardLogError {
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The stored bytes are not a valid log entry or seal block.
    #[error(
        "{what} of shard {shard} has an unsupported format (this build supports formats up to {VERSION})"
    )]
    Unreadable {
        /// The kind of record.
        what: &'static str,
        shard: ShardId,
    },
}

/// A log entry with its position. The payload is not copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedEntry {
    /// The epoch and position of the entry.
    pub at: Tail,
    /// `None` for a barrier.
    pub batch: Option<Bytes>,
}

/// Reads shard logs.
#[derive(Clone, Debug)]
pub struct ShardLogReader {
    wal: Wal,
}

impl ShardLogReader {
    pub fn new(wal: Wal) -> ShardLogReader {
        ShardLogReader { wal }
    }

    /// Returns the position of the last entry that was purged.
    pub(crate) fn purged(&self, shard: ShardId) -> Position {
        Position(self.wal.purged_index(LogId::shard(shard)).unwrap_or(0))
    }

    /// Reads entries `first..=last`, including submitted ones. Returns consecutive entries from the first one
    /// present, up to `bytes_max`, but at least one if any exists. May block on disk I/O.
    pub fn read(
        &self,
        shard: ShardId,
        first: Position,
        last: Position,
        bytes_max: usize,
    ) -> Result<Vec<LoggedEntry>, ShardLogError> {
        let wal_entries = self.wal.read(LogId::shard(shard), first.0..last.0 + 1, bytes_max)?;
        let entry = |(index, bytes): (u64, Bytes)| {
            let (stamp, batch) =
                decode(&bytes).ok_or(ShardLogError::Unreadable { what: "a log entry", shard })?;
            Ok(LoggedEntry { at: Tail { stamp, position: Position(index) }, batch })
        };
        wal_entries.into_iter().map(entry).collect()
    }
}

impl From<LoggedEntry> for Entry {
    fn from(entry: LoggedEntry) -> Entry {
        let body = entry.batch.map_or(EntryBody::Barrier, |batch| EntryBody::Batch(Arc::from(&batch[..])));
        Entry { stamp: entry.at.stamp, body }
    }
}

/// Encodes an entry. Small entries share the allocations of `buffer`, because the log's cache evicts them in
/// order anyway.
pub(crate) fn encode(entry: &Entry, buffer: &mut BytesMut) -> Bytes {
    let (kind, batch): (u8, &[u8]) = match &entry.body {
        EntryBody::Barrier => (KIND_BARRIER, &[]),
        EntryBody::Batch(batch) => (KIND_BATCH, batch),
    };
    let entry_bytes = HEADER_BYTES + batch.len();
    let bytes = match entry_bytes {
        ..=SHARED_ENTRY_BYTES_MAX => {
            if buffer.capacity() < entry_bytes {
                *buffer = BytesMut::with_capacity(SHARED_BUFFER_BYTES);
            }
            buffer
        }
        _ => &mut BytesMut::with_capacity(entry_bytes),
    };
    bytes.put_slice(&[MAGIC, VERSION, kind]);
    bytes.put_u64_le(entry.stamp.0);
    bytes.put_slice(batch);
    bytes.split().freeze()
}

/// Decodes an entry's stamp and batch.
pub(crate) fn decode(bytes: &Bytes) -> Option<(Epoch, Option<Bytes>)> {
    let header = bytes.get(..HEADER_BYTES)?;
    let batch = match header[..3] {
        [MAGIC, VERSION, KIND_BARRIER] if bytes.len() == HEADER_BYTES => None,
        [MAGIC, VERSION, KIND_BATCH] => Some(bytes.slice(HEADER_BYTES..)),
        _ => return None,
    };
    Some((Epoch(u64::from_le_bytes(header[3..].try_into().ok()?)), batch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_encoding_is_stable() {
        let barrier = Entry { stamp: Epoch(0x0102), body: EntryBody::Barrier };
        assert_eq!(&encode(&barrier, &mut BytesMut::new())[..], b"E\x01\x00\x02\x01\0\0\0\0\0\0");
        let batch = Entry { stamp: Epoch(3), body: EntryBody::Batch(Arc::from(&b"xy"[..])) };
        assert_eq!(&encode(&batch, &mut BytesMut::new())[..], b"E\x01\x01\x03\0\0\0\0\0\0\0xy");
        assert_eq!(decode(&encode(&barrier, &mut BytesMut::new())), Some((Epoch(0x0102), None)));
        assert_eq!(
            decode(&encode(&batch, &mut BytesMut::new())),
            Some((Epoch(3), Some(Bytes::from_static(b"xy"))))
        );
        for bad in
            [&b""[..], b"E\x01\x00", b"E\x02\x00\x02\x01\0\0\0\0\0\0", b"E\x01\x00\x02\x01\0\0\0\0\0\0x"]
        {
            assert_eq!(decode(&Bytes::from_static(bad)), None);
        }
    }
}
