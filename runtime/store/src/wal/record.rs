//! Operations on logs and registers, and their encoding. `format` documents the layout.

use std::fmt;

use bytes::{Buf, Bytes};
use shardloom_sharding::ids::ShardId;

use super::format::{u32_at, u64_at};

/// The ID of one of the logs in the write-ahead log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LogId(pub u64);

/// The ID of the first shard log. Lower IDs are for the node's own logs.
const SHARD_LOGS_START: u64 = 16;

impl LogId {
    /// The Raft log of the cluster.
    pub const CONTROL: LogId = LogId(0);

    /// Returns the ID of a shard's log.
    pub fn shard(shard: ShardId) -> LogId {
        LogId(SHARD_LOGS_START + u64::from(shard.0))
    }

    /// Returns the shard, if this is a shard's log.
    pub fn as_shard(self) -> Option<ShardId> {
        u32::try_from(self.0.checked_sub(SHARD_LOGS_START)?).ok().map(ShardId)
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An operation on a log or register. The records of one submission become durable atomically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Appends an entry to a log. The first entry of a new log may have any index above 0.
    Append {
        log: LogId,
        /// One more than the last index.
        index: u64,
        payload: Bytes,
    },
    /// Removes the entries at `from` and above.
    Truncate {
        log: LogId,
        /// The first index to remove.
        from: u64,
    },
    /// Removes the entries up to and including `upto`. If `upto` is past the last entry, the log becomes
    /// empty and continues at `upto + 1`.
    Purge {
        log: LogId,
        /// The last index to remove.
        upto: u64,
    },
    /// Deletes a log entirely.
    Drop { log: LogId },
    /// Sets a small durable register.
    Set {
        /// Must be below [`super::FIRST_RESERVED_SLOT`].
        slot: u64,
        value: Bytes,
    },
    /// Deletes a register.
    Clear {
        /// Must be below [`super::FIRST_RESERVED_SLOT`].
        slot: u64,
    },
}

/// The queue cost of a record in addition to its payload, in bytes. It exceeds the on-disk header and
/// approximates the memory overhead. It also limits the number of queued records.
pub(crate) const RECORD_COST_BYTES: usize = 64;

impl Record {
    /// Returns the record's queue cost.
    pub(crate) fn cost(&self) -> usize {
        let payload = match self {
            Record::Append { payload, .. } => payload.len(),
            Record::Set { value, .. } => value.len(),
            _ => 0,
        };
        RECORD_COST_BYTES + payload
    }
}

/// The size of a record without its payload.
pub(crate) const RECORD_HEADER_BYTES: usize = 25;

/// The on-disk kind of a record. `Relocated` and `Base` repeat data from an old segment so that it can be
/// deleted: an entry, and the index that a log starts after.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum RecordKind {
    Append = 1,
    Truncate = 2,
    Purge = 3,
    Drop = 4,
    Set = 5,
    Clear = 6,
    Relocated = 7,
    Base = 8,
}

impl RecordKind {
    fn decode(byte: u8) -> Option<RecordKind> {
        let kinds = [
            RecordKind::Append,
            RecordKind::Truncate,
            RecordKind::Purge,
            RecordKind::Drop,
            RecordKind::Set,
            RecordKind::Clear,
            RecordKind::Relocated,
            RecordKind::Base,
        ];
        kinds.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// A record in its on-disk form. `key` is the log ID or the register slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DiskRecord {
    pub(crate) kind: RecordKind,
    pub(crate) key: u64,
    pub(crate) index: u64,
    pub(crate) payload: Bytes,
}

impl From<Record> for DiskRecord {
    fn from(record: Record) -> DiskRecord {
        let without_payload = |kind, key, index| DiskRecord { kind, key, index, payload: Bytes::new() };
        match record {
            Record::Append { log, index, payload } => {
                DiskRecord { kind: RecordKind::Append, key: log.0, index, payload }
            }
            Record::Truncate { log, from } => without_payload(RecordKind::Truncate, log.0, from),
            Record::Purge { log, upto } => without_payload(RecordKind::Purge, log.0, upto),
            Record::Drop { log } => without_payload(RecordKind::Drop, log.0, 0),
            Record::Set { slot, value } => {
                DiskRecord { kind: RecordKind::Set, key: slot, index: 0, payload: value }
            }
            Record::Clear { slot } => without_payload(RecordKind::Clear, slot, 0),
        }
    }
}

impl DiskRecord {
    /// Returns the record's on-disk size.
    pub(crate) fn disk_bytes(&self) -> usize {
        RECORD_HEADER_BYTES + self.payload.len()
    }

    /// Appends the record's bytes to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let bytes = u32::try_from(self.payload.len()).expect("a payload is smaller than a segment");
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&bytes.to_le_bytes());
        out.push(self.kind as u8);
        out.extend_from_slice(&self.key.to_le_bytes());
        out.extend_from_slice(&self.index.to_le_bytes());
        out.extend_from_slice(&self.payload);
        let crc = crc32fast::hash(&out[start + 4..]);
        out[start..start + 4].copy_from_slice(&crc.to_le_bytes());
    }

    /// Consumes the first record from `bytes`. Returns `None` if it is invalid.
    pub(crate) fn decode(bytes: &mut Bytes) -> Option<DiskRecord> {
        let payload_bytes = u32_at(bytes.get(..RECORD_HEADER_BYTES)?, 4) as usize;
        let record_bytes = bytes.get(..RECORD_HEADER_BYTES + payload_bytes)?;
        if u32_at(record_bytes, 0) != crc32fast::hash(&record_bytes[4..]) {
            return None;
        }
        let (kind, key, index) =
            (RecordKind::decode(record_bytes[8])?, u64_at(record_bytes, 9), u64_at(record_bytes, 17));
        bytes.advance(RECORD_HEADER_BYTES);
        Some(DiskRecord { kind, key, index, payload: bytes.split_to(payload_bytes) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_encoding_is_stable() {
        let record = Record::Append { log: LogId(18), index: 5, payload: Bytes::from_static(b"hello") };
        let mut bytes = Vec::new();
        DiskRecord::from(record.clone()).encode(&mut bytes);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "a21b703705000000011200000000000000050000000000000068656c6c6f");
        assert_eq!(DiskRecord::decode(&mut Bytes::from(bytes)), Some(DiskRecord::from(record)));
    }

    #[test]
    fn record_bit_flips_are_detected() {
        let mut bytes = Vec::new();
        DiskRecord::from(Record::Set { slot: 3, value: Bytes::from_static(b"vote") }).encode(&mut bytes);
        for bit in 0..bytes.len() * 8 {
            let mut corrupt_bytes = bytes.clone();
            corrupt_bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(DiskRecord::decode(&mut Bytes::from(corrupt_bytes)), None, "bit {bit}");
        }
    }
}
