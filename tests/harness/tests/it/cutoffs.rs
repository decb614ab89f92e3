//! Strict linearizability: a call answered `executed: unknown` cannot start after that answer.

use std::ops::Range;

use shardloom_harness::history::register::{RegisterAnswer, RegisterCall};
use shardloom_harness::history::{LinearizeError, Operation, Register, linearize, linearize_strict};

use crate::histories::{op, pending, unknown};

fn read(interval: Range<u64>, value: Option<u64>) -> Operation<Register> {
    op(9, interval, RegisterCall::Get, RegisterAnswer::Value(value))
}

#[track_caller]
fn assert_only_strict_rejects(operations: &[Operation<Register>]) {
    assert_eq!(linearize(operations), Ok(()));
    assert!(matches!(linearize_strict(operations), Err(LinearizeError::Impossible(_))));
}

#[test]
fn unknown_write_cannot_overwrite_later_write() {
    assert_only_strict_rejects(&[
        unknown(1, 0..10, RegisterCall::Put(1)),
        op(2, 20..30, RegisterCall::Put(2), RegisterAnswer::Done),
        read(40..50, Some(1)),
    ]);
}

#[test]
fn unknown_write_cannot_appear_after_later_read_missed_it() {
    assert_only_strict_rejects(&[
        unknown(1, 0..10, RegisterCall::Put(1)),
        read(20..30, None),
        read(40..50, Some(1)),
    ]);
}

#[test]
fn unknown_writes_keep_their_order() {
    assert_only_strict_rejects(&[
        unknown(1, 0..10, RegisterCall::Cas(Some(2), 1)),
        unknown(1, 20..30, RegisterCall::Put(2)),
        read(5..50, Some(1)),
    ]);
}

#[test]
fn unknown_write_may_commit_or_vanish() {
    for value in [Some(1), None] {
        assert_eq!(linearize_strict(&[unknown(1, 0..10, RegisterCall::Put(1)), read(20..30, value)]), Ok(()));
    }
}

#[test]
fn write_without_reply_may_start_at_any_time() {
    let operations = [pending(1, 0, RegisterCall::Put(1)), read(20..30, None), read(40..50, Some(1))];
    assert_eq!(linearize_strict(&operations), Ok(()));
}

#[test]
fn search_backtracks_over_read_that_expires_unknown_write() {
    // The read also fits first, but the only valid order ends with it.
    let operations = [
        unknown(1, 0..10, RegisterCall::Put(1)),
        op(2, 0..50, RegisterCall::Cas(Some(1), 2), RegisterAnswer::Done),
        op(3, 0..50, RegisterCall::Delete, RegisterAnswer::Done),
        read(20..30, None),
    ];
    assert_eq!(linearize_strict(&operations), Ok(()));
}
