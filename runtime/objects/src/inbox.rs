//! The receiving side of messages. They are stored as rows, and each key executes its messages one at a time.
//!
//! A key with pending messages has an internal timer ([`MESSAGES`]). It fires for the oldest message, and
//! carries the backoff if that must be retried. A failing message therefore blocks later messages for its
//! key, but no other key (rule 36). The caller must hold the lock on shared rows when it applies the writes
//! returned here.

use std::collections::BTreeSet;

use bytes::Bytes;
use shardloom_protocol::batch::{LARGE_ROW_BYTES_MAX, ROW_BYTES_MAX};
use shardloom_protocol::messages::{Delivery, MessageAction, MessageCommand};
use shardloom_sharding::ids::Position;
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::{AllRules, Rule, Rules};
use shardloom_sharding::timers::RunOutcome;

use crate::messages::{
    Channel, DEAD_LETTER, InboxMessage, NEXT, PENDING, SentMessage, decode, encode, inbox_prefix,
    parse_inbox_row, row,
};
use crate::rows::next_key;
use crate::state::{StateError, StateView, Write};
use crate::timers::{MESSAGES, Timer, TimerName};
use crate::trace::TraceParent;

/// How long a key's timer retains its due time while its messages run. Each new due time adds three rows to
/// the log, but an old one keeps the key ahead of all others.
const DUE_TIME_REUSE_MS: u64 = 1_000;

/// A destination key and its message.
pub type IncomingMessage = (String, InboxMessage);

/// A set of writes, and their effect on the number of pending messages.
#[derive(Debug, Default)]
pub struct InboxUpdate {
    pub writes: Vec<Write>,
    /// The change in the number of pending messages.
    pub pending_delta: isize,
}

/// Returns the destination keys of a delivery. The delivery is accepted only if all of them belong to the
/// shard. The sender may have used a different shard function, and resends the messages whose shard changed.
pub fn destination_keys(delivery: &Delivery) -> Result<BTreeSet<String>, StateError> {
    delivery
        .messages
        .iter()
        .map(|(_, sent_message)| decode(sent_message).map(|sent_message: SentMessage| sent_message.to))
        .collect()
}

/// Returns the messages of a delivery that have not arrived before (rule 35), and the write that advances the
/// delivery mark. Messages for which `is_wanted` returns false are dropped.
pub fn accept_delivery(
    rules: impl Rules,
    view: &dyn StateView,
    delivery: &Delivery,
    is_wanted: impl Fn(&SentMessage) -> bool,
) -> Result<(Vec<IncomingMessage>, Option<Write>), StateError> {
    let channel = Channel { workload: &delivery.from, shard: delivery.from_shard, origin: delivery.origin };
    let mark = view.get(&channel.mark())?.as_deref().and_then(MessageName::from_bytes);
    let (mut new_messages, mut last) = (Vec::new(), None);
    for (name, message) in delivery.messages.iter().filter(|(name, _)| name.is_new(rules, mark)) {
        last = Some(name);
        let Some(sent_message) = Some(decode(message)?).filter(&is_wanted) else { continue };
        let (key, mut received) = to_incoming(&delivery.from, sent_message);
        received.headers.extend(TraceParent::split_row(message).1.into_iter().flat_map(TraceParent::headers));
        new_messages.push((key, received));
    }
    debug_assert!(
        !rules.is_enabled(Rule::MessageArrivesOnce) || last.is_none_or(|name| Some(*name) > mark),
        "the delivery mark must only advance"
    );
    let mark = last.map(|name| Write { key: channel.mark(), value: Some(name.to_bytes().to_vec().into()) });
    Ok((new_messages, mark))
}

/// Returns the log position that the receiver must commit before it confirms a delivery. `last` is the end of
/// the log, including the delivery's writes. A duplicate delivery also waits, because the original could
/// still be lost (rule 35).
pub fn confirmation_gate(rules: impl Rules, last: Position) -> Position {
    if rules.is_enabled(Rule::MessageConfirmedCommitted) { last } else { Position(0) }
}

/// Converts a message sent by `workload` to its inbox form.
pub fn to_incoming(
    workload: &str,
    SentMessage { from, to, method, body, .. }: SentMessage,
) -> IncomingMessage {
    let from = Some((workload.to_owned(), from));
    (to, InboxMessage { from, method, headers: Vec::new(), body, ticket: None, trouble: None })
}

