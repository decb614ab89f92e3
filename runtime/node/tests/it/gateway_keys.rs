//! A gateway's listing of object keys.

use serde_json::json;
use shardloom_sharding::ids::ShardId;

use crate::client::{Client, Reply};
use crate::guests::guest;
use crate::live::{call, deploy};
use crate::test_cluster::TestCluster;

/// Deploys `w` and `other`, and the gateway `site`, which relays its requests and may call only `w`.
async fn start() -> (TestCluster, Client) {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    deploy(&client, "w", json!({})).await;
    deploy(&client, "other", json!({})).await;
    let component = client.upload(&guest("gateway")).await;
    let manifest = json!({ "component": component, "http": { "key_from": "none" }, "grants": ["invoke:w"] });
    let reply = client.admin("PUT", "/v1/workloads/site", manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    (cluster, client)
}

async fn list(client: &Client, target: &str) -> Reply {
    client.send("GET", &format!("/w/site/v1/keys/{target}"), &[], b"").await
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_complete_or_fail() {
    let (cluster, client) = start().await;
    let keys = Vec::from_iter(["a", "b"].iter().flat_map(|team| (0..6).map(move |n| format!("{team}-{n}"))));
    for key in &keys {
        call(&client, key, "add", "").await;
    }
    for (prefix, limit) in [("", 5), ("", 100), ("a", 1), ("b-", 3), ("c", 3)] {
        let (mut listed, mut after) = (Vec::new(), String::new());
        loop {
            let page = list(&client, &format!("w?prefix={prefix}&limit={limit}{after}")).await.json();
            let page_keys: Vec<String> = serde_json::from_value(page["keys"].clone()).unwrap();
            assert!(page_keys.len() <= limit);
            listed.extend(page_keys);
            let Some(next) = page["next"].as_str() else { break };
            after = format!("&after={next}");
        }
        assert!(listed.iter().eq(keys.iter().filter(|key| key.starts_with(prefix))), "{listed:?}");
    }

    let view = cluster.view(0);
    let shard: ShardId =
        view.map.shards().find(|shard| view.map.owner(*shard) == Some(view.this_node)).unwrap();
    cluster.hold(0, [shard]);
    list(&client, "w").await.problem(503, "shard-unavailable", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_granted_gateway_lists_keys() {
    let (_cluster, client) = start().await;
    call(&client, "secret", "add", "").await;
    assert_eq!(list(&client, "w").await.json()["keys"], json!(["secret"]));
    assert!(
        list(&client, "other").await.problem(403, "forbidden", "no").to_string().contains("invoke:other")
    );
    list(&client, "site").await.problem(403, "forbidden", "no");

    let as_gateway = [("host", "shardloom.internal"), ("shardloom-subject", "")];
    for (path, headers, status, reason) in [
        ("/v1/keys/w", &as_gateway[..], 404, ""),
        ("/w/site/v1/keys/w", &[("x-host", "shardloom.internal")], 403, "must set one shardloom-subject"),
        ("/w/site/v1/keys/w", &[("accept", "text/event-stream")], 502, "invalid shardloom-forward"),
    ] {
        let reply = client.send("GET", path, headers, b"").await;
        assert!(reply.status == status && reply.text().contains(reason), "{headers:?}: {}", reply.text());
    }
}
