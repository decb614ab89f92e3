//! Retries of calls with the same idempotency key.

use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

use crate::client::{Reply, key_owned_by};
use crate::test_cluster::{SHARDS, TestCluster};

fn is_replayed(reply: &Reply) -> bool {
    reply.headers.contains_key("idempotent-replayed")
}

fn shard(key: &str) -> ShardId {
    shard_of_str(key, SHARDS)
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_replays_reply_after_handover() {
    let cluster = TestCluster::start(3).await;
    cluster.client(0).deploy("counter").await;
    let key = key_owned_by(&cluster, 1);
    let headers = [("idempotency-key", "order-17")];
    let first = cluster.client(0).call_with("counter", &key, "add", &headers, b"5").await;
    assert_eq!((first.text(), is_replayed(&first)), ("5", false));
    cluster.client(0).call("counter", &key, "add", b"1").await;
    for entry_node in 0..3 {
        if entry_node == 2 {
            cluster.hand_over(shard(&key), 2).await;
        }
        let retry = cluster.client(entry_node).call_with("counter", &key, "add", &headers, b"5").await;
        assert_eq!((retry.text(), is_replayed(&retry)), ("5", true));
    }
    assert_eq!(cluster.client(0).call("counter", &key, "get", b"").await.text(), "6");
}

#[tokio::test(flavor = "multi_thread")]
async fn key_reuse_is_rejected() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let headers = [("idempotency-key", "order-17")];
    client.call_with("counter", "a", "add", &headers, b"5").await;
    client.call_with("counter", "a", "add", &headers, b"6").await.problem(422, "key-reused", "no");
    assert_eq!(client.call_with("counter", "b", "add", &headers, b"6").await.text(), "6", "another key's");
    assert_eq!(client.call("counter", "a", "get", b"").await.text(), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_is_bound_to_caller() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let uuid = "0b6f9a52-6c1f-4a3e-9d0e-0d5c4f6b7a81";
    let headers_for = |token| [("idempotency-key", uuid), ("authorization", token)];
    assert_eq!(client.call_with("counter", "a", "add", &headers_for("Bearer ann"), b"5").await.text(), "5");
    let other_caller_reply = client.call_with("counter", "a", "add", &headers_for("Bearer ben"), b"5").await;
    let problem = other_caller_reply.problem(422, "key-reused", "unknown");
    assert!(problem["detail"].as_str().unwrap().contains("belongs to that caller"), "{problem}");
    assert!(is_replayed(&client.call_with("counter", "a", "add", &headers_for("Bearer ann"), b"5").await));
    assert_eq!(client.call("counter", "a", "get", b"").await.text(), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_call_does_not_consume_key() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let headers = [("idempotency-key", "k")];
    client.call_with("counter", "a", "add", &headers, b"no number").await.problem(
        400,
        "invalid",
        "rolled-back",
    );
    assert_eq!(client.call_with("counter", "a", "add", &headers, b"5").await.text(), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_keys_are_rejected() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let long_key = "k".repeat(256);
    for bad in [&[("idempotency-key", "")][..], &[("idempotency-key", long_key.as_str())]] {
        client.call_with("counter", "a", "add", bad, b"1").await.problem(400, "bad-request", "no");
    }
    let longest = "k".repeat(255);
    let headers = [("idempotency-key", longest.as_str())];
    assert_eq!(client.call_with("counter", "a", "add", &headers, b"1").await.text(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn evicted_reply_does_not_rerun_call() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let call = |number: u64| {
        let (client, name) = (client.clone(), format!("n-{number}"));
        async move { client.call_with("counter", "a", "add", &[("idempotency-key", &name)], b"1").await }
    };
    for number in 0..1_001 {
        assert!(!is_replayed(&call(number).await));
    }
    assert!(is_replayed(&call(1).await));
    let problem = call(0).await.problem(502, "owner-lost", "unknown");
    assert!(problem["detail"].as_str().unwrap().contains("was already executed"), "{problem}");
    assert_eq!(client.call("counter", "a", "get", b"").await.text(), "1001");
}
