//! `faulty`: every misbehaviour returns an error to the caller, but only traps, timeouts and exceeded limits
//! kill the instance.

use std::time::{Duration, Instant};

use shardloom_host::{
    CallError, Failure, HandlerInstance, InstanceContext, InstanceInfo, LimitHit, Limits, Reply, Request,
    TimeoutKind,
};
use shardloom_sharding::ids::{Epoch, ShardId};

use crate::fixture::{Fixture, far_deadline, relaxed_limits, request, text};
use crate::state::TestState;

const MIB: u64 = 1 << 20;

async fn call(instance: &mut HandlerInstance, method: &str, body: &str) -> Result<Reply, CallError> {
    TestState::default().call(instance, "k", method, body).await
}

/// Calls `method` on a fresh instance, asserts that this kills the instance, and returns the error.
async fn call_fatal(limits: Limits, method: &str, body: &str) -> CallError {
    let fixture = Fixture::new();
    let mut instance = fixture.instance_with_limits("faulty", limits).await;
    let error = call(&mut instance, method, body).await.unwrap_err();
    assert!(instance.is_dead(), "{error}");
    assert_eq!(call(&mut instance, "ok", "").await, Err(CallError::Dead));
    assert_eq!(text(call(&mut fixture.instance("faulty").await, "ok", "again").await), "again");
    error
}

#[tokio::test]
async fn guest_errors_leave_instance_usable() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("faulty").await;
    let message = "no such thing".to_owned();
    for (method, failure) in [
        ("invalid", Failure::Invalid(message.clone())),
        ("not-found", Failure::NotFound(message.clone())),
        ("conflict", Failure::Conflict(message.clone())),
        ("failed", Failure::Failed(message.clone())),
    ] {
        assert_eq!(call(&mut instance, method, &message).await, Err(CallError::Failure(failure)));
    }
    let unknown = call(&mut instance, "nonsense", "").await;
    assert!(matches!(unknown, Err(CallError::Failure(Failure::Invalid(_)))), "{unknown:?}");
    assert_eq!(text(call(&mut instance, "ok", "alive").await), "alive");
}

