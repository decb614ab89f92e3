//! `kv-wasi`: both drafts of `wasi:keyvalue` on the same state.

use shardloom_host::{Failure, Limits};

use crate::fixture::{Fixture, relaxed_limits};
use crate::state::TestState;

const DRAFTS: [&str; 2] = ["draft", "draft2"];

fn failed(message: &str) -> Failure {
    Failure::Failed(message.to_owned())
}

#[tokio::test]
async fn drafts_share_bucket_values() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv-wasi").await;
    for (writer, reader) in [("draft", "draft2"), ("draft2", "draft")] {
        for (draft, operation, body, expected) in [
            (reader, "get", "k", "none"),
            (reader, "exists", "k", "false"),
            (writer, "set", "k v", "ok"),
            (reader, "get", "k", "v"),
            (reader, "exists", "k", "true"),
            (writer, "delete", "k", "ok"),
            (writer, "delete", "k", "ok"),
            (reader, "get", "k", "none"),
        ] {
            let method = format!("{draft} {operation}");
            assert_eq!(state.call_ok(&mut instance, "b", &method, body).await, expected, "{method} {body}");
        }
    }
    assert!(state.is_empty());
}

#[tokio::test]
async fn buckets_are_separate_from_plain_store() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv-wasi").await;
    let mut scripted_instance = fixture.instance("scripted").await;
    for (bucket, key) in [("", "bk"), ("b", "k"), ("bk", "")] {
        let body = format!("{key}={bucket}-{key}");
        state.call_ok(&mut instance, bucket, "draft2 set-many", &body).await;
    }
    state.call_ok(&mut scripted_instance, "k", "", "set bk plain").await;
    for (bucket, key) in [("", "bk"), ("b", "k"), ("bk", "")] {
        let list = state.call_ok(&mut instance, bucket, "draft2 keys", "").await;
        assert_eq!(list, format!("1 in 1: Some({key:?})..Some({key:?})"));
    }
    assert_eq!(state.call_ok(&mut instance, "b", "draft get", "k").await, "b-k");
    assert_eq!(state.call_ok(&mut scripted_instance, "k", "", "scan - - 10").await, "bk=plain\n");
}

#[tokio::test]
async fn failed_call_discards_writes() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv-wasi").await;
    for draft in DRAFTS {
        let method = format!("{draft} set-and-fail");
        // The call read its own write.
        assert_eq!(state.call_err(&mut instance, "b", &method, "k v").await, failed("v"));
        assert!(state.is_empty());
    }
}

#[tokio::test]
async fn increments_numbers() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv-wasi").await;
    for (method, body, sum) in [
        ("draft increment", "n 5", "5"),
        ("draft2 increment", "n -7", "-2"),
        ("draft2 increment", "n 9223372036854775807", "9223372036854775805"),
        ("draft increment", "n 9223372036854775807", "18446744073709551612"),
    ] {
        assert_eq!(state.call_ok(&mut instance, "b", method, body).await, sum);
    }
    let not_a_number = failed("the stored value is not a decimal integer in the supported range");
    assert_eq!(state.call_err(&mut instance, "b", "draft2 increment", "n 1").await, not_a_number);
    let overflow = failed("the sum would overflow 64 bits");
    assert_eq!(state.call_err(&mut instance, "b", "draft increment", "n 4").await, overflow);
    assert_eq!(state.call_ok(&mut instance, "b", "draft get", "n").await, "18446744073709551612");
}

#[tokio::test]
async fn batch_set_get_and_delete() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv-wasi").await;
    for (draft, values) in [("draft", "a=1 none c=3"), ("draft2", "a=1 b=none c=3")] {
        for (operation, body, expected) in [
            ("set-many", "a=1 c=3", "ok"),
            ("get-many", "a b c", values),
            ("delete-many", "a b c", "ok"),
            ("get-many", "", ""),
        ] {
            let method = format!("{draft} {operation}");
            assert_eq!(state.call_ok(&mut instance, "b", &method, body).await, expected, "{method}");
        }
    }
    assert!(state.is_empty());
}

