//! `faulty-table`: unbounded table growth hits the limit.

use shardloom_host::{CallError, LimitHit};

use crate::fixture::Fixture;
use crate::state::TestState;

#[tokio::test]
async fn unbounded_table_hits_limit() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("faulty-table").await;
    let result = TestState::default().call(&mut instance, "k", "", "").await;
    assert_eq!(result, Err(CallError::Limit(LimitHit::Tables(100_000))));
    assert!(instance.is_dead());
}
