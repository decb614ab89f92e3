//! The metadata stored with a shard's values: the applied position, sizes, recent replies and executed calls.
//!
//! ```text
//! meta record:
//!  0     1         2            10              18            26
//! +-----+---------+------------+---------------+-------------+-----------+-----------------------------------
//! | 'M' | version | stamp: u64 | position: u64 | replies u64 | sizes u32 | sizes x (n u8, workload, bytes u64)
//! +-----+---------+------------+---------------+-------------+-----------+-----------------------------------
//! page of up to 8 recent replies, in slot ordinal / 8 % 17:
//!  0     1         2
//! +-----+---------+----------------------------------------------------------------------
//! | 'P' | version | n x (ordinal: u64, position: u64, request: u128, bytes: u32, reply)
//! +-----+---------+----------------------------------------------------------------------
//! record of requests:
//!  0               8
//! +---------------+---------------------------------------------------------
//! | position: u64 | the requests that were carried out up to there, as `shardloom_sharding::requests` writes them
//! +---------------+---------------------------------------------------------
//! ```
//!
//! Integers are little-endian. Replies are grouped into pages because each row costs about as much as a
//! write. There is one more page than the newest replies need, because a new page evicts a whole old one.
//!
//! Level 2 builds leave the record of requests unchanged, and forward it in snapshots. Its position reveals
//! this.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use shardloom_sharding::ids::{Epoch, Position, Tail};
use shardloom_sharding::requests::RequestHistory;

use super::limits::REPLIES_MAX;

const META_MAGIC: u8 = b'M';
const REPLY_MAGIC: u8 = b'P';
const VERSION: u8 = 1;
/// The size of a reply's header within its page.
const REPLY_HEADER_BYTES: usize = 36;
const REPLIES_PER_PAGE: u64 = 8;
const PAGES_PER_SHARD: u64 = REPLIES_MAX as u64 / REPLIES_PER_PAGE + 1;

/// The applied position and size of a shard's state.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct ShardMeta {
    /// The last applied entry.
    pub(crate) applied: Tail,
    /// The number of replies ever stored. Only the newest remain.
    pub(crate) replies: u64,
    /// Bytes of keys and values by workload.
    pub(crate) bytes: BTreeMap<String, u64>,
}

impl ShardMeta {
    /// Adjusts a workload's size by `growth`, which may be negative.
    pub(crate) fn grow(&mut self, workload: &str, growth: i64) {
        let Some(bytes) = self.bytes.get_mut(workload) else {
            if growth > 0 {
                self.bytes.insert(workload.to_owned(), growth.unsigned_abs());
            }
            return;
        };
        *bytes = bytes.saturating_add_signed(growth);
        if *bytes == 0 {
            self.bytes.remove(workload);
        }
    }

    /// Returns the size of all workloads.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.bytes.values().sum()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(30 + 16 * self.bytes.len());
        out.put_slice(&[META_MAGIC, VERSION]);
        out.put_u64_le(self.applied.stamp.0);
        out.put_u64_le(self.applied.position.0);
        out.put_u64_le(self.replies);
        out.put_u32_le(self.bytes.len() as u32);
        for (workload, bytes) in &self.bytes {
            out.put_u8(u8::try_from(workload.len()).unwrap_or(u8::MAX));
            out.put_slice(workload.as_bytes());
            out.put_u64_le(*bytes);
        }
        out.freeze()
    }

    /// Returns `None` if the format is invalid.
    pub(crate) fn decode(mut input: &[u8]) -> Option<ShardMeta> {
        input = input.strip_prefix(&[META_MAGIC, VERSION])?;
        let stamp = Epoch(input.try_get_u64_le().ok()?);
        let position = Position(input.try_get_u64_le().ok()?);
        let replies = input.try_get_u64_le().ok()?;
        let mut bytes = BTreeMap::new();
        for _ in 0..input.try_get_u32_le().ok()? {
            let length = usize::from(input.try_get_u8().ok()?);
            let (workload, rest) = input.split_at_checked(length)?;
            input = rest;
            bytes.insert(std::str::from_utf8(workload).ok()?.to_owned(), input.try_get_u64_le().ok()?);
        }
        input.is_empty().then_some(ShardMeta { applied: Tail { stamp, position }, replies, bytes })
    }
}

