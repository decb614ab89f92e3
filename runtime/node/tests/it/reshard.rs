//! Calls, messages and nodes that are caught between the steps of a reshard.

use serde_json::json;
use shardloom_control::ControlCommand;
use shardloom_control::admin_operations::ReshardPhase;
use shardloom_control::operations::ReshardStep;
use shardloom_protocol::layout::{Layout, PoolLayout};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

use crate::client::{Client, Reply, key_owned_by};
use crate::guests::guest;
use crate::live::{self, query};
use crate::test_cluster::{Link, SHARDS, TestCluster};
use crate::wait::{until, until_async};

/// The only shard of the pool `other`.
const NEW_SHARD: ShardId = ShardId(SHARDS);
const SHORT_TIMEOUT: [(&str, &str); 1] = [("shardloom-timeout-ms", "500")];

async fn create_pool(cluster: &TestCluster) {
    let reply = cluster.client(0).admin("PUT", "/v1/pools/other", br#"{"shard_count": 1}"#).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    cluster.hand_over(NEW_SHARD, 0).await;
}

async fn deploy_posted(client: &Client, name: &str, grants: &[&str]) {
    let component = client.upload(&guest("posted")).await;
    let manifest = json!({ "component": component, "state_scope": "object", "grants": grants });
    let reply = client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn try_reshard(cluster: &TestCluster, name: &str, wait_ms: u32) -> Reply {
    let request = json!({ "pools": { "pool": "other" }, "wait_ms": wait_ms }).to_string();
    cluster.client(0).admin("POST", &format!("/v1/workloads/{name}/reshard"), request.as_bytes()).await
}

async fn reshard(cluster: &TestCluster, name: &str) {
    let reply = try_reshard(cluster, name, 60_000).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

fn phase(cluster: &TestCluster, node: usize) -> Option<ReshardPhase> {
    cluster.view(node).reshard.as_ref().map(|reshard| reshard.phase)
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_is_logged_after_the_switch_arrives_once_and_in_order() {
    let cluster = TestCluster::start(2).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 1));
    create_pool(&cluster).await;
    deploy_posted(&client, "ledger", &[]).await;
    deploy_posted(&client, "shop", &["call:ledger"]).await;
    let send = async |line: u32| {
        let reply = client.call("shop", &key, "send", format!("ledger k note {line}").as_bytes()).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    let state = cluster.state(shard_of_str(&key, SHARDS));
    let resume = state.delay_next_write();
    tokio::join!(send(1), async {
        until("the sender has picked its channel", || state.is_delaying()).await;
        reshard(&cluster, "ledger").await;
        drop(resume);
    });
    send(2).await;
    let notes = async || client.call("ledger", "k", "notes", b"").await.text().to_owned();
    until_async("the last message has arrived", async || notes().await.contains('2')).await;
    assert_eq!(notes().await, "1\n2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_whose_reply_is_lost_before_the_switch_is_not_reported_as_unexecuted() {
    let cluster = TestCluster::start(3).await;
    let (client, key) = (cluster.client(2), key_owned_by(&cluster, 1));
    create_pool(&cluster).await;
    deploy_posted(&client, "shop", &[]).await;
    let state = cluster.state(shard_of_str(&key, SHARDS));
    cluster.set_link(1, Link::MuteTo(cluster.handle(2).me()));
    let timeout = [("shardloom-timeout-ms", "5000")];
    let (reply, ()) = tokio::join!(client.call_with("shop", &key, "add", &timeout, b"1"), async {
        until("the call is logged", || state.writes() > 0).await;
        reshard(&cluster, "shop").await;
        cluster.set_link(1, Link::Up);
    });
    assert!(reply.status == 200 || reply.json()["executed"] == "unknown", "{}", reply.text());
    assert_eq!(client.call("shop", &key, "get", b"").await.text(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn running_call_delays_the_copy() {
    let cluster = TestCluster::start(1).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 0));
    create_pool(&cluster).await;
    deploy_posted(&client, "shop", &[]).await;
    let state = cluster.state(shard_of_str(&key, SHARDS));
    let resume = state.delay_next_write();
    let (reply, ()) = tokio::join!(client.call("shop", &key, "add", b"1"), async {
        until("the call is about to write", || state.is_delaying()).await;
        let rejection = try_reshard(&cluster, "shop", 200).await;
        assert!(rejection.text().contains("a call of shop is still running"), "{}", rejection.text());
        tokio::join!(reshard(&cluster, "shop"), async {
            until("the pause has started", || phase(&cluster, 0).is_some()).await;
            drop(resume);
        });
    });
    assert_eq!((reply.status, reply.text()), (200, "1"));
    assert_eq!(client.call("shop", &key, "get", b"").await.text(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_resumes_while_an_old_owner_lags() {
    let cluster = TestCluster::start(2).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 1));
    create_pool(&cluster).await;
    live::deploy(&client, "w", json!({})).await;
    deploy_posted(&client, "bystander", &[]).await;
    live::call(&client, &key, "add", "").await;
    let resume = cluster.state(NEW_SHARD).delay_next_write();
    tokio::join!(reshard(&cluster, "w"), async {
        until("the copy is about to write", || cluster.state(NEW_SHARD).is_delaying()).await;
        assert_eq!(client.call("bystander", &key, "add", b"1").await.text(), "1");
        assert_eq!(query(&client, &key, "get").await.text(), "1");
        cluster.set_lagging(&[1]);
        drop(resume);
        until("the layout has switched", || phase(&cluster, 0) == Some(ReshardPhase::Switched)).await;
        assert!(matches!(phase(&cluster, 1), Some(ReshardPhase::Copying(_))));
        // The old owner's state is still current, because nothing can change the new one.
        client.call_with("w", &key, "add", &SHORT_TIMEOUT, b"").await.problem(503, "resharding", "no");
        assert_eq!(phase(&cluster, 0), Some(ReshardPhase::Switched));
        cluster.set_lagging(&[]);
    });
    live::call(&client, &key, "add", "").await;
    assert_eq!(query(&cluster.client(1), &key, "get").await.text(), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_ends_after_each_step_of_a_dead_coordinator() {
    let run = async |steps: usize| {
        let cluster = TestCluster::start(1).await;
        let client = cluster.client(0);
        create_pool(&cluster).await;
        deploy_posted(&client, "shop", &[]).await;
        // These steps copy nothing, so the workload must be empty to be switched.
        let is_switched = steps == 2;
        if !is_switched {
            assert_eq!(client.call("shop", "k", "add", b"1").await.text(), "1");
        }
        let write = |step| cluster.write(ControlCommand::Reshard(Box::new(step)));
        let pools = PoolLayout { pool: Some("other".into()), ..PoolLayout::default() };
        let activation = cluster.view(0).workloads["shop"].activation;
        let layout = Layout { shard_function: None, pools };
        let id = write(ReshardStep::Begin { name: "shop".into(), activation, layout }).await;
        for step in [ReshardStep::Seal(id), ReshardStep::Switch(id)].into_iter().take(steps) {
            write(step).await;
        }
        let reply = client.call("shop", "k", "add", b"1").await;
        assert_eq!(phase(&cluster, 0), None, "the call did not wait for the pause to end");
        assert_eq!(reply.text(), if is_switched { "1" } else { "2" });
        assert_eq!(reply.header("shardloom-shard") == NEW_SHARD.0.to_string(), is_switched);
    };
    tokio::join!(run(0), run(1), run(2));
}
