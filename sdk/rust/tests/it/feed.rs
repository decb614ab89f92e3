//! Handlers tell their followers, and tests read it.

use shardloom_guest::testing::{Shard, Told};
use shardloom_guest::{Call, Failure, Reply, State, StateError};

/// Hints, publishes and rechecks with the method as the topic. Then it fails, if the body says so.
fn tell(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    state.feed().hint(call.method(), "soon")?;
    state.feed().publish(call.method(), call.text()?)?;
    state.feed().recheck(call.method())?;
    if call.body() == b"fail" { Err(Failure::conflict("as asked")) } else { Ok(Reply::empty()) }
}

/// Says how each of the three is refused.
fn refusals(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    let (mut feed, topic, data) = (state.feed(), call.method(), call.text()?);
    let cases =
        [feed.hint(topic, data), feed.publish(topic, data), feed.recheck(topic)].map(|told| match told {
            Ok(()) => "told",
            Err(StateError::Invalid(_)) => "invalid",
            Err(StateError::TooLarge(_)) => "too-large",
            Err(StateError::Refused(_)) => "refused",
            Err(other) => panic!("{other}"),
        });
    Ok(Reply::text(cases.join(" ")))
}

#[test]
fn a_test_reads_once_what_was_told() {
    let mut shard = Shard::new(tell);
    shard.call("b7", "moved", "grün").unwrap();
    let told =
        [Told::hint("b7", "moved", "soon"), Told::event("b7", "moved", "grün"), Told::recheck("b7", "moved")];
    assert_eq!(shard.told(), told);
    assert_eq!(shard.told(), []);
}

#[test]
fn of_a_call_that_fails_only_hints_are_told() {
    let mut shard = Shard::new(tell);
    assert_eq!(shard.call("b7", "moved", "fail"), Err(Failure::conflict("as asked")));
    assert_eq!(shard.told(), [Told::hint("b7", "moved", "soon")]);
}

#[test]
fn what_is_not_told_says_why() {
    let mut shard = Shard::new(refusals);
    assert_eq!(shard.call("b7", "a,b", "").unwrap().body, b"invalid invalid invalid");
    assert_eq!(shard.ask("b7", "moved", "").unwrap().body, b"refused refused refused");
    assert_eq!(shard.told(), []);
    assert_eq!(shard.call("b7", "moved", "x".repeat(49 << 10)).unwrap().body, b"too-large too-large told");
}
