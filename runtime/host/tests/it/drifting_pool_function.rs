//! `drifting-pool-function`: the check before a deploy notices its state.

use crate::fixture::Fixture;

#[tokio::test]
async fn stateful_function_is_detected() {
    let fixture = Fixture::new();
    let digest = fixture.load_component("drifting-pool-function").await;
    assert!(fixture.host.pool_function(&digest).await.unwrap().check_deterministic().is_err());
}
