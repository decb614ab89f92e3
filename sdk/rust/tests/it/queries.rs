//! Queries from handlers and from tests.

use std::assert_matches;

use shardloom_guest::testing::Shard;
use shardloom_guest::{AskError, Call, Failure, Origin, Reply, State};

/// The method `ask` writes, queries the `[workload, key, method]` in its body, and writes again. It replies
/// with the query's result.
fn handle(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    match call.method() {
        "ask" => {
            let (workload, key, method): (Option<String>, String, String) = call.json()?;
            state.set(call.key(), "asking")?;
            let result = match workload {
                Some(workload) => state.questions().ask_of(&workload, &key, &method, [0, 255]),
                None => state.questions().ask(&key, &method, [0, 255]),
            };
            state.set("after", call.key())?;
            Ok(result.map_or_else(|error| Reply::text(error.to_string()), Reply::bytes))
        }
        "get" => state.get(call.key()).map(Reply::bytes).ok_or_else(|| Failure::not_found("nothing")),
        "put" => Ok(state.set(call.key(), "written").map(|()| Reply::empty())?),
        "send" => Ok(state.messages().send("bob", "put", "").map(|()| Reply::empty())?),
        "who" => Ok(Reply::text(match call.origin() {
            Origin::Question(Some(sender)) => format!("{} {} {:?}", sender.workload, sender.key, call.body()),
            other => format!("{other:?} {:?}", call.header("x-a")),
        })),
        "further" => Ok(Reply::bytes(state.questions().ask("bob", "get", "")?)),
        "long" => Ok(Reply::bytes(state.questions().ask("bob", "get", vec![0; (48 << 10) + 1])?)),
        "large" => Ok(Reply::bytes(vec![b'x'; call.key().parse().expect("a number")])),
        _ => panic!("as asked"),
    }
}

fn shard() -> Shard {
    Shard::new(handle).with_row("ada", "before").with_row("bob", "kept")
}

/// Returns the result of a query sent by `ada`.
fn query_result(shard: &mut Shard, workload: Option<&str>, key: &str, method: &str) -> String {
    let body = serde_json::json!([workload, key, method]).to_string();
    String::from_utf8(shard.call("ada", "ask", body).expect("a reply").body).expect("a text")
}

#[test]
fn handler_serves_own_workload_queries() {
    let mut shard = shard();
    assert_eq!(query_result(&mut shard, None, "bob", "get"), "kept");
    assert_eq!([shard.value("ada"), shard.value("after")], [Some("asking".into()), Some("ada".into())]);
    assert_eq!(query_result(&mut shard, Some("test"), "bob", "get"), "kept");
}

#[test]
fn self_query_sees_state_before_call() {
    assert_eq!(query_result(&mut shard(), None, "ada", "get"), "before");
}

#[test]
fn query_carries_origin_and_body() {
    let reply = shard().call("a b/ü", "ask", r#"[null, "bob", "who"]"#).unwrap();
    assert_eq!(reply.body, "test a b/ü [0, 255]".as_bytes());
}

#[test]
fn failure_becomes_declined_with_message() {
    assert_eq!(query_result(&mut shard(), None, "eve", "get"), "declined: nothing");
}

#[test]
fn writing_or_panicking_query_rolls_back() {
    let mut shard = shard();
    for method in ["put", "send"] {
        assert!(query_result(&mut shard, None, "bob", method).starts_with("failed: "), "{method}");
    }
    assert_eq!(query_result(&mut shard, None, "bob", "panic"), "failed: the handler trapped: as asked");
    assert_eq!((shard.value("bob"), shard.messages()), (Some("kept".into()), Vec::new()));
}

#[test]
fn nested_query_is_rejected() {
    assert!(query_result(&mut shard(), None, "bob", "further").starts_with("declined: refused: "));
}

#[test]
fn query_body_and_reply_are_limited() {
    let mut shard = shard();
    assert_matches!(
        shard.call("ada", "long", ""),
        Err(Failure::Failed(message)) if message.starts_with("invalid: ")
    );
    assert_eq!(query_result(&mut shard, None, "1048576", "large").len(), 1 << 20);
    assert!(
        query_result(&mut shard, None, "1048577", "large")
            .starts_with("failed: the query reply is 1048577 bytes")
    );
}

#[test]
fn mock_serves_other_workloads() {
    let mut shard = shard().with_answers("catalog", |key, method, body| match key {
        "tea" => Ok(format!("{method} {body:?}").into()),
        _ => Err(AskError::Declined(format!("no {key}"))),
    });
    assert_eq!(query_result(&mut shard, Some("catalog"), "tea", "price"), "price [0, 255]");
    assert_eq!(query_result(&mut shard, Some("catalog"), "gold", "price"), "declined: no gold");
}

#[test]
#[should_panic(expected = r#"query to key "tea" of stock, method "count": add Shard::with_answers("stock""#)]
fn query_without_mock_panics() {
    let mut shard = shard().with_answers("catalog", |_, _, _| Ok(Vec::new()));
    query_result(&mut shard, Some("stock"), "tea", "count");
}

#[test]
fn test_can_query_as_client() {
    let mut shard = shard();
    assert_eq!(shard.ask("bob", "get", "").unwrap().body, b"kept");
    assert_eq!(shard.ask("eve", "get", ""), Err(Failure::not_found("nothing")));
    assert_eq!(shard.ask_with("bob", "who", &[("x-a", "1")], "").unwrap().body, br#"Client Some("1")"#);
    assert_eq!(shard.ask("bob", "further", "").unwrap().body, b"kept");
}

#[test]
#[should_panic(expected = "tried to write, but was called as a query")]
fn client_query_cannot_write() {
    let _ = shard().ask("bob", "put", "");
}