/// A reply stored for retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredReply {
    /// The reply's sequence number within its shard.
    pub(crate) ordinal: u64,
    /// The log position of the call's batch.
    pub(crate) position: Position,
    /// The call's request ID.
    pub(crate) request: u128,
    /// The reply body. Empty if it was too large.
    pub(crate) reply: Bytes,
}

/// Returns the sequence number of the page that holds a reply.
pub(crate) fn page(ordinal: u64) -> u64 {
    ordinal / REPLIES_PER_PAGE
}

/// Returns the slot that a page occupies until a newer page evicts it.
pub(crate) fn slot(page: u64) -> u8 {
    (page % PAGES_PER_SHARD) as u8
}

pub(crate) fn encode_page(replies: &[StoredReply]) -> Bytes {
    let bytes: usize = replies.iter().map(|stored_reply| REPLY_HEADER_BYTES + stored_reply.reply.len()).sum();
    let mut out = BytesMut::with_capacity(2 + bytes);
    out.put_slice(&[REPLY_MAGIC, VERSION]);
    for stored_reply in replies {
        out.put_u64_le(stored_reply.ordinal);
        out.put_u64_le(stored_reply.position.0);
        out.put_u128_le(stored_reply.request);
        out.put_u32_le(stored_reply.reply.len() as u32);
        out.put_slice(&stored_reply.reply);
    }
    out.freeze()
}

/// Returns `None` if the format is invalid.
pub(crate) fn decode_page(bytes: &Bytes) -> Option<Vec<StoredReply>> {
    let (mut rest, mut replies) = (bytes.clone(), Vec::new());
    if rest.get(..2)? != [REPLY_MAGIC, VERSION] {
        return None;
    }
    rest.advance(2);
    while !rest.is_empty() {
        if rest.len() < REPLY_HEADER_BYTES {
            return None;
        }
        let (ordinal, position) = (rest.get_u64_le(), Position(rest.get_u64_le()));
        let (request, length) = (rest.get_u128_le(), rest.get_u32_le() as usize);
        if length > rest.len() {
            return None;
        }
        replies.push(StoredReply { ordinal, position, request, reply: rest.split_to(length) });
    }
    Some(replies)
}

pub(crate) fn encode_requests(last_position: Position, requests: &RequestHistory) -> Bytes {
    [&last_position.0.to_le_bytes(), &requests.encode()[..]].concat().into()
}

/// Returns `None` if the format is invalid.
pub(crate) fn decode_requests(bytes: &[u8]) -> Option<(Position, RequestHistory)> {
    let (position_bytes, requests) = bytes.split_first_chunk()?;
    Some((Position(u64::from_le_bytes(*position_bytes)), RequestHistory::decode(requests)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_encoding_is_stable() {
        let mut meta = ShardMeta {
            applied: Tail { stamp: Epoch(7), position: Position(9) },
            replies: 2,
            bytes: BTreeMap::new(),
        };
        meta.grow("wc", 5);
        meta.grow("gone", 5);
        meta.grow("gone", -5);
        let bytes = meta.encode();
        let expected =
            b"M\x01\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\x02wc\x05\0\0\0\0\0\0\0";
        assert_eq!(&bytes[..], expected);
        assert_eq!(ShardMeta::decode(&bytes), Some(meta));
        for cut in 0..bytes.len() {
            assert_eq!(ShardMeta::decode(&bytes[..cut]), None);
        }
        let stored_reply = |ordinal, reply: &'static str| StoredReply {
            ordinal,
            position: Position(4),
            request: 1,
            reply: Bytes::from(reply),
        };
        let replies = [stored_reply(136, "ok"), stored_reply(137, "")];
        let bytes = encode_page(&replies);
        let expected = [
            &b"P\x01\x88\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0ok"[..],
            b"\x89\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
        ]
        .concat();
        assert_eq!(bytes, expected);
        assert_eq!(decode_page(&bytes), Some(replies.to_vec()));
        assert_eq!(decode_page(&bytes.slice(..bytes.len() - 1)), None);
        assert_eq!((page(136), slot(page(136)), slot(page(135))), (17, 0, 16));
    }
}