/// Appends messages to their keys' inboxes.
pub fn enqueue(
    view: &dyn StateView,
    incoming: Vec<IncomingMessage>,
    now: u64,
) -> Result<InboxUpdate, StateError> {
    if incoming.is_empty() {
        return Ok(InboxUpdate::default());
    }
    let pending_delta = incoming.len() as isize;
    let mut number = next_number(view)?;
    let (mut writes, mut keys) = (Vec::with_capacity(incoming.len() + 2), BTreeSet::new());
    for (key, message) in incoming {
        writes.push(Write { key: row(PENDING, &key, number), value: Some(encode(&message)?.into()) });
        number += 1;
        keys.insert(key);
    }
    writes.push(Write { key: Bytes::from_static(&NEXT), value: Some(number.to_be_bytes().to_vec().into()) });
    for key in keys {
        // Leave an existing timer unchanged, because the oldest message may be waiting for a retry.
        if view.get(&inbox_timer(&key).row())?.is_none() {
            writes.push(inbox_timer(&key).write(Some(&Timer::internal(now)))?);
        }
    }
    Ok(InboxUpdate { writes, pending_delta })
}

/// Returns the number that the next message will get.
pub(crate) fn next_number(view: &dyn StateView) -> Result<u64, StateError> {
    Ok(view.get(&NEXT)?.and_then(|row| row[..].try_into().ok()).map_or(0, u64::from_be_bytes))
}

/// Resets a key's timer after its oldest messages were removed, which discards their retry state.
pub(crate) fn reset_timer(view: &dyn StateView, key: &str, now: u64) -> Result<Write, StateError> {
    inbox_timer(key).write(first_row(AllRules, view, key)?.map(|_| Timer::internal(now)).as_ref())
}

/// Returns a key's oldest pending message and its number.
pub fn next(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
) -> Result<Option<(u64, InboxMessage)>, StateError> {
    first_row(rules, view, key)?.map(|(number, message)| Ok((number, decode(&message)?))).transpose()
}

/// Handles a key whose timer fired without a valid [`next`] message. The message was either removed or is
/// unreadable. An unreadable message is dead-lettered unchanged, so that later ones can run.
pub fn skip_unreadable(view: &dyn StateView, key: &str, now: u64) -> Result<InboxUpdate, StateError> {
    let first = first_row(AllRules, view, key)?;
    let Some((number, message)) = first.filter(|(_, message)| decode::<InboxMessage>(message).is_err())
    else {
        return Ok(InboxUpdate {
            writes: advance_timer(view, key, None, now)?.into_iter().collect(),
            pending_delta: 0,
        });
    };
    let move_writes = [(PENDING, None), (DEAD_LETTER, Some(message))];
    let move_writes = move_writes.map(|(kind, value)| Write { key: row(kind, key, number), value });
    Ok(InboxUpdate {
        writes: move_writes.into_iter().chain(advance_timer(view, key, Some(number), now)?).collect(),
        pending_delta: -1,
    })
}

/// Records the outcome of an attempt. The message is removed, dead-lettered, or retried before all others for
/// its key. `last_error` is the reason for a failure.
pub fn record_attempt(
    view: &dyn StateView,
    key: &str,
    number: u64,
    message: &InboxMessage,
    run: RunOutcome,
    last_error: Option<String>,
    now: u64,
) -> Result<InboxUpdate, StateError> {
    let write_with_error = |kind| -> Result<Write, StateError> {
        let with_error = encode(&InboxMessage { trouble: last_error.clone(), ..message.clone() })?;
        // A message that fills its row is stored without the error. An ordinary row stays one, because the
        // cluster may not support large rows yet.
        let stored = encode(message)?;
        let bytes_max = if stored.len() <= ROW_BYTES_MAX { ROW_BYTES_MAX } else { LARGE_ROW_BYTES_MAX };
        let message = if with_error.len() <= bytes_max { with_error } else { stored };
        Ok(Write { key: row(kind, key, number), value: Some(message.into()) })
    };
    let timer = inbox_timer(key).read(view)?.and_then(|timer| timer.after_run(run, last_error.clone(), now));
    if let Some(retry) = timer.filter(|timer| timer.schedule.due.is_some()) {
        return Ok(InboxUpdate {
            writes: vec![inbox_timer(key).write(Some(&retry))?, write_with_error(PENDING)?],
            pending_delta: 0,
        });
    }
    let mut writes = vec![Write { key: row(PENDING, key, number), value: None }];
    if run != RunOutcome::Done {
        writes.push(write_with_error(DEAD_LETTER)?);
    }
    writes.extend(advance_timer(view, key, Some(number), now)?);
    Ok(InboxUpdate { writes, pending_delta: -1 })
}

