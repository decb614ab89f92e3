//! Feed notifications, as a test observes them for all objects and topics.

use super::pipe::text;

/// A notification that was sent to an object's subscribers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Told {
    /// The key of the object.
    pub key: String,
    /// The kind of notification.
    pub kind: ToldKind,
    /// The notification's topic.
    pub topic: String,
    /// The payload, which is empty for a recheck.
    pub data: String,
}

/// The kind of a feed notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ToldKind {
    /// Sent by [`Feed::publish`](crate::Feed::publish).
    Event,
    /// Sent by [`Feed::hint`](crate::Feed::hint).
    Hint,
    /// Sent by [`Feed::recheck`](crate::Feed::recheck).
    Recheck,
}

impl Told {
    /// Creates an event, for use in assertions.
    pub fn event(key: &str, topic: &str, data: &str) -> Told {
        Told { key: key.to_owned(), kind: ToldKind::Event, topic: topic.to_owned(), data: data.to_owned() }
    }

    /// Creates an ephemeral event, for use in assertions.
    pub fn hint(key: &str, topic: &str, data: &str) -> Told {
        Told { kind: ToldKind::Hint, ..Told::event(key, topic, data) }
    }

    /// Creates a recheck, for use in assertions.
    pub fn recheck(key: &str, topic: &str) -> Told {
        Told { kind: ToldKind::Recheck, ..Told::event(key, topic, "") }
    }

    /// Parses one row of four values from the response to the "told" command.
    pub(super) fn from_row(row: &[Option<Vec<u8>>]) -> Told {
        let kind = match &*text(&row[1]) {
            "event" => ToldKind::Event,
            "hint" => ToldKind::Hint,
            "recheck" => ToldKind::Recheck,
            other => panic!("the test host returned an unknown event kind: {other:?}"),
        };
        Told { key: text(&row[0]), kind, topic: text(&row[2]), data: text(&row[3]) }
    }
}
