//! Histories of correct objects. The checker must accept each of them quickly.

use shardloom_harness::history::{AppendList, Counter, Model, Operation, Register, linearize};
use shardloom_harness::history::{append_list, counter, register};

use crate::histories::{counter_call, history, list_call, op, pending, register_call};

/// The number of seeds per model.
const SEEDS: u64 = 200;

#[track_caller]
fn assert_linearizable<M: Model>(operations: &[Operation<M>]) {
    if let Err(error) = linearize(operations) {
        panic!("{error}");
    }
}

#[test]
fn accepts_empty_history() {
    assert_linearizable::<Register>(&[]);
}

#[test]
fn concurrent_writes_take_either_order() {
    use register::{RegisterAnswer, RegisterCall};
    for seen in [1, 2] {
        assert_linearizable::<Register>(&[
            op(1, 0..10, RegisterCall::Put(1), RegisterAnswer::Done),
            op(2, 5..15, RegisterCall::Put(2), RegisterAnswer::Done),
            op(3, 20..30, RegisterCall::Get, RegisterAnswer::Value(Some(seen))),
        ]);
    }
}

#[test]
fn pending_write_may_apply_late() {
    use register::{RegisterAnswer, RegisterCall};
    assert_linearizable::<Register>(&[
        pending(1, 0, RegisterCall::Put(1)),
        op(2, 10..20, RegisterCall::Get, RegisterAnswer::Value(None)),
        op(2, 30..40, RegisterCall::Put(2), RegisterAnswer::Done),
        op(2, 50..60, RegisterCall::Get, RegisterAnswer::Value(Some(1))),
    ]);
}

#[test]
fn pending_write_may_never_apply() {
    use append_list::{ListAnswer, ListCall};
    assert_linearizable::<AppendList>(&[
        pending(1, 0, ListCall::Append(1)),
        op(2, 10..20, ListCall::Append(2), ListAnswer::Length(1)),
        op(2, 30..40, ListCall::Get, ListAnswer::Lines(vec![2])),
    ]);
}

#[test]
fn pending_cas_applies_once_value_matches() {
    use register::{RegisterAnswer, RegisterCall};
    assert_linearizable::<Register>(&[
        pending(1, 0, RegisterCall::Cas(Some(7), 8)),
        op(2, 10..20, RegisterCall::Put(7), RegisterAnswer::Done),
        op(2, 30..40, RegisterCall::Get, RegisterAnswer::Value(Some(8))),
    ]);
}

#[test]
fn retried_addition_counts_once() {
    use counter::{CounterCall, Total};
    assert_linearizable::<Counter>(&[
        op(1, 0..100, CounterCall::Add(5), Total(5)),
        op(2, 10..20, CounterCall::Get, Total(5)),
        op(2, 30..40, CounterCall::Add(2), Total(7)),
        op(1, 110..120, CounterCall::Get, Total(7)),
    ]);
}

#[test]
fn accepts_random_correct_histories() {
    for seed in 0..SEEDS {
        let loss_percent = [0, 1, 4][seed as usize % 3];
        assert_linearizable::<Register>(&history(seed, 8, 150, loss_percent, register_call));
        assert_linearizable::<AppendList>(&history(seed, 8, 150, loss_percent, list_call));
        assert_linearizable::<Counter>(&history(seed, 8, 150, loss_percent, counter_call));
    }
}

#[test]
fn decides_long_histories() {
    assert_linearizable::<Register>(&history(1, 8, 10_000, 0, register_call));
    assert_linearizable::<Counter>(&history(2, 8, 10_000, 0, counter_call));
    assert_linearizable::<AppendList>(&history(3, 8, 2_000, 0, list_call));
}
