//! Restoring the inbox and the idempotency records of one object.

use std::time::Duration;

use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::messages::Delivery;
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::timers::RunOutcome;

use super::*;
use crate::extract_reader::extract_all;
use crate::in_flight::{DeliveryMarks, OutgoingMessage};
use crate::memory::MemoryState;
use crate::messages::{InboxMessage, SentMessage, decode, encode};
use crate::replies::{HEADER, IdempotencyStatus, IdempotentCall, RECORD_AGE_MAX, REPLIES_MAX};

const SENDER: ShardId = ShardId(1);
const RECEIVER: ShardId = ShardId(2);

/// Applies the shared rows of an extract, and returns the change in the number of pending messages.
fn restore(rows: &mut MemoryState, key: &str, extract: Vec<(Bytes, Bytes)>) -> isize {
    assert!(extract.iter().all(|(row, value)| is_valid_row(key, row, value)));
    let changes = replace_shared(rows, key, &extract.into_iter().collect(), 9).unwrap().unwrap();
    rows.apply(changes.writes);
    changes.pending_delta
}

fn name(number: u64) -> MessageName {
    MessageName::new(AllRules, Epoch(1), Position(number), 0)
}

/// Message `number` of the one channel. Its body is its number.
fn sent(key: &str, number: u64) -> Bytes {
    let (from, method, body) = ("till".into(), "add".into(), number.to_string().into());
    encode(&SentMessage { from, to: key.into(), method, body, known: 0 }).unwrap().into()
}

fn deliver(rows: &mut MemoryState, key: &str, number: u64) {
    let messages = vec![(name(number), sent(key, number))];
    let delivery = Delivery { from: "w".into(), from_shard: SENDER, origin: 0, to_shard: RECEIVER, messages };
    let (new_messages, mark) = inbox::accept_delivery(AllRules, rows, &delivery, |_| true).unwrap();
    rows.apply(inbox::enqueue(rows, new_messages, 0).unwrap().writes);
    rows.apply(mark);
}

/// Runs the next message of a key, if its timer is set, and returns the message's number.
fn run_next(rows: &mut MemoryState, key: &str, run: RunOutcome) -> Option<u64> {
    TimerName { key, name: MESSAGES }.read(rows).unwrap()?;
    let (number, message) = inbox::next(AllRules, rows, key).unwrap().unwrap();
    rows.apply(inbox::record_attempt(rows, key, number, &message, run, None, 9).unwrap().writes);
    Some(str::from_utf8(&message.body).unwrap().parse().unwrap())
}

fn drain(rows: &mut MemoryState, key: &str) -> Vec<u64> {
    std::iter::from_fn(|| run_next(rows, key, RunOutcome::Done)).collect()
}

#[test]
fn restore_replaces_inbox_and_dead_letters() {
    let mut rows = MemoryState::default();
    for (number, key) in (1..).zip(["ada", "ada", "adam", "ada"]) {
        deliver(&mut rows, key, number);
    }
    run_next(&mut rows, "ada", RunOutcome::Rejected);
    let backup = rows.clone();
    run_next(&mut rows, "ada", RunOutcome::Done);
    run_next(&mut rows, "ada", RunOutcome::Rejected);
    deliver(&mut rows, "ada", 5);
    deliver(&mut rows, "adam", 6);

    assert_eq!(restore(&mut rows, "ada", extract_all(&backup, "ada")), 1);
    assert_eq!(restore(&mut rows, "ada", extract_all(&backup, "ada")), 0);
    deliver(&mut rows, "ada", 7);
    assert_eq!((drain(&mut rows, "ada"), drain(&mut rows, "adam")), (vec![2, 4, 7], vec![3, 6]));
    let dead_letters = rows.0.iter().filter(|(row, _)| row[0] == DEAD_LETTER);
    let bodies: Vec<Bytes> =
        dead_letters.map(|(_, value)| decode::<InboxMessage>(value).unwrap().body).collect();
    assert_eq!(bodies, ["1"]);
}

#[test]
fn messages_run_exactly_once_across_restore() {
    const SENT: u64 = 4;
    let timings = (0..=SENT).flat_map(|saved_rows| (saved_rows..=SENT).map(move |live| (saved_rows, live)));
    for (delivered_at_backup, delivered_at_restore) in timings {
        for run_at_backup in 0..=delivered_at_backup {
            let mut rows = MemoryState::default();
            (1..=delivered_at_backup).for_each(|number| deliver(&mut rows, "ada", number));
            let mut effects: Vec<u64> =
                (0..run_at_backup).filter_map(|_| run_next(&mut rows, "ada", RunOutcome::Done)).collect();
            let backup = rows.clone();
            (1..=delivered_at_restore).for_each(|number| deliver(&mut rows, "ada", number));
            run_next(&mut rows, "ada", RunOutcome::Done);

            // The sender's copy contains every message.
            let mut saved_rows = extract_all(&backup, "ada");
            for number in 1..=SENT {
                let row = Channel { workload: "w", shard: RECEIVER, origin: 0 }.row(name(number));
                let message = OutgoingMessage::parse(SENDER, "w", &row).unwrap();
                let mut marks = DeliveryMarks::for_messages([&message]);
                backup.0.iter().for_each(|(row, value)| marks.add_row(RECEIVER, "w", row.clone(), value));
                if !marks.is_delivered(&message) {
                    saved_rows.extend(message.extract_row("w", "ada", &sent("ada", number)).unwrap());
                }
            }
            restore(&mut rows, "ada", saved_rows);
            (1..=SENT).for_each(|number| deliver(&mut rows, "ada", number));
            effects.extend(drain(&mut rows, "ada"));
            assert_eq!(effects, [1, 2, 3, 4], "{run_at_backup} {delivered_at_backup} {delivered_at_restore}");
        }
    }
}

