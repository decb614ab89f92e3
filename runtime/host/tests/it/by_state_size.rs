//! `by-state-size`: weights derived from state size.

use shardloom_host::ShardLoad;

use crate::by_busy_time::load;
use crate::fixture::Fixture;

#[tokio::test]
async fn weights_follow_only_state_size() {
    let fixture = Fixture::new();
    let weigher = fixture.host.weigher(&fixture.load_component("by-state-size").await).await.unwrap();
    let sizes = [0, 1, 32 << 10, (96 << 10) - 1, 96 << 10, 1 << 20, 256 << 20, u64::MAX];
    let loads: Vec<ShardLoad> =
        sizes.iter().map(|bytes| ShardLoad { state_bytes: *bytes, ..load(0, 700.0) }).collect();
    assert_eq!(
        weigher.weigh(&loads, &Default::default()).await,
        Ok(vec![1, 1, 2, 2, 3, 17, 4_097, 1_000_000_000])
    );
}

#[tokio::test]
async fn limits_grow_with_the_input() {
    let fixture = Fixture::with_options(|options| options.weigher_fuel = 1);
    let weigher = fixture.host.weigher(&fixture.load_component("by-state-size").await).await.unwrap();
    let loads: Vec<ShardLoad> = (0..65_536).map(|shard| load(shard, 0.0)).collect();
    assert_eq!(weigher.weigh(&loads, &Default::default()).await, Ok(vec![1; 65_536]));
}
