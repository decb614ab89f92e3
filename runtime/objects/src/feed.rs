//! An object's feed on its owner: the events of its most recent calls, stored as rows (rules 40 to 42).
//!
//! ```text
//! 0x0f, 0x07, the key                       the head: the id of the newest entry
//! 0x0f, 0x08, the key, 0x00, one byte       the entries of a call, by its number modulo 64
//! ```
//!
//! The first subscriber's query writes the head. Without a head, published events are not stored. An internal
//! timer ([`FEED_CLEANUP`]) removes the feed once it has no subscribers.
//!
//! A call writes one *staged* row, whose key is only the two prefix bytes of the second kind. Its value is
//! the call's entries, or absent to remove the feed. When the call's changes are written, [`resolve_staged`]
//! converts it to real rows while no query of the object is running.

use bytes::Bytes;
use shardloom_protocol::live::{
    EventId, FeedBacklog, FeedEntry, FeedEvent, FeedNotification, PublishedEntries,
};
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::call::check_key;
use crate::key_layout::TIMERS;
use crate::limits::Rejection;
use crate::messages::{decode, encode};
use crate::rows::{EVENTS, HEADS};
use crate::state::{StateError, StateView, Write};
use crate::timers::{DUE, FEED_CLEANUP, Timer, TimerName, parse_due_row};
use crate::transaction::Transaction;
pub use crate::transaction::stage_entries;

/// Maximum size of one call's entries, and of an ephemeral event. The entries are one database row, which is
/// limited to 60 KiB.
pub const BYTES_MAX: usize = 48 << 10;
/// The number of calls whose entries are retained: enough for a busy chat room while a client reconnects to
/// another node.
pub const CALLS_RETAINED: u64 = 64;
/// Maximum size of a topic: enough for an address or two IDs.
const TOPIC_BYTES_MAX: usize = 128;
/// The wildcard topic.
pub const ALL_TOPICS: &str = "*";
/// The name of the event that carries the query's reply.
pub const STATE: &str = "state";
/// Event names that browsers use themselves.
const BROWSER_EVENTS: [&str; 2] = ["open", "error"];
/// Interval between checks for subscribers. Two consecutive checks that find none remove the feed.
const IDLE_CHECK_INTERVAL_MS: u64 = 600_000;
/// The timer's method after a check that found no subscribers.
const IDLE_METHOD: &str = "unfollowed";
/// Maximum bytes of entries to read after a cursor at once.
const BACKLOG_BYTES_MAX: usize = 256 << 10;

impl Transaction {
    /// Publishes an entry to the key's subscribers once the call commits.
    pub fn publish(&mut self, key: &str, entry: FeedEntry) -> Result<(), Rejection> {
        check_feed_key(key)?;
        match &entry {
            FeedEntry::Event(event) => check_topic(&event.topic)?,
            FeedEntry::Recheck(topic) if topic != ALL_TOPICS => check_topic(topic)?,
            FeedEntry::Recheck(_) | FeedEntry::Closed(_) => {}
        }
        let bytes = self.entries_bytes + entry.bytes();
        if bytes > BYTES_MAX {
            let message = format!("this call's events total {bytes} bytes; the limit is {BYTES_MAX}");
            return Err(Rejection::TooLarge(message));
        }
        self.entries_bytes = bytes;
        self.entries.push(entry);
        Ok(())
    }
}

