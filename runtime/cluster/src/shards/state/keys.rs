//! The key layout of the database.
//!
//! ```text
//! shard u32 | generation u32 | 'c'                                       executed calls, for retries
//! shard u32 | generation u32 | 'm'                                       the shard's meta record
//! shard u32 | generation u32 | 'r' | slot u8                             a page of recent replies
//! shard u32 | generation u32 | 's' | n u8, workload name | key           a state value
//! shard u32 | generation u32 | 'w' | workload name                       its size (`meta_rows`)
//! ```
//!
//! Integers are big-endian, so keys sort by shard, generation, workload and key. A generation is one copy of
//! a shard's state. A snapshot is received into the next generation, alongside the current one.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::record::SnapshotId;

const REQUESTS: u8 = b'c';
const META: u8 = b'm';
const REPLY: u8 = b'r';
const STATE: u8 = b's';
const SIZE: u8 = b'w';
/// The length of the shard and generation prefix.
pub(crate) const PREFIX_BYTES: usize = 8;

/// Identifies one copy of a shard's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateCopy {
    pub(crate) shard: ShardId,
    pub(crate) generation: u32,
}

impl StateCopy {
    /// Returns the snapshot ID of this copy.
    pub(crate) fn snapshot_id(self) -> SnapshotId {
        SnapshotId(u64::from(self.shard.0) << 32 | u64::from(self.generation))
    }

    /// Returns the copy that a snapshot was received into.
    pub(crate) fn from_snapshot_id(snapshot: SnapshotId) -> StateCopy {
        StateCopy { shard: ShardId((snapshot.0 >> 32) as u32), generation: snapshot.0 as u32 }
    }

    fn prefix(self, suffix_len: usize) -> BytesMut {
        let mut key = BytesMut::with_capacity(PREFIX_BYTES + suffix_len);
        key.put_u32(self.shard.0);
        key.put_u32(self.generation);
        key
    }

    /// Returns the key of the meta record.
    pub(crate) fn meta(self) -> Bytes {
        self.row(&[META])
    }

    /// Returns the key of a workload's size row, used when the sizes do not fit in the meta record.
    pub(crate) fn size(self, workload: &str) -> Bytes {
        self.row(&[&[SIZE], workload.as_bytes()].concat())
    }

    /// Returns the key range of all size rows.
    pub(crate) fn sizes(self) -> Range<Bytes> {
        self.row(&[SIZE])..self.row(&[SIZE + 1])
    }

    /// Returns the key of the record of executed calls.
    pub(crate) fn requests(self) -> Bytes {
        self.row(&[REQUESTS])
    }

    /// Returns the key of a page of recent replies.
    pub(crate) fn replies_at(self, slot: u8) -> Bytes {
        self.row(&[REPLY, slot])
    }

    /// Returns the key range of all recent replies.
    pub(crate) fn replies(self) -> Range<Bytes> {
        self.row(&[REPLY])..self.row(&[REPLY + 1])
    }

    /// Returns the key of a value, given its [`state_key`].
    pub(crate) fn state(self, state_key: &[u8]) -> Bytes {
        let mut key = self.prefix(1 + state_key.len());
        key.put_u8(STATE);
        key.put_slice(state_key);
        key.freeze()
    }

    /// Prefixes `rest` with the shard and generation.
    pub(crate) fn row(self, rest: &[u8]) -> Bytes {
        let mut key = self.prefix(rest.len());
        key.put_slice(rest);
        key.freeze()
    }

    /// Returns the first key of the next copy, which may belong to another shard. Returns `None` for the last
    /// possible copy.
    pub(crate) fn end(self) -> Option<Bytes> {
        let next = self.snapshot_id().0.checked_add(1)?;
        Some(Bytes::copy_from_slice(&next.to_be_bytes()))
    }
}

/// Splits a key into its copy and the rest.
pub(crate) fn split(key: &Bytes) -> Option<(StateCopy, Bytes)> {
    let prefix = key.first_chunk::<PREFIX_BYTES>()?;
    let copy = StateCopy::from_snapshot_id(SnapshotId(u64::from_be_bytes(*prefix)));
    Some((copy, key.slice(PREFIX_BYTES..)))
}

/// Returns whether an unprefixed key is the meta record or one of its size rows.
pub(crate) fn is_meta(rest: &[u8]) -> bool {
    rest == [META] || rest.first() == Some(&SIZE)
}

/// Parses an unprefixed value key into its workload and row key. Returns `None` for other rows.
pub(crate) fn parse_value_key(rest: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = rest.strip_prefix(&[STATE])?.split_first()?;
    let (workload, key) = rest.split_at_checked(usize::from(*length))?;
    Some((std::str::from_utf8(workload).ok()?, key))
}

/// Encodes the workload and row key, which is the part of a value's key that is the same in every copy and
/// shard.
pub(crate) fn state_key(workload: &str, key: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + workload.len() + key.len());
    // Name lengths are limited when batches are encoded, so a longer name matches nothing.
    out.put_u8(u8::try_from(workload.len()).unwrap_or(u8::MAX));
    out.put_slice(workload.as_bytes());
    out.put_slice(key);
    out.freeze()
}

/// Returns the exclusive upper bound of a workload's keys.
pub(crate) fn state_end(workload: &str) -> Bytes {
    let mut out = BytesMut::from(&state_key(workload, &[])[..]);
    // A name is UTF-8 and never empty in practice, so its last byte is never 0xff.
    while let Some(last) = out.last_mut() {
        if let Some(next) = last.checked_add(1) {
            *last = next;
            break;
        }
        out.truncate(out.len() - 1);
    }
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COPY: StateCopy = StateCopy { shard: ShardId(0x0102), generation: 3 };

    #[test]
    fn key_encoding_is_stable() {
        assert_eq!(&COPY.meta()[..], b"\0\0\x01\x02\0\0\0\x03m");
        assert_eq!(&COPY.replies_at(9)[..], b"\0\0\x01\x02\0\0\0\x03r\x09");
        assert_eq!(&COPY.requests()[..], b"\0\0\x01\x02\0\0\0\x03c");
        assert_eq!(&COPY.state(&state_key("wc", b"k"))[..], b"\0\0\x01\x02\0\0\0\x03s\x02wck");
        assert_eq!(split(&COPY.replies_at(9)), Some((COPY, Bytes::from_static(b"r\x09"))));
        assert_eq!(&COPY.end().unwrap()[..], b"\0\0\x01\x02\0\0\0\x04");
        assert!(is_meta(&split(&COPY.meta()).unwrap().1));
        assert_eq!(
            parse_value_key(&split(&COPY.state(&state_key("wc", b"k"))).unwrap().1),
            Some(("wc", &b"k"[..]))
        );
        assert_eq!(parse_value_key(b"m"), None);
    }

    #[test]
    fn workload_ranges_do_not_overlap() {
        assert!(state_key("a", &[0xff; 9]) < state_end("a"));
        assert!(state_end("a") <= state_key("b", b""));
        assert!(state_key("a", b"") < state_key("a", b"\0"));
        let last = StateCopy { shard: ShardId(u32::MAX), generation: u32::MAX };
        assert_eq!(last.end(), None);
        let of_shard = StateCopy { shard: ShardId(1), generation: u32::MAX };
        assert_eq!(&of_shard.end().unwrap()[..], b"\0\0\0\x02\0\0\0\0");
    }
}
