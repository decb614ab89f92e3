//! Workload versions: retention, rollback and canaries.

use std::sync::Arc;

use serde_json::{Value, json};
use shardloom_control::ControlCommand;
use shardloom_control::operations::DeployWorkload;
use shardloom_sharding::key::shard_of_str;

use crate::client::{Reply, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster};
use crate::wait::until;

/// Deploys the `faulty` guest with `word` in its config.
async fn deploy(cluster: &TestCluster, word: &str, canary: Option<&str>) -> Reply {
    let component = cluster.client(0).upload(&guest("faulty")).await;
    let mut manifest = json!({ "component": component, "config": { "word": word } });
    if let Some(canary) = canary {
        manifest["canary"] = canary.into();
    }
    cluster.client(0).admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await
}

async fn deploy_version(cluster: &TestCluster, word: &str, canary: Option<&str>) -> u64 {
    let reply = deploy(cluster, word, canary).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["version"].as_u64().unwrap()
}

async fn post_action(cluster: &TestCluster, path: &str) -> Reply {
    cluster.client(1).admin("POST", &format!("/v1/workloads/{path}"), b"").await
}

async fn get_workload(cluster: &TestCluster) -> Value {
    cluster.client(2).admin("GET", "/v1/workloads/w", b"").await.json()
}

/// Returns the config word and the version that serve a key. The entry node rotates with the key.
async fn served_by(cluster: &TestCluster, key: usize) -> (String, u64) {
    let reply = cluster.client(key % 3).call("w", &format!("key-{key}"), "config", b"").await;
    let text = reply.text();
    let word = text.split(['=', ' ']).nth(1).unwrap().to_owned();
    (word, reply.header("shardloom-workload-version").parse().unwrap())
}

