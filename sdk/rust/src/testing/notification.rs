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
    /// The payload of a text event. It is empty for the other kinds.
    pub data: String,
    /// The payload of a binary event. It is empty for the other kinds.
    pub bytes: Vec<u8>,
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
    /// Sent by [`Feed::publish_binary`](crate::Feed::publish_binary).
    BinaryEvent,
    /// Sent by [`Feed::hint_binary`](crate::Feed::hint_binary).
    BinaryHint,
}

impl Told {
    /// Creates an event, for use in assertions.
    pub fn event(key: &str, topic: &str, data: &str) -> Told {
        let (key, topic, data) = (key.to_owned(), topic.to_owned(), data.to_owned());
        Told { key, kind: ToldKind::Event, topic, data, bytes: Vec::new() }
    }

    /// Creates a binary event, for use in assertions.
    pub fn binary_event(key: &str, topic: &str, bytes: &[u8]) -> Told {
        Told { kind: ToldKind::BinaryEvent, bytes: bytes.to_vec(), ..Told::event(key, topic, "") }
    }

    /// Creates a binary ephemeral event, for use in assertions.
    pub fn binary_hint(key: &str, topic: &str, bytes: &[u8]) -> Told {
        Told { kind: ToldKind::BinaryHint, ..Told::binary_event(key, topic, bytes) }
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
        let (key, topic, bytes) = (text(&row[0]), text(&row[2]), row[3].as_deref().unwrap_or_default());
        match &*text(&row[1]) {
            "event" => Told::event(&key, &topic, &text(&row[3])),
            "hint" => Told::hint(&key, &topic, &text(&row[3])),
            "binary-event" => Told::binary_event(&key, &topic, bytes),
            "binary-hint" => Told::binary_hint(&key, &topic, bytes),
            "recheck" => Told::recheck(&key, &topic),
            other => panic!("the test host returned an unknown event kind: {other:?}"),
        }
    }
}
