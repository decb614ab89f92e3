//! `faulty` with state: a failed call leaves no writes, and each exceeded limit is reported to the guest.

use std::sync::Arc;

use shardloom_host::{CallError, CallOutput, Failure, Limits, TimeoutKind};

use crate::fixture::{Fixture, far_deadline, relaxed_limits, request};
use crate::state::{FailingState, TestState};

fn failed(message: &str) -> Failure {
    Failure::Failed(message.to_owned())
}

#[tokio::test]
async fn failed_calls_discard_writes() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { deadline_ms: 100, ..Limits::default() };
    for method in ["write-then-fail", "write-then-trap", "write-then-loop"] {
        let mut instance = fixture.instance_with_limits("faulty", limits.clone()).await;
        let CallOutput { result, writes } =
            instance.call(request("k", method, "new"), far_deadline(), state.view()).await;
        match (method, result.unwrap_err()) {
            // The call read its own write before failing.
            ("write-then-fail", CallError::Failure(failure)) => assert_eq!(failure, failed("new")),
            ("write-then-trap", CallError::Trap(_)) => {}
            ("write-then-loop", CallError::Timeout(TimeoutKind::RunTime(100))) => {}
            (_, other) => panic!("{method}: {other:?}"),
        }
        assert_eq!(writes, []);
        let mut next = fixture.instance("faulty").await;
        assert_eq!(state.call_ok(&mut next, "k", "written", "").await, "nothing");
    }
}

#[tokio::test]
async fn failed_writes_invisible_to_next_call() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("faulty").await;
    assert_eq!(state.call_err(&mut instance, "k", "write-then-fail", "new").await, failed("new"));
    assert_eq!(state.call_ok(&mut instance, "k", "written", "").await, "nothing");
    assert_eq!(state.call_ok(&mut instance, "k", "write-blindly", "kept").await, "written");
    assert_eq!(state.call_ok(&mut instance, "k", "written", "").await, "kept");
}

#[tokio::test]
async fn oversized_reply_discards_writes() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { reply_bytes: 3, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("faulty", limits).await;
    let output = instance.call(request("k", "write-blindly", "x"), far_deadline(), state.view()).await;
    assert!(matches!(output.result, Err(CallError::Limit(_))), "{output:?}");
    assert_eq!(output.writes, []);
}

#[tokio::test]
async fn write_errors_name_the_limit() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("faulty").await;
    for (method, body, message) in [
        ("big-key", "1025", "the key has 1025 bytes; key_bytes allows 1024"),
        ("big-value", "8388609", "the value has 8388609 bytes; value_bytes allows 8388608"),
        (
            "big-batch",
            "",
            "this call's changes total 16802100 bytes; batch_bytes allows 16777216: \
             split the work into several calls",
        ),
        ("many-changes", "", "this call changes too many rows; the `changes` limit is 1000"),
    ] {
        assert_eq!(state.call_err(&mut instance, "k", method, body).await, failed(message), "{method}");
    }
    assert!(state.is_empty());
    for (method, body) in [("big-key", "1024"), ("big-value", "8388608")] {
        assert_eq!(state.call_ok(&mut instance, "k", method, body).await, "taken");
    }
}

#[tokio::test]
async fn workload_can_lower_write_limits() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let tight = Limits { value_bytes: 10, changes: 2, state_bytes: 100, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("faulty", tight).await;
    for (method, body, message) in [
        ("big-value", "11", "the value has 11 bytes; value_bytes allows 10"),
        ("many-changes", "", "this call changes too many rows; the `changes` limit is 2"),
    ] {
        assert_eq!(state.call_err(&mut instance, "k", method, body).await, failed(message), "{method}");
    }
}

#[tokio::test]
async fn enforces_state_quota() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { state_bytes: 1_000, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("faulty", limits).await;
    assert_eq!(state.call_err(&mut instance, "k", "quota", "100").await, failed("quota exceeded"));
    assert!(state.is_empty());
}

#[tokio::test]
async fn value_over_hostcall_limit_aborts_call() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("faulty").await;
    let result = state.call(&mut instance, "k", "big-value", &(20 << 20).to_string()).await;
    assert!(matches!(result, Err(CallError::Limit(_))), "{result:?}");
}

#[tokio::test]
async fn unreadable_state_is_host_error() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("faulty").await;
    let output = instance.call(request("k", "written", ""), far_deadline(), Arc::new(FailingState)).await;
    let message = "the shard's state cannot be read: input/output error".to_owned();
    assert_eq!(output, CallOutput { result: Err(CallError::Host(message)), writes: Vec::new() });
    assert!(instance.is_dead());
}

#[tokio::test]
async fn blind_write_does_not_read() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("faulty").await;
    let output =
        instance.call(request("k", "write-blindly", "x"), far_deadline(), Arc::new(FailingState)).await;
    assert_eq!(output.writes.len(), 1, "{output:?}");
}