/// Applies an operator's action to a message, if it exists. Retrying a pending message preserves its
/// position, and runs the key's oldest message immediately.
pub fn apply_manual_action(
    view: &dyn StateView,
    key: &str,
    command: MessageCommand,
    now: u64,
) -> Result<InboxUpdate, StateError> {
    let removal = |kind| Write { key: row(kind, key, command.number), value: None };
    if let Some(message) = view.get(&removal(DEAD_LETTER).key)? {
        let mut update = match command.act {
            MessageAction::RunAgain => enqueue(
                view,
                vec![(key.to_owned(), InboxMessage { trouble: None, ..decode(&message)? })],
                now,
            )?,
            MessageAction::Drop => InboxUpdate::default(),
        };
        update.writes.push(removal(DEAD_LETTER));
        return Ok(update);
    }
    if view.get(&removal(PENDING).key)?.is_none() {
        return Ok(InboxUpdate::default());
    }
    if command.act == MessageAction::RunAgain {
        return Ok(InboxUpdate {
            writes: vec![inbox_timer(key).write(Some(&Timer::internal(now)))?],
            pending_delta: 0,
        });
    }
    let mut writes = vec![removal(PENDING)];
    if first_row(AllRules, view, key)?.is_some_and(|(oldest, _)| oldest == command.number) {
        writes.extend(advance_timer(view, key, Some(command.number), now)?);
    }
    Ok(InboxUpdate { writes, pending_delta: -1 })
}

/// Updates a key's timer after the message `finished_number` left the queue. The timer is removed with the
/// last message.
fn advance_timer(
    view: &dyn StateView,
    key: &str,
    finished_number: Option<u64>,
    now: u64,
) -> Result<Option<Write>, StateError> {
    let start = finished_number
        .map_or_else(|| inbox_prefix(PENDING, key), |number| next_key(&row(PENDING, key, number)));
    if view.scan(&start, Some(&inbox_end(key)), 1, 0)?.is_empty() {
        return inbox_timer(key).write(None).map(Some);
    }
    let is_recent = |due| (now.saturating_sub(DUE_TIME_REUSE_MS)..=now).contains(&due);
    match inbox_timer(key).read(view)? {
        Some(timer) if timer.schedule.tries == 0 && timer.schedule.due.is_some_and(is_recent) => Ok(None),
        _ => inbox_timer(key).write(Some(&Timer::internal(now))).map(Some),
    }
}

fn first_row(rules: impl Rules, view: &dyn StateView, key: &str) -> Result<Option<(u64, Bytes)>, StateError> {
    let scan_rows = if rules.is_enabled(Rule::MessagesInOrder) { 1 } else { 2 };
    let entry = view.scan(&inbox_prefix(PENDING, key), Some(&inbox_end(key)), scan_rows, usize::MAX)?.pop();
    Ok(entry.and_then(|(row, message)| Some((parse_inbox_row(&row)?.1, message))))
}

fn inbox_timer(key: &str) -> TimerName<'_> {
    TimerName { key, name: MESSAGES }
}

fn inbox_end(key: &str) -> Vec<u8> {
    [&[PENDING], key.as_bytes(), &[1]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryState;

    /// Returns three messages for one key, the first of which failed at time 0.
    fn blocked_inbox() -> MemoryState {
        let (from, headers, body) = (None, Vec::new(), Bytes::new());
        let message = InboxMessage { from, method: "m".into(), headers, body, ticket: None, trouble: None };
        let mut rows = MemoryState::default();
        rows.apply(enqueue(&rows, vec![("k".to_owned(), message.clone()); 3], 0).unwrap().writes);
        rows.apply(
            record_attempt(&rows, "k", 0, &message, RunOutcome::Failed, Some("trapped".into()), 0)
                .unwrap()
                .writes,
        );
        rows
    }

    /// Applies an action, and returns the next message's number and whether it runs immediately.
    fn after_action(number: u64, action: MessageAction) -> (u64, bool) {
        let mut rows = blocked_inbox();
        rows.apply(
            apply_manual_action(&rows, "k", MessageCommand { number, act: action }, 1).unwrap().writes,
        );
        let timer = inbox_timer("k").read(&rows).unwrap().unwrap();
        (next(AllRules, &rows, "k").unwrap().unwrap().0, timer.fires(AllRules, MESSAGES, 1))
    }

    #[test]
    fn retried_message_records_last_error() {
        let (_, message) = next(AllRules, &blocked_inbox(), "k").unwrap().unwrap();
        assert_eq!(message.trouble.as_deref(), Some("trapped"));
    }

    #[test]
    fn retry_or_drop_unblocks_inbox() {
        assert_eq!(after_action(0, MessageAction::Drop), (1, true));
        assert_eq!(after_action(0, MessageAction::RunAgain), (0, true));
        assert_eq!(after_action(2, MessageAction::RunAgain), (0, true));
        assert_eq!(after_action(1, MessageAction::Drop), (0, false), "the failed message is still pending");
    }

    #[test]
    fn unreadable_message_is_dead_lettered() {
        let (mut rows, newer) = (blocked_inbox(), Bytes::from_static(b"\x02"));
        rows.0.insert(row(PENDING, "k", 0), newer.clone());
        assert!(next(AllRules, &rows, "k").is_err());
        rows.apply(skip_unreadable(&rows, "k", 1).unwrap().writes);
        assert_eq!(rows.0.get(&row(DEAD_LETTER, "k", 0)), Some(&newer));
        assert_eq!(next(AllRules, &rows, "k").unwrap().unwrap().0, 1);
    }
}
