//! The envelope of every message between nodes, which gives its kind and format version.
//!
//! ```text
//!  0      1      2         3      4
//! +------+------+---------+------+------------------------+
//! | 'S'  | 'L'  | version | kind | body (postcard) ...    |
//! +------+------+---------+------+------------------------+
//! ```
//!
//! A newer version is rejected explicitly, so that an outdated node reports the mismatch instead of
//! misreading the message. Kind numbers are never reused.

use std::convert::Infallible;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The body format version that this build writes, and the newest that it reads.
pub const VERSION: u8 = 1;

const MAGIC: [u8; 2] = *b"SL";
const HEADER_BYTES: usize = 4;

/// The kind of a peer message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum MessageKind {
    /// An RPC within the Raft group.
    Raft = 1,
    RaftReply = 2,
    /// A one-way message of the shard protocol.
    Shard = 3,
    /// A command for the leader to append to the control log.
    Write = 4,
    WriteReply = 5,
    /// An unjoined node's request to join.
    Join = 6,
    JoinReply = 7,
    /// A member announces its addresses after it starts.
    Attach = 8,
    AttachReply = 9,
    /// Asks the leader to step down.
    StepDown = 10,
    StepDownReply = 11,
    /// The leader's report on the status of all members.
    MemberStatus = 12,
    /// A chunk of a shard's state.
    Snapshot = 13,
    SnapshotReply = 14,
    /// Asks a member for its build.
    Build = 15,
    BuildReply = 16,
    /// A new leader asks a voter when it last heard from another leader.
    LastHeard = 17,
    LastHeardReply = 18,
    /// A starting member asks how much of the control log it has acknowledged.
    Acknowledged = 19,
    AcknowledgedReply = 20,
    /// A discovery request between machines that share a secret, while one of them belongs to no cluster.
    Discovery = 21,
    DiscoveryReply = 22,
    /// A request from one node's server to another's, such as a forwarded call.
    Server = 34,
    ServerReply = 35,
    /// A [`MessageKind::Server`] request that holds a call, preceded by the call's start limit.
    Attempt = 36,
    /// A [`MessageKind::ServerReply`] to an attempt, preceded by a reading of the owner's clock.
    AttemptReply = 37,
}

impl MessageKind {
    const ALL: [MessageKind; 26] = [
        MessageKind::Raft,
        MessageKind::RaftReply,
        MessageKind::Shard,
        MessageKind::Write,
        MessageKind::WriteReply,
        MessageKind::Join,
        MessageKind::JoinReply,
        MessageKind::Attach,
        MessageKind::AttachReply,
        MessageKind::StepDown,
        MessageKind::StepDownReply,
        MessageKind::MemberStatus,
        MessageKind::Snapshot,
        MessageKind::SnapshotReply,
        MessageKind::Build,
        MessageKind::BuildReply,
        MessageKind::LastHeard,
        MessageKind::LastHeardReply,
        MessageKind::Acknowledged,
        MessageKind::AcknowledgedReply,
        MessageKind::Discovery,
        MessageKind::DiscoveryReply,
        MessageKind::Server,
        MessageKind::ServerReply,
        MessageKind::Attempt,
        MessageKind::AttemptReply,
    ];
}

/// An error in encoding or decoding a peer message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The message is too short, or has the wrong magic number.
    #[error("not a Shardloom peer message")]
    NotPeerMessage,
    /// Written by a newer build.
    #[error("the message has format {found}, but this node supports up to {VERSION}; upgrade this node")]
    NewerVersion {
        /// The message's format version.
        found: u8,
    },
    /// The kind is unknown, or is not the expected one.
    #[error("unexpected message kind {found}; expected {expected:?}")]
    UnexpectedKind {
        /// The kind's number.
        found: u8,
        /// The expected kind, if there was one.
        expected: Option<MessageKind>,
    },
    /// The body cannot be encoded or decoded.
    #[error("cannot decode {kind:?} message: {reason}")]
    Body {
        kind: MessageKind,
        /// The error from postcard.
        reason: String,
    },
}

/// Encodes a message. Fails if postcard cannot encode the body, for example a map of unknown length.
pub fn encode<T: Serialize>(kind: MessageKind, body: &T) -> Result<Bytes, EnvelopeError> {
    encode_after(&[MAGIC[0], MAGIC[1], VERSION, kind as u8], body)
        .map_err(|error| EnvelopeError::Body { kind, reason: error.to_string() })
}

/// The error of encoding a value with postcard into memory.
pub type EncodeError = postcard::SerializerError<Infallible, Infallible>;
/// The error of decoding a value with postcard from memory.
pub type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// Encodes a value after `header`, in a single allocation.
pub fn encode_after<T: Serialize>(header: &[u8], value: &T) -> Result<Bytes, EncodeError> {
    let mut bytes = Vec::with_capacity(header.len() + postcard::serialized_size(value)?);
    bytes.extend_from_slice(header);
    postcard::to_extend(value, &mut bytes)?;
    Ok(bytes.into())
}

/// Returns a message's kind without decoding its body.
pub fn kind(message: &[u8]) -> Result<MessageKind, EnvelopeError> {
    match *message {
        [a, b, version, _, ..] if [a, b] == MAGIC && version > VERSION => {
            Err(EnvelopeError::NewerVersion { found: version })
        }
        [a, b, _, number, ..] if [a, b] == MAGIC => MessageKind::ALL
            .into_iter()
            .find(|kind| *kind as u8 == number)
            .ok_or(EnvelopeError::UnexpectedKind { found: number, expected: None }),
        _ => Err(EnvelopeError::NotPeerMessage),
    }
}

/// Decodes a message of the expected kind.
pub fn decode<T: DeserializeOwned>(expected: MessageKind, message: &[u8]) -> Result<T, EnvelopeError> {
    let actual_kind = kind(message)?;
    if actual_kind != expected {
        return Err(EnvelopeError::UnexpectedKind { found: actual_kind as u8, expected: Some(expected) });
    }
    let body_error = |reason| EnvelopeError::Body { kind: expected, reason };
    match postcard::take_from_bytes(&message[HEADER_BYTES..]) {
        Ok((body, [])) => Ok(body),
        Ok((_, rest)) => Err(body_error(format!("{} trailing bytes", rest.len()))),
        Err(error) => Err(body_error(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envelope_format_is_stable() {
        let bytes = encode(MessageKind::Write, &(7u32, "x")).unwrap();
        assert_eq!(&bytes[..], b"SL\x01\x04\x07\x01x");
        assert_eq!(decode::<(u32, String)>(MessageKind::Write, &bytes), Ok((7, "x".into())));
    }

    #[test]
    fn invalid_messages_report_cause() {
        assert_eq!(kind(b"GET / HTTP/1.1"), Err(EnvelopeError::NotPeerMessage));
        assert_eq!(kind(b"SL"), Err(EnvelopeError::NotPeerMessage));
        assert_eq!(kind(b"SL\x02\x04"), Err(EnvelopeError::NewerVersion { found: 2 }));
        assert_eq!(kind(b"SL\x01\xff"), Err(EnvelopeError::UnexpectedKind { found: 255, expected: None }));
        let wrong_kind_result = decode::<u32>(MessageKind::Raft, b"SL\x01\x04\x00");
        assert_eq!(
            wrong_kind_result,
            Err(EnvelopeError::UnexpectedKind { found: 4, expected: Some(MessageKind::Raft) })
        );
        assert!(matches!(decode::<u32>(MessageKind::Write, b"SL\x01\x04"), Err(EnvelopeError::Body { .. })));
    }
}
