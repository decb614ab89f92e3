//! Values that are too large to store in one piece, and calls whose writes exceed one log entry.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use shardloom_objects::expiry::EXPIRY;
use shardloom_protocol::batch::Change;
use shardloom_sharding::key::shard_of_str;

use crate::client::{Client, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{ClusterSetup, SHARDS, TestCluster};

async fn deploy(client: &Client, guest_name: &str, scope: &str) {
    let manifest = json!({ "component": client.upload(&guest(guest_name)).await, "state_scope": scope });
    let reply = client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn call(client: &Client, key: &str, method: &str, body: &[u8]) -> Vec<u8> {
    let reply = client.call("w", key, method, body).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.body.to_vec()
}

/// Counts the workload's internal rows on the key's shard.
fn internal_rows(cluster: &TestCluster, key: &str) -> usize {
    let state = cluster.state(shard_of_str(key, SHARDS));
    state.rows("w", &[EXPIRY], &[EXPIRY + 1]).len()
}

#[tokio::test(flavor = "multi_thread")]
async fn largest_value_round_trips_and_deletes() {
    for scope in ["object", "shard"] {
        let cluster = TestCluster::start(2).await;
        let client = cluster.client(1);
        deploy(&client, "kv", scope).await;
        let key = key_owned_by(&cluster, 0);
        let largest: Vec<u8> = (0..8_u32 << 20).map(|index| (index / 1_000) as u8).collect();
        for value in [&largest[..], &largest[..50_000], &largest, b"small", &largest[7..], b""] {
            call(&client, &key, "put", value).await;
            assert!(call(&client, &key, "get", b"").await == value, "{} bytes by {scope}", value.len());
        }
        assert_eq!(internal_rows(&cluster, &key), 0);
        call(&client, &key, "put", &largest).await;
        assert_eq!(internal_rows(&cluster, &key), 171 + 1, "the chunks, plus one row that refers to them");
        // The next owner has the value too.
        cluster.hand_over(shard_of_str(&key, SHARDS), 1).await;
        assert!(call(&client, &key, "get", b"").await == largest);
        call(&client, &key, "delete", b"").await;
        assert_eq!(internal_rows(&cluster, &key), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_can_write_two_largest_values() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "scripted", "object").await;
    let script = "set-bytes a*1024 8388608\nset-bytes b*1024 8388608\n";
    assert_eq!(call(&client, "a", "", script.as_bytes()).await, b"ok\nok\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn largest_batch_is_readable_in_order() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "scripted", "object").await;
    let script: String = (0..390).map(|row| format!("set-bytes row-{row:03} 42000\n")).collect();
    call(&client, "a", "", script.as_bytes()).await;
    let scan_output = String::from_utf8(call(&client, "a", "", b"scan row-100 row-103 10").await).unwrap();
    assert_eq!(scan_output.trim(), "row-100=42000 bytes row-101=42000 bytes row-102=42000 bytes");
    let reply = client.call("w", "a", "", format!("{script}set-bytes more 500000").as_bytes()).await;
    assert!(reply.text().contains("batch_bytes allows 16777216"), "{}", reply.text());
    let delete_script: String = (0..390).map(|row| format!("delete row-{row:03}\n")).collect();
    call(&client, "a", "", delete_script.as_bytes()).await;
    assert_eq!(internal_rows(&cluster, "a"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn orphaned_parts_are_removed_after_handover() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy(&client, "kv", "object").await;
    let key = key_owned_by(&cluster, 0);
    let shard = shard_of_str(&key, SHARDS);
    call(&client, &key, "put", b"before").await;
    // The rows logged by a call that was interrupted while writing a two-part value.
    let row = |kind: u8, rest: &[u8], value: &'static [u8]| Change {
        key: [&[EXPIRY, kind], &[7; 16][..], rest].concat().into(),
        value: Some(value.into()),
    };
    let changes = vec![row(4, &[], &[0, 2]), row(2, &[0, 0], b"the first part")];
    cluster.state(shard).write("w", changes).await;
    assert_eq!(internal_rows(&cluster, &key), 2);
    cluster.hand_over(shard, 1).await;
    assert_eq!(call(&client, &key, "get", b"").await, b"before");
    assert_eq!(internal_rows(&cluster, &key), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn overwrite_takes_no_quota_from_others() {
    // Two values of 2 MB are stored. The other writer only fits if an overwrite uses no extra quota.
    for (quota, other_bytes) in [(5_000_000, 5), (7_000_000, 1_500_000)] {
        let cluster =
            TestCluster::start_with_setup(1, ClusterSetup { shards: 1, ..ClusterSetup::default() }).await;
        let client = cluster.client(0);
        let limits = json!({ "state_bytes": quota, "deadline_ms": 10_000 });
        let component = client.upload(&guest("scripted")).await;
        let manifest = json!({ "component": component, "state_scope": "object", "limits": limits });
        assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
        let run = async |key: &str, script: &str| {
            let reply = call(&client, key, "", script.as_bytes()).await;
            String::from_utf8(reply).unwrap().trim().to_owned()
        };
        for key in ["film", "book"] {
            assert_eq!(run(key, "set-bytes v 2000000").await, "ok");
        }

        let is_done = AtomicBool::new(false);
        let overwrite = async {
            for _ in 0..6 {
                assert_eq!(run("film", "set-bytes v 2000000").await, "ok");
            }
            is_done.store(true, Ordering::Relaxed);
        };
        let other_writer = async {
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!(run("note", &format!("set-bytes v {other_bytes}")).await, "ok", "quota {quota}");
                assert_eq!(run("note", "delete v").await, "ok");
            }
        };
        tokio::join!(overwrite, other_writer);
        let too_large = format!("set-bytes v {}", quota - 4_000_000);
        assert!(run("note", &too_large).await.contains("quota"), "the quota still applies");
    }
}
