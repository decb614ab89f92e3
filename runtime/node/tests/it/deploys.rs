//! Uploads and deploys.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use shardloom_node::admin::components::unused;

use crate::client::{Client, key_owned_by, sha256};
use crate::guests::guest;
use crate::test_cluster::{Link, TestCluster, short_timeouts};
use crate::wait::until;

async fn try_deploy(client: &Client, name: &str, manifest: serde_json::Value) -> crate::client::Reply {
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn all_live_nodes_confirm_deploy() {
    let cluster = TestCluster::start_uncached(3).await;
    let digest = cluster.client(0).upload(&guest("faulty")).await;
    // Upload to one node and deploy through another.
    let reply =
        try_deploy(&cluster.client(1), "w", json!({ "component": digest, "config": { "a": "b" } })).await;
    let deployment = reply.json();
    assert_eq!(deployment["component"], digest.as_str());
    let all_nodes = BTreeSet::from([0, 1, 2].map(|node| cluster.id(node)));
    assert_eq!(deployment["confirmed_by"], json!(all_nodes));
    for node in 0..3 {
        assert_eq!(cluster.client(node).call("w", "k", "ok", b"x").await.text(), "x");
        let listing = cluster.client(node).admin("GET", "/v1/workloads", b"").await.json();
        assert_eq!(listing[0]["name"], "w");
        assert_eq!(listing[0]["version"], deployment["version"]);
        assert_eq!(listing[0]["config"], json!({ "a": "b" }));
    }
    assert_eq!(cluster.client(2).admin("DELETE", "/v1/workloads/w", b"").await.json(), json!({}));
    for node in 0..3 {
        cluster.client(node).call("w", "k", "ok", b"").await.problem(404, "unknown-workload", "no");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_version_replaces_warm_instances() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    client.deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    let first = client.call("word-count", &key, "add", b"").await;
    let new_manifest =
        json!({ "component": client.upload(&guest("word-count")).await, "config": { "a": "b" } });
    client.admin("PUT", "/v1/workloads/word-count", new_manifest.to_string().as_bytes()).await;
    let second = client.call("word-count", &key, "add", b"").await;
    assert_eq!((first.text(), second.text()), ("1", "2"), "the state is the workload's, not the version's");
    let version =
        |reply: &crate::client::Reply| reply.header("shardloom-workload-version").parse::<u64>().unwrap();
    assert!(version(&second) > version(&first));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_components_are_rejected() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let upload = |bytes: Vec<u8>, digest: String| {
        let client = client.clone();
        async move { client.admin("PUT", &format!("/v1/components/{digest}"), &bytes).await }
    };
    let core = b"\0asm\x01\0\0\0".to_vec();
    let reply = upload(core.clone(), sha256(&core)).await.problem(400, "bad-request", "no");
    assert!(reply["detail"].to_string().contains("core WebAssembly module"), "{reply}");

    let ungranted_component = guest("needs-clock");
    let reply = upload(ungranted_component.clone(), sha256(&ungranted_component)).await.problem(
        400,
        "bad-request",
        "no",
    );
    assert!(reply["detail"].to_string().contains("needs-clock/clock"), "{reply}");

    let valid_component = guest("faulty");
    let truncated_component = valid_component[..valid_component.len() / 2].to_vec();
    upload(truncated_component.clone(), sha256(&valid_component)).await.problem(400, "bad-request", "no");
    upload(truncated_component.clone(), sha256(&truncated_component)).await.problem(400, "bad-request", "no");
    upload(valid_component, "0".repeat(64)).await.problem(400, "bad-request", "no");
    upload(Vec::new(), sha256(b"")).await.problem(400, "bad-request", "no");
    upload(Vec::new(), "xyz".into()).await.problem(400, "bad-request", "no");

    let not_uploaded = try_deploy(&client, "w", json!({ "component": "1".repeat(64) })).await;
    let detail = not_uploaded.problem(400, "bad-request", "no")["detail"].to_string();
    assert!(detail.contains("upload it first"), "{detail}");
    assert_eq!(client.admin("GET", "/v1/workloads", b"").await.json(), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_component_is_rejected() {
    let limits = shardloom::config::limits::Limits { component_bytes_max: 1000, ..Default::default() };
    let cluster = TestCluster::start_with(1, limits, crate::test_cluster::long_timeouts()).await;
    let bytes = guest("faulty");
    let reply = cluster.client(0).admin("PUT", &format!("/v1/components/{}", sha256(&bytes)), &bytes).await;
    reply.problem(413, "too-large", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_manifests_are_rejected() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let digest = client.upload(&guest("faulty")).await;
    let function = client.upload(&guest("by-tenant")).await;
    for (name, manifest) in [
        ("w", json!({ "component": digest, "limits": { "memory_bytes": 1_u64 << 50 } })),
        ("w", json!({ "component": digest, "limits": { "made_up": 1 } })),
        ("w", json!({ "component": digest, "more": 1 })),
        ("w", json!({ "component": function })),
        ("w", json!({ "component": digest, "shard_function": digest })),
        ("w%20w", json!({ "component": digest })),
        (".w", json!({ "component": digest })),
        ("w", json!({ "component": digest, "config": { "k": "v".repeat(70_000) } })),
        ("w", json!({ "component": digest, "limits": { "memory_bytes": 65536 } })),
    ] {
        try_deploy(&client, name, manifest).await.problem(400, "bad-request", "no");
    }
    assert_eq!(client.admin("GET", "/v1/workloads", b"").await.json(), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_deploys_of_same_name_conflict() {
    let cluster = TestCluster::start(2).await;
    let digest = cluster.client(0).upload(&guest("faulty")).await;
    let clients = [cluster.client(0), cluster.client(1)];
    try_deploy(&clients[1], "other", json!({ "component": digest })).await;
    let deploys = (0..6).map(|number| try_deploy(&clients[number % 2], "w", json!({ "component": digest })));
    let replies = futures::future::join_all(deploys).await;
    let success_count = replies.iter().filter(|reply| reply.status == 200).count();
    for reply in replies.iter().filter(|reply| reply.status != 200) {
        assert_eq!(reply.problem(409, "deploy-conflict", "no")["retryable"], true);
    }
    assert!(success_count >= 1, "{replies:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_live_nodes_must_confirm_deploy() {
    // This timeout also limits the compilation of an upload, which must finish even on a busy machine.
    let timings = shardloom::config::limits::Timings { deploy_confirm_ms: 10_000, ..short_timeouts() };
    let cluster = TestCluster::start_with(3, Default::default(), timings).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 1));
    let digest = client.upload(&guest("faulty")).await;
    cluster.set_link(1, Link::Cut);
    let reply = try_deploy(&client, "w", json!({ "component": digest })).await;
    let detail = reply.problem(503, "not-confirmed", "no")["detail"].to_string();
    assert!(detail.contains(&cluster.id(1)), "{detail}");
    cluster.cut_off(1);
    until("the node is silent", || !cluster.view(0).is_live(cluster.handle(1).me())).await;
    let reply = try_deploy(&client, "w", json!({ "component": digest })).await;
    assert_eq!(reply.json()["confirmed_by"], json!(BTreeSet::from([cluster.id(0), cluster.id(2)])));
    // After reconnecting, the node fetches the component before any call needs it.
    cluster.set_link(1, Link::Up);
    cluster.reconnect(1);
    let host = cluster.server(1).guests.host().clone();
    let digests = || tokio::runtime::Handle::current().block_on(host.digests()).unwrap();
    until("the node that came later has the component", || {
        tokio::task::block_in_place(|| {
            digests().iter().any(|listed_digest| listed_digest.to_string() == digest)
        })
    })
    .await;
    assert_eq!(client.call("w", &key, "ok", b"x").await.text(), "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_function_routes_and_reports_failures() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client(0);
    let component = client.upload(&guest("faulty")).await;
    let function = client.upload(&guest("by-tenant")).await;
    let reply = try_deploy(&client, "w", json!({ "component": component, "shard_function": function })).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    let mut shards = std::collections::BTreeSet::new();
    for tenant in ["acme", "globex", "initech", "hooli"] {
        let mut tenant_shards = std::collections::BTreeSet::new();
        for (number, entry_node) in [(1, 0), (2, 1), (3, 2)] {
            let reply = cluster.client(entry_node).call("w", &format!("{tenant}:{number}"), "ok", b"").await;
            tenant_shards.insert(reply.header("shardloom-shard").to_owned());
        }
        assert_eq!(tenant_shards.len(), 1, "{tenant}");
        shards.extend(tenant_shards);
    }
    assert!(shards.len() > 1, "{shards:?}");

    let faulty = client.upload(&guest("faulty-shard-function")).await;
    let reply = try_deploy(&client, "f", json!({ "component": component, "shard_function": faulty })).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    for key in ["loop", "trap", "out-of-range", "alloc"] {
        client.call("f", key, "ok", b"").await.problem(500, "shard-function-failed", "no");
        assert_eq!(client.call("f", "fine", "ok", b"").await.status, 200, "after {key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workload_can_set_state_limits() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let digest = client.upload(&guest("kv")).await;
    let manifest = json!({ "component": digest, "limits": { "value_bytes": 4 } });
    let deploy_reply = client.admin("PUT", "/v1/workloads/kv", manifest.to_string().as_bytes()).await;
    assert_eq!(deploy_reply.status, 200, "{}", deploy_reply.text());
    assert_eq!(client.call("kv", "a", "put", b"1234").await.status, 200);
    let rejection = client.call("kv", "a", "put", b"12345").await.problem(400, "invalid", "rolled-back");
    assert!(rejection["detail"].as_str().is_some_and(|message| message.contains('4')), "{rejection}");
    assert_eq!(client.call("kv", "a", "get", b"").await.text(), "1234");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_unreferenced_components_are_removed() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let [referenced_digest, unreferenced_digest] =
        [client.upload(&guest("counter")).await, client.upload(&guest("echo")).await];
    let status_of =
        async |digest: &str| client.admin("GET", &format!("/v1/components/{digest}"), b"").await.status;
    unused::remove(&cluster.server(0), unused::RETENTION_MIN).await;
    assert_eq!(
        (status_of(&referenced_digest).await, status_of(&unreferenced_digest).await),
        (200, 200),
        "it was uploaded just now"
    );
    unused::remove(&cluster.server(0), Duration::ZERO).await;
    assert_eq!((status_of(&referenced_digest).await, status_of(&unreferenced_digest).await), (200, 404));
    assert_eq!(client.call("counter", "k", "add", b"1").await.text(), "1");
}