/// Validates an ephemeral event.
pub fn check_ephemeral_event(event: &FeedEvent) -> Result<(), Rejection> {
    check_topic(&event.topic)?;
    match event.bytes() {
        0..=BYTES_MAX => Ok(()),
        bytes => Err(Rejection::TooLarge(format!(
            "the ephemeral event is {bytes} bytes; the limit is {BYTES_MAX}"
        ))),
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

/// Returns the staged row that removes the feed, so that its subscribers get the state again.
pub fn staged_feed_removal() -> Write {
    Write { key: Bytes::from_static(&EVENTS), value: None }
}

/// Whether a write is the staged feed row.
pub fn is_staged(write: &Write) -> bool {
    write.key[..] == EVENTS
}

/// Decodes the entries of a staged row.
pub fn decode_entries(staged_bytes: &[u8]) -> Result<Vec<FeedEntry>, StateError> {
    postcard::from_bytes(staged_bytes)
        .map_err(|error| StateError::new(format!("cannot decode events: {error}")))
}

/// Returns the ID of the newest entry, or `None` if the object has no feed.
pub fn head(view: &dyn StateView, key: &str) -> Result<Option<EventId>, StateError> {
    view.get(&head_row(key))?.map(|row| decode(&row)).transpose()
}

/// Returns the initial cursor of a new feed, and the writes that create it. `nonce` must be random.
pub fn create(
    rules: impl Rules,
    key: &str,
    nonce: u32,
    now: u64,
) -> Result<(EventId, Vec<Write>), StateError> {
    let head = EventId { call: 0, number: 0, word: effective_nonce(rules, nonce) };
    let timer_write = cleanup_timer(key).write(Some(&Timer::internal(now + IDLE_CHECK_INTERVAL_MS)))?;
    Ok((head, vec![Write { key: head_row(key), value: Some(encode(&head)?.into()) }, timer_write]))
}

/// Converts a staged row to real rows, and to the notification to send once they commit. `nonce` must be
/// random.
pub fn resolve_staged(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
    staged_write: Write,
    nonce: u32,
) -> Result<(Vec<Write>, Option<FeedNotification>), StateError> {
    debug_assert!(is_staged(&staged_write), "the write is not a staged feed row");
    let head = head(view, key)?;
    let Some(entries) = staged_write.value else {
        let calls = 1..=head.map_or(0, |head| head.call.min(CALLS_RETAINED));
        let rows = calls.map(|call| call_row(key, call)).chain(head.map(|_| head_row(key)));
        let timer_write = view.get(&cleanup_timer(key).row())?.map(|_| cleanup_timer(key).row());
        return Ok((
            rows.chain(timer_write).map(|key| Write { key, value: None }).collect(),
            head.map(|_| FeedNotification::Removed),
        ));
    };
    let entries = decode_entries(&entries)?;
    let Some((after, number)) = head.zip((entries.len() as u32).checked_sub(1)) else {
        return Ok((Vec::new(), None));
    };
    let last = EventId { call: after.call + 1, number, word: effective_nonce(rules, nonce) };
    let published_entries = PublishedEntries { after, last, entries };
    let writes = vec![
        Write { key: head_row(key), value: Some(encode(&last)?.into()) },
        Write { key: call_row(key, last.call), value: Some(encode(&published_entries)?.into()) },
    ];
    Ok((writes, Some(FeedNotification::Published(published_entries))))
}

/// Reads the entries after a cursor. Batches may be logged concurrently, which is safe because each row names
/// the cursor before it.
pub fn read_backlog(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
    cursor: EventId,
) -> Result<FeedBacklog, StateError> {
    let Some(head) = head(view, key)? else { return Ok(FeedBacklog::Gap) };
    let read_entries =
        |call| view.get(&call_row(key, call))?.map(|row| decode::<PublishedEntries>(&row)).transpose();
    if cursor == head {
        return Ok(FeedBacklog::All(Vec::new()));
    }
    if !rules.is_enabled(Rule::EventsFromPlace) {
        return Ok(FeedBacklog::All(Vec::from_iter(
            read_entries(head.call)?.map(|call| PublishedEntries { after: cursor, ..call }),
        )));
    }
    let is_within = |call: &PublishedEntries| {
        (call.last.call, call.last.word) == (cursor.call, cursor.word) && cursor.number < call.last.number
    };
    let rest =
        read_entries(cursor.call)?.filter(is_within).map(|PublishedEntries { last, mut entries, .. }| {
            entries.drain(..=cursor.number as usize);
            PublishedEntries { after: cursor, last, entries }
        });
    let mut position = rest.as_ref().map_or(cursor, |rest| rest.last);
    let (mut calls, mut bytes) = (Vec::from_iter(rest), 0);
    while position != head && bytes < BACKLOG_BYTES_MAX {
        let Some(next) = read_entries(position.call.wrapping_add(1))?.filter(|next| next.after == position)
        else {
            break;
        };
        (position, bytes) = (next.last, bytes + next.bytes());
        calls.push(next);
    }
    debug_assert!(
        calls.first().is_none_or(|first| first.after == cursor)
            && calls.windows(2).all(|pair| pair[0].last == pair[1].after),
        "a backlog must continue from the cursor without gaps"
    );
    Ok(match calls.is_empty() {
        true => FeedBacklog::Gap,
        false if position == head => FeedBacklog::All(calls),
        false => FeedBacklog::Some(calls),
    })
}

/// Returns the cursor at which a subscriber resumes after its query saw `head`: `after` if the feed still
/// covers it, otherwise `head`.
pub fn resume_cursor(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
    head: EventId,
    after: Option<EventId>,
) -> Result<EventId, StateError> {
    match after {
        Some(after) if read_backlog(rules, view, key, after)? != FeedBacklog::Gap => Ok(after),
        _ => Ok(head),
    }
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

/// Whether an object has subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriberPresence {
    Some,
    /// None that the owner knows of.
    None,
}

/// Returns the write to make when a feed's cleanup timer fires.
pub fn handle_cleanup_timer(
    key: &str,
    timer: &Timer,
    subscribers: SubscriberPresence,
    now: u64,
) -> Result<Write, StateError> {
    let method = match subscribers {
        SubscriberPresence::Some => "",
        SubscriberPresence::None if timer.method == IDLE_METHOD => return Ok(staged_feed_removal()),
        SubscriberPresence::None => IDLE_METHOD,
    };
    let mut next = Timer::internal(now + IDLE_CHECK_INTERVAL_MS);
    next.method.push_str(method);
    cleanup_timer(key).write(Some(&next))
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

fn effective_nonce(rules: impl Rules, nonce: u32) -> u32 {
    if rules.is_enabled(Rule::EventIdByChance) { nonce } else { 0 }
}

fn cleanup_timer(key: &str) -> TimerName<'_> {
    TimerName { key, name: FEED_CLEANUP }
}

fn head_row(key: &str) -> Bytes {
    [&HEADS, key.as_bytes()].concat().into()
}

fn call_row(key: &str, call: u64) -> Bytes {
    [&EVENTS, key.as_bytes(), &[0, (call % CALLS_RETAINED) as u8]].concat().into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::limits::WriteLimits;
    use crate::memory::MemoryState;
    use crate::timers::with_timer_index;

    fn event(topic: &str, data: &str) -> FeedEntry {
        FeedEntry::Event(FeedEvent { topic: topic.into(), data: data.into() })
    }

    fn write(rows: &mut MemoryState, staged_write: Write) -> Option<FeedNotification> {
        let (writes, notification) = resolve_staged(AllRules, rows, "b7", staged_write, 7).unwrap();
        rows.apply(with_timer_index(rows, writes).unwrap());
        notification
    }

    fn new_feed() -> (MemoryState, EventId) {
        let (mut rows, (first, writes)) = (MemoryState::default(), create(AllRules, "b7", 5, 0).unwrap());
        rows.apply(with_timer_index(&rows, writes).unwrap());
        (rows, first)
    }

    #[test]
    fn events_are_dropped_without_subscribers() {
        let mut rows = MemoryState::default();
        assert_eq!((write(&mut rows, stage_entries(&[event("a", "1")])), rows.0.len()), (None, 0));
    }

    #[test]
    fn resumes_mid_call_until_overwritten() {
        let (mut rows, first) = new_feed();
        write(&mut rows, stage_entries(&[event("a", "1"), event("a", "2")]));
        let (mid_call_id, last) =
            (EventId { call: 1, number: 0, word: 7 }, EventId { call: 1, number: 1, word: 7 });
        let rest = PublishedEntries { after: mid_call_id, last, entries: vec![event("a", "2")] };
        assert_eq!(read_backlog(AllRules, &rows, "b7", mid_call_id), Ok(FeedBacklog::All(vec![rest])));
        for wrong in [
            EventId { word: 8, ..mid_call_id },
            EventId { number: 2, ..mid_call_id },
            EventId { call: u64::MAX, ..last },
        ] {
            assert_eq!(read_backlog(AllRules, &rows, "b7", wrong), Ok(FeedBacklog::Gap), "{wrong}");
        }
        for _ in 0..CALLS_RETAINED {
            write(&mut rows, stage_entries(&[event("a", "3")]));
        }
        let is_retained = |cursor| read_backlog(AllRules, &rows, "b7", cursor) != Ok(FeedBacklog::Gap);
        assert_eq!([first, mid_call_id, last].map(is_retained), [false, false, true]);
    }

    #[test]
    fn second_idle_check_removes_feed() {
        for calls in [0, 3, 200] {
            let (mut rows, _) = new_feed();
            (0..calls).for_each(|_| drop(write(&mut rows, stage_entries(&[event("a", "1")]))));
            assert!(rows.0.keys().all(|row| is_feed_row(row)));
            for subscribers in [
                SubscriberPresence::None,
                SubscriberPresence::Some,
                SubscriberPresence::None,
                SubscriberPresence::None,
            ] {
                let timer = cleanup_timer("b7").read(&rows).unwrap().expect("the feed exists");
                match handle_cleanup_timer("b7", &timer, subscribers, 0).unwrap() {
                    removal if is_staged(&removal) => {
                        assert_eq!(write(&mut rows, removal), Some(FeedNotification::Removed))
                    }
                    timer_write => rows.apply(with_timer_index(&rows, vec![timer_write]).unwrap()),
                }
            }
            assert_eq!(rows.0.len(), 0);
        }
    }

    #[test]
    fn events_fit_row_and_bypass_quota() {
        let limits = WriteLimits { state_bytes: 0, ..WriteLimits::default() };
        let mut call = Transaction::new(Arc::new(MemoryState::default()), limits);
        for topic in ["", "state", "error", "*", "a b", "a,b", "a\nid: 1", &"a".repeat(129)] {
            assert!(matches!(call.publish("b7", event(topic, "")), Err(Rejection::Invalid(_))), "{topic:?}");
        }
        while call.publish("b7", event("a", "")).is_ok() {}
        let (mut rows, _) = new_feed();
        write(&mut rows, call.into_writes().remove(0)).expect("the feed exists");
        assert!(rows.0.values().all(|row| row.len() < 60 << 10));
    }
}
