//! Messages: one-way calls to other keys, stored first in the sender's state and then in the receiver's.
//!
//! ```text
//! 0x09, receiving key, 0x00, number (8 bytes)           a pending message
//! 0x0a, then as above                                   a dead letter
//! 0x0b, name length, receiving workload, its shard      a sent message, until its delivery is confirmed
//!       (4 bytes), origin (8), message name (20)
//! 0x0c, name length, sending workload, its shard        the name of the channel's last received message
//!       (4 bytes), origin (8)
//! 0x0d                                                  the next number
//! 0x0e, then as for 0x0b                                a confirmed message, retained during a backup
//! ```
//!
//! Numbers are big-endian. While a call runs, its `0x0b` rows end with the message's index within the call
//! ([`StagedMessage`]). Shard, origin and name are filled in when the call's changes are written.
//!
//! A message that has no receiving shard uses [`UNROUTABLE`](crate::outbox::UNROUTABLE).
//!
//! The *origin* is 0 for a sender that was never restored, and changes with each restore. It is needed
//! because epochs, and therefore message names, start over in another cluster.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::messages::MessageName;

use crate::key_layout::OUTBOX;
use crate::rows::RowKind;
use crate::state::StateError;

/// The first byte of pending messages.
pub const PENDING: u8 = RowKind::MessagePending as u8;
/// The first byte of dead letters.
pub const DEAD_LETTER: u8 = RowKind::MessageDeadLetter as u8;
/// The first byte of delivery marks.
const MARKS: u8 = RowKind::MessageMark as u8;
/// The first byte of delivered messages that are retained for a backup.
pub const RETAINED: u8 = RowKind::MessageRetained as u8;
/// The key of the row that stores the next message number.
pub const NEXT: [u8; 1] = [RowKind::MessageNumber as u8];

/// The sending workload of a socket-closed message, whose sending key is the socket ID. No workload name can
/// start with a dot.
pub const SOCKET_SENDER: &str = ".socket";

/// The version of the message encoding.
const VERSION: u8 = 1;
/// The encoded size of a shard ID and an origin.
const SHARD_AND_ORIGIN_BYTES: usize = 12;

/// A message in its sender's outbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentMessage {
    /// The sending key.
    pub from: String,
    /// The receiving key.
    pub to: String,
    pub method: String,
    pub body: Bytes,
    /// The control log index as of which the sender resolved the receiver.
    pub known: u64,
}

/// A message in its receiver's inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxMessage {
    /// The sending workload and key, or `None` if a client sent it.
    pub from: Option<(String, String)>,
    pub method: String,
    /// The headers of a client's message or of a close hook, or the [trace](crate::trace) of the sender.
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    /// The ID with which the sending client can query the message's status.
    pub ticket: Option<u64>,
    /// The error of the last attempt, if it failed.
    pub trouble: Option<String>,
}

impl InboxMessage {
    /// Returns the caller identity that the guest sees, or `None` if a client sent the message.
    pub fn sender(&self) -> Option<String> {
        let (workload, key) = self.from.as_ref()?;
        if workload == SOCKET_SENDER {
            return Some(format!("socket {key}"));
        }
        Some(format!("message {workload} {}", utf8_percent_encode(key, NON_ALPHANUMERIC)))
    }
}

/// The most recent restore of a sending workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoreHistory {
    /// The origin of messages sent since the restore.
    pub origin: u64,
    /// The restore's index in the control log.
    pub restored: Option<u64>,
}

impl RestoreHistory {
    /// Whether the receiver's state, last deleted at control log index `erased`, was deleted after a message
    /// was sent. `origin` and `known` are the message's. `known` refers to this control log only for messages
    /// sent since the last restore. Older messages count as sent at that restore.
    pub fn is_deleted_since(self, erased: u64, origin: u64, known: u64) -> bool {
        erased > self.restored.filter(|_| origin != self.origin).unwrap_or(known)
    }
}

/// The remote end of a channel. Messages on one channel arrive in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel<'a> {
    /// The workload at the other end.
    pub workload: &'a str,
    /// The shard at the other end.
    pub shard: ShardId,
    /// Identifies the sender's last restore.
    pub origin: u64,
}

/// The row key of a message sent by the current call, before the message is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StagedMessage<'a> {
    /// The receiving workload.
    pub workload: &'a str,
    /// The message's index within the call.
    pub number: u32,
}

