//! Restoring a backup's rows through any node, and deleting restored state that belongs to no workload.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};
use shardloom_protocol::saved::{SavedVersion, SavedWorkload, SavedWorkloadState};
use shardloom_protocol::shard_file::{StateRow, encode_rows};
use shardloom_sharding::ids::ShardId;

use crate::client::Client;
use crate::guests::guest;
use crate::test_cluster::TestCluster;

const SHARD: ShardId = ShardId(1);

/// Restores the only row of `gone`.
async fn restore(cluster: &TestCluster) {
    let row = StateRow { key: Bytes::from_static(b"\x04goneX"), value: Bytes::from_static(b"1") };
    let client = cluster.client(0);
    let started = admin_ok(&client, "POST", "/v1/admin/restore", &json!({ "backup": "07".repeat(32) })).await;
    let restore = &started["restore"];
    admin_ok(
        &client,
        "PUT",
        &format!("/v1/admin/restore/names/gone?restore={restore}"),
        &json!(SavedWorkloadState::Rows),
    )
    .await;
    let path = format!("/v1/admin/restore/shards/{SHARD}?restore={restore}");
    let reply = client.admin("POST", &path, &encode_rows([&row]).unwrap()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    admin_ok(&client, "POST", &format!("/v1/admin/restore/end?restore={restore}"), &json!({})).await;
    assert!(has_row(cluster));
}

fn has_row(cluster: &TestCluster) -> bool {
    cluster.state(SHARD).served().get("gone", b"X").unwrap().is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn never_deployed_state_can_be_deleted() {
    let cluster = TestCluster::start(2).await;
    restore(&cluster).await;
    let delete =
        || async { cluster.client(0).admin("DELETE", "/v1/workloads/gone?delete_state=true", b"").await };
    let delete_reply = delete().await;
    assert_eq!(delete_reply.status, 200, "{}", delete_reply.text());
    assert_eq!(delete_reply.json()["rows_deleted"], 1);
    assert!(!has_row(&cluster));
    assert_eq!(
        delete().await.json()["rows_deleted"],
        0,
        "deleting again succeeds, in case the first attempt was interrupted"
    );
}

/// Deploys a guest that returns its config, and checks that config on several shards.
async fn deploy_and_call(client: &Client, word: &str) {
    let component = client.upload(&guest("faulty")).await;
    let manifest =
        json!({ "component": component, "config": { "word": word }, "state_scope": "object" }).to_string();
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.as_bytes()).await.status, 200);
    assert_config(client, word).await;
}

async fn assert_config(client: &Client, word: &str) {
    for key in 0..8 {
        let reply = client.call("w", &format!("key-{key}"), "config", b"").await;
        assert!(reply.text().contains(word), "{reply:?} instead of {word}");
    }
}

async fn admin_ok(client: &Client, method: &str, path: &str, body: &Value) -> Value {
    let reply = client.admin(method, path, body.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_replaces_earlier_instances() {
    let (old_cluster, new_cluster) = (TestCluster::start(1).await, TestCluster::start(1).await);
    deploy_and_call(&old_cluster.client(0), "backed-up").await;
    let spec = old_cluster.view(0).workloads["w"].spec.clone();
    let saved_name = SavedWorkloadState::Deployed(SavedWorkload {
        current: 1,
        newest: 1,
        versions: vec![SavedVersion { version: 1, before: None, spec }],
        canary: None,
        require_labels: BTreeMap::new(),
    });

    let client = new_cluster.client(0);
    deploy_and_call(&client, "tried").await;
    assert_eq!(client.admin("DELETE", "/v1/workloads/w", b"").await.status, 200);
    let started = admin_ok(&client, "POST", "/v1/admin/restore", &json!({ "backup": "11".repeat(32) })).await;
    let restore = &started["restore"];
    admin_ok(&client, "PUT", &format!("/v1/admin/restore/names/w?restore={restore}"), &json!(saved_name))
        .await;
    admin_ok(&client, "POST", &format!("/v1/admin/restore/end?restore={restore}"), &json!({})).await;
    assert_config(&client, "backed-up").await;
}
