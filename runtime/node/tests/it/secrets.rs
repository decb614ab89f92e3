//! Workload secrets: guests can read them, and they are never exposed elsewhere.

use serde_json::json;

use crate::client::{Client, Reply};
use crate::guests::guest;
use crate::test_cluster::TestCluster;

const PATH: &str = "/v1/workloads/w/secrets";

async fn change_secrets(client: &Client, change: serde_json::Value) -> Reply {
    client.admin("POST", PATH, change.to_string().as_bytes()).await
}

async fn deploy(client: &Client, config: serde_json::Value) {
    let manifest = json!({ "component": client.upload(&guest("faulty")).await, "config": config });
    let reply = client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn read_config(client: &Client) -> String {
    client.call("w", "k", "config", b"").await.text().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_changes_apply_to_next_call() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client(0);
    // Set the secret before the first deploy, because the first instance may need it.
    assert_eq!(change_secrets(&client, json!({ "set": { "password": "hunter2" } })).await.status, 200);
    deploy(&client, json!({ "colour": "red", "password": "none" })).await;
    for node in 0..3 {
        assert_eq!(read_config(&cluster.client(node)).await, "colour=red true\npassword=hunter2 true\n");
    }
    let secret_changes = json!({ "set": { "password": "swordfish", "key": "a=b\nc" }, "remove": [] });
    assert_eq!(change_secrets(&cluster.client(1), secret_changes).await.status, 200);
    assert_eq!(read_config(&client).await, "colour=red true\nkey=a=b\nc true\npassword=swordfish true\n");
    assert_eq!(change_secrets(&client, json!({ "remove": ["password", "key"] })).await.status, 200);
    assert_eq!(read_config(&client).await, "colour=red true\npassword=none true\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_values_are_never_exposed() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, json!({})).await;
    let replies = [
        change_secrets(&client, json!({ "set": { "password": "hunter2" } })).await,
        client.admin("GET", PATH, b"").await,
        client.admin("GET", "/v1/workloads/w", b"").await,
        client.admin("GET", "/v1/audit", b"").await,
    ];
    for reply in replies {
        assert!(reply.status == 200 && !reply.text().contains("hunter2"), "{}", reply.text());
    }
    assert_eq!(client.admin("GET", PATH, b"").await.json()[0]["name"], "password");
    assert!(!format!("{:?}", cluster.audit()).contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_change_is_rejected_atomically() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    change_secrets(&client, json!({})).await.problem(400, "bad-request", "no");
    change_secrets(&client, json!({ "set": { "a=b": "x" } })).await.problem(400, "bad-request", "no");
    let removes_unknown = json!({ "set": { "new": "x" }, "remove": ["gone"] });
    change_secrets(&client, removes_unknown).await.problem(409, "refused", "no");
    change_secrets(&client, json!({ "set": { "new": "x".repeat(70_000) } }))
        .await
        .problem(409, "refused", "no");
    assert_eq!(client.admin("GET", PATH, b"").await.json(), json!([]));
}