#[test]
fn renamed_messages_are_restored_without_a_mark() {
    let mut backup = MemoryState::default();
    deliver(&mut backup, "ada", 1);
    for (is_renamed, expected) in [(false, vec![1]), (true, vec![1, 2, 3])] {
        let mut saved_rows = extract_all(&backup, "ada");
        for number in [3, 2] {
            let row = Channel { workload: "w", shard: RECEIVER, origin: 0 }.row(name(number));
            let message = OutgoingMessage::parse(SENDER, "w", &row).unwrap();
            saved_rows.extend(message.extract_row("w", "ada", &sent("ada", number)).unwrap());
        }
        enqueue_in_flight("ada", &mut saved_rows, |_| is_renamed);
        let mut rows = MemoryState::default();
        restore(&mut rows, "ada", saved_rows);
        assert_eq!(drain(&mut rows, "ada"), expected);
    }
}

fn call(key: &str, id: &str) -> IdempotentCall {
    let headers = vec![(HEADER.to_owned(), id.to_owned())];
    let (key, method, body) = (key.to_owned(), "add".to_owned(), Bytes::new());
    IdempotentCall::from_request(&GuestRequest { key, method, headers, body, http: None }).unwrap()
}

fn reply(bytes: usize) -> GuestReply {
    GuestReply { status: 200, headers: Vec::new(), body: vec![b'r'; bytes].into() }
}

fn record(rows: &mut MemoryState, key: &str, id: &str, reply_bytes: usize, elapsed: Duration) {
    rows.apply(call(key, id).record_reply(rows, u64::MAX, 1, &reply(reply_bytes), elapsed).unwrap());
}

fn look_up(rows: &MemoryState, key: &str, id: &str) -> IdempotencyStatus {
    call(key, id).look_up(rows).unwrap()
}

#[test]
fn restore_forgets_undone_calls() {
    let mut rows = MemoryState::default();
    record(&mut rows, "ada", "saved", 1, Duration::ZERO);
    let backup = rows.clone();
    record(&mut rows, "ada", "evicted", 1, Duration::ZERO);
    (0..REPLIES_MAX).for_each(|id| record(&mut rows, "bob", &id.to_string(), 1, Duration::ZERO));
    record(&mut rows, "ada", "large", 40_000, Duration::ZERO);
    record(&mut rows, "ada", "recent", 1, Duration::ZERO);

    restore(&mut rows, "ada", extract_all(&backup, "ada"));
    for id in ["evicted", "large", "recent"] {
        assert_eq!(look_up(&rows, "ada", id), IdempotencyStatus::Unknown, "{id}");
    }
    assert_eq!(look_up(&rows, "ada", "saved"), IdempotencyStatus::Replied(1, Some(reply(1))));
    assert!((0..REPLIES_MAX).all(|id| look_up(&rows, "bob", &id.to_string()) != IdempotencyStatus::Unknown));
}

#[test]
fn restore_adds_missing_records() {
    let (mut backup, mut rows) = (MemoryState::default(), MemoryState::default());
    for id in ["old", "middle", "new"] {
        record(&mut backup, "ada", id, 30_000, Duration::ZERO);
    }
    record(&mut rows, "bob", "own", 1, Duration::ZERO);
    restore(&mut rows, "ada", extract_all(&backup, "ada"));
    assert_eq!(look_up(&rows, "ada", "old"), IdempotencyStatus::Replied(1, None));
    assert_eq!(look_up(&rows, "ada", "new"), IdempotencyStatus::Replied(1, Some(reply(30_000))));
    assert_eq!(look_up(&rows, "bob", "own"), IdempotencyStatus::Replied(1, Some(reply(1))));
}

#[test]
fn records_expire_on_time_after_restore() {
    let mut rows = MemoryState::default();
    record(&mut rows, "ada", "undone", 1, Duration::ZERO);
    record(&mut rows, "bob", "old", 1, Duration::ZERO);
    restore(&mut rows, "ada", Vec::new());
    record(&mut rows, "ada", "undone", 1, RECORD_AGE_MAX / 2);
    record(&mut rows, "bob", "new", 1, RECORD_AGE_MAX * 3 / 4);
    assert_eq!(look_up(&rows, "bob", "old"), IdempotencyStatus::Unknown);
    assert_eq!(look_up(&rows, "ada", "undone"), IdempotencyStatus::Replied(1, Some(reply(1))));
}

#[test]
fn rejects_rows_of_other_keys() {
    let mut rows = MemoryState::default();
    deliver(&mut rows, "adam", 1);
    record(&mut rows, "adam", "id", 1, Duration::ZERO);
    assert!(!rows.0.iter().any(|(row, value)| is_valid_row("ada", row, value)));
    let (row, value) = shared_marker();
    assert!(is_valid_row("ada", &row, &value) && is_shared_row(&row));
}
