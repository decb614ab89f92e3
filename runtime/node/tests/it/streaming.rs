//! HTTP components with streamed bodies.

use serde_json::{Value, json};
use shardloom::config::limits::Limits;
use shardloom_sharding::key::shard_of_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::client::{Client, Reply, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster, long_timeouts};
use crate::wait::until;

/// Uploads `web-stream` and deploys it with the given HTTP options.
async fn deploy(client: &Client, http: Value) -> Reply {
    let manifest = json!({ "component": client.upload(&guest("web-stream")).await, "http": http });
    client.admin("PUT", "/v1/workloads/web-stream", manifest.to_string().as_bytes()).await
}

fn streamed() -> Value {
    json!({ "key_from": "header:x-key", "bodies": "streamed" })
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_stream_through_any_node() {
    let cluster = TestCluster::start(3).await;
    assert_eq!(deploy(&cluster.client(0), streamed()).await.status, 200);
    let large = vec![b'x'; 20 << 20];
    for owner in 0..3 {
        let key = key_owned_by(&cluster, owner);
        let headers = [("x-key", key.as_str())];
        for entry_node in 0..3 {
            let client = cluster.client(entry_node);
            let count_reply = client.send("POST", "/w/web-stream/count", &headers, &large).await;
            assert_eq!((count_reply.status, count_reply.text()), (200, large.len().to_string().as_str()));
            assert_eq!(count_reply.header("shardloom-node"), cluster.id(owner));
            let download_reply = client.send("GET", "/w/web-stream/bytes?20000000", &headers, b"").await;
            assert_eq!((download_reply.status, download_reply.body.len()), (200, 20_000_000));
            let empty = client.send("GET", "/w/web-stream/bytes?0", &headers, b"").await;
            assert_eq!((empty.status, empty.text()), (200, ""));
        }
    }
    for node in 0..3 {
        until("no instance is left", || cluster.server(node).metrics.instances.get() == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnect_stops_guest_on_remote_owner() {
    // While the guest waits for an upload, the caller's disconnect is only noticed at the deadline.
    let cluster = TestCluster::start_with(2, Limits::default(), long_timeouts()).await;
    assert_eq!(deploy(&cluster.client(0), streamed()).await.status, 200);
    let key = key_owned_by(&cluster, 1);
    for request_line in ["POST /w/web-stream/count", "GET /w/web-stream/bytes?4000000000"] {
        let mut caller = TcpStream::connect(cluster.address(0)).await.unwrap();
        let head =
            format!("{request_line} HTTP/1.1\r\nhost: x\r\nx-key: {key}\r\ncontent-length: 10\r\n\r\n12345");
        caller.write_all(head.as_bytes()).await.unwrap();
        until("the guest runs", || cluster.server(1).metrics.instances.get() == 1).await;
        drop(caller);
        until("the guest has ended", || cluster.server(1).metrics.instances.get() == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn handover_stops_a_guest_that_has_not_responded() {
    let cluster = TestCluster::start_with(2, Limits::default(), long_timeouts()).await;
    assert_eq!(deploy(&cluster.client(0), streamed()).await.status, 200);
    let key = key_owned_by(&cluster, 0);
    let mut caller = TcpStream::connect(cluster.address(0)).await.unwrap();
    let head =
        format!("POST /w/web-stream/count HTTP/1.1\r\nhost: x\r\nx-key: {key}\r\ncontent-length: 9\r\n\r\n1");
    caller.write_all(head.as_bytes()).await.unwrap();
    until("the guest runs", || cluster.server(0).metrics.instances.get() == 1).await;
    cluster.hand_over(shard_of_str(&key, SHARDS), 1).await;
    until("the guest has stopped", || cluster.server(0).metrics.instances.get() == 0).await;
    let mut status = [0; 12];
    caller.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 503");
}

#[tokio::test(flavor = "multi_thread")]
async fn streaming_rejects_reuse_and_idempotency() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let conflicting_options = json!({ "key_from": "header:x-key", "bodies": "streamed", "reuse": "always" });
    let problem = deploy(&client, conflicting_options).await.problem(400, "bad-request", "no");
    assert!(problem["detail"].as_str().unwrap().contains("--stream or --reuse"), "{problem}");

    assert_eq!(deploy(&client, streamed()).await.status, 200);
    let headers = [("x-key", "a"), ("idempotency-key", "1")];
    let reply = client.send("POST", "/w/web-stream/count", &headers, b"1").await;
    let problem = reply.problem(400, "bad-request", "no");
    assert!(problem["detail"].as_str().unwrap().contains("omit idempotency-key"), "{problem}");
    let stored_reply = client.send("GET", "/w/web-stream/kept", &[("x-key", "a")], b"").await;
    assert_eq!((stored_reply.status, stored_reply.text()), (200, ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn streaming_instances_are_not_reused() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, streamed()).await.status, 200);
    let metrics = &cluster.server(0).metrics;
    for _ in 0..10 {
        let reply = client.send("GET", "/w/web-stream/bytes?1000000", &[("x-key", "a")], b"").await;
        assert_eq!((reply.status, reply.body.len()), (200, 1_000_000));
    }
    assert_eq!(metrics.instances_created.get(), 10);
    until("no instance is left", || metrics.instances.get() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handover_before_head_fails_without_retry() {
    let cluster = TestCluster::start(2).await;
    assert_eq!(deploy(&cluster.client(0), streamed()).await.status, 200);
    let key = key_owned_by(&cluster, 0);
    let moving_shard = shard_of_str(&key, SHARDS);
    for (has_written, status, executed, stored) in
        [(false, 503, "rolled-back", ""), (true, 502, "unknown", "count=10\n")]
    {
        let mut caller = TcpStream::connect(cluster.address(0)).await.unwrap();
        let head =
            format!("POST /w/web-stream/count HTTP/1.1\r\nhost: x\r\nx-key: {key}\r\nconnection: close");
        caller.write_all(format!("{head}\r\ncontent-length: 10\r\n\r\n12345").as_bytes()).await.unwrap();
        until("the guest reads", || cluster.server(0).metrics.instances.get() == 1).await;
        if has_written {
            cluster.state(moving_shard).hold();
            caller.write_all(b"67890").await.unwrap();
            until("the guest has written", || cluster.state(moving_shard).writes() == 1).await;
        }
        cluster.hand_over(moving_shard, 1).await;
        let mut response = String::new();
        caller.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
        assert!(response.contains(&format!("\"executed\":\"{executed}\"")), "{response}");
        until("the guest has ended", || cluster.server(0).metrics.instances.get() == 0).await;
        let stored_reply = cluster.client(1).send("GET", "/w/web-stream/kept", &[("x-key", &key)], b"").await;
        assert!(["", stored].contains(&stored_reply.text()), "the write must be atomic: {stored_reply:?}");
        cluster.hand_over(moving_shard, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnect_always_stops_guest() {
    let cluster = TestCluster::start(1).await;
    assert_eq!(deploy(&cluster.client(0), streamed()).await.status, 200);
    for request_line in ["POST /w/web-stream/count", "GET /w/web-stream/bytes?4000000000"] {
        let mut caller = TcpStream::connect(cluster.address(0)).await.unwrap();
        let head =
            format!("{request_line} HTTP/1.1\r\nhost: x\r\nx-key: a\r\ncontent-length: 10\r\n\r\n12345");
        caller.write_all(head.as_bytes()).await.unwrap();
        until("the guest runs", || cluster.server(0).metrics.instances.get() == 1).await;
        drop(caller);
        until("the guest has ended", || cluster.server(0).metrics.instances.get() == 0).await;
    }
}

/// Returns the call and error counts of the workload's current version.
async fn call_counts(client: &Client, name: &str) -> (Value, Value) {
    let workload = client.admin("GET", &format!("/v1/workloads/{name}"), b"").await.json();
    let versions = workload["versions"].as_array().unwrap();
    let current = versions.iter().find(|version| version["state"] == "current").unwrap();
    (current["calls"].clone(), current["errors"].clone())
}

async fn deploy_faulty(client: &Client, http: &Value) {
    let component = client.upload(&guest("web-faulty")).await;
    let manifest = json!({ "component": component, "http": http, "grants": ["http:a.example"] });
    let reply = client.admin("PUT", "/v1/workloads/web-faulty", manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn request_faulty(cluster: &TestCluster, path: &str) -> TcpStream {
    let mut caller = TcpStream::connect(cluster.address(0)).await.unwrap();
    let head =
        format!("GET /w/web-faulty/{path} HTTP/1.1\r\nhost: x\r\nx-key: a\r\nconnection: close\r\n\r\n");
    caller.write_all(head.as_bytes()).await.unwrap();
    caller
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_response_counts_as_error() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let buffered_options = json!({ "key_from": "header:x-key" });
    // The last deploy is identical to the previous one, so the version's counters carry on.
    for (http, path, calls) in
        [(buffered_options, "silent", 1), (streamed(), "silent", 1), (streamed(), "trap", 2)]
    {
        deploy_faulty(&client, &http).await;
        // A truncated response does not close the connection cleanly.
        let _ = request_faulty(&cluster, path).await.read_to_end(&mut Vec::new()).await;
        until("the guest has ended", || cluster.server(0).metrics.instances.get() == 0).await;
        assert_eq!(
            call_counts(&client, "web-faulty").await,
            (json!(calls), json!(calls)),
            "{path} of {http}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_disconnect_is_not_an_error() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy_faulty(&client, &streamed()).await;
    let caller = request_faulty(&cluster, "wait").await;
    until("the guest runs", || cluster.server(0).metrics.instances.get() == 1).await;
    drop(caller);
    until("the guest has ended", || cluster.server(0).metrics.instances.get() == 0).await;
    let reply = client.send("GET", "/w/web-faulty/count", &[("x-key", "a")], b"").await;
    assert_eq!(reply.status, 200);
    assert_eq!(call_counts(&client, "web-faulty").await, (json!(1), json!(0)));
}
