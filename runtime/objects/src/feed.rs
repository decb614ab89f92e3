//! An object's feed on its owner: the events of its recent calls, stored as rows (rules 40 to 42).
//!
//! The first subscriber's query writes the feed's head. Without a head, published events are not stored.
//!
//! A call writes one *staged* row, whose key is only the prefix of the event rows, and whose value is the
//! call's entries. When the call's changes are written, [`update`] converts it to real rows while no query of
//! the object is running. `layout` defines the rows, `retention` trims them, and `backlog` reads them.

mod backlog;
mod layout;
mod retention;
mod shared_frames;
#[cfg(test)]
mod tests;
mod update;

use shardloom_protocol::live::{FeedEntry, FeedEvent, SocketId};
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::{Rule, Rules};

pub use self::backlog::{read_backlog, resume_cursor};
pub use self::layout::{decode_entries, head};
pub use self::retention::{CALLS_RETAINED, RETENTION_MS, SubscriberPresence, has_rows_to_purge};
use self::shared_frames::RECIPIENT_BYTES;
pub use self::update::{FeedChange, FeedContext, FeedError, FeedUpdate, create, update};
use crate::call::check_key;
use crate::key_layout::TIMERS;
use crate::limits::{EVENT_BYTES_MAX, Rejection};
use crate::rows::{EVENTS, HEADS};
use crate::state::Write;
use crate::timers::{DUE, FEED_CLEANUP, TimerName, parse_due_row};
use crate::transaction::Transaction;
pub use crate::transaction::stage_entries;

/// Maximum size of a topic: enough for an address or two IDs.
const TOPIC_BYTES_MAX: usize = 128;
/// The wildcard topic.
pub const ALL_TOPICS: &str = "*";
/// The name of the event that carries the query's reply.
pub const STATE: &str = "state";
/// Event names that browsers use themselves.
const BROWSER_EVENTS: [&str; 2] = ["open", "error"];
/// Bytes that one call may publish beyond `event_bytes`, so that one event can carry that much data.
const TOPIC_ALLOWANCE_BYTES: usize = 256;
/// Bytes beyond `event_bytes` for closing the sockets whose frames did not fit. They suffice for 16,384.
const CLOSE_ALLOWANCE_BYTES: u32 = 1 << 20;

impl Transaction {
    /// Publishes an entry to the key's subscribers once the call commits. Equal frames for different
    /// sockets share one entry.
    pub fn publish(&mut self, key: &str, entry: FeedEntry) -> Result<(), Rejection> {
        check_feed_key(key)?;
        match &entry {
            FeedEntry::Event(event) => check_topic(&event.topic)?,
            FeedEntry::Recheck(topic) if topic != ALL_TOPICS => check_topic(topic)?,
            FeedEntry::Recheck(_)
            | FeedEntry::Closed(_)
            | FeedEntry::Connected(_)
            | FeedEntry::Frame(..)
            | FeedEntry::Close(..) => {}
        }
        let shared = shared_frames::position(&self.entries, &entry);
        let bytes = self.entries_bytes + if shared.is_some() { RECIPIENT_BYTES } else { entry.bytes() };
        let limit = self.limits.event_bytes;
        if bytes > limit as usize + TOPIC_ALLOWANCE_BYTES {
            let message =
                format!("this call's events and frames total {bytes} bytes; event_bytes allows {limit}");
            return Err(Rejection::TooLarge(message));
        }
        self.entries_bytes = bytes;
        match shared.and_then(|(index, socket)| Some((self.entries.get_mut(index)?, socket))) {
            Some((FeedEntry::Frame(recipients, _), socket)) => recipients.add(socket),
            _ => self.entries.push(entry),
        }
        Ok(())
    }

    /// Closes a socket after a frame for it was rejected, because programs ignore the errors of `send`.
    pub(crate) fn close_after_missed_frame(&mut self, socket: SocketId) {
        let bytes_max = (self.limits.event_bytes + CLOSE_ALLOWANCE_BYTES).min(EVENT_BYTES_MAX) as usize;
        if self.entries_bytes + RECIPIENT_BYTES > bytes_max + TOPIC_ALLOWANCE_BYTES {
            self.has_stranded_socket = true;
        } else {
            self.entries_bytes += RECIPIENT_BYTES;
            self.entries.push(shared_frames::missed_frame(socket));
        }
    }

    /// Returns whether a socket has missed a frame and could not be closed. The call must then fail.
    pub fn has_stranded_socket(&self) -> bool {
        self.has_stranded_socket
    }

    /// Validates an ephemeral event for the key's subscribers.
    pub fn check_ephemeral_event(&self, key: &str, event: &FeedEvent) -> Result<(), Rejection> {
        check_feed_key(key)?;
        check_topic(&event.topic)?;
        self.check_ephemeral_bytes(event.data.len())
    }

    pub(crate) fn check_ephemeral_bytes(&self, bytes: usize) -> Result<(), Rejection> {
        let limit = self.limits.event_bytes;
        if bytes > limit as usize {
            let message = format!("the ephemeral event has {bytes} bytes; event_bytes allows {limit}");
            return Err(Rejection::TooLarge(message));
        }
        Ok(())
    }
}

/// Checks that a key can have a feed.
pub fn check_feed_key(key: &str) -> Result<(), Rejection> {
    check_key("the key", key, "feeds").map_err(Rejection::Invalid)
}

fn check_topic(topic: &str) -> Result<(), Rejection> {
    let is_forbidden = |letter: char| letter == ',' || letter.is_whitespace() || letter.is_control();
    let message = match topic.len() {
        _ if topic == STATE || topic == ALL_TOPICS || BROWSER_EVENTS.contains(&topic) => {
            format!("the topic {topic:?} is reserved: choose another name")
        }
        1..=TOPIC_BYTES_MAX if !topic.contains(is_forbidden) => return Ok(()),
        1..=TOPIC_BYTES_MAX => {
            format!("the topic {topic:?} must not contain commas, spaces or control characters")
        }
        bytes => format!("a topic must be 1 to {TOPIC_BYTES_MAX} bytes, got {bytes}"),
    };
    Err(Rejection::Invalid(message))
}

/// Whether a write is the staged feed row.
pub fn is_staged(write: &Write) -> bool {
    write.key[..] == EVENTS
}

/// Removes the staged row from a call's writes, and returns the change that it describes.
pub fn take_staged(writes: &mut Vec<Write>) -> Option<FeedChange> {
    writes.extract_if(.., |write| is_staged(write)).last()?.value.map(FeedChange::Publish)
}

/// Returns the log position that must be committed before entries are sent. `last` is the end of the log,
/// including the entries (rule 41).
pub fn event_gate(rules: impl Rules, last: Position) -> Position {
    if rules.is_enabled(Rule::EventLeavesCommitted) { last } else { Position(0) }
}

/// Returns the log position that must be committed before an ephemeral event is sent. `last` is the end of
/// the log when the call emitted it (rule 42).
pub fn ephemeral_event_gate(rules: impl Rules, last: Position) -> Position {
    if rules.is_enabled(Rule::HintOfCommitted) { last } else { Position(0) }
}

/// Whether a row belongs to a feed. These rows count towards no state limit, and are not backed up.
pub fn is_feed_row(row: &[u8]) -> bool {
    let timer = match row.first() {
        Some(&TIMERS) => TimerName::from_row(row),
        Some(&DUE) => parse_due_row(row).map(|(_, timer)| timer),
        _ => None,
    };
    row.starts_with(&HEADS)
        || row.starts_with(&EVENTS)
        || timer.is_some_and(|timer| timer.name == FEED_CLEANUP)
}
