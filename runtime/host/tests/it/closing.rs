//! The guest `closing`: accounts that erase themselves.

use crate::fixture::Fixture;
use crate::state::State;

#[tokio::test]
async fn the_state_of_a_shard_is_not_erased() {
    let (fixture, state) = (Fixture::new(), State::default());
    let mut instance = fixture.instance("closing").await;
    let refusal = format!("{:?}", state.refusal(&mut instance, "a", "close", "b").await);
    assert!(refusal.contains("--state-scope object"), "{refusal}");
    assert_eq!(state.rows(), []);
}
