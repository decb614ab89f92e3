//! `drifting-pool-function`: rejected, because its result depends on earlier calls.

use crate::fixture::{Fixture, guest};

#[tokio::test]
async fn stateful_function_is_rejected() {
    let error = Fixture::new().host.admit(&guest("drifting-pool-function")).await.unwrap_err();
    assert!(error.to_string().contains("deterministic"), "{error}");
}
