//! Histories that no correct object produces. The checker must reject each of them. The random ones are valid
//! histories with one operation changed.

use shardloom_harness::history::{
    AppendList, Counter, LinearizeError, Model, Operation, Register, linearize,
};
use shardloom_harness::history::{append_list, counter, register};

use crate::histories::{counter_call, history, list_call, op, pending, register_call};

/// The number of seeds per model.
const SEEDS: u64 = 100;

#[track_caller]
fn assert_not_linearizable<M: Model>(operations: &[Operation<M>]) {
    match linearize(operations) {
        Err(LinearizeError::Impossible(_)) => {}
        other => panic!("{other:?} for {operations:#?}"),
    }
}

#[test]
fn detects_lost_write() {
    use register::{RegisterAnswer, RegisterCall};
    assert_not_linearizable::<Register>(&[
        op(1, 0..10, RegisterCall::Put(1), RegisterAnswer::Done),
        op(2, 20..30, RegisterCall::Get, RegisterAnswer::Value(None)),
    ]);
}

#[test]
fn detects_stale_read() {
    use register::{RegisterAnswer, RegisterCall};
    assert_not_linearizable::<Register>(&[
        op(1, 0..10, RegisterCall::Put(1), RegisterAnswer::Done),
        op(1, 20..30, RegisterCall::Put(2), RegisterAnswer::Done),
        op(2, 40..50, RegisterCall::Get, RegisterAnswer::Value(Some(1))),
    ]);
}

#[test]
fn detects_write_that_disappears() {
    use register::{RegisterAnswer, RegisterCall};
    assert_not_linearizable::<Register>(&[
        op(1, 0..100, RegisterCall::Put(1), RegisterAnswer::Done),
        op(2, 10..20, RegisterCall::Get, RegisterAnswer::Value(Some(1))),
        op(3, 30..40, RegisterCall::Get, RegisterAnswer::Value(None)),
    ]);
}

#[test]
fn detects_unwritten_value() {
    use register::{RegisterAnswer, RegisterCall};
    assert_not_linearizable::<Register>(&[
        op(1, 0..10, RegisterCall::Put(1), RegisterAnswer::Done),
        op(2, 0..30, RegisterCall::Get, RegisterAnswer::Value(Some(9))),
    ]);
}

#[test]
fn detects_two_successful_swaps() {
    use register::{RegisterAnswer, RegisterCall};
    assert_not_linearizable::<Register>(&[
        op(1, 0..10, RegisterCall::Cas(None, 1), RegisterAnswer::Done),
        op(2, 0..10, RegisterCall::Cas(None, 2), RegisterAnswer::Done),
    ]);
}

#[test]
fn detects_read_before_pending_write() {
    use register::{RegisterAnswer, RegisterCall};
    assert_not_linearizable::<Register>(&[
        op(1, 0..10, RegisterCall::Get, RegisterAnswer::Value(Some(1))),
        pending(2, 20, RegisterCall::Put(1)),
    ]);
}

#[test]
fn detects_pending_write_applied_twice() {
    use register::{RegisterAnswer, RegisterCall};
    assert_not_linearizable::<Register>(&[
        pending(1, 0, RegisterCall::Put(1)),
        op(2, 10..20, RegisterCall::Get, RegisterAnswer::Value(Some(1))),
        op(2, 30..40, RegisterCall::Put(2), RegisterAnswer::Done),
        op(2, 50..60, RegisterCall::Get, RegisterAnswer::Value(Some(1))),
    ]);
}

#[test]
fn detects_corrupted_list() {
    use append_list::{ListAnswer, ListCall};
    let history_reading = |lines: Vec<u64>| {
        [
            op(1, 0..10, ListCall::Append(1), ListAnswer::Length(1)),
            op(1, 20..30, ListCall::Append(2), ListAnswer::Length(2)),
            op(2, 40..50, ListCall::Get, ListAnswer::Lines(lines)),
        ]
    };
    assert_eq!(linearize::<AppendList>(&history_reading(vec![1, 2])), Ok(()));
    for lines in [vec![1], vec![2], vec![1, 2, 2], vec![1, 2, 3], vec![2, 1]] {
        assert_not_linearizable::<AppendList>(&history_reading(lines));
    }
}

