//! Interrupts, and the other events that abort a waiting call.

use shardloom::config::limits::Limits;
use shardloom_sharding::key::shard_of_str;
use tokio::task::JoinSet;

use crate::client::Reply;
use crate::live::{Subscriber, call};
use crate::room::{edit_count, erase, start_room_cluster};
use crate::test_cluster::{SHARDS, TestCluster};
use crate::wait::until;

async fn watch(cluster: &TestCluster, key: &str) -> Subscriber {
    let mut subscriber = Subscriber::open(cluster, 1, &format!("/v1/call/w/{key}?method=watch"), "").await;
    subscriber.next().await;
    subscriber
}

/// Starts a call to `wait` through a node.
fn start_wait(calls: &mut JoinSet<Reply>, cluster: &TestCluster, node: usize, key: &str) {
    let (client, key) = (cluster.client(node), key.to_owned());
    calls.spawn(async move { client.call("w", &key, "wait", b"").await });
}

async fn expect_resumed(calls: JoinSet<Reply>) {
    for reply in calls.join_all().await {
        assert_eq!(reply.text(), "resumed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupt_overtakes_running_and_queued_calls() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    let (client, mut subscriber) = (cluster.client(2), watch(&cluster, &key).await);
    let mut calls = JoinSet::new();
    start_wait(&mut calls, &cluster, 1, &key);
    subscriber.expect(&["waiting 1"]).await;
    for node in [0, 2] {
        start_wait(&mut calls, &cluster, node, &key);
    }
    until("two calls are queued", || cluster.server(0).metrics.queue_depth.get() == 2).await;
    assert_eq!(client.call("w", &key, "stop", b"deny").await.status, 422);
    assert_eq!(call(&client, &key, "get", "count").await, "");
    call(&client, &key, "stop", "").await;
    expect_resumed(calls).await;
    // A second `waiting` would mean that the denied call aborted the first, or that a queued call started.
    subscriber.expect(&["noted resumed"; 3]).await;
    assert_eq!(call(&client, &key, "get", "count").await, "");
    assert_eq!(call(&client, &key, "memory", "").await, "0 resident=true");
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupt_needs_no_permit_of_the_busy_objects() {
    let (cluster, key, shard) = start_room_cluster(Limits { busy_objects_max: 1, ..Limits::default() }).await;
    let other =
        (0..).map(|number| format!("n{number}")).find(|key| shard_of_str(key, SHARDS) == shard).unwrap();
    let (client, mut subscriber) = (cluster.client(0), watch(&cluster, &key).await);
    let mut calls = JoinSet::new();
    start_wait(&mut calls, &cluster, 0, &key);
    subscriber.expect(&["waiting 1"]).await;
    start_wait(&mut calls, &cluster, 0, &other);
    until("a call waits for the permit", || cluster.server(0).metrics.queue_depth.get() == 1).await;
    for key in [&other, &key] {
        call(&client, key, "stop", "").await;
    }
    expect_resumed(calls).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_timer_runs_again_without_a_failed_attempt() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    let (client, mut subscriber) = (cluster.client(1), watch(&cluster, &key).await);
    call(&client, &key, "later", "").await;
    subscriber.expect(&["waiting 1"]).await;
    call(&client, &key, "stop", "").await;
    subscriber.expect(&["noted resumed"]).await;
    assert_eq!(call(&client, &key, "get", "count").await, "");
    let logs = cluster.client(0).admin("GET", "/v1/logs?workload=w", b"").await;
    assert!(logs.status == 200 && !logs.text().contains("attempt"), "{}", logs.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_does_not_wait_behind_a_call() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    let (client, mut subscriber) = (cluster.client(1), watch(&cluster, &key).await);
    let mut calls = JoinSet::new();
    start_wait(&mut calls, &cluster, 0, &key);
    subscriber.expect(&["waiting 1"]).await;
    edit_count(&client, &key, 7).await;
    assert_eq!(call(&client, &key, "get", "count").await, "7");
    erase(&client, &key).await;
    assert_eq!(call(&client, &key, "get", "count").await, "");
    assert_eq!(client.admin("DELETE", "/v1/workloads/w", b"").await.status, 200);
    calls.join_all().await[0].problem(404, "unknown-workload", "rolled-back");
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_call_reports_its_abort() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    let mut subscriber = watch(&cluster, &key).await;
    let mut calls = JoinSet::new();
    start_wait(&mut calls, &cluster, 1, &key);
    subscriber.expect(&["waiting 1"]).await;
    assert_eq!(cluster.client(0).admin("DELETE", "/v1/workloads/w", b"").await.status, 200);
    calls.join_all().await[0].problem(404, "unknown-workload", "rolled-back");
}