/// Encodes a message as a row value. Never fails for the message types.
pub fn encode(message: &impl Serialize) -> Result<Vec<u8>, StateError> {
    let bytes = postcard::to_vec(&(VERSION, message));
    bytes.map_err(|error| StateError::new(format!("cannot encode a message: {error}")))
}

/// Decodes a message. Fails if the row is corrupt or was written by a newer build.
pub fn decode<'a, T: Deserialize<'a>>(row: &'a [u8]) -> Result<T, StateError> {
    let bytes = row.strip_prefix(&[VERSION]);
    let bytes = bytes.ok_or_else(|| StateError::new("a message was written by a newer build"))?;
    postcard::from_bytes(bytes)
        .map_err(|error| StateError::new(format!("cannot decode a message: {error:?}")))
}

/// Returns the row key of a received message. `kind` is [`PENDING`] or [`DEAD_LETTER`].
pub fn row(kind: u8, key: &str, number: u64) -> Bytes {
    [&inbox_prefix(kind, key)[..], &number.to_be_bytes()].concat().into()
}

/// Returns the common prefix of the rows of one key's messages.
pub fn inbox_prefix(kind: u8, key: &str) -> Bytes {
    [&[kind], key.as_bytes(), &[0]].concat().into()
}

/// Returns the range of the rows of one key's messages.
pub(crate) fn inbox_range(kind: u8, key: &str) -> Range<Bytes> {
    prefix_range(inbox_prefix(kind, key))
}

/// Parses a row key into the receiving key and the message number.
pub fn parse_inbox_row(row: &[u8]) -> Option<(&str, u64)> {
    let (rest, number) = row.split_last_chunk()?;
    let key = rest.get(1..)?.strip_suffix(&[0])?;
    Some((std::str::from_utf8(key).ok()?, u64::from_be_bytes(*number)))
}

impl<'a> Channel<'a> {
    fn prefix(self, first: u8) -> BytesMut {
        let mut row =
            BytesMut::with_capacity(2 + self.workload.len() + SHARD_AND_ORIGIN_BYTES + MessageName::BYTES);
        row.put_u8(first);
        // Names have at most 255 bytes.
        row.put_u8(self.workload.len() as u8);
        row.put_slice(self.workload.as_bytes());
        row.put_u32(self.shard.0);
        row.put_u64(self.origin);
        row
    }

    /// Returns the row key of the delivery mark for messages from this end.
    pub fn mark(self) -> Bytes {
        self.prefix(MARKS).freeze()
    }

    /// Returns the range of all messages to this end. `kind` is [`OUTBOX`] or [`RETAINED`].
    pub fn rows(self, kind: u8) -> Range<Bytes> {
        prefix_range(self.prefix(kind).freeze())
    }

    /// Like [`Channel::rows`], but for all origins.
    pub fn rows_of_all_origins(self, kind: u8) -> Range<Bytes> {
        let prefix = self.prefix(kind).freeze();
        prefix_range(prefix.slice(..prefix.len() - size_of::<u64>()))
    }

    /// Returns the outbox row key of a message to this end.
    pub fn row(self, name: MessageName) -> Bytes {
        let mut row = self.prefix(OUTBOX);
        row.put_slice(&name.to_bytes());
        row.freeze()
    }

    /// Parses a row key into a channel and a message name. The first byte is ignored.
    pub fn from_row(row: &'a [u8]) -> Option<(Channel<'a>, MessageName)> {
        let (rest, name) = row.split_last_chunk::<{ MessageName::BYTES }>()?;
        let (workload, rest) = split(rest)?;
        let (shard, origin) = rest.split_first_chunk()?;
        let channel = Channel {
            workload,
            shard: ShardId(u32::from_be_bytes(*shard)),
            origin: u64::from_be_bytes(origin.try_into().ok()?),
        };
        Some((channel, MessageName::from_bytes(name)?))
    }
}

