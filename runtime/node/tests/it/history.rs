//! The rows and log entries that history adds to a write.

use serde_json::json;
use shardloom_objects::history::is_history_row;
use shardloom_objects::object;
use shardloom_protocol::batch::Change;
use shardloom_sharding::key::shard_of_str;

use crate::room::{deploy_room, edit_count, erase};
use crate::test_cluster::{SHARDS, TestCluster};

#[tokio::test(flavor = "multi_thread")]
async fn write_has_images_exactly_while_history_is_on() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let shard = shard_of_str("ada", SHARDS);
    let state = cluster.state(shard);
    let history_rows =
        || state.rows("w", &[], &[u8::MAX]).iter().filter(|(row, _)| is_history_row(row)).count();
    let unrecorded = [Change { key: object::prefix("ada"), value: None }];
    // The coverage row, the head, and two points with one image each.
    for (seconds, rows) in [(0, 0), (3_600, 6)] {
        deploy_room(&client, json!({ "history_seconds": seconds })).await;
        edit_count(&client, "ada", 1).await;
        let position = state.served().last();
        edit_count(&client, "ada", 2).await;
        assert_eq!(state.served().last(), position.next());
        assert_eq!(history_rows(), rows);
        let handle = cluster.server(0).router.state_handle(shard, "w").unwrap();
        assert_eq!(handle.bypasses_history("ada", &unrecorded, true), seconds > 0);
    }
    erase(&client, "ada").await;
    assert_eq!(history_rows(), 1);
}
