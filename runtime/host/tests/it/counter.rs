//! `counter`: totals per key.

use shardloom_host::Failure;

use crate::fixture::Fixture;
use crate::state::TestState;

#[tokio::test]
async fn totals_are_per_key() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("counter").await;
    let mut totals = Vec::new();
    for (key, method, body) in
        [("a", "get", ""), ("a", "add", "41"), ("b", "add", "5"), ("a", "add", " 1\n"), ("a", "get", "")]
    {
        totals.push(state.call_ok(&mut instance, key, method, body).await);
    }
    assert_eq!(totals, ["0", "41", "5", "42", "42"]);
}

#[tokio::test]
async fn invalid_amount_adds_nothing() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("counter").await;
    state.call_ok(&mut instance, "a", "add", "18446744073709551615").await;
    for (method, body) in [("add", ""), ("add", "x"), ("add", "-1"), ("add", "+1"), ("add", "1"), ("", "1")] {
        let failure = state.call_err(&mut instance, "a", method, body).await;
        assert!(matches!(failure, Failure::Invalid(_)), "{method} {body}: {failure:?}");
    }
    assert_eq!(state.call_ok(&mut instance, "a", "get", "").await, "18446744073709551615");
}
