//! The `room` guest deployed as `w`, with its settings declared as a class would declare them.

use serde_json::{Value, json};
use shardloom::config::limits::Limits;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

use crate::client::{Client, Reply, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster, long_timeouts};

/// Deploys `room` through the HTTP API, with `declared` in its custom section.
pub(crate) async fn deploy_declaring(client: &Client, declared: &Value, mut manifest: Value) -> Reply {
    let (name, mut component) = ("shardloom-settings", guest("room"));
    let contents = [&[name.len() as u8], name.as_bytes(), declared.to_string().as_bytes()].concat();
    // The section ID, then the size as two bytes of LEB128.
    component.extend([0, contents.len() as u8 | 0x80, (contents.len() >> 7) as u8]);
    component.extend(contents);
    manifest["component"] = client.upload(&component).await.into();
    client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await
}

pub(crate) async fn deploy_room(client: &Client, manifest: Value) -> Value {
    let declared = json!({
        "state_scope": "object",
        "read_only": ["get"],
        "interrupting": ["stop"],
        "resident": true,
        "timeout_ms": 600_000,
    });
    let reply = deploy_declaring(client, &declared, manifest).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

/// Starts three nodes and deploys `w`. Also returns a key that the first node owns, and its shard.
pub(crate) async fn start_room_cluster(limits: Limits) -> (TestCluster, String, ShardId) {
    let cluster = TestCluster::start_with(3, limits, long_timeouts()).await;
    deploy_room(&cluster.client(0), json!({})).await;
    let key = key_owned_by(&cluster, 0);
    let shard = shard_of_str(&key, SHARDS);
    (cluster, key, shard)
}

/// Sets the row `count` as an operator.
pub(crate) async fn edit_count(client: &Client, key: &str, count: u32) {
    let patch = json!({ "key": key, "changes": [{ "key": "count", "value": count.to_string() }] });
    let reply = client.admin("POST", "/v1/workloads/w/rows", patch.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

pub(crate) async fn erase(client: &Client, key: &str) {
    let reply =
        client.admin("POST", "/v1/workloads/w/erase", json!({ "key": key }).to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_applies_declared_settings() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy_room(&client, json!({ "timeout_ms": 500 })).await;
    assert_eq!(deploy_room(&client, json!({ "timeout_ms": 500 })).await["unchanged"], true);
    let spec = cluster.view(0).workloads["w"].spec.clone();
    assert_eq!(
        (spec.state_scope.to_string().as_str(), spec.resident, spec.timeout_ms),
        ("object", true, Some(500))
    );
    for (declared, cause) in [
        (json!({ "callers": "open" }), "unknown field `callers`"),
        (json!({ "state_scope": "object", "limits": { "patience": 1 } }), "unknown field `patience`"),
        (json!({ "state_scope": "object", "read_only": ["a"], "interrupting": ["a"] }), "both read-only"),
    ] {
        let problem = deploy_declaring(&client, &declared, json!({})).await.problem(400, "bad-request", "no");
        assert!(problem["detail"].as_str().unwrap().contains(cause), "{problem}");
    }
}