#[tokio::test]
async fn long_error_message_is_truncated() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("faulty").await;
    match call(&mut instance, "big-failure", "").await {
        Err(CallError::Failure(Failure::Failed(message))) => assert_eq!(message.len(), 8 << 10),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn trap_includes_backtrace() {
    for method in ["trap", "panic"] {
        match call_fatal(relaxed_limits(), method, "").await {
            CallError::Trap(trap) => {
                assert_eq!(trap.reason, "wasm `unreachable` instruction executed");
                assert!(trap.backtrace.contains("faulty"), "{}", trap.backtrace);
            }
            other => panic!("{method}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn infinite_loop_hits_run_time_limit() {
    let started = Instant::now();
    let limits = Limits { deadline_ms: 100, ..Limits::default() };
    assert_eq!(call_fatal(limits, "loop", "").await, CallError::Timeout(TimeoutKind::RunTime(100)));
    assert!(started.elapsed() >= Duration::from_millis(100));
}

#[tokio::test]
async fn infinite_loop_hits_request_deadline() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance_with_limits("faulty", relaxed_limits()).await;
    let deadline = Instant::now() + Duration::from_millis(100);
    let result = TestState::default().run(&mut instance, request("k", "loop", ""), deadline).await;
    assert_eq!(result, Err(CallError::Timeout(TimeoutKind::Deadline)));
    assert!(Instant::now() >= deadline);
    assert!(instance.is_dead());
}

#[tokio::test]
async fn unbounded_allocation_hits_memory_limit() {
    assert_eq!(call_fatal(relaxed_limits(), "alloc", "").await, CallError::Limit(LimitHit::Memory(64 * MIB)));
}

#[tokio::test]
async fn guest_can_handle_denied_allocation() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("faulty").await;
    assert_eq!(text(call(&mut instance, "alloc-and-cope", "").await), "no room");
    assert_eq!(text(call(&mut instance, "ok", "alive").await), "alive");
}

#[tokio::test]
async fn infinite_recursion_hits_stack_limit() {
    assert_eq!(call_fatal(relaxed_limits(), "recurse", "").await, CallError::Limit(LimitHit::Stack(3 << 20)));
}

#[tokio::test]
async fn huge_reply_hits_memory_limit() {
    assert_eq!(
        call_fatal(relaxed_limits(), "big-reply", "").await,
        CallError::Limit(LimitHit::Memory(64 * MIB))
    );
}

#[tokio::test]
async fn enforces_reply_size_limit() {
    let oversized_length = (8 * MIB + 1).to_string();
    assert_eq!(
        call_fatal(relaxed_limits(), "big-reply", &oversized_length).await,
        CallError::Limit(LimitHit::Reply(8 * MIB))
    );
    let far_over = (40 * MIB).to_string();
    assert_eq!(
        call_fatal(relaxed_limits(), "big-reply", &far_over).await,
        CallError::Limit(LimitHit::Transfer)
    );
    let fixture = Fixture::new();
    let mut instance = fixture.instance("faulty").await;
    let at_limit = call(&mut instance, "big-reply", &(8 * MIB).to_string()).await.unwrap();
    assert_eq!(at_limit.body.len() as u64, 8 * MIB);
}

#[tokio::test]
async fn enforces_reply_header_limits() {
    let header_count_error = call_fatal(relaxed_limits(), "many-headers", "").await;
    assert_eq!(header_count_error, CallError::Limit(LimitHit::ReplyHeaders(64)));
    let big = call_fatal(relaxed_limits(), "big-headers", "").await;
    assert_eq!(big, CallError::Limit(LimitHit::ReplyHeaderBytes(16 << 10)));
}

#[tokio::test]
async fn log_flood_is_rate_limited() {
    let fixture = Fixture::new();
    let limits = Limits { deadline_ms: 100, log_bytes_per_s: 20_000, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("faulty", limits).await;
    let started = Instant::now();
    let result = call(&mut instance, "log-flood", "").await;
    assert_eq!(result, Err(CallError::Timeout(TimeoutKind::RunTime(100))));
    let bytes: usize = fixture.lines.lock().unwrap().iter().map(|(line, _)| line.len()).sum();
    let lines_max = 20_000.0 * (1.0 + started.elapsed().as_secs_f64());
    assert!((bytes as f64) <= lines_max, "{bytes} bytes, {lines_max} allowed");
}

#[tokio::test]
async fn slow_call_within_limits_succeeds() {
    let fixture = Fixture::new();
    let mut instance =
        fixture.instance_with_limits("faulty", Limits { deadline_ms: 30_000, ..Limits::default() }).await;
    assert!(!text(call(&mut instance, "slow", "").await).is_empty());
    assert!(!instance.is_dead());
}

#[tokio::test]
async fn shard_info_config_and_log_imports() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("faulty").await;
    let place = text(call(&mut instance, "place", "").await);
    assert_eq!(place, "3 of 16 epoch 7 on 00000000000000ab as tested v2");
    assert_eq!(text(call(&mut instance, "config", "").await), "colour=blue true\n");
    call(&mut instance, "log", "hello").await.unwrap();
    assert_eq!(*fixture.lines.lock().unwrap(), [("Info faulty hello".to_owned(), 0)]);

    let other_fixture = Fixture::new();
    let InstanceContext { info: place, log, .. } = other_fixture.context(&Limits::default());
    instance.reassign(InstanceInfo { shard: ShardId(4), epoch: Epoch(9), ..place }, log);
    let place = text(call(&mut instance, "place", "").await);
    assert_eq!(place, "4 of 16 epoch 9 on 00000000000000ab as tested v2");
    call(&mut instance, "log", "there").await.unwrap();
    assert_eq!(*other_fixture.lines.lock().unwrap(), [("Info faulty there".to_owned(), 0)]);
    assert_eq!(fixture.lines.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn startup_over_limit_fails() {
    let fixture = Fixture::new();
    let handler = fixture.handler("faulty").await;
    let error = fixture.instantiate(&handler, &Limits { memory_bytes: 1 << 16, ..relaxed_limits() }).await;
    let error = error.unwrap_err();
    assert_eq!(error, shardloom_host::InstantiateError::Limit(LimitHit::Memory(1 << 16)));
    let error = fixture.instantiate(&handler, &Limits { table_elements: 0, ..relaxed_limits() }).await;
    let error = error.unwrap_err();
    assert_eq!(error, shardloom_host::InstantiateError::Limit(LimitHit::Tables(0)));
}

#[tokio::test]
async fn cancelled_call_kills_instance() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance_with_limits("faulty", relaxed_limits()).await;
    let endless: Request = request("k", "loop", "");
    let endless = instance.call(endless, far_deadline(), TestState::default().view());
    let timeout_result = tokio::time::timeout(Duration::from_millis(50), endless).await;
    assert!(timeout_result.is_err());
    assert!(instance.is_dead());
    assert_eq!(call(&mut instance, "ok", "").await, Err(CallError::Dead));
}
