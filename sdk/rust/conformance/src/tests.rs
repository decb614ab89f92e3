//! Tests each method on the test host.

use std::assert_matches;
use std::time::Duration;

use shardloom_guest::testing::{Line, Shard, Told};
use shardloom_guest::{Failure, Level, Reply};

use super::{METHODS, handle};

fn shard() -> Shard {
    Shard::new(handle)
}

#[test]
fn echo_returns_headers_and_body() {
    let reply = shard().call_with("k", "echo", &[("x-a", "1"), ("x-a", "2")], [0, 255]).unwrap();
    let pair = |value: &str| ("x-a".to_owned(), value.to_owned());
    assert_eq!((reply.headers, reply.body), (vec![pair("1"), pair("2")], vec![0, 255]));
}

#[test]
fn put_get_and_delete() {
    let mut shard = shard();
    assert_matches!(shard.call("k", "get", ""), Err(Failure::NotFound(_)));
    shard.call("k", "put", "v").unwrap();
    assert_eq!(shard.call("k", "get", "").unwrap().body, b"v");
    assert_matches!(shard.call("other", "get", ""), Err(Failure::NotFound(_)));
    shard.call("k", "delete", "").unwrap();
    shard.call("k", "delete", "").unwrap();
    assert_matches!(shard.call("k", "get", ""), Err(Failure::NotFound(_)));
}

#[test]
fn scan_lists_all_matching_keys() {
    let mut shard = shard().with_row("a", "").with_row("l", "").with_row("n", "");
    for number in 0..2_500 {
        shard = shard.with_row(format!("m{number:04}"), "");
    }
    let keys = shard.call("k", "scan", "m").unwrap().body;
    let expected: Vec<String> = (0..2_500).map(|number| format!("\"m{number:04}\"")).collect();
    assert_eq!(String::from_utf8(keys).unwrap(), format!("[{}]", expected.join(",")));
    assert_eq!(shard.call("k", "scan", "z").unwrap().body, b"[]");
}

#[test]
fn timer_fires_unless_cancelled() {
    let mut shard = shard();
    shard.call("k", "later", "50").unwrap();
    shard.call("other", "later", "50").unwrap();
    assert_eq!(shard.call("k", "timers", "").unwrap().body, br#"["later"]"#);
    assert_eq!(shard.call("other", "cancel", "").unwrap().body, b"true");
    assert_eq!(shard.call("other", "cancel", "").unwrap().body, b"false");
    assert!(shard.advance(Duration::from_millis(49)).is_empty());
    assert_eq!(shard.advance(Duration::from_millis(1)).len(), 1);
    assert_eq!((shard.value("k").as_deref(), shard.value("other")), (Some(&b"fired"[..]), None));
    assert!(shard.timers("k").is_empty());
}

#[test]
fn published_value_reaches_feed_and_queries() {
    let mut shard = shard();
    assert_eq!(
        shard.call("other", "ask", "k"),
        Err(Failure::failed("declined: nothing is kept under this key"))
    );
    shard.call("k", "publish", "v").unwrap();
    assert_eq!(
        shard.told(),
        [Told::hint("k", "soon", "v"), Told::event("k", "put", "v"), Told::recheck("k", "*")]
    );
    assert_eq!(shard.ask("k", "view", ""), Ok(Reply::bytes("v").header("shardloom-feed", "*")));
    assert_eq!(shard.call("other", "ask", "k"), Ok(Reply::bytes("v")));
}

#[test]
fn failed_call_rolls_back() {
    let mut shard = shard();
    shard.call("k", "put", "before").unwrap();
    assert_eq!(shard.call("k", "rollback", "after"), Err(Failure::failed("rolled back")));
    assert_eq!(shard.value("k").as_deref(), Some(&b"before"[..]));
}

#[test]
fn failures_carry_kind_and_message() {
    let mut shard = shard();
    for (method, failure) in [
        ("invalid", Failure::invalid("w")),
        ("not-found", Failure::not_found("w")),
        ("conflict", Failure::conflict("w")),
        ("failed", Failure::failed("w")),
    ] {
        assert_eq!(shard.call("k", method, "w"), Err(failure));
    }
    let unknown = shard.call("k", "a\"\n", "").unwrap_err();
    assert!(unknown.text().starts_with(r#"there is no method "a\"\n""#), "{unknown}");
    assert!(METHODS.iter().all(|method| unknown.text().contains(method)), "{unknown}");
}

#[test]
fn large_returns_requested_size() {
    let mut shard = shard();
    assert_eq!(shard.call("k", "large", "70000").unwrap().body, vec![b'x'; 70_000]);
    let expected = Failure::invalid("the body must be a decimal below 10^9");
    for body in ["", "+1", " 1", "1\n", "1.5", "1000000000", "x"] {
        assert_eq!(shard.call("k", "large", body), Err(expected.clone()), "{body:?}");
    }
}

#[test]
fn place_config_and_log_reach_host() {
    let mut shard = shard().with_config("greeting", "hello").at(|place| place.shard_count = 7);
    let place = shard.call("k", "place", "").unwrap().body;
    let expected =
        r#"{"shard":0,"shard_count":7,"epoch":1,"node":"0000000000000001","workload":"test","version":1}"#;
    assert_eq!(String::from_utf8(place).unwrap(), expected);
    assert_eq!(shard.call("k", "config", "greeting").unwrap().body, b"hello");
    assert_matches!(shard.call("k", "config", "other"), Err(Failure::NotFound(_)));
    shard.call("k", "log", "a line").unwrap();
    let line = Line { level: Level::Info, context: "conformance".to_owned(), message: "a line".to_owned() };
    assert_eq!(shard.lines(), [line]);
}

#[test]
#[should_panic(expected = "as asked")]
fn trap_panics() {
    let _ = shard().call("k", "trap", "");
}

#[test]
#[should_panic(expected = "reply_bytes allows 8388608")]
fn oversized_reply_panics() {
    let _ = shard().call("k", "large", "8388609");
}

#[test]
fn size_errors_match_node_messages() {
    let mut shard = shard();
    let expected = Failure::invalid("the key has 1100 bytes; key_bytes allows 1024");
    assert_eq!(shard.call(&"k".repeat(1_100), "put", "x"), Err(expected));
    let expected = Failure::invalid("the value has 8388609 bytes; value_bytes allows 8388608");
    assert_eq!(shard.call("k", "put", vec![0; (8 << 20) + 1]), Err(expected));
}
