//! The weigher: reads the loads of all nodes and writes weights to the control log.

use serde_json::{Value, json};
use shardloom_control::ControlCommand;
use shardloom_control::operations::{SetWeigher, SetWeights};
use shardloom_protocol::digest::Digest;

use crate::client::key_owned_by;
use crate::guests::guest;
use crate::test_cluster::{ClusterSetup, Link, TestCluster};
use crate::wait::until;

async fn set_weigher(cluster: &TestCluster, node: usize, name: &str) -> crate::client::Reply {
    let client = cluster.client(node);
    let digest = client.upload(&guest(name)).await;
    let choice = json!({ "component": digest }).to_string();
    client.admin("POST", "/v1/admin/weigher", choice.as_bytes()).await
}

/// Checks that the faulty weigher cannot replace the current one. Then runs it as if it had worked at first.
async fn run_faulty_weigher(cluster: &TestCluster) -> crate::client::Reply {
    let before = get_weigher(cluster).await;
    let rejection = set_weigher(cluster, 1, "faulty-weigher").await.problem(409, "refused", "no");
    assert!(rejection["detail"].to_string().contains("was not replaced"), "{rejection}");
    assert_eq!(get_weigher(cluster).await["component"], before["component"]);
    let digest = json!(cluster.client(1).upload(&guest("faulty-weigher")).await);
    let component: Digest = digest.as_str().unwrap().parse().unwrap();
    cluster.write(ControlCommand::SetWeigher(SetWeigher { component })).await;
    let is_set = |node| cluster.view(node).weigher.as_ref().is_some_and(|set| set.component == component);
    until("the weigher is set everywhere", || (0..2).all(is_set)).await;
    cluster.client(1).admin("POST", "/v1/admin/weigher/run", b"").await
}

