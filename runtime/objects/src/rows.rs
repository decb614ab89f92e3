//! The kinds of rows that a workload stores on a shard. The first byte of a row's key identifies its kind.

use bytes::Bytes;

/// A kind of row. The discriminant is the first byte of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RowKind {
    /// A value of `shardloom:shard/store`.
    Value = 0x00,
    /// A value of `wasi:keyvalue`.
    BucketValue = 0x01,
    /// The stored [reply](crate::replies) for an idempotency key.
    Reply = 0x02,
    /// A reply's position in the eviction order.
    ReplyOrder = 0x03,
    /// The numbers of the oldest and the next stored reply.
    ReplyCount = 0x04,
    /// The retention clock of stored replies.
    ReplyClock = 0x05,
    /// A [timer](crate::timers).
    Timer = 0x06,
    /// A timer's entry in the index by due time.
    TimerDue = 0x07,
    /// Marks a timer that has a dead-lettered run.
    TimerDeadLetter = 0x08,
    /// A received [message](crate::messages) that has not been executed yet.
    MessagePending = 0x09,
    /// A dead-lettered message.
    MessageDeadLetter = 0x0a,
    /// A sent message whose delivery is not confirmed yet.
    MessageSent = 0x0b,
    /// The name of the last message received on a channel.
    MessageMark = 0x0c,
    /// The number of the next message to be received.
    MessageNumber = 0x0d,
    /// A message whose delivery was confirmed during a backup.
    MessageRetained = 0x0e,
    /// A value's [TTL](crate::expiry) or [parts](crate::parts), or an object's [erasure
    /// marker](crate::erasure), [feed](crate::feed), [sockets](crate::sockets) or [staged
    /// restore](crate::staged_restore).
    Auxiliary = 0x0f,
    /// A value of an [object](crate::object).
    ObjectValue = 0x10,
}

impl RowKind {
    /// All kinds, ordered by discriminant.
    pub(crate) const ALL: [RowKind; 17] = [
        RowKind::Value,
        RowKind::BucketValue,
        RowKind::Reply,
        RowKind::ReplyOrder,
        RowKind::ReplyCount,
        RowKind::ReplyClock,
        RowKind::Timer,
        RowKind::TimerDue,
        RowKind::TimerDeadLetter,
        RowKind::MessagePending,
        RowKind::MessageDeadLetter,
        RowKind::MessageSent,
        RowKind::MessageMark,
        RowKind::MessageNumber,
        RowKind::MessageRetained,
        RowKind::Auxiliary,
        RowKind::ObjectValue,
    ];

    /// Returns a row's kind, or `None` if it was introduced by a newer build.
    pub fn from_row(row: &[u8]) -> Option<RowKind> {
        RowKind::ALL.get(usize::from(*row.first()?)).copied()
    }

    /// Whether this is a guest's value. All other rows are internal.
    pub fn is_value(self) -> bool {
        matches!(self, RowKind::Value | RowKind::BucketValue | RowKind::ObjectValue)
    }
}

/// A kind of [`RowKind::Auxiliary`] row. The discriminant is the second byte of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum AuxiliaryKind {
    Ttl = 0,
    TtlIndex = 1,
    Part = 2,
    PartsManifest = 3,
    OrphanMarker = 4,
    ExpiryWatermark = 5,
    ErasureMarker = 6,
    FeedHead = 7,
    FeedEvents = 8,
    Socket = 9,
    StagedRestore = 10,
    HistoryHead = 11,
    HistoryPoint = 12,
}

impl AuxiliaryKind {
    /// All kinds, ordered by discriminant.
    pub(crate) const ALL: [AuxiliaryKind; 13] = [
        AuxiliaryKind::Ttl,
        AuxiliaryKind::TtlIndex,
        AuxiliaryKind::Part,
        AuxiliaryKind::PartsManifest,
        AuxiliaryKind::OrphanMarker,
        AuxiliaryKind::ExpiryWatermark,
        AuxiliaryKind::ErasureMarker,
        AuxiliaryKind::FeedHead,
        AuxiliaryKind::FeedEvents,
        AuxiliaryKind::Socket,
        AuxiliaryKind::StagedRestore,
        AuxiliaryKind::HistoryHead,
        AuxiliaryKind::HistoryPoint,
    ];

