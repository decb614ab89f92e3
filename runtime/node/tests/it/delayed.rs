//! Forwarded calls that arrive late (rule 44), and HTTP requests that wait for a commit (rule 25).

use std::time::Duration;

use serde_json::json;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::client::key_owned_by;
use crate::guests::guest;
use crate::test_cluster::{Link, SHARDS, TestCluster};
use crate::wait::until;

const BOOK: &[u8] = br#"{"expect": "free", "value": "bob"}"#;

fn shard(key: &str) -> ShardId {
    shard_of_str(key, SHARDS)
}

/// Starts two nodes, and stores "ada" under a key that node 1 owns.
async fn start() -> (TestCluster, String) {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("kv").await;
    let key = key_owned_by(&cluster, 1);
    assert_eq!(cluster.client(0).call("kv", &key, "put", b"ada").await.status, 200);
    (cluster, key)
}

/// Frees the seat, delivers the delayed booking, and asserts that it has no effect.
async fn assert_booking_has_no_effect(cluster: &TestCluster, key: &str) {
    assert_eq!(cluster.client(1).call("kv", key, "put", b"free").await.status, 200);
    cluster.deliver_delayed(1).await;
    assert_eq!(cluster.client(1).call("kv", key, "get", b"").await.text(), "free");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_start_after_deadline() {
    let (cluster, key) = start().await;
    cluster.set_link(1, Link::DelayNextSilently);
    let reply =
        cluster.client(0).call_with("kv", &key, "cas", &[("shardloom-timeout-ms", "2000")], BOOK).await;
    reply.problem(504, "deadline-exceeded", "unknown");
    assert_booking_has_no_effect(&cluster, &key).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_start_after_rolled_back() {
    let (cluster, key) = start().await;
    cluster.set_link(1, Link::DelayNext);
    cluster.client(0).call("kv", &key, "cas", BOOK).await.problem(409, "conflict", "rolled-back");
    assert_booking_has_no_effect(&cluster, &key).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_start_after_shard_returns() {
    let (cluster, key) = start().await;
    cluster.set_link(1, Link::DelayNextSilently);
    let client = cluster.client(0);
    let (reply, ()) = tokio::join!(client.call("kv", &key, "cas", BOOK), async {
        until("the call is held back", || cluster.has_delayed_call(1)).await;
        cluster.hand_over(shard(&key), 0).await;
    });
    reply.problem(409, "conflict", "rolled-back");
    cluster.hand_over(shard(&key), 1).await;
    assert_booking_has_no_effect(&cluster, &key).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sender_with_outdated_epoch_is_served() {
    let (cluster, key) = start().await;
    cluster.set_lagging(&[0]);
    cluster.hand_over(shard(&key), 1).await;
    assert_eq!(cluster.client(0).call("kv", &key, "get", b"").await.text(), "ada");
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_call_survives_forgotten_ids() {
    let (cluster, key) = start().await;
    let (client, state) = (cluster.client(0), cluster.state(shard(&key)));
    let (owner, resume) = (cluster.client(1), state.delay_next_write());
    let (slow, queued_reply, ()) = tokio::join!(
        owner.call("kv", &key, "put", b"free"),
        async {
            until("the first call is about to write", || state.is_delaying()).await;
            client.call("kv", &key, "cas", BOOK).await
        },
        async {
            until("the second call is queued", || cluster.in_flight(1) == 2).await;
            state.forget_calls().await;
            drop(resume);
        }
    );
    assert_eq!((slow.status, queued_reply.status), (200, 200), "{queued_reply:?}");
    assert_eq!(client.call("kv", &key, "get", b"").await.text(), "bob");
}

#[tokio::test(flavor = "multi_thread")]
async fn http_request_waits_for_commit() {
    let cluster = TestCluster::start(1).await;
    let (client, state) = (cluster.client(0), cluster.state(shard("fetch")));
    let host = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = host.local_addr().unwrap();
    cluster.server(0).guests.outgoing().allow_loopback(true);
    let component = client.upload(&guest("web-faulty")).await;
    for http in [json!({ "key_from": "path:1" }), json!({ "key_from": "path:1", "bodies": "streamed" })] {
        let grants = [format!("http:{address}")];
        let manifest = json!({ "component": component, "http": http, "grants": grants }).to_string();
        let deploy_reply = client.admin("PUT", "/v1/workloads/w", manifest.as_bytes()).await;
        assert_eq!(deploy_reply.status, 200, "{}", deploy_reply.text());
        state.hold();
        state.write("w", Vec::new()).await;
        let (url, instances) =
            (format!("http://{address}/"), cluster.server(0).metrics.instances_created.get());
        let (reply, ()) = tokio::join!(client.send("POST", "/w/w/fetch", &[], url.as_bytes()), async {
            until("the guest runs", || cluster.server(0).metrics.instances_created.get() > instances).await;
            let early = timeout(Duration::from_secs(1), host.accept()).await;
            assert!(early.is_err(), "the request was sent before the commit");
            state.commit();
            let (mut connection, _) = timeout(Duration::from_secs(60), host.accept()).await.unwrap().unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(connection.read_u8().await.unwrap());
            }
            connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
            connection.shutdown().await.unwrap();
            let _ = connection.read_to_end(&mut head).await;
        });
        assert_eq!(reply.text(), "200: ok");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn http_requests_wait_for_a_free_connection() {
    const CALLS: usize = 4;
    let limits = shardloom::config::limits::Limits { outgoing_requests_max: 2, ..Default::default() };
    let cluster = TestCluster::start_with(1, limits, crate::test_cluster::long_timeouts()).await;
    let (client, host) = (cluster.client(0), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let address = host.local_addr().unwrap();
    cluster.server(0).guests.outgoing().allow_loopback(true);
    let manifest = json!({
        "component": client.upload(&guest("web-faulty")).await,
        "http": { "key_from": "query:key" },
        "state_scope": "object",
        "grants": [format!("http:{address}")],
    });
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
    let (url, instances) = (format!("http://{address}/"), cluster.server(0).metrics.instances_created.get());
    let fetch = async |key| client.send("POST", &format!("/w/w/fetch?key={key}"), &[], url.as_bytes()).await;
    let (replies, ()) = tokio::join!(futures::future::join_all((0..CALLS).map(fetch)), async {
        let all_run = || cluster.server(0).metrics.instances_created.get() >= instances + CALLS as u64;
        until("all guests run", all_run).await;
        for _ in 0..CALLS {
            let (mut connection, _) = timeout(Duration::from_secs(60), host.accept()).await.unwrap().unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(connection.read_u8().await.unwrap());
            }
            assert!(
                futures::FutureExt::now_or_never(host.accept()).is_none(),
                "the workload has two connections"
            );
            connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
            connection.shutdown().await.unwrap();
            let _ = connection.read_to_end(&mut head).await;
        }
    });
    assert!(replies.iter().all(|reply| reply.text() == "200: ok"), "{replies:?}");
}
