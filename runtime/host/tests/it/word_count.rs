//! `word-count`: totals per key, in the shard's state.

use shardloom_host::{CallError, Failure};

use crate::fixture::Fixture;
use crate::state::TestState;

#[tokio::test]
async fn totals_are_per_key() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("word-count").await;
    let (state, mut replies) = (TestState::default(), Vec::new());
    for (key, method, body) in [
        ("a", "", ""),
        ("a", "add", "41"),
        ("b", "add", " 5\n"),
        ("a", "get", ""),
        ("b", "get", ""),
        ("c", "get", ""),
    ] {
        replies.push(state.call_ok(&mut instance, key, method, body).await);
    }
    assert_eq!(replies, ["1", "42", "5", "42", "5", "0"]);
}

#[tokio::test]
async fn invalid_requests_count_nothing() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("word-count").await;
    for (method, body) in [("add", "x"), ("", "-1"), ("", "+1"), ("", "18446744073709551616"), ("remove", "")]
    {
        let result = state.call(&mut instance, "a", method, body).await;
        assert!(
            matches!(result, Err(CallError::Failure(Failure::Invalid(_)))),
            "{method} {body}: {result:?}"
        );
    }
    assert_eq!(
        state.call_ok(&mut instance, "a", "add", "18446744073709551615").await,
        "18446744073709551615"
    );
    let overflow = state.call(&mut instance, "a", "", "").await;
    assert!(matches!(overflow, Err(CallError::Failure(Failure::Invalid(_)))), "{overflow:?}");
    assert!(!instance.is_dead());
    assert_eq!(state.call_ok(&mut instance, "a", "get", "").await, "18446744073709551615");
}

#[tokio::test]
async fn totals_outlive_the_instance() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut first = fixture.instance("word-count").await;
    assert_eq!(state.call_ok(&mut first, "a", "", "").await, "1");
    drop(first);
    let mut next = fixture.instance("word-count").await;
    assert_eq!(state.call_ok(&mut next, "a", "", "").await, "2");
    assert_eq!(TestState::default().call_ok(&mut next, "a", "get", "").await, "0", "another shard");
}
