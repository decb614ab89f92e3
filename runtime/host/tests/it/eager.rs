//! `eager`: state is not accessible outside a call.

use shardloom_host::InstantiateError;

use crate::fixture::{Fixture, relaxed_limits};

#[tokio::test]
async fn state_access_during_startup_traps() {
    let fixture = Fixture::new();
    let handler = fixture.handler("eager").await;
    match fixture.instantiate(&handler, &relaxed_limits()).await {
        Err(InstantiateError::Trap(trap)) => {
            assert_eq!(trap.reason, "state can only be accessed during a call");
        }
        other => panic!("{other:?}"),
    }
}
