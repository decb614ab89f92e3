//! `by-workload`: a weigher of the second interface version.

use std::collections::BTreeMap;

use shardloom_host::{ShardLoad, WeigherError, WorkloadLoad};

use crate::fixture::Fixture;

#[tokio::test]
async fn receives_workloads_and_config() {
    let fixture = Fixture::new();
    let weigher = fixture.host.weigher(&fixture.load_component("by-workload").await).await.unwrap();
    let workload = |name: &str| WorkloadLoad {
        name: name.into(),
        reads_per_second: 100.0,
        writes_per_second: 10.0,
        ..WorkloadLoad::default()
    };
    let busy =
        ShardLoad { shard: 1, workloads: vec![workload("blog"), workload("carts")], ..ShardLoad::default() };
    let loads = [ShardLoad::default(), busy];
    let config = |cost: &str| BTreeMap::from([("carts.write".to_owned(), cost.to_owned())]);
    assert_eq!(weigher.weigh(&loads, &BTreeMap::new()).await, Ok(vec![1, 221]));
    assert_eq!(weigher.weigh(&loads, &config("20")).await, Ok(vec![1, 411]));
    assert!(matches!(weigher.weigh(&loads, &config("many")).await, Err(WeigherError::Rejected(_))));
}

#[tokio::test]
async fn looks_up_pools() {
    let fixture = Fixture::new();
    let weigher = fixture.host.weigher(&fixture.load_component("by-workload").await).await.unwrap();
    assert!(weigher.imports_pools());
    let load = |shard, pool: &str| ShardLoad { shard, pool: pool.to_owned(), ..ShardLoad::default() };
    let loads = [load(0, "default"), load(7, "eu"), load(2, "us")];
    let config = BTreeMap::from([("pool:eu".to_owned(), "3".to_owned())]);
    assert_eq!(weigher.weigh(&loads, &config).await, Ok(vec![1, 3, 1]));
}