impl<'a> StagedMessage<'a> {
    /// Parses the row key of a staged message. Returns `None` for any other row.
    pub fn from_row(row: &'a [u8]) -> Option<StagedMessage<'a>> {
        let (workload, number) = split(row).filter(|_| row.first() == Some(&OUTBOX))?;
        Some(StagedMessage { workload, number: u32::from_be_bytes(number.try_into().ok()?) })
    }
}

/// Returns the sending workload and origin of a delivery mark, or `None` for any other row.
pub fn sender_of_mark(row: &[u8]) -> Option<(&str, u64)> {
    let (workload, shard_and_origin) = split(row).filter(|_| row.first() == Some(&MARKS))?;
    Some((workload, u64::from_be_bytes(*shard_and_origin.last_chunk()?)))
}

/// Returns the range of all keys with this prefix.
fn prefix_range(start: Bytes) -> Range<Bytes> {
    // The first byte is never 0xff, so there is always a byte to increment.
    let last = start.iter().rposition(|byte| *byte < u8::MAX).unwrap_or(0);
    let mut end = BytesMut::from(&start[..=last]);
    end[last] += 1;
    start..end.freeze()
}

/// Splits a channel's row key into the workload name and the remaining bytes.
fn split(row: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = row.get(1..)?.split_first()?;
    let (workload, rest) = rest.split_at_checked(usize::from(*length))?;
    Some((std::str::from_utf8(workload).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::{Epoch, Position};
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::key_layout::KeySpace;

    const CHANNEL: Channel<'_> = Channel { workload: "w", shard: ShardId(3), origin: 4 };

    fn name() -> MessageName {
        MessageName::new(AllRules, Epoch(5), Position(6), 7)
    }

    #[test]
    fn row_format_is_stable() {
        let channel = b"\x01w\0\0\0\x03\0\0\0\0\0\0\0\x04";
        let name_bytes = b"\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x06\0\0\0\x07";
        assert_eq!(CHANNEL.row(name()), [&[11][..], channel, name_bytes].concat());
        assert_eq!(
            (CHANNEL.rows(OUTBOX).start, CHANNEL.mark()),
            ([&[11][..], channel].concat().into(), [&[12][..], channel].concat().into())
        );
        assert_eq!(Channel::from_row(&CHANNEL.row(name())), Some((CHANNEL, name())));
        assert_eq!(row(PENDING, "ada", 258), b"\x09ada\0\0\0\0\0\0\0\x01\x02"[..]);
        assert_eq!(parse_inbox_row(&row(DEAD_LETTER, "", 258)), Some(("", 258)));
        let sent_message = SentMessage {
            from: "a".into(),
            to: "b".into(),
            method: "m".into(),
            body: "x".into(),
            known: 300,
        };
        let bytes = encode(&sent_message).unwrap();
        assert_eq!(
            (&bytes[..], decode(&bytes)),
            (&b"\x01\x01a\x01b\x01m\x01x\xac\x02"[..], Ok(sent_message))
        );
        let inbox_message = InboxMessage {
            from: Some(("w".into(), "a".into())),
            method: "m".into(),
            headers: vec![("h".into(), "1".into())],
            body: "x".into(),
            ticket: Some(9),
            trouble: None,
        };
        let bytes = encode(&inbox_message).unwrap();
        let golden = b"\x01\x01\x01w\x01a\x01m\x01\x01h\x011\x01x\x01\x09\x00";
        assert_eq!((&bytes[..], decode(&bytes)), (&golden[..], Ok(inbox_message)));
        assert!(decode::<SentMessage>(b"\x02").is_err());
    }

    #[test]
    fn channel_ranges_are_disjoint() {
        let other_channel = Channel { origin: u64::MAX, ..CHANNEL };
        let next = Channel { shard: ShardId(4), ..CHANNEL };
        let ranges_contain = |channel: Channel<'_>| {
            [CHANNEL.rows(OUTBOX), CHANNEL.rows_of_all_origins(OUTBOX)]
                .map(|rows| rows.contains(&channel.row(name())))
        };
        assert_eq!(
            [CHANNEL, other_channel, next].map(ranges_contain),
            [[true, true], [false, true], [false, false]]
        );
    }

    #[test]
    fn staged_and_named_rows_differ() {
        let staged_row = KeySpace::outbox("w").key(&258u32.to_be_bytes());
        assert_eq!(StagedMessage::from_row(&staged_row), Some(StagedMessage { workload: "w", number: 258 }));
        assert_eq!(
            (StagedMessage::from_row(&CHANNEL.row(name())), Channel::from_row(&staged_row)),
            (None, None)
        );
        assert_eq!([StagedMessage::from_row(b"\0k"), StagedMessage::from_row(b"\x0b\x05w")], [None; 2]);
    }
}
