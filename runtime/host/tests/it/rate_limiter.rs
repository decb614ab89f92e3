//! The `rate-limiter` example. Its logic has native tests in its own directory. This only checks that it runs
//! as a component.

use shardloom_host::Failure;

use crate::fixture::Fixture;
use crate::state::TestState;

#[tokio::test]
async fn reports_missing_config() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("rate-limiter").await;
    let failure = state.call_err(&mut instance, "ada", "take", "1700000000000").await;
    let message = "capacity and per_second must be set to values from 1 to 1000000";
    assert_eq!(failure, Failure::Failed(message.to_owned()));
    assert!(state.is_empty());
    assert_eq!(state.call_ok(&mut instance, "ada", "reset", "").await, "");
}