#[tokio::test]
async fn enforces_batch_limits() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv-wasi").await;
    let keys = |count: usize| (0..count).map(|key| format!("{key:04}")).collect::<Vec<_>>().join(" ");
    for draft in DRAFTS {
        for operation in ["get-many", "set-many", "delete-many"] {
            let method = format!("{draft} {operation}");
            let failure = state.call_err(&mut instance, draft, &method, &keys(1_001)).await;
            assert_eq!(failure, failed("the batch has 1001 keys; the limit is 1000"));
            state.call(&mut instance, draft, &method, &keys(1_000)).await.unwrap();
        }
        for key in 0..27 {
            let body = format!("{key:04} {}", "v".repeat(640_000));
            state.call_ok(&mut instance, draft, &format!("{draft} set"), &body).await;
        }
        let failure = state.call_err(&mut instance, draft, &format!("{draft} get-many"), &keys(27)).await;
        assert_eq!(failure, failed("the values total more than 16777216 bytes: request fewer keys"));
    }
}

#[tokio::test]
async fn key_listing_is_paginated() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { changes: 3_000, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("kv-wasi", limits).await;
    assert_eq!(state.call_ok(&mut instance, "b", "draft keys", "").await, "0 in 1: None..None");
    state.call_ok(&mut instance, "b", "draft numbers", "2500").await;
    for draft in DRAFTS {
        let list = state.call_ok(&mut instance, "b", &format!("{draft} keys"), "").await;
        assert_eq!(list, r#"2500 in 3: Some("00000")..Some("02499")"#);
    }
}

#[tokio::test]
async fn numeric_cursor_expires_with_call() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { changes: 3_000, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("kv-wasi", limits).await;
    state.call_ok(&mut instance, "b", "draft numbers", "1500").await;
    assert_eq!(state.call_ok(&mut instance, "b", "draft keep-cursor", "").await, "true");
    let expired_error = state.call_err(&mut instance, "b", "draft use-cursor", "").await;
    assert_eq!(expired_error, failed("unknown cursor: a cursor is valid only in the call that created it"));
}

#[tokio::test]
async fn compare_and_swap() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("kv-wasi").await;
    assert_eq!(state.call_ok(&mut instance, "b", "draft2 cas", "k 1").await, "none");
    assert_eq!(state.call_ok(&mut instance, "b", "draft2 cas", "k 2").await, "1");
    assert_eq!(state.call_ok(&mut instance, "b", "draft2 get", "k").await, "2");
    // An intervening write fails the swap, even if it writes the same value.
    assert_eq!(state.call_ok(&mut instance, "b", "draft2 cas-lost", "k 3 2").await, "found 2, then 3");
    assert_eq!(state.call_ok(&mut instance, "b", "draft2 keep-cas", "k").await, "ok");
    let expired_error = state.call_err(&mut instance, "b", "draft2 use-cas", "4").await;
    assert_eq!(expired_error, Failure::Conflict("another value came first".to_owned()));
    assert_eq!(state.call_ok(&mut instance, "b", "draft get", "k").await, "3");
}

#[tokio::test]
async fn enforces_name_and_handle_limits() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { handles: 100, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("kv-wasi", limits).await;
    let longest = "b".repeat(255);
    assert_eq!(state.call_ok(&mut instance, &longest, "draft set", "k v").await, "ok");
    assert_eq!(state.call_ok(&mut instance, &longest, "draft2 get", "k").await, "v");
    for draft in DRAFTS {
        let method = format!("{draft} get");
        let failure = state.call_err(&mut instance, &"b".repeat(256), &method, "k").await;
        assert_eq!(failure, failed("the bucket name is 256 bytes; the limit is 255"));
        let body = format!("{} v", "k".repeat(1_025));
        let failure = state.call_err(&mut instance, "b", &format!("{draft} set"), &body).await;
        assert_eq!(failure, failed("the key has 1025 bytes; key_bytes allows 1024"));
    }
    assert_eq!(state.call_ok(&mut instance, "b", "draft2 open-many", "90").await, "90");
    let over_limit_result = state.call(&mut instance, "b", "draft2 open-many", "101").await;
    assert!(over_limit_result.is_err(), "{over_limit_result:?}");
}
