//! `impure-shard-function`: rejected with an error that names its import.

use shardloom_host::{ComponentRejection, World};

use crate::fixture::{Fixture, guest};

#[tokio::test]
async fn shard_function_with_imports_is_rejected() {
    let error = Fixture::new().host.admit(&guest("impure-shard-function")).await.unwrap_err();
    let Some(ComponentRejection::ImportNotGranted { import, world, .. }) = error.rejection() else {
        panic!("{error:?}");
    };
    assert_eq!((import.as_str(), *world), ("shardloom:impure/clock@0.1.0", World::ShardFunction));
    assert!(error.to_string().contains("shardloom:impure/clock@0.1.0"), "{error}");
}
