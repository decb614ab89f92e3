//! `log`: lines are returned in append order.

use shardloom_host::Failure;

use crate::fixture::Fixture;
use crate::state::TestState;

#[tokio::test]
async fn lines_are_returned_in_order() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("log").await;
    let lines: Vec<String> = (1..=1_200).map(|number| format!("line {number}")).collect();
    assert_eq!(state.call_ok(&mut instance, "a", "get", "").await, "");
    for (count, line) in (1..).zip(&lines) {
        assert_eq!(state.call_ok(&mut instance, "a", "append", line).await, format!("{count}"));
    }
    assert_eq!(state.call_ok(&mut instance, "a", "get", "").await, lines.join("\n") + "\n");
}

#[tokio::test]
async fn keys_with_shared_prefix_are_separate() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("log").await;
    for key in ["", "a", "aa", "a\0", "a\u{1}"] {
        for count in 1..=2 {
            let line = format!("{key:?}");
            assert_eq!(state.call_ok(&mut instance, key, "append", &line).await, count.to_string());
        }
    }
    for key in ["", "a", "aa", "a\0", "a\u{1}"] {
        assert_eq!(state.call_ok(&mut instance, key, "get", "").await, format!("{key:?}\n{key:?}\n"));
    }
}

#[tokio::test]
async fn multi_line_append_is_invalid() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("log").await;
    for (method, body) in [("append", "a\nb"), ("append", "a\n"), ("", "a")] {
        let failure = state.call_err(&mut instance, "a", method, body).await;
        assert!(matches!(failure, Failure::Invalid(_)), "{method} {body:?}: {failure:?}");
    }
    assert_eq!(state.call_ok(&mut instance, "a", "append", "").await, "1");
    assert_eq!(state.call_ok(&mut instance, "a", "get", "").await, "\n");
}

#[tokio::test]
async fn full_log_is_still_readable() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("log").await;
    let line = "x".repeat(40_000);
    let mut lines = 0;
    let failure = loop {
        match state.call(&mut instance, "a", "append", &line).await {
            Ok(_) => lines += 1,
            Err(failure) => break failure,
        }
    };
    assert_eq!(failure.to_string(), "failed: the log is full: it may have 4194304 bytes");
    assert_eq!(state.call_ok(&mut instance, "a", "get", "").await.len(), lines * 40_001);
}
