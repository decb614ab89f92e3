//! `by-busy-time`: weights derived from busy time.

use shardloom_host::{ShardLoad, WeigherError};

use crate::fixture::Fixture;

pub(crate) fn load(shard: u32, busy_ms_per_second: f64) -> ShardLoad {
    ShardLoad { shard, calls_per_second: 10.0, busy_ms_per_second, weight: 1, ..ShardLoad::default() }
}

#[tokio::test]
async fn weights_follow_busy_time() {
    let fixture = Fixture::new();
    let weigher = fixture.host.weigher(&fixture.load_component("by-busy-time").await).await.unwrap();
    let loads = [load(0, 0.0), load(1, 0.4), load(2, 250.0), load(3, 1_000.0), load(4, f64::INFINITY)];
    assert_eq!(weigher.weigh(&loads, &Default::default()).await, Ok(vec![1, 1, 251, 1_001, 1_000_001]));
    assert_eq!(weigher.weigh(&[], &Default::default()).await, Ok(Vec::new()));
}

#[tokio::test]
async fn fuel_suffices_for_many_shards() {
    let fixture = Fixture::new();
    let weigher = fixture.host.weigher(&fixture.load_component("by-busy-time").await).await.unwrap();
    let loads: Vec<ShardLoad> = (0..10_000).map(|shard| load(shard, f64::from(shard % 100))).collect();
    let weights = weigher.weigh(&loads, &Default::default()).await.unwrap();
    assert!(
        weights.iter().zip(&loads).all(|(weight, load)| f64::from(*weight) == load.busy_ms_per_second + 1.0)
    );
}

#[tokio::test]
async fn nan_busy_time_is_rejected() {
    let fixture = Fixture::new();
    let weigher = fixture.host.weigher(&fixture.load_component("by-busy-time").await).await.unwrap();
    let result = weigher.weigh(&[load(5, f64::NAN)], &Default::default()).await;
    assert_eq!(result, Err(WeigherError::Rejected("shard 5 is busy NaN ms per second".to_owned())));
}
