//! `faulty-pool-function`: a failure affects only its own key.

use shardloom_host::FunctionError;

use crate::fixture::Fixture;

#[tokio::test]
async fn failure_spares_later_calls() {
    let fixture = Fixture::new();
    let digest = fixture.load_component("faulty-pool-function").await;
    let function = fixture.host.pool_function(&digest).await.unwrap();
    assert!(function.pool_of("trap").is_err());
    assert!(matches!(function.pool_of("loop"), Err(FunctionError::Fuel(..))));
    assert_eq!(function.pool_of("other").unwrap(), "");
}
