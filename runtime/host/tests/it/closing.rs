//! `closing`: accounts that erase themselves.

use crate::fixture::Fixture;
use crate::state::TestState;

#[tokio::test]
async fn erase_requires_object_scope() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("closing").await;
    let failure = format!("{:?}", state.call_err(&mut instance, "a", "close", "b").await);
    assert!(failure.contains("--state-scope object"), "{failure}");
    assert_eq!(state.rows(), []);
}
