//! The access rules and the scope of a workload whose deploy does not state them.

use serde_json::{Value, json};
use shardloom::config::HttpConfig;
use shardloom_host::SCOPE_SECTION;
use shardloom_protocol::workload::StateScope;

use crate::client::Client;
use crate::guests::guest;
use crate::room::deploy_declaring;
use crate::test_cluster::TestCluster;

async fn deploy(client: &Client, name: &str, manifest: Value) {
    let reply = client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Returns the counter, with `scope` in place of the one that its build has recorded.
fn counter(scope: Option<&str>) -> Vec<u8> {
    let section = |scope: &str| {
        let size = 1 + SCOPE_SECTION.len() + scope.len();
        [&[0, size as u8, SCOPE_SECTION.len() as u8], SCOPE_SECTION.as_bytes(), scope.as_bytes()].concat()
    };
    let built = guest("counter");
    [built.strip_suffix(&section("shard")[..]).unwrap(), &scope.map(section).unwrap_or_default()].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn new_workload_admits_only_local_visitors() {
    let cluster = TestCluster::start(2).await;
    let (direct, proxied) = (cluster.client(0), cluster.client(1));
    let trusted_proxies = vec!["192.0.2.0/24".parse().unwrap()];
    cluster.server(1).http.set(HttpConfig { trusted_proxies, ..HttpConfig::default() }).unwrap();
    deploy(&direct, "w", json!({ "component": direct.upload(&counter(None)).await })).await;
    // Both nodes own some of these keys.
    for key in 0..8 {
        let path = format!("/v1/call/w/{key}?method=get");
        assert_eq!(direct.send("POST", &path, &[], b"").await.status, 200);
        assert_eq!(proxied.admin("POST", &path, b"").await.status, 200);
        let mut refusals = vec![proxied.send("POST", &path, &[], b"").await];
        for header in ["forwarded", "x-forwarded-for", "x-real-ip", "via"] {
            refusals.push(direct.send("POST", &path, &[(header, "127.0.0.1")], b"").await);
        }
        for refusal in refusals {
            refusal.problem(401, "unauthenticated", "no");
            assert!(refusal.text().contains("--callers open"), "{}", refusal.text());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scope_follows_the_state_and_then_the_build() {
    use StateScope::{Object, Shard};
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let plain = client.upload(&counter(None)).await;
    let by_shard = client.upload(&counter(Some("shard"))).await;
    let by_object = client.upload(&counter(Some("object"))).await;
    let scope_after = async |name: &str, manifest| {
        deploy(&client, name, manifest).await;
        cluster.view(0).workloads[name].spec.state_scope
    };
    assert_eq!(scope_after("plain", json!({ "component": plain })).await, Object);
    assert_eq!(scope_after("stated", json!({ "component": by_object, "state_scope": "shard" })).await, Shard);
    assert_eq!(scope_after("stated", json!({ "component": plain })).await, Shard);
    assert_eq!(scope_after("w", json!({ "component": by_object })).await, Object);
    assert_eq!(scope_after("w", json!({ "component": by_shard })).await, Shard);

    assert_eq!(client.send("POST", "/v1/call/w/ada?method=add", &[], b"5").await.status, 200);
    assert_eq!(scope_after("w", json!({ "component": by_object })).await, Shard);
    assert_eq!(client.admin("DELETE", "/v1/workloads/w", b"").await.status, 200);
    assert_eq!(scope_after("w", json!({ "component": plain })).await, Shard);
    assert_eq!(client.send("POST", "/v1/call/w/ada?method=get", &[], b"").await.text(), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn stated_internal_methods_last_and_declared_ones_do_not() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let internal = || Vec::from_iter(cluster.view(0).workloads["w"].spec.host_only.clone());
    let deploy = async |declared: &[&str], manifest| {
        let reply = deploy_declaring(&client, &json!({ "host_only": declared }), manifest).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        internal()
    };
    assert_eq!(deploy(&[], json!({ "host_only": ["wipe"] })).await, ["wipe"]);
    assert_eq!(deploy(&["tick", "wipe"], json!({})).await, ["tick", "wipe"]);
    assert_eq!(deploy(&[], json!({})).await, ["wipe"]);

    deploy(&["tick", "wipe"], json!({})).await;
    assert_eq!(client.admin("POST", "/v1/workloads/w/rollback", b"{}").await.status, 200);
    assert_eq!(internal(), ["wipe"]);

    deploy(&["tick", "wipe"], json!({})).await;
    assert_eq!(client.admin("DELETE", "/v1/workloads/w", b"").await.status, 200);
    assert_eq!(deploy(&[], json!({})).await, ["wipe"]);
}
