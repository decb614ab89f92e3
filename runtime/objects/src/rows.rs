//! Every kind of row that a workload keeps on a shard. The first byte of a row's key says which it is.

use bytes::Bytes;

/// A kind of row, and the byte that its keys begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A value of `shardloom:shard/store`.
    Value = 0x00,
    /// A value of `wasi:keyvalue`.
    BucketValue = 0x01,
    /// A [reply](crate::replies) that is kept for an idempotency key.
    Reply = 0x02,
    /// Its place among the others.
    ReplyOrder = 0x03,
    /// The numbers of the oldest kept reply and of the next.
    ReplyCount = 0x04,
    /// The clock by which they age.
    ReplyClock = 0x05,
    /// A [timer](crate::timers).
    Timer = 0x06,
    /// Its place in the order of dates.
    TimerDue = 0x07,
    /// Says that a run of it was given up.
    TimerGivenUp = 0x08,
    /// A [message](crate::messages) that has arrived.
    MessageWaiting = 0x09,
    /// One that was given up.
    MessageGivenUp = 0x0a,
    /// One that was sent, until its arrival is confirmed.
    MessageSent = 0x0b,
    /// The last one that has arrived on a channel.
    MessageMark = 0x0c,
    /// The number of the next one that arrives.
    MessageNumber = 0x0d,
    /// One whose arrival is confirmed while a backup is made.
    MessageRetained = 0x0e,
    /// When a value [expires](crate::expiry), or its [parts](crate::parts); that an object is [erased](crate::erasure);
    /// its [feed](crate::feed) and its [sockets](crate::sockets).
    BesideValue = 0x0f,
    /// A value of an [object](crate::object).
    ObjectValue = 0x10,
}

impl Kind {
    /// All of them, in the order of their bytes.
    const ALL: [Kind; 17] = [
        Kind::Value,
        Kind::BucketValue,
        Kind::Reply,
        Kind::ReplyOrder,
        Kind::ReplyCount,
        Kind::ReplyClock,
        Kind::Timer,
        Kind::TimerDue,
        Kind::TimerGivenUp,
        Kind::MessageWaiting,
        Kind::MessageGivenUp,
        Kind::MessageSent,
        Kind::MessageMark,
        Kind::MessageNumber,
        Kind::MessageRetained,
        Kind::BesideValue,
        Kind::ObjectValue,
    ];

    /// The kind of a row; none for one of a newer build.
    pub fn of(row: &[u8]) -> Option<Kind> {
        Kind::ALL.get(usize::from(*row.first()?)).copied()
    }

    /// Whether it is a guest's value. All other rows are the host's.
    pub fn is_value(self) -> bool {
        matches!(self, Kind::Value | Kind::BucketValue | Kind::ObjectValue)
    }

    /// The lowest level of formats whose builds keep such rows right.
    pub fn level(self) -> u32 {
        match self {
            Kind::Value
            | Kind::BucketValue
            | Kind::Reply
            | Kind::ReplyOrder
            | Kind::ReplyCount
            | Kind::ReplyClock => 1,
            Kind::ObjectValue => 5,
            Kind::Timer | Kind::TimerDue | Kind::TimerGivenUp => 6,
            Kind::MessageWaiting
            | Kind::MessageGivenUp
            | Kind::MessageSent
            | Kind::MessageMark
            | Kind::MessageNumber
            | Kind::MessageRetained
            | Kind::BesideValue => 7,
        }
    }
}

/// Begins the rows that say what has [expired](crate::expiry::Gone).
pub(crate) const GONE: [u8; 2] = [Kind::BesideValue as u8, 5];
/// The lowest level of formats whose builds know them.
pub const GONE_SINCE: u32 = 9;
/// Begins the rows that say which objects are [erased](crate::erasure).
pub(crate) const ERASED: [u8; 2] = [Kind::BesideValue as u8, 6];
/// The lowest level of formats whose builds know them.
pub const ERASED_SINCE: u32 = 9;
/// Begins the heads of [feeds](crate::feed).
pub const HEADS: [u8; 2] = [Kind::BesideValue as u8, 7];
/// Begins the rows with their events.
pub const EVENTS: [u8; 2] = [Kind::BesideValue as u8, 8];
/// Begins the rows of [sockets](crate::sockets).
pub const WATCHED: [u8; 2] = [Kind::BesideValue as u8, 9];
/// The lowest level of formats whose builds know these three, and questions.
pub const LIVE_SINCE: u32 = 9;

/// The lowest level of formats whose builds keep a row right; none for one of a newer build.
pub fn level(row: &[u8]) -> Option<u32> {
    match row.first_chunk() {
        Some(&GONE) => Some(GONE_SINCE),
        Some(&ERASED) => Some(ERASED_SINCE),
        Some(&(HEADS | EVENTS | WATCHED)) => Some(LIVE_SINCE),
        _ => Kind::of(row).map(Kind::level),
    }
}

/// The first key after this one.
pub fn after(row: &[u8]) -> Bytes {
    [row, &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::batch::OWN_KEYS;

    use super::*;

    #[test]
    fn a_row_is_known_by_its_first_byte_and_the_log_knows_which_are_the_hosts() {
        for kind in Kind::ALL {
            assert_eq!(Kind::of(&[kind as u8, b'k']), Some(kind));
            assert_eq!(OWN_KEYS.contains(&(kind as u8)), !kind.is_value(), "{kind:?}");
        }
        assert_eq!([Kind::of(b""), Kind::of(b"\x11")], [None; 2]);
    }
}