    /// Returns a row's kind, or `None` if it is not auxiliary or was introduced by a newer build.
    pub(crate) fn from_row(row: &[u8]) -> Option<AuxiliaryKind> {
        let rest = row.strip_prefix(&[RowKind::Auxiliary as u8])?;
        AuxiliaryKind::ALL.get(usize::from(*rest.first()?)).copied()
    }

    const fn prefix(self) -> [u8; 2] {
        [RowKind::Auxiliary as u8, self as u8]
    }
}

/// The prefix of [expiry watermarks](crate::expiry::ExpiryWatermark).
pub(crate) const EXPIRY_WATERMARK: [u8; 2] = AuxiliaryKind::ExpiryWatermark.prefix();
/// The prefix of [erasure markers](crate::erasure).
pub(crate) const ERASED: [u8; 2] = AuxiliaryKind::ErasureMarker.prefix();
/// The prefix of the heads of [feeds](crate::feed).
pub const HEADS: [u8; 2] = AuxiliaryKind::FeedHead.prefix();
/// The prefix of the event rows of feeds.
pub const EVENTS: [u8; 2] = AuxiliaryKind::FeedEvents.prefix();
/// The prefix of [socket](crate::sockets) rows.
pub const WATCHED: [u8; 2] = AuxiliaryKind::Socket.prefix();
/// The prefix of the rows of [staged restores](crate::staged_restore).
pub const STAGED: [u8; 2] = AuxiliaryKind::StagedRestore.prefix();
/// The exclusive upper bound of those rows.
pub const STAGED_END: [u8; 2] = [STAGED[0], STAGED[1] + 1];

/// The prefix of the coverage row and the heads of [history](crate::history).
pub const HISTORY_HEADS: [u8; 2] = AuxiliaryKind::HistoryHead.prefix();
/// The prefix of restore points and their images.
pub(crate) const HISTORY_POINTS: [u8; 2] = AuxiliaryKind::HistoryPoint.prefix();

/// Returns the key of an object's [erasure marker](crate::erasure).
pub(crate) fn erasure_marker_row(key: &str) -> Bytes {
    [&ERASED, key.as_bytes()].concat().into()
}

/// Returns the smallest key that is greater than `row`.
pub fn next_key(row: &[u8]) -> Bytes {
    [row, &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::batch::{INTERNAL_KEYS, ROW_BYTES_MAX, large_row_bytes};

    use super::*;

    #[test]
    fn only_messages_have_large_rows() {
        use RowKind::{MessageDeadLetter, MessagePending, MessageRetained, MessageSent};

        let value = Bytes::from(vec![0; ROW_BYTES_MAX + 1]);
        let kinds = RowKind::ALL.into_iter().filter(|kind| large_row_bytes(&[*kind as u8], Some(&value)) > 0);
        assert_eq!(Vec::from_iter(kinds), [MessagePending, MessageDeadLetter, MessageSent, MessageRetained]);
    }

    #[test]
    fn first_byte_determines_kind() {
        for kind in RowKind::ALL {
            assert_eq!(RowKind::from_row(&[kind as u8, b'k']), Some(kind));
            assert_eq!(INTERNAL_KEYS.contains(&(kind as u8)), !kind.is_value(), "{kind:?}");
        }
        for kind in AuxiliaryKind::ALL {
            assert_eq!(AuxiliaryKind::from_row(&kind.prefix()), Some(kind));
        }
        assert_eq!([RowKind::from_row(b""), RowKind::from_row(b"\x11")], [None; 2]);
    }
}
