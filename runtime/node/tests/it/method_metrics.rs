//! Calls and errors by method, in the admin API and in the metrics.

use serde_json::{Value, json};

use crate::client::key_owned_by;
use crate::guests::guest;
use crate::test_cluster::TestCluster;
use crate::wait::until_async;

/// Deploys `posted` or `timed` as a class that declares `methods`.
async fn deploy(cluster: &TestCluster, name: &str, methods: &[&str]) {
    let (client, mut component) = (cluster.client(0), guest(name));
    let settings = json!({ "state_scope": "object", "read_only": ["get"] });
    for (section, value) in [("shardloom-settings", settings), ("shardloom-methods", json!(methods))] {
        let contents = [&[section.len() as u8], section.as_bytes(), value.to_string().as_bytes()].concat();
        // The section ID, then the size as one byte of LEB128.
        component.extend([0, contents.len() as u8]);
        component.extend(contents);
    }
    let manifest = json!({ "component": client.upload(&component).await }).to_string();
    let reply = client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn wait_for_counts(cluster: &TestCluster, name: &str, expected: &[(&str, u64, u64)]) {
    let row = |(method, calls, errors): &_| json!({ "method": method, "calls": calls, "errors": errors });
    let expected = Value::from_iter(expected.iter().map(row));
    until_async(&format!("{name} has the counts {expected}"), async || {
        let details = cluster.client(0).admin("GET", &format!("/v1/workloads/{name}"), b"").await.json();
        details["versions"].as_array().unwrap().last().unwrap()["methods"] == expected
    })
    .await;
}

async fn series(cluster: &TestCluster, prefix: &str) -> Vec<String> {
    let reply = cluster.client(0).admin("GET", "/metrics", b"").await;
    let lines = reply.text().lines().filter_map(|line| line.strip_prefix(prefix));
    let mut series = Vec::from_iter(lines.map(str::to_owned));
    series.sort();
    series
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_declared_methods_of_all_causes_and_nodes() {
    let cluster = TestCluster::start(2).await;
    let (client, keys) = (cluster.client(0), [0, 1].map(|node| key_owned_by(&cluster, node)));
    deploy(&cluster, "posted", &["get", "refuse", "send", "trap"]).await;
    deploy(&cluster, "timed", &["add", "set"]).await;
    for key in &keys {
        let message = format!("- {key} refuse x");
        for (method, body) in [("get", ""), ("trap", ""), ("send", &message), ("add", "1"), (key, "")] {
            client.call("posted", key, method, body.as_bytes()).await;
        }
        assert_eq!(client.call("timed", key, "set", b"name +0 add 1").await.text(), "ok");
    }
    let expected = [("(other)", 4, 0), ("get", 2, 0), ("refuse", 2, 2), ("send", 2, 0), ("trap", 2, 2)];
    wait_for_counts(&cluster, "posted", &expected).await;
    wait_for_counts(&cluster, "timed", &[("add", 2, 0), ("set", 2, 0)]).await;

    // A deploy restarts the statistics, but not the metrics.
    deploy(&cluster, "posted", &["add", "trap"]).await;
    client.call("posted", &keys[0], "trap", b"").await;
    wait_for_counts(&cluster, "posted", &[("trap", 1, 1)]).await;
    let prefix = r#"shardloom_method_errors_total{workload="posted",method="#;
    let expected = [("(other)", 0), ("add", 0), ("get", 0), ("refuse", 1), ("send", 0), ("trap", 2)];
    assert_eq!(series(&cluster, prefix).await, expected.map(|(name, count)| format!("{name:?}}} {count}")));

    assert_eq!(client.admin("DELETE", "/v1/workloads/posted?force=true", b"").await.status, 200);
    until_async("the series are removed", async || series(&cluster, prefix).await.is_empty()).await;
}
