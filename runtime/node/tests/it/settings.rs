//! Cluster-wide settings, changed and read through any node.

use serde_json::{Value, json};

use crate::test_cluster::TestCluster;

const PATH: &str = "/v1/admin/settings";

async fn get_setting(cluster: &TestCluster, name: &str) -> Value {
    let list = cluster.client(1).admin("GET", PATH, b"").await.json();
    list.as_array().unwrap().iter().find(|row| row["name"] == name).unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_accept_numbers_and_text() {
    let cluster = TestCluster::start(2).await;
    assert_eq!(get_setting(&cluster, "replica_grace").await["text"], "10m");
    let request = json!({ "replicas": 5, "move_rate": "64MiB/s" }).to_string();
    let reply = cluster.client(0).admin("PUT", PATH, request.as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(get_setting(&cluster, "replicas").await["value"], 5);
    let rate = get_setting(&cluster, "move_rate").await;
    assert_eq!(
        (&rate["value"], &rate["text"], &rate["unit"]),
        (&json!(64 << 20), &json!("64MiB/s"), &json!("bytes/s"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn one_invalid_value_rejects_all() {
    let cluster = TestCluster::start(2).await;
    for bad in [
        json!({ "replicas": 5, "moves_in_flight": 0 }),
        json!({ "replicas": "many" }),
        json!({ "replica": 5 }),
        json!({ "replicas": -1 }),
        json!({}),
    ] {
        let reply = cluster.client(0).admin("PUT", PATH, bad.to_string().as_bytes()).await;
        reply.problem(400, "bad-request", "no");
        assert_eq!(get_setting(&cluster, "replicas").await["value"], 3, "{bad}");
    }
}