#[test]
fn detects_two_appends_at_one_index() {
    use append_list::{ListAnswer, ListCall};
    assert_not_linearizable::<AppendList>(&[
        op(1, 0..10, ListCall::Append(1), ListAnswer::Length(1)),
        op(2, 0..10, ListCall::Append(2), ListAnswer::Length(1)),
    ]);
}

#[test]
fn detects_wrong_counter_total() {
    use counter::{CounterCall, Total};
    for total in [0, 7, 13, 20] {
        assert_not_linearizable::<Counter>(&[
            op(1, 0..10, CounterCall::Add(3), Total(3)),
            op(2, 20..30, CounterCall::Add(7), Total(10)),
            op(3, 40..50, CounterCall::Get, Total(total)),
        ]);
    }
    assert_not_linearizable::<Counter>(&[
        op(1, 0..100, CounterCall::Add(3), Total(3)),
        op(2, 10..20, CounterCall::Get, Total(3)),
        op(2, 30..40, CounterCall::Get, Total(0)),
    ]);
}

/// Removes one answered write that a later read observes, and asserts that the history is rejected.
fn assert_detects_removed_write<M: Model>(
    seed: u64,
    mut operations: Vec<Operation<M>>,
    writes: fn(&M::Call) -> bool,
) {
    // Pick from the first half, so that later operations depend on it.
    let candidates: Vec<usize> =
        (0..operations.len() / 2).filter(|index| writes(&operations[*index].call)).collect();
    let index = candidates[seed as usize % candidates.len()];
    operations.remove(index);
    assert_not_linearizable(&operations);
}

/// Gives the last read the answer of the first, which hides the writes in between, and asserts that the
/// history is rejected.
fn assert_detects_stale_read<M: Model>(
    mut operations: Vec<Operation<M>>,
    reads: fn(&M::Call, &M::Answer) -> bool,
) {
    let is_read = |operation: &&mut Operation<M>| {
        operation.end.as_ref().is_some_and(|(_, answer)| reads(&operation.call, answer))
    };
    let (_, stale_answer) = operations
        .iter_mut()
        .find(is_read)
        .and_then(|operation| operation.end.clone())
        .expect("the history has a read");
    let (_, answer) = operations
        .iter_mut()
        .rfind(is_read)
        .and_then(|operation| operation.end.as_mut())
        .expect("the history has a read");
    if *answer != stale_answer {
        *answer = stale_answer;
        assert_not_linearizable(&operations);
    }
}

#[test]
fn detects_phantom_write_in_random_histories() {
    for seed in 0..SEEDS {
        let list = history::<AppendList>(seed, 8, 150, 0, list_call);
        assert_detects_removed_write(seed, list, |call| *call != append_list::ListCall::Get);
        let counter = history::<Counter>(seed, 8, 150, 0, counter_call);
        assert_detects_removed_write(seed, counter, |call| *call != counter::CounterCall::Get);
    }
}

#[test]
fn detects_random_stale_reads() {
    for seed in 0..SEEDS {
        // Skip reads of an empty register, because it can become empty again.
        let reads = |_: &register::RegisterCall, answer: &register::RegisterAnswer| {
            matches!(answer, register::RegisterAnswer::Value(Some(_)))
        };
        assert_detects_stale_read(history::<Register>(seed, 8, 150, 0, register_call), reads);
        assert_detects_stale_read(history::<AppendList>(seed, 8, 150, 2, list_call), |call, _| {
            *call == append_list::ListCall::Get
        });
        assert_detects_stale_read(history::<Counter>(seed, 8, 150, 0, counter_call), |call, _| {
            *call == counter::CounterCall::Get
        });
    }
}
