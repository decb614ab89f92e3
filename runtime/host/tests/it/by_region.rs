//! `by-region`: the end of a tenant's name is its pool.

use crate::fixture::Fixture;

#[tokio::test]
async fn tenant_suffix_selects_pool() {
    let fixture = Fixture::new();
    let function = fixture.host.pool_function(&fixture.load_component("by-region").await).await.unwrap();
    function.check_deterministic().unwrap();
    for (key, pool) in [("acme.eu/1", "eu"), ("a.b.us", "us"), ("acme/report.pdf", ""), ("", "")] {
        assert_eq!(function.pool_of(key).unwrap(), pool, "{key}");
    }
}
