//! Isolation between guests: a guest cannot block a thread, and is not charged for another guest's time.

use std::time::{Duration, Instant};

use shardloom_host::{CallError, Limits, TimeoutKind};

use crate::fixture::{Fixture, far_deadline, relaxed_limits, request, text};
use crate::state::TestState;

#[tokio::test(flavor = "current_thread")]
async fn looping_guest_yields_its_thread() {
    let fixture = Fixture::new();
    let mut endless =
        fixture.instance_with_limits("faulty", Limits { deadline_ms: 300, ..Limits::default() }).await;
    let mut quick = fixture.instance("word-count").await;
    let mut calls = 0;
    let state = TestState::default();
    let result = endless.call(request("k", "loop", ""), far_deadline(), TestState::default().view());
    let other_calls = async {
        loop {
            state.call_ok(&mut quick, "k", "", "").await;
            calls += 1;
            tokio::task::yield_now().await;
        }
    };
    let result = tokio::select! {
        result = result => result.result,
        never = other_calls => never,
    };
    assert_eq!(result, Err(CallError::Timeout(TimeoutKind::RunTime(300))));
    // Roughly one call per tick of the looping guest.
    assert!(calls >= 50, "{calls} calls beside 300 ms of loop");
}

#[tokio::test(flavor = "current_thread")]
async fn run_time_excludes_other_guests() {
    const GUESTS: u32 = 8;
    let fixture = Fixture::new();
    let mut alone = fixture.instance_with_limits("faulty", relaxed_limits()).await;
    let started = Instant::now();
    TestState::default().call_ok(&mut alone, "k", "slow", "50").await;
    let alone = started.elapsed();

    let deadline_ms = u32::try_from(alone.as_millis()).unwrap().max(20) * 3;
    let started = Instant::now();
    let mut instances = Vec::new();
    for _ in 0..GUESTS {
        instances
            .push(fixture.instance_with_limits("faulty", Limits { deadline_ms, ..Limits::default() }).await);
    }
    let view = || TestState::default().view();
    let calls = instances
        .iter_mut()
        .map(|instance| instance.call(request("k", "slow", "50"), far_deadline(), view()));
    for output in futures::future::join_all(calls).await {
        text(output.result);
    }
    // All guests shared one thread, so each waited longer than its own run time limit.
    assert!(started.elapsed() > Duration::from_millis(u64::from(deadline_ms)), "{:?}", started.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faulty_guests_do_not_affect_others() {
    const FAULTS: [&str; 5] = ["loop", "alloc", "recurse", "trap", "log-flood"];
    let fixture = Fixture::new();
    let handler = fixture.handler("faulty").await;
    let limits = Limits { deadline_ms: 50, ..Limits::default() };
    let mut tasks = tokio::task::JoinSet::new();
    for method in FAULTS {
        let mut instance = fixture.instantiate(&handler, &limits).await.unwrap();
        tasks.spawn(async move {
            assert!(TestState::default().call(&mut instance, "k", method, "").await.is_err());
            assert!(instance.is_dead());
        });
    }
    for _ in 0..4 {
        let mut healthy = fixture.instance("word-count").await;
        tasks.spawn(async move {
            let state = TestState::default();
            for total in 1..=500 {
                assert_eq!(state.call_ok(&mut healthy, "k", "", "").await, total.to_string());
            }
        });
    }
    while let Some(result) = tasks.join_next().await {
        result.unwrap();
    }
}

#[tokio::test]
async fn ticker_wakes_after_idle() {
    let fixture = Fixture::with_options(|options| options.tick = Duration::from_millis(1));
    for _ in 0..3 {
        let mut endless =
            fixture.instance_with_limits("faulty", Limits { deadline_ms: 20, ..Limits::default() }).await;
        let result = TestState::default().call(&mut endless, "k", "loop", "").await;
        assert_eq!(result, Err(CallError::Timeout(TimeoutKind::RunTime(20))));
        // Wait long enough for the ticker to park.
        tokio::time::timeout(Duration::from_millis(150), std::future::pending::<()>()).await.unwrap_err();
    }
}

#[tokio::test]
async fn instances_outlive_their_host() {
    let fixture = Fixture::new();
    let mut instance =
        fixture.instance_with_limits("faulty", Limits { deadline_ms: 50, ..Limits::default() }).await;
    drop(fixture);
    assert_eq!(TestState::default().call_ok(&mut instance, "k", "ok", "alive").await, "alive");
    let result = TestState::default().call(&mut instance, "k", "loop", "").await;
    assert_eq!(result, Err(CallError::Timeout(TimeoutKind::RunTime(50))));
}
