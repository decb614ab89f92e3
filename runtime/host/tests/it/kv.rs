//! `kv`: registers with compare-and-set.

use shardloom_host::{Failure, Request};

use crate::fixture::{Fixture, far_deadline, request};
use crate::state::TestState;

#[tokio::test]
async fn put_get_and_delete() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv").await;
    let not_found = Failure::NotFound("\"a\" has no value".to_owned());
    assert_eq!(state.call_err(&mut instance, "a", "get", "").await, not_found);
    assert_eq!(state.call_ok(&mut instance, "a", "put", "1").await, "");
    assert_eq!(state.call_ok(&mut instance, "a", "get", "").await, "1");
    assert_eq!(state.call_ok(&mut instance, "a", "delete", "").await, "");
    assert_eq!(state.call_ok(&mut instance, "a", "delete", "").await, "");
    assert_eq!(state.call_err(&mut instance, "a", "get", "").await, not_found);
}

#[tokio::test]
async fn values_can_be_arbitrary_bytes() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv").await;
    for value in [Vec::new(), (0..=255).collect()] {
        let put = Request { body: value.clone(), ..request("a", "put", "") };
        state.run(&mut instance, put, far_deadline()).await.unwrap();
        let output = state.call(&mut instance, "a", "get", "").await.unwrap();
        assert_eq!(output.body, value);
    }
}

#[tokio::test]
async fn cas_requires_current_value() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv").await;
    let conflict = |message: &str| Failure::Conflict(message.to_owned());
    let swap = |expect: &str, value: &str| format!(r#"{{"expect": {expect}, "value": "{value}"}}"#);
    let failure = state.call_err(&mut instance, "a", "cas", &swap("\"x\"", "1")).await;
    assert_eq!(failure, conflict("there is no value"));
    assert_eq!(state.call_ok(&mut instance, "a", "cas", &swap("null", "1")).await, "");
    assert_eq!(
        state.call_err(&mut instance, "a", "cas", &swap("null", "2")).await,
        conflict("the value is \"1\"")
    );
    assert_eq!(state.call_ok(&mut instance, "a", "cas", &swap("\"1\"", "2")).await, "");
    assert_eq!(state.call_ok(&mut instance, "a", "get", "").await, "2");
}

#[tokio::test]
async fn bad_requests_are_invalid() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv").await;
    let long_value = "v".repeat((8 << 20) + 1);
    for (key, method, body) in [
        ("a", "swap", ""),
        ("a", "", ""),
        ("a", "cas", ""),
        ("a", "cas", "{}"),
        ("a", "cas", r#"{"value": "1"}"#),
        ("a", "cas", r#"{"expect": 1, "value": "1"}"#),
        ("a", "cas", r#"{"expect": null, "value": null}"#),
        ("a", "cas", r#"{"expect": null, "value": "1", "ttl": 5}"#),
        ("a", "put", &long_value),
        (&"k".repeat(1_025), "put", "1"),
    ] {
        let failure = state.call_err(&mut instance, key, method, body).await;
        assert!(matches!(failure, Failure::Invalid(_)), "{method} {body}: {failure:?}");
    }
    assert!(state.is_empty());
}
