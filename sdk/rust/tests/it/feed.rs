//! Publishing from handlers, and reading the events in tests.

use shardloom_guest::testing::{Shard, Told};
use shardloom_guest::{Call, Failure, Frame, Reply, State, StateError};

/// Calls `hint`, `publish` and `recheck` with the method as the topic. Then fails if the body is `fail`.
fn notify(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    state.feed().hint(call.method(), "soon")?;
    state.feed().publish(call.method(), call.text()?)?;
    state.feed().recheck(call.method())?;
    if call.body() == b"fail" { Err(Failure::conflict("as asked")) } else { Ok(Reply::empty()) }
}

/// Replies with the outcomes of `hint`, `publish` and `recheck`.
fn report_outcomes(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    let (mut feed, topic, data) = (state.feed(), call.method(), call.text()?);
    let outcomes =
        [feed.hint(topic, data), feed.publish(topic, data), feed.recheck(topic)].map(|result| match result {
            Ok(()) => "told",
            Err(StateError::Invalid(_)) => "invalid",
            Err(StateError::TooLarge(_)) => "too-large",
            Err(StateError::Refused(_)) => "refused",
            Err(other) => panic!("{other}"),
        });
    Ok(Reply::text(outcomes.join(" ")))
}

#[test]
fn notifications_are_read_once() {
    let mut shard = Shard::new(notify);
    shard.call("b7", "moved", "grün").unwrap();
    let expected =
        [Told::hint("b7", "moved", "soon"), Told::event("b7", "moved", "grün"), Told::recheck("b7", "moved")];
    assert_eq!(shard.told(), expected);
    assert_eq!(shard.told(), []);
}

#[test]
fn failed_call_sends_only_ephemeral_events() {
    let mut shard = Shard::new(notify);
    assert_eq!(shard.call("b7", "moved", "fail"), Err(Failure::conflict("as asked")));
    assert_eq!(shard.told(), [Told::hint("b7", "moved", "soon")]);
}

#[test]
fn feed_errors_report_their_cause() {
    let mut shard = Shard::new(report_outcomes);
    assert_eq!(shard.call("b7", "a,b", "").unwrap().body, b"invalid invalid invalid");
    assert_eq!(shard.ask("b7", "moved", "").unwrap().body, b"refused refused refused");
    assert_eq!(shard.told(), []);
    assert_eq!(shard.call("b7", "moved", "x".repeat(5 << 20)).unwrap().body, b"too-large too-large told");
}

#[test]
fn binary_events_keep_their_bytes() {
    let mut shard = Shard::new(|call, state| {
        state.feed().hint_binary("soon", b"")?;
        state.feed().publish_binary("moved", call.body())?;
        Ok(Reply::empty())
    });
    shard.call("b7", "", [255, 0]).unwrap();
    let expected = [Told::binary_hint("b7", "soon", b""), Told::binary_event("b7", "moved", &[255, 0])];
    assert_eq!(shard.told(), expected);
}

#[test]
fn frame_type_and_url_parameters() {
    let mut shard = Shard::new(|call, _| {
        let params = ["a b", "empty", "bad", "absent"].map(|name| call.param(name));
        Reply::json(&(call.frame() == Some(Frame::Binary), params))
    });
    let headers = [("shardloom-frame", "binary"), ("shardloom-params", "a+b=%C3%BC%26&a+b=2&empty&bad=%")];
    assert_eq!(
        shard.call_with("k", "", &headers, "").unwrap().body,
        r#"[true,["ü&","",null,null]]"#.as_bytes()
    );
    assert_eq!(shard.call("k", "", "").unwrap().body, b"[false,[null,null,null,null]]");
}
