//! `room`: a counter that uses the mechanisms of classes.

use crate::fixture::Fixture;
use crate::state::TestState;

#[tokio::test]
async fn discard_drops_changes_and_is_reported() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("room").await;
    state.call_ok(&mut instance, "a", "discard", "").await;
    assert_eq!((state.rows(), instance.has_discarded()), (Vec::new(), true));
    assert_eq!(state.call_ok(&mut instance, "a", "add", "").await, "2");
    assert_eq!(
        (state.call_ok(&mut instance, "a", "get", "count").await.as_str(), instance.has_discarded()),
        ("1", false)
    );
}
