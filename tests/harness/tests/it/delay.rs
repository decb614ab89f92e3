//! The checks of the delay fault. Each test changes one detail of a valid run.

use std::ops::Range;
use std::time::Duration;

use shardloom_harness::delay::{
    DelaySummary, Evidence, PacketHold, ProbeWrite, START_TOLERANCE, WriteOutcome,
};
use shardloom_harness::history::register::{RegisterAnswer, RegisterCall};

use crate::histories::{op, unknown};

const ACKNOWLEDGED: u64 = 0;
const DELAYED: u64 = 1;
const REJECTED: u64 = 2;
const COMMITTED_LATE: u64 = 3;
const REROUTED: u64 = 4;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn write(id: u64, interval: Range<u64>, timeout: u64, outcome: WriteOutcome) -> ProbeWrite {
    ProbeWrite {
        id,
        stores_start: true,
        sent: ms(interval.start),
        timeout: ms(timeout),
        ended: ms(interval.end),
        outcome,
    }
}

fn valid_run() -> Evidence {
    Evidence {
        writes: vec![
            write(ACKNOWLEDGED, 2_000..2_010, 400, WriteOutcome::Acknowledged),
            write(DELAYED, 3_100..3_500, 400, WriteOutcome::Unknown),
            write(REJECTED, 3_600..4_000, 400, WriteOutcome::Rejected),
            write(COMMITTED_LATE, 7_000..7_400, 400, WriteOutcome::Unknown),
            write(REROUTED, 3_000..4_500, 15_000, WriteOutcome::Acknowledged),
        ],
        starts: [(ACKNOWLEDGED, ms(2_005)), (COMMITTED_LATE, ms(7_005)), (REROUTED, ms(4_490))].into(),
        holds: vec![PacketHold { from: ms(3_000), until: ms(6_000), packets: 20 }],
        ..Evidence::default()
    }
}

#[track_caller]
fn assert_fails(expected: &str, change: impl FnOnce(&mut Evidence)) {
    let mut run = valid_run();
    change(&mut run);
    let error = format!("{:#}", run.verify().expect_err("the run must fail"));
    assert!(error.contains(expected), "{error}");
}

#[track_caller]
fn assert_start_fails(expected: &str, id: u64, start: Duration) {
    assert_fails(expected, |run| {
        run.starts.insert(id, start);
    });
}

#[test]
fn valid_run_passes() {
    let run = valid_run();
    run.verify().unwrap();
    let expected = DelaySummary {
        writes: 5,
        delayed: 1,
        rerouted: 1,
        rejected: 1,
        starts: 3,
        unknown_committed: 1,
        packets: 20,
    };
    assert_eq!(run.summary(), expected);
}

#[test]
fn start_after_deadline_fails() {
    assert_start_fails("after its deadline", DELAYED, ms(6_000));
}

#[test]
fn start_within_tolerance_passes() {
    let (mut run, limit) = (valid_run(), ms(7_400) + START_TOLERANCE);
    run.starts.insert(COMMITTED_LATE, limit);
    run.verify().unwrap();
    assert_start_fails("after its deadline", COMMITTED_LATE, limit + ms(1));
}

#[test]
fn start_after_answer_fails() {
    assert_start_fails("after its answer", REROUTED, ms(6_000));
}

#[test]
fn start_before_request_fails() {
    assert_start_fails("precedes its request", COMMITTED_LATE, ms(1_000));
}

#[test]
fn effect_of_rejected_call_fails() {
    assert_start_fails("took effect despite", REJECTED, ms(3_700));
}

#[test]
fn effect_without_call_fails() {
    assert_start_fails("no client wrote", 99, ms(3_700));
}

#[test]
fn read_of_rolled_back_value_fails() {
    assert_fails("took effect despite", |run| {
        run.writes.push(ProbeWrite {
            stores_start: false,
            ..write(7, 3_000..4_500, 15_000, WriteOutcome::Rejected)
        });
        run.registers.record("seat", op(0, 0..10, RegisterCall::Cas(None, 7), RegisterAnswer::Conflict));
        run.registers.record("seat", op(0, 20..30, RegisterCall::Get, RegisterAnswer::Value(Some(7))));
    });
}

#[test]
fn late_register_write_fails() {
    assert_fails("not linearizable", |run| {
        run.writes
            .push(ProbeWrite { stores_start: false, ..write(7, 3_000..3_400, 400, WriteOutcome::Unknown) });
        run.registers.record("seat", unknown(0, 0..10, RegisterCall::Put(7)));
        run.registers.record("seat", op(1, 20..30, RegisterCall::Delete, RegisterAnswer::Done));
        run.registers.record("seat", op(1, 40..50, RegisterCall::Get, RegisterAnswer::Value(Some(7))));
    });
}

#[test]
fn lost_write_fails() {
    assert_fails("acknowledged write is missing", |run| run.starts.retain(|id, _| *id != ACKNOWLEDGED));
}

#[test]
fn run_without_delayed_call_fails() {
    let vacuous = "delayed no call";
    assert_fails(vacuous, |run| run.holds.clear());
    assert_fails(vacuous, |run| run.holds[0].packets = 0);
    assert_fails(vacuous, |run| run.holds[0].from = ms(3_200));
    assert_fails(vacuous, |run| run.holds[0].until = ms(3_500) + START_TOLERANCE);
    assert_fails(vacuous, |run| run.writes[DELAYED as usize].outcome = WriteOutcome::Rejected);
    assert_start_fails(vacuous, DELAYED, ms(3_105));
}

#[test]
fn run_without_start_times_fails() {
    assert_fails("no call stored its start time", |run| {
        run.starts.clear();
        run.writes.retain(|write| write.id == DELAYED);
    });
}
