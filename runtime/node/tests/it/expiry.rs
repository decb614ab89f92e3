//! Values with a TTL: once expired, they are invisible to every call and are deleted from disk.

use std::time::Duration;

use serde_json::json;
use shardloom_objects::Write;
use shardloom_objects::expiry::{EXPIRY, ttl_row};
use shardloom_objects::expiry_index::with_expiry;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::timers::{DUE, with_timer_index};
use shardloom_protocol::batch::Change;
use shardloom_sharding::key::shard_of_str;
use tokio::time::sleep;

use crate::client::{Client, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster};
use crate::wait::until;

async fn deploy(client: &Client, scope: &str) {
    let manifest = json!({ "component": client.upload(&guest("timed")).await, "state_scope": scope });
    let reply = client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn call(client: &Client, key: &str, method: &str, body: &str) -> String {
    let reply = client.call("w", key, method, body.as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.text().to_owned()
}

/// Waits until a row has the expected value.
async fn wait_for_value(client: &Client, key: &str, row: &str, expected: &str) {
    for _ in 0..600 {
        if call(client, key, "kept", row).await == expected {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
    panic!("{row} of {key} is not {expected:?}");
}

/// Counts the workload's internal expiry and timer rows on the key's shard.
fn internal_rows(cluster: &TestCluster, key: &str) -> usize {
    let state = cluster.state(shard_of_str(key, SHARDS));
    let count = |kind: u8| state.rows("w", &[kind], &[kind + 1]).len();
    count(EXPIRY) + count(TIMERS) + count(DUE)
}

#[tokio::test(flavor = "multi_thread")]
async fn value_expires_unless_rewritten() {
    for scope in ["object", "shard"] {
        let cluster = TestCluster::start(2).await;
        let client = cluster.client(1);
        deploy(&client, scope).await;
        let key = key_owned_by(&cluster, 0);
        for row in ["gone 300 1", "good 300 1", "later 300 1", "deleted 300 1", "far 3600000 1"] {
            assert_eq!(call(&client, &key, "keep", row).await, "ok");
        }
        assert_eq!(call(&client, &key, "keep", "good 0 2").await, "ok");
        assert_eq!(call(&client, &key, "keep", "later 3600000 2").await, "ok");
        wait_for_value(&client, &key, "gone", "-").await;
        wait_for_value(&client, &key, "deleted", "-").await;
        for (row, value) in [("good", "2"), ("later", "2"), ("far", "1")] {
            assert_eq!(call(&client, &key, "kept", row).await, value, "{row} by {scope}");
        }
        // Two values with a TTL remain. Each has two rows, and their key has a timer row and a due-time row.
        assert_eq!(internal_rows(&cluster, &key), 2 * 2 + 2);
        assert_eq!(client.admin("GET", "/v1/workloads/w/timers", b"").await.json()["timers"], json!([]));
        // The next owner sees the same state.
        cluster.hand_over(shard_of_str(&key, SHARDS), 1).await;
        assert_eq!(call(&client, &key, "kept", "gone").await, "-");
        assert_eq!(call(&client, &key, "kept", "far").await, "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_key_values_are_cleaned_up() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "object").await;
    for row in 1..=20 {
        call(&client, "a", "keep", &format!("row-{row} {} 1", 50 * row)).await;
    }
    let state = cluster.state(shard_of_str("a", SHARDS));
    until("nothing is left of them", || {
        state.rows("w", &[0x10], &[0x11]).is_empty() && internal_rows(&cluster, "a") == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mass_expiry_is_split_into_batches() {
    let cluster = TestCluster::start(1).await;
    let (client, state) = (cluster.client(0), cluster.state(shard_of_str("a", SHARDS)));
    deploy(&client, "shard").await;
    let mut writes = Vec::new();
    for key in (0..450).map(|number| format!("\0{number:01000}")) {
        writes.push(Write { key: ttl_row(key.as_bytes()), value: Some(1_u64.to_be_bytes().to_vec().into()) });
        writes.push(Write { key: key.into(), value: Some("v".into()) });
    }
    let rows =
        with_timer_index(&MemoryState::default(), with_expiry(&MemoryState::default(), writes).unwrap())
            .unwrap();
    let changes: Vec<Change> = rows.into_iter().map(|Write { key, value }| Change { key, value }).collect();
    assert!(changes.iter().map(|change| change.key.len()).sum::<usize>() > 1 << 20, "more than one batch");
    for part in changes.chunks(500) {
        state.write("w", part.to_vec()).await;
    }
    assert_eq!(call(&client, "a", "kept", &format!("{:01000}", 449)).await, "-");
    // A new owner scans for timers, and the expiry timer then deletes the remaining batches.
    cluster.hand_over(shard_of_str("a", SHARDS), 0).await;
    until("all are removed", || state.rows("w", &[0], &[1]).is_empty()).await;
    until("nothing is left of them", || internal_rows(&cluster, "a") == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn query_hides_expired_values() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let component = client.upload(&guest("timed")).await;
    let manifest = json!({ "component": component, "state_scope": "object", "read_only": ["kept"] });
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
    assert_eq!(client.admin("POST", "/v1/workloads/w/pause", b"").await.status, 200);
    call(&client, "a", "keep", "far 3600000 1").await;
    call(&client, "a", "keep", "gone 300 1").await;
    wait_for_value(&client, "a", "gone", "-").await;
    assert_eq!(call(&client, "a", "kept", "far").await, "1");
    assert_eq!(internal_rows(&cluster, "a"), 2 + 2, "the log has decided");
}
