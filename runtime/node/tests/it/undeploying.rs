//! Workloads that are taken away, and deployed again, while their calls run.

use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use shardloom::operate::state::deletion::Leftovers;
use shardloom_control::ControlCommand;
use shardloom_control::operations::DeleteState;
use shardloom_protocol::batch::Change;
use shardloom_protocol::shard_file::{ShardFileDecoder, ShardFilePart};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

use crate::client::key_of;
use crate::waiting::until;
use crate::world::{Link, SHARDS, World, hasty};

fn shard(key: &str) -> ShardId {
    shard_of_str(key, SHARDS)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_outlives_an_undeploy_and_a_deploy_takes_no_write_from_those_after_it() {
    let world = World::start(1).await;
    let client = world.client(0);
    client.deploy("counter").await;
    let key = key_of(&world, 0);
    let state = world.state(shard(&key));
    let go_on = state.delay_next_write();
    let queued = || world.server(0).metrics.queue_depth.get() == 1;
    let (slow, next, ()) = tokio::join!(
        client.call("counter", &key, "add", b"1"),
        async {
            until("the slow call is about to write", || state.is_delaying()).await;
            assert_eq!(client.admin("DELETE", "/v1/workloads/counter", b"").await.json(), json!({}));
            client.deploy("counter").await;
            client.call("counter", &key, "add", b"1").await
        },
        async {
            // Where it does not wait for the slow one, it has written by then.
            until("the next call has come", || state.is_delaying() && (queued() || state.writes() == 1))
                .await;
            let _ = go_on.send(());
        }
    );
    assert_eq!((slow.text(), next.text()), ("1", "2"));
    assert_eq!(client.call("counter", &key, "get", b"").await.text(), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_outlives_the_deletion_of_its_state_is_refused_and_leaves_nothing() {
    let world = World::start(2).await;
    let client = world.client(1);
    client.deploy("counter").await;
    let key = key_of(&world, 0);
    let state = world.state(shard(&key));
    client.call("counter", &key, "add", b"5").await;
    let go_on = state.delay_next_write();
    let (slow, ()) = tokio::join!(client.call("counter", &key, "add", b"1"), async {
        until("the slow call is about to write", || state.is_delaying()).await;
        let gone = client.admin("DELETE", "/v1/workloads/counter?delete_state=true", b"").await;
        assert_eq!(gone.json(), json!({ "rows_deleted": 1 }));
        client.deploy("counter").await;
        let _ = go_on.send(());
    });
    slow.problem(404, "unknown-workload", "rolled-back");
    assert_eq!(client.call("counter", &key, "get", b"").await.text(), "0");
    assert_eq!(client.call("counter", &key, "add", b"2").await.text(), "2");

    // An owner that has not heard of the deletion yet writes where its rows were.
    let change = Change { key: Bytes::from("late"), value: Some(Bytes::from("1")) };
    state.write("counter", vec![change]).await;
    assert_eq!(state.served().workloads().len(), 2);
    Leftovers::default().remove(&world.server(0), Duration::ZERO).await;
    assert_eq!(state.served().workloads().len(), 1);
    assert_eq!(client.call("counter", &key, "get", b"").await.text(), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn state_that_is_being_deleted_is_not_seen_by_whoever_deploys_the_name_meanwhile() {
    let world = World::start(2).await;
    world.client(0).deploy("counter").await;
    let keys: Vec<String> = (0..40).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        world.client(0).call("counter", key, "add", b"7").await;
    }
    // Nobody can remove anything there for now.
    let held = shard(&keys[0]);
    world.hold((held.0 % 2) as usize, [held]);
    let client = world.client(0);
    let (deleted, ()) =
        tokio::join!(client.admin("DELETE", "/v1/workloads/counter?delete_state=true", b""), async {
            until("the workload is gone", || world.view(1).workloads.is_empty()).await;
            world.client(1).deploy("counter").await;
            world.hold((held.0 % 2) as usize, []);
            for key in &keys {
                assert_eq!(world.client(1).call("counter", key, "get", b"").await.text(), "0", "{key}");
            }
        });
    assert_eq!(deleted.json(), json!({ "rows_deleted": 40 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_not_heard_of_a_deploy_deletes_its_state_all_the_same() {
    let world = World::start_with(2, Default::default(), hasty()).await;
    let client = world.client(1);
    let delete =
        || async { world.client(0).admin("DELETE", "/v1/workloads/counter?delete_state=true", b"").await };
    client.deploy("counter").await;
    assert_eq!(delete().await.status, 200);
    world.late(&[0]);
    client.deploy("counter").await;
    let key = key_of(&world, 1);
    client.call("counter", &key, "add", b"7").await;
    // Nor can it ask the other one what there is.
    world.link(1, Link::Cut);
    let (deleted, ()) = tokio::join!(delete(), async {
        until("the log to say that it is gone", || world.view(1).workloads.is_empty()).await;
        world.link(1, Link::Up);
        world.late(&[]);
    });
    assert_eq!(deleted.status, 200);
    client.deploy("counter").await;
    assert_eq!(client.call("counter", &key, "get", b"").await.text(), "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_rows_of_a_name_whose_state_was_deleted_before_under_that_name() {
    let world = World::start(1).await;
    let client = world.client(0);
    client.deploy("counter").await;
    client.deploy("kv").await;
    client.call("counter", "k", "add", b"7").await;
    client.call("kv", "k", "put", b"kept").await;
    // The entry alone, so that the old row is there still.
    world.write(ControlCommand::DeleteState(DeleteState { name: "counter".into() })).await;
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
    assert!(decoder.is_whole());
    rows.sort();
    assert_eq!(rows, [("counter".to_owned(), "2".into()), ("kv".to_owned(), "kept".into())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_size_that_is_recorded_wrong_neither_fills_a_quota_nor_keeps_a_deletion_from_its_end() {
    let world = World::start(1).await;
    let client = world.client(0);
    client.deploy_within("kv", &json!({ "state_bytes": 3_000_000 })).await;
    let state = world.state(shard("k"));
    state.served().misrecord("kv", 3_000_000).await.unwrap();
    assert_eq!(client.call("kv", "k", "put", b"tea").await.status, 200);
    // Whatever is recorded, there are no rows to be deleted.
    client.call("kv", "k", "delete", b"").await;
    state.served().misrecord("kv", 1_000).await.unwrap();
    let gone = client.admin("DELETE", "/v1/workloads/kv?delete_state=true", b"").await;
    assert_eq!(gone.json(), json!({ "rows_deleted": 0 }));
    assert_eq!(state.served().bytes_of_all(), 0);
}
