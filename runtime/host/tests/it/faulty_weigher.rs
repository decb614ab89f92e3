//! `faulty-weigher`: each fault returns an error instead of weights.

use shardloom_host::WeigherError;

use crate::by_busy_time::load;
use crate::fixture::Fixture;

#[tokio::test]
async fn faults_do_not_affect_next_run() {
    let fixture = Fixture::with_options(|options| options.weigher_fuel = 10_000_000);
    let weigher = fixture.host.weigher(&fixture.load_component("faulty-weigher").await).await.unwrap();
    let loads: Vec<_> = (0..6).map(|shard| load(shard, 1.0)).collect();
    for shards in 1..=6 {
        let result = weigher.weigh(&loads[..shards], &Default::default()).await;
        match shards {
            1 => assert!(matches!(result, Err(WeigherError::Trap(_))), "{result:?}"),
            2 => assert_eq!(result, Err(WeigherError::Fuel(10_000_000))),
            3 => assert_eq!(result, Err(WeigherError::Length { weights: 2, shards: 3 })),
            4 => assert_eq!(result, Err(WeigherError::Rejected("four is too many".to_owned()))),
            5 => assert_eq!(result, Err(WeigherError::Range { shard: 0, weight: u32::MAX })),
            _ => assert_eq!(result, Ok(vec![7; 6])),
        }
    }
}
