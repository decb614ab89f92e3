//! The key layout of a copy of a shard's state. Each copy is one group in the store.
//!
//! ```text
//! 'c'                                   executed calls, for retries
//! 'r' | slot u8                         a page of recent replies
//! 's' | n u8, workload name | key       a state value
//! 'z'                                   the meta record, which is last because a snapshot ends with it
//! ```
//!
//! A snapshot is received into the next generation, alongside the current one.

use bytes::{Bytes, BytesMut};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::record::SnapshotId;
use shardloom_store::state::GroupId;
use smallvec::SmallVec;

/// The key of the record of executed calls.
pub(crate) const REQUESTS: &[u8] = b"c";
/// The prefix of the pages of replies.
pub(crate) const REPLIES: u8 = b'r';
/// The prefix of the values.
pub(crate) const VALUES: u8 = b's';
/// The key of the meta record.
pub(crate) const META: &[u8] = b"z";

/// Identifies one copy of a shard's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateCopy {
    pub(crate) shard: ShardId,
    pub(crate) generation: u32,
}

impl StateCopy {
    pub(crate) fn group(self) -> GroupId {
        u64::from(self.shard.0) << 32 | u64::from(self.generation)
    }

    pub(crate) fn from_group(group: GroupId) -> StateCopy {
        StateCopy { shard: ShardId((group >> 32) as u32), generation: group as u32 }
    }

    /// Returns the snapshot ID of this copy.
    pub(crate) fn snapshot_id(self) -> SnapshotId {
        SnapshotId(self.group())
    }

    /// Returns the copy that a snapshot was received into.
    pub(crate) fn from_snapshot_id(snapshot: SnapshotId) -> StateCopy {
        StateCopy::from_group(snapshot.0)
    }
}

/// Returns the key of a value, given its [`state_key`].
pub(crate) fn value_key(state_key: &[u8]) -> Vec<u8> {
    [&[VALUES], state_key].concat()
}

/// Parses the key of a value into its workload and row key. Returns `None` for other rows.
pub(crate) fn parse_value_key(key: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = key.strip_prefix(&[VALUES])?.split_first()?;
    let (workload, key) = rest.split_at_checked(usize::from(*length))?;
    Some((std::str::from_utf8(workload).ok()?, key))
}

/// Returns the size with which a row counts in the meta record.
pub(crate) fn weigh(key: &[u8], value_bytes: usize) -> u64 {
    match key {
        [VALUES, length, rest @ ..] => (rest.len().saturating_sub(usize::from(*length)) + value_bytes) as u64,
        _ => 0,
    }
}

/// Encodes the workload and row key, which is the part of a value's key that is the same in every copy and
/// shard.
pub(crate) fn state_key(workload: &str, key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&lookup_key(workload, key))
}

/// Like [`state_key`], for a lookup. Most keys need no allocation.
pub(crate) fn lookup_key(workload: &str, key: &[u8]) -> SmallVec<u8, 128> {
    let mut out = SmallVec::with_capacity(1 + workload.len() + key.len());
    // Name lengths are limited when batches are encoded, so a longer name matches nothing.
    out.push(u8::try_from(workload.len()).unwrap_or(u8::MAX));
    out.extend(workload.as_bytes());
    out.extend(key);
    out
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

    #[test]
    fn key_encoding_is_stable() {
        let copy = StateCopy { shard: ShardId(0x0102), generation: 3 };
        assert_eq!((copy.group(), StateCopy::from_group(copy.group())), (0x0102_0000_0003, copy));
        let key = value_key(&state_key("wc", b"k"));
        assert_eq!(key, b"s\x02wck");
        assert_eq!((parse_value_key(&key), weigh(&key, 5)), (Some(("wc", &b"k"[..])), 6));
        assert_eq!((parse_value_key(META), weigh(META, 5)), (None, 0));
    }

    #[test]
    fn workload_ranges_do_not_overlap() {
        assert!(state_key("a", &[0xff; 9]) < state_end("a"));
        assert!(state_end("a") <= state_key("b", b""));
        assert!(state_key("a", b"") < state_key("a", b"\0"));
    }
}
