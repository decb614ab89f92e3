//! Reads the entries that follow a subscriber's cursor (rule 41).

use shardloom_protocol::live::{EventId, FeedBacklog, PublishedEntries};
use shardloom_sharding::protocol::rules::{Rule, Rules};

use super::layout::FeedHead;
use crate::state::{StateError, StateView};

/// A backlog ends with the call that brings it to this size, so that one read stays short.
const BACKLOG_BYTES_MAX: usize = 256 << 10;

/// Reads the entries after a cursor. Batches may be logged concurrently, which is safe because each row names
/// the cursor before it.
pub fn read_backlog(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
    cursor: EventId,
) -> Result<FeedBacklog, StateError> {
    read_up_to(rules, view, key, cursor, BACKLOG_BYTES_MAX)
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
        Some(after) if read_up_to(rules, view, key, after, 1)? != FeedBacklog::Gap => Ok(after),
        _ => Ok(head),
    }
}

fn read_up_to(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
    cursor: EventId,
    bytes_max: usize,
) -> Result<FeedBacklog, StateError> {
    let Some(head) = FeedHead::read(view, key)? else { return Ok(FeedBacklog::Gap) };
    let read_call = |call| head.read_call(view, key, call);
    if cursor == head.last && !head.retention.is_removed {
        return Ok(FeedBacklog::All(Vec::new()));
    }
    if !rules.is_enabled(Rule::EventsFromPlace) {
        let newest = read_call(head.last.call)?.map(|call| PublishedEntries { after: cursor, ..call });
        return Ok(FeedBacklog::All(Vec::from_iter(newest)));
    }
    let is_within = |call: &PublishedEntries| {
        (call.last.call, call.last.word) == (cursor.call, cursor.word) && cursor.number < call.last.number
    };
    let rest =
        read_call(cursor.call)?.filter(is_within).map(|PublishedEntries { last, mut entries, .. }| {
            entries.drain(..=cursor.number as usize);
            PublishedEntries { after: cursor, last, entries }
        });
    let mut position = rest.as_ref().map_or(cursor, |rest| rest.last);
    let mut bytes = rest.as_ref().map_or(0, PublishedEntries::bytes);
    let mut calls = Vec::from_iter(rest);
    while position != head.last && bytes < bytes_max {
        let Some(next) = read_call(position.call.wrapping_add(1))?.filter(|next| next.after == position)
        else {
            break;
        };
        (position, bytes) = (next.last, bytes + next.bytes());
        calls.push(next);
    }
    Ok(match calls.is_empty() {
        true => FeedBacklog::Gap,
        false if position == head.last => FeedBacklog::All(calls),
        false => FeedBacklog::Some(calls),
    })
}