async fn get_weigher(cluster: &TestCluster) -> Value {
    cluster.client(1).admin("GET", "/v1/admin/weigher", b"").await.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_shard_gains_weight() {
    let cluster = TestCluster::start(3).await;
    cluster.client(0).deploy("faulty").await;
    assert_eq!(
        get_weigher(&cluster).await,
        json!({ "component": null, "built_in": null, "weights_set": false, "weights": null, "last_run": null, "alarm": null })
    );
    let reply = set_weigher(&cluster, 2, "by-busy-time").await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(reply.json()["weights"]["min"], 1);

    let key = key_owned_by(&cluster, 1);
    let mut busy = Value::Null;
    for _ in 0..40 {
        cluster.client(0).call("faulty", &key, "slow", b"").await;
        let run_reply = cluster.client(1).admin("POST", "/v1/admin/weigher/run", b"").await;
        busy = run_reply.json()["weights"].clone();
        if busy["max"].as_u64() > Some(5) {
            break;
        }
    }
    assert!(busy["max"].as_u64() > Some(5) && busy["min"] == 1, "{busy}");
    let shard = shardloom_sharding::key::shard_of_str(&key, crate::test_cluster::SHARDS);
    let shards = cluster.client(2).admin("GET", "/v1/shards", b"").await.json();
    assert_eq!(shards[shard.index()]["weight"], busy["max"]);
    let busiest = cluster.client(0).admin("GET", "/v1/shards?busiest=3", b"").await.json();
    assert_eq!((busiest.as_array().unwrap().len(), &busiest[0]["shard"]), (3, &json!(shard)), "{busiest}");
    assert_eq!(busiest[0]["load_told"], true);
    assert!(busiest[0]["busy_ms_per_second"].as_f64() > Some(0.0), "{busiest}");
    cluster.client(0).admin("GET", "/v1/shards?busiest=x", b"").await.problem(400, "bad-request", "no");
    let details = get_weigher(&cluster).await;
    assert_eq!((&details["weights_set"], &details["alarm"]), (&json!(true), &Value::Null));
}

/// Returns the shard weights in a node's view. The default weight is 1.
fn weights(cluster: &TestCluster, node: usize) -> Vec<u32> {
    let view = cluster.view(node);
    view.weights.as_deref().cloned().unwrap_or_else(|| vec![1; view.shard_count() as usize])
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_weigher_raises_alarm() {
    // With four shards, the faulty weigher returns an error.
    let cluster =
        TestCluster::start_with_setup(2, ClusterSetup { shards: 4, ..ClusterSetup::default() }).await;
    assert_eq!(set_weigher(&cluster, 0, "by-busy-time").await.status, 200);
    let initial_weights = weights(&cluster, 0);
    let reply = run_faulty_weigher(&cluster).await;
    let detail = reply.problem(409, "refused", "no")["detail"].as_str().unwrap().to_owned();
    assert!(detail.contains("four is too many"), "{detail}");
    until("the alarm is known everywhere", || {
        cluster.view(1).weigher.as_ref().is_some_and(|weigher| weigher.alarm.is_some())
    })
    .await;
    assert_eq!(get_weigher(&cluster).await["alarm"], detail.as_str());
    assert_eq!(weights(&cluster, 1), initial_weights);
    assert_eq!(cluster.client(0).admin("DELETE", "/v1/admin/weigher", b"").await.json(), json!({}));
    assert_eq!(get_weigher(&cluster).await["component"], Value::Null);
    cluster.client(0).admin("POST", "/v1/admin/weigher/run", b"").await.problem(409, "refused", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn out_of_range_weights_are_rejected() {
    // With five shards, the faulty weigher returns `u32::MAX` for each.
    let cluster =
        TestCluster::start_with_setup(2, ClusterSetup { shards: 5, ..ClusterSetup::default() }).await;
    assert_eq!(set_weigher(&cluster, 0, "by-busy-time").await.status, 200);
    let initial_weights = weights(&cluster, 0);
    let reply = run_faulty_weigher(&cluster).await;
    let detail = reply.problem(409, "refused", "no")["detail"].as_str().unwrap().to_owned();
    assert!(detail.contains("weight 4294967295 for shard 0"), "{detail}");
    until("the alarm is known everywhere", || {
        cluster.view(1).weigher.as_ref().is_some_and(|weigher| weigher.alarm.is_some())
    })
    .await;
    assert_eq!(weights(&cluster, 1), initial_weights);
    let status = cluster.client(1).admin("GET", "/v1/status", b"").await.json();
    let warnings = status["warnings"].to_string();
    assert!(warnings.contains(&detail) && warnings.contains("shardloom weigher run --dry-run"), "{warnings}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_reports_without_writing() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client(0);
    client.deploy("kv").await;
    let key = key_owned_by(&cluster, 1);
    client.call("kv", &key, "put", &[b'x'; 40_000]).await;
    client.admin("POST", "/v1/admin/weigher/run?dry=true", b"").await.problem(400, "bad-request", "no");

    let start_index = cluster.view(0).applied;
    let digest = client.upload(&guest("by-state-size")).await;
    let choice = json!({ "component": digest }).to_string();
    until("the upload is in the audit", || cluster.view(2).applied > start_index).await;
    let applied = cluster.view(2).applied;
    // Any node can serve a dry run, not only the leader.
    let dry =
        cluster.client(2).admin("POST", "/v1/admin/weigher/run?dry=true", choice.as_bytes()).await.json();
    let shard = shardloom_sharding::key::shard_of_str(&key, crate::test_cluster::SHARDS);
    let changes = dry["changes"].as_array().unwrap();
    assert_eq!(changes.len(), 1, "{dry}");
    let change = &changes[0];
    assert_eq!(
        (&change["shard"], &change["weight"], &change["would_be"]),
        (&json!(shard), &json!(1), &json!(2))
    );
    assert!(change["state_bytes"].as_u64() > Some(40_000), "{change}");
    assert_eq!(dry["nodes"].as_array().map(Vec::len), Some(3), "{dry}");
    assert_eq!((cluster.view(2).applied, &cluster.view(2).weights), (applied, &None));

    // Only a dry run accepts a weigher other than the configured one.
    cluster.client(2).admin("POST", "/v1/admin/weigher/run", choice.as_bytes()).await.problem(
        400,
        "bad-request",
        "no",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn built_in_weigher_needs_no_component() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    client.deploy("faulty").await;
    let by_load = json!({ "built_in": "by-load" }).to_string();
    let reply = client.admin("POST", "/v1/admin/weigher", by_load.as_bytes()).await;
    assert_eq!(
        reply.json()["weights"],
        json!({ "min": 1_000, "max": 1_000, "sum": 1_000 * crate::test_cluster::SHARDS })
    );
    let key = key_owned_by(&cluster, 1);
    let mut busy = Value::Null;
    for _ in 0..40 {
        client.call("faulty", &key, "slow", b"").await;
        busy = client.admin("POST", "/v1/admin/weigher/run", b"").await.json()["weights"].clone();
        if busy["max"].as_u64() > Some(2_000) {
            break;
        }
    }
    assert!(busy["max"].as_u64() > Some(2_000) && busy["min"] == 1_000, "{busy}");
    let details = get_weigher(&cluster).await;
    assert_eq!((&details["component"], &details["built_in"]), (&Value::Null, &json!("by-load")));
    for invalid in [
        json!({ "built_in": "by-weight" }),
        json!({}),
        json!({ "built_in": "uniform", "component": "1".repeat(64) }),
    ] {
        client.admin("POST", "/v1/admin/weigher", invalid.to_string().as_bytes()).await.problem(
            400,
            "bad-request",
            "no",
        );
    }
    let uniform = json!({ "built_in": "uniform" }).to_string();
    let reply = client.admin("POST", "/v1/admin/weigher", uniform.as_bytes()).await;
    assert_eq!((&reply.json()["weights"]["min"], &reply.json()["weights"]["max"]), (&json!(1), &json!(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn unreported_shard_keeps_weight() {
    let cluster = TestCluster::start(2).await;
    let weights: Vec<u32> = (0..crate::test_cluster::SHARDS).map(|shard| 100 + shard).collect();
    let component = Digest([7; 32]);
    cluster.write(ControlCommand::SetWeigher(SetWeigher { component })).await;
    cluster.write(ControlCommand::SetWeights(SetWeights { component, weights })).await;
    cluster.set_link(1, Link::Cut);
    let by_load = json!({ "built_in": "by-load" }).to_string();
    let dry =
        cluster.client(0).admin("POST", "/v1/admin/weigher/run?dry=true", by_load.as_bytes()).await.json();
    for (shard, weight) in dry["weight_of_shards"].as_array().unwrap().iter().enumerate() {
        // Node 1 owns the odd shards. Node 0 reports its own shards as idle.
        assert_eq!(*weight, json!(if shard % 2 == 1 { 100 + shard } else { 1_000 }), "shard {shard}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_is_rejected_as_weigher() {
    let cluster = TestCluster::start(1).await;
    set_weigher(&cluster, 0, "faulty").await.problem(400, "bad-request", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn weigher_and_handler_see_pool() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let digest = client.upload(&guest("by-workload")).await;
    let choice = json!({ "component": digest, "config": { "pool:default": "3" } }).to_string();
    let reply = client.admin("POST", "/v1/admin/weigher", choice.as_bytes()).await;
    assert_eq!(reply.json()["weights"]["min"], 3, "{}", reply.text());

    // The node has no zone, and its only label is the internal one for its format level.
    client.deploy("linked").await;
    assert_eq!(client.call("linked", "a", "where", b"").await.text(), "default ");
}
