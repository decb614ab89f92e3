//! `faulty-shard-function`: a faulty key returns an error, and other keys keep working.

use shardloom_host::{FunctionError, LimitHit};

use crate::fixture::Fixture;

#[tokio::test]
async fn faults_do_not_affect_other_keys() {
    let fixture = Fixture::new();
    let function =
        fixture.host.shard_function(&fixture.load_component("faulty-shard-function").await).await.unwrap();
    for key in ["loop", "trap", "out-of-range", "alloc"] {
        let result = function.shard_of(key, 1024);
        match key {
            "loop" => assert_eq!(result, Err(FunctionError::Fuel("shard function", 5_000_000))),
            "trap" => assert!(matches!(result, Err(FunctionError::Trap("shard function", _))), "{result:?}"),
            "alloc" => {
                assert_eq!(result, Err(FunctionError::Limit("shard function", LimitHit::Memory(64 << 20))))
            }
            _ => assert_eq!(result, Err(FunctionError::OutOfRange { answer: 1024, count: 1024 })),
        }
        assert_eq!(function.shard_of("fine", 1024), Ok(0));
    }
}
