//! Undeploying and redeploying workloads while their calls are running.

use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use shardloom_control::ControlCommand;
use shardloom_control::operations::DeleteState;
use shardloom_node::admin::state::deletion::LeftoverNamespaces;
use shardloom_protocol::batch::Change;
use shardloom_protocol::shard_file::{ShardFileDecoder, ShardFilePart};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

use crate::client::key_owned_by;
use crate::test_cluster::{Link, SHARDS, TestCluster, short_timeouts};
use crate::wait::until;

fn shard(key: &str) -> ShardId {
    shard_of_str(key, SHARDS)
}

#[tokio::test(flavor = "multi_thread")]
async fn redeploy_during_call_loses_no_writes() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let key = key_owned_by(&cluster, 0);
    let state = cluster.state(shard(&key));
    let resume = state.delay_next_write();
    let is_queued = || cluster.server(0).metrics.queue_depth.get() == 1;
    let (slow, next, ()) = tokio::join!(
        client.call("counter", &key, "add", b"1"),
        async {
            until("the slow call is about to write", || state.is_delaying()).await;
            assert_eq!(client.admin("DELETE", "/v1/workloads/counter", b"").await.json(), json!({}));
            client.deploy("counter").await;
            client.call("counter", &key, "add", b"1").await
        },
        async {
            // If the next call does not wait for the slow one, it has already written by this point.
            until("the next call has come", || state.is_delaying() && (is_queued() || state.writes() == 1))
                .await;
            let _ = resume.send(());
        }
    );
    assert_eq!((slow.text(), next.text()), ("1", "2"));
    assert_eq!(client.call("counter", &key, "get", b"").await.text(), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn state_deletion_rolls_back_running_call() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    client.deploy("counter").await;
    let key = key_owned_by(&cluster, 0);
    let state = cluster.state(shard(&key));
    client.call("counter", &key, "add", b"5").await;
    let resume = state.delay_next_write();
    let (slow, ()) = tokio::join!(client.call("counter", &key, "add", b"1"), async {
        until("the slow call is about to write", || state.is_delaying()).await;
        let deleted = client.admin("DELETE", "/v1/workloads/counter?delete_state=true", b"").await;
        assert_eq!(deleted.json(), json!({ "rows_deleted": 1 }));
        client.deploy("counter").await;
        let _ = resume.send(());
    });
    slow.problem(404, "unknown-workload", "rolled-back");
    assert_eq!(client.call("counter", &key, "get", b"").await.text(), "0");
    assert_eq!(client.call("counter", &key, "add", b"2").await.text(), "2");

    // An owner that has not seen the deletion yet writes to the old namespace.
    let change = Change { key: Bytes::from("late"), value: Some(Bytes::from("1")) };
    state.write("counter", vec![change]).await;
    assert_eq!(state.served().workloads().len(), 2);
    LeftoverNamespaces::default().remove(&cluster.server(0), Duration::ZERO).await;
    assert_eq!(state.served().workloads().len(), 1);
    assert_eq!(client.call("counter", &key, "get", b"").await.text(), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn redeploy_during_deletion_sees_empty_state() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("counter").await;
    let keys: Vec<String> = (0..40).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        cluster.client(0).call("counter", key, "add", b"7").await;
    }
    // Block the deletion on one shard for now.
    let held_shard = shard(&keys[0]);
    cluster.hold((held_shard.0 % 2) as usize, [held_shard]);
    let client = cluster.client(0);
    let (delete_reply, ()) =
        tokio::join!(client.admin("DELETE", "/v1/workloads/counter?delete_state=true", b""), async {
            until("the workload is gone", || cluster.view(1).workloads.is_empty()).await;
            cluster.client(1).deploy("counter").await;
            cluster.hold((held_shard.0 % 2) as usize, []);
            for key in &keys {
                assert_eq!(cluster.client(1).call("counter", key, "get", b"").await.text(), "0", "{key}");
            }
        });
    assert_eq!(delete_reply.json(), json!({ "rows_deleted": 40 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_node_can_delete_state() {
    let cluster = TestCluster::start_with(2, Default::default(), short_timeouts()).await;
    let client = cluster.client(1);
    let delete =
        || async { cluster.client(0).admin("DELETE", "/v1/workloads/counter?delete_state=true", b"").await };
    client.deploy("counter").await;
    assert_eq!(delete().await.status, 200);
    cluster.set_lagging(&[0]);
    client.deploy("counter").await;
    let key = key_owned_by(&cluster, 1);
    client.call("counter", &key, "add", b"7").await;
    // The lagging node also cannot ask the other node what is deployed.
    cluster.set_link(1, Link::Cut);
    let (delete_reply, ()) = tokio::join!(delete(), async {
        until("the log to say that it is gone", || cluster.view(1).workloads.is_empty()).await;
        cluster.set_link(1, Link::Up);
        cluster.set_lagging(&[]);
    });
    assert_eq!(delete_reply.status, 200);
    client.deploy("counter").await;
    assert_eq!(client.call("counter", &key, "get", b"").await.text(), "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_excludes_deleted_state() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    client.deploy("kv").await;
    client.call("counter", "k", "add", b"7").await;
    client.call("kv", "k", "put", b"kept").await;
    // Write only the control log entry, so that the old row remains on disk.
    cluster.write(ControlCommand::DeleteState(DeleteState { name: "counter".into() })).await;
    client.deploy("counter").await;
    client.call("counter", "k", "add", b"2").await;

    let path = format!("/v1/admin/backup/shards/{}", shard("k"));
    let file = client.admin("GET", &path, b"").await;
    let (mut decoder, mut rows) = (ShardFileDecoder::default(), Vec::new());
    decoder.feed(&file.body);
    while let Some(part) = decoder.next_part().unwrap() {
        if let ShardFilePart::Row(row) = part {
            rows.push((row.split_key().unwrap().0.to_owned(), row.value.clone()));
        }
    }
    assert!(decoder.is_complete());
    rows.sort();
    assert_eq!(rows, [("counter".to_owned(), "2".into()), ("kv".to_owned(), "kept".into())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_recorded_size_is_harmless() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy_with_limits("kv", &json!({ "state_bytes": 3_000_000 })).await;
    let state = cluster.state(shard("k"));
    state.served().corrupt_recorded_size("kv", 3_000_000).await.unwrap();
    assert_eq!(client.call("kv", "k", "put", b"tea").await.status, 200);
    // There are no rows to delete, whatever size is recorded.
    client.call("kv", "k", "delete", b"").await;
    state.served().corrupt_recorded_size("kv", 1_000).await.unwrap();
    let delete_reply = client.admin("DELETE", "/v1/workloads/kv?delete_state=true", b"").await;
    assert_eq!(delete_reply.json(), json!({ "rows_deleted": 0 }));
    assert_eq!(state.served().total_bytes(), 0);
}
