//! Messages and timers while something that they depend on is unavailable.

use std::time::Duration;

use serde_json::json;
use shardloom::config::limits::Limits;
use shardloom_objects::key_layout::OUTBOX;
use shardloom_sharding::key::shard_of_str;
use tokio::time::{sleep, timeout};

use crate::client::{Client, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster, short_timeouts};
use crate::wait::until;

async fn deploy(client: &Client, name: &str, grants: &[&str]) {
    let component = client.upload(&guest("posted")).await;
    let manifest = json!({ "component": component, "state_scope": "object", "grants": grants });
    let reply = client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn eventually(description: &str, condition: impl AsyncFn() -> bool) {
    let poll = async {
        while !condition().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(60), poll)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {description}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn message_is_retried_while_recipient_is_undeployed() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "shop", &["call:bill"]).await;
    let list = async |query: &str| {
        let page = client.admin("GET", &format!("/v1/workloads/shop/messages?{query}"), b"").await.json();
        page["messages"].as_array().unwrap().clone()
    };
    let send = async |key: &str, body: &str| {
        let reply =
            client.send("POST", &format!("/v1/send/shop/{key}?method=send"), &[], body.as_bytes()).await;
        assert_eq!(reply.status, 202, "{}", reply.text());
    };

    send("a", "bill ada note paid").await;
    let has_failed = async || list("key=a").await.first().is_some_and(|first| first["trouble"].is_string());
    eventually("the message waits for a retry", has_failed).await;
    // A missing grant is a permanent error, even for an instance that previously saw a transient one.
    send("b", "ungranted ada note paid").await;
    eventually("there is a dead letter", async || !list("given_up=true").await.is_empty()).await;

    deploy(&client, "bill", &[]).await;
    eventually("it arrives", async || client.call("bill", "ada", "notes", b"").await.text() == "paid\n")
        .await;
    let dead_letters = list("given_up=true").await;
    assert_eq!((dead_letters.len(), &dead_letters[0]["key"]), (1, &json!("b")));
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_to_down_shard_releases_its_slot() {
    let cluster = TestCluster::start_with(2, Limits::default(), short_timeouts()).await;
    let client = cluster.client(0);
    deploy(&client, "w", &[]).await;
    let (sender, receiver) = (key_owned_by(&cluster, 0), key_owned_by(&cluster, 1));
    let (up_shard, down_shard) = (shard_of_str(&sender, SHARDS), shard_of_str(&receiver, SHARDS));
    cluster.make_sole_replica(up_shard, 0).await;
    cluster.make_sole_replica(down_shard, 1).await;
    cluster.cut_off(1);
    until("the receiver's shard is down", || cluster.view(0).is_down(down_shard)).await;

    let send_reply = client.call("w", &sender, "send", format!("- {receiver} note 1").as_bytes()).await;
    assert_eq!(send_reply.status, 200, "{}", send_reply.text());
    let server = cluster.server(0);
    let reason = || {
        server
            .router
            .follow_up
            .deliveries
            .channels()
            .blocked()
            .values()
            .next()
            .map(|hold| hold.reason.to_string())
    };
    until("the delivery has ended", || reason().is_some()).await;
    // If the delivery had run into its deadline, this would be the router's error.
    assert_eq!(reason().unwrap(), format!("shard {down_shard} is unavailable"));

    cluster.reconnect(1);
    eventually("it arrives", async || client.call("w", &receiver, "notes", b"").await.text() == "1\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redelivered_message_runs_once() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy(&client, "w", &[]).await;
    let [sender, receiver] = [0, 1].map(|node| key_owned_by(&cluster, node));
    let sender_shard = shard_of_str(&sender, SHARDS);
    let receiver_state = cluster.state(shard_of_str(&receiver, SHARDS));
    let send = async |line: u32| {
        let reply = client.call("w", &sender, "send", format!("- {receiver} note {line}").as_bytes()).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };

    // The sender's shard moves before the delivery is confirmed, so its new owner must repeat it.
    receiver_state.hold();
    let initial_writes = receiver_state.writes();
    send(1).await;
    until("the receiver has logged the message", || receiver_state.writes() > initial_writes).await;
    cluster.hand_over(sender_shard, 1).await;
    let outbox = cluster.state(sender_shard).rows("w", &[OUTBOX], &[OUTBOX + 1]);
    assert!(!outbox.is_empty(), "the first delivery was confirmed");
    receiver_state.commit();

    // Messages are ordered, so a duplicate would run before this one.
    send(2).await;
    let notes = async || client.call("w", &receiver, "notes", b"").await.text().to_owned();
    eventually("the second message has run", async || notes().await.ends_with("2\n")).await;
    assert_eq!(notes().await, "1\n2\n");
}