fn rejection_detail(reply: &Reply) -> String {
    reply.problem(409, "refused", "no")["detail"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_applies_on_all_nodes() {
    let cluster = TestCluster::start(3).await;
    let version_one = deploy_version(&cluster, "one", None).await;
    assert!(rejection_detail(&post_action(&cluster, "w/rollback").await).contains("no other version"));
    let version_two = deploy_version(&cluster, "two", None).await;
    for key in 0..6 {
        assert_eq!(served_by(&cluster, key).await, ("two".into(), version_two));
    }
    let rollback_reply = post_action(&cluster, "w/rollback").await.json();
    assert_eq!(
        (&rollback_reply["version"], &rollback_reply["before"], &rollback_reply["canary"]),
        (&json!(version_one), &json!(version_two), &Value::Null)
    );
    for key in 0..6 {
        assert_eq!(served_by(&cluster, key).await, ("one".into(), version_one));
    }
    let version_three = deploy_version(&cluster, "three", None).await;
    assert!(version_three > version_two);
    assert_eq!(
        post_action(&cluster, "w/rollback").await.json()["version"],
        version_one,
        "rollback skips the abandoned version"
    );
    assert_eq!(
        post_action(&cluster, &format!("w/rollback?to={version_two}")).await.json()["version"],
        version_two
    );
    assert_eq!(served_by(&cluster, 0).await, ("two".into(), version_two));
    let rejection = rejection_detail(&post_action(&cluster, "w/rollback?to=999").await);
    assert!(
        rejection.contains("no version 999")
            && rejection.contains(&format!("{version_one}, {version_three}")),
        "{rejection}"
    );
    post_action(&cluster, "w/rollback?to=x").await.problem(400, "bad-request", "no");
    post_action(&cluster, "nothing/rollback").await.problem(404, "unknown-workload", "no");

    let details = get_workload(&cluster).await;
    let rows: Vec<(u64, &str, &str)> = details["versions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|row| {
            let word = row["config"]["word"].as_str().unwrap();
            (row["version"].as_u64().unwrap(), row["state"].as_str().unwrap(), word)
        })
        .collect();
    assert_eq!(
        rows,
        [(version_one, "kept", "one"), (version_two, "current", "two"), (version_three, "kept", "three")]
    );
    assert_eq!(details["version"], version_two);
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_that_loses_keys_is_rejected() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let component = client.upload(&guest("kv")).await;
    let function = client.upload(&guest("by-tenant")).await;
    for manifest in
        [json!({ "component": component }), json!({ "component": component, "shard_function": function })]
    {
        let reply = client.admin("PUT", "/v1/workloads/kv", manifest.to_string().as_bytes()).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    assert_eq!(client.call("kv", "acme:1", "put", b"1").await.status, 200);
    let rejection = rejection_detail(&post_action(&cluster, "kv/rollback").await);
    assert!(rejection.contains("has state on") && rejection.contains("shard function"), "{rejection}");
    assert_eq!(client.call("kv", "acme:1", "get", b"").await.text(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_lifecycle() {
    let cluster = TestCluster::start(3).await;
    let rejection = rejection_detail(&deploy(&cluster, "one", Some("25%")).await);
    assert!(rejection.contains("not deployed"), "{rejection}");
    let version_one = deploy_version(&cluster, "one", None).await;
    assert!(rejection_detail(&post_action(&cluster, "w/promote").await).contains("no canary"));
    for bad in ["0%", "100%", "some"] {
        deploy(&cluster, "two", Some(bad)).await.problem(400, "bad-request", "no");
    }
    let version_two = deploy_version(&cluster, "two", Some("25%")).await;
    let canary = get_workload(&cluster).await["canary"].clone();
    let status = cluster.client(0).admin("GET", "/v1/status", b"").await.json();
    let canary_status = &status["canaries"][0];
    assert_eq!(
        (&canary_status["workload"], &canary_status["version"], &canary_status["share"]),
        (&json!("w"), &json!(version_two), &json!("25%"))
    );
    assert_eq!((&canary["version"], &canary["share"]), (&json!(version_two), &json!("25%")));
    let shards: Vec<u32> = serde_json::from_value(canary["shards"].clone()).unwrap();
    assert_eq!(shards.len(), SHARDS as usize / 4);
    let on_canary = |key: usize| shards.contains(&shard_of_str(&format!("key-{key}"), SHARDS).0);
    assert!((0..60).any(on_canary) && !(0..60).all(on_canary));
    for key in 0..60 {
        let expected = if on_canary(key) { ("two", version_two) } else { ("one", version_one) };
        assert_eq!(served_by(&cluster, key).await, (expected.0.into(), expected.1), "{key}");
    }
    let canary_calls = (0..60).filter(|key| on_canary(*key)).count();
    let failing_key = (0..60).find(|key| on_canary(*key)).unwrap();
    for method in ["trap", "failed", "not-found"] {
        cluster.client(0).call("w", &format!("key-{failing_key}"), method, b"").await;
    }
    let rows = get_workload(&cluster).await["versions"].clone();
    let stat = |row: usize, field: &str| rows[row][field].clone();
    assert_eq!((stat(0, "state"), stat(1, "state")), (json!("current"), json!("canary")));
    assert_eq!((stat(0, "shards"), stat(1, "shards")), (json!(SHARDS * 3 / 4), json!(SHARDS / 4)));
    assert_eq!((stat(0, "calls"), stat(1, "calls")), (json!(60 - canary_calls), json!(canary_calls + 3)));
    assert_eq!((stat(0, "errors"), stat(1, "errors")), (json!(0), json!(2)));
    assert!(
        stat(0, "p50_ms").as_f64() > Some(0.0) && stat(1, "p99_ms").as_f64() >= stat(1, "p50_ms").as_f64()
    );

    for canary in [None, Some("25%")] {
        let rejection = rejection_detail(&deploy(&cluster, "three", canary).await);
        assert!(
            rejection.contains("shardloom promote w") && rejection.contains("shardloom rollback w"),
            "{rejection}"
        );
    }
    let promote_reply = post_action(&cluster, "w/promote").await.json();
    assert_eq!(
        (&promote_reply["version"], &promote_reply["before"], &promote_reply["canary"]),
        (&json!(version_two), &json!(version_one), &json!(null))
    );
    for key in 0..60 {
        assert_eq!(served_by(&cluster, key).await, ("two".into(), version_two));
    }
    assert_eq!(post_action(&cluster, "w/rollback").await.json()["version"], version_one);
    let version_three = deploy_version(&cluster, "three", Some("50%")).await;
    let rolled_back = post_action(&cluster, "w/rollback").await.json();
    assert_eq!(
        (&rolled_back["version"], &rolled_back["canary"]),
        (&json!(version_one), &json!(version_three))
    );
    assert!(get_workload(&cluster).await["canary"].is_null());
    for key in 0..60 {
        assert_eq!(served_by(&cluster, key).await, ("one".into(), version_one));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_cannot_change_callers() {
    let cluster = TestCluster::start(1).await;
    deploy_version(&cluster, "one", None).await;
    let component = cluster.client(0).upload(&guest("faulty")).await;
    let manifest = json!({ "component": component, "canary": "50%", "callers": "token" });
    let reply = cluster.client(0).admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await;
    let rejection = rejection_detail(&reply);
    assert!(rejection.contains("--callers"), "{rejection}");
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_cannot_change_shard_function() {
    let cluster = TestCluster::start(2).await;
    deploy_version(&cluster, "one", None).await;
    let client = cluster.client(0);
    let component = client.upload(&guest("faulty")).await;
    let function = client.upload(&guest("by-tenant")).await;
    let manifest = json!({ "component": component, "shard_function": function, "canary": "10%" });
    let reply = client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await;
    let rejection = rejection_detail(&reply);
    assert!(rejection.contains("shard function"), "{rejection}");
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_picks_version_after_catching_up() {
    let cluster = TestCluster::start(2).await;
    let version_one = deploy_version(&cluster, "one", None).await;
    let [local_key, remote_key] = [0, 1].map(|node| key_owned_by(&cluster, node));
    // The first node does not apply the entry that makes the new version current.
    cluster.set_lagging(&[0]);
    let current = Arc::clone(&cluster.view(1).workloads["w"]);
    let newer = DeployWorkload { name: "w".into(), spec: current.spec.clone(), replaces: current.activation };
    cluster.write(ControlCommand::DeployWorkload(newer)).await;
    let version_via = async |node: usize, key: &str| {
        let reply = cluster.client(node).call("w", key, "ok", b"").await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.header("shardloom-workload-version").parse::<u64>().unwrap()
    };
    assert_eq!(
        version_via(0, &remote_key).await,
        version_one + 1,
        "the owner's view selects the version, not the router's"
    );
    assert_eq!(version_via(0, &local_key).await, version_one);
    let (version, ()) = tokio::join!(version_via(1, &local_key), async {
        until("the call is with the owner", || cluster.server(1).metrics.calls_forwarded.get() == 1).await;
        cluster.set_lagging(&[]);
    });
    assert_eq!(version, version_one + 1);
    assert_eq!(version_via(0, &local_key).await, version_one + 1);
}
