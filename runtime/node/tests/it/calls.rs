//! Calls that reach their guest, locally or after one hop.

use std::io::Write;
use std::net::TcpStream;

use shardloom::config::limits::Limits;
use shardloom_harness::http::call_path;

use crate::client::key_owned_by;
use crate::guests::guest;
use crate::test_cluster::{Link, SHARDS, TestCluster, long_timeouts};
use crate::wait::until;

/// Returns the epoch of a key's shard.
fn epoch(cluster: &TestCluster, key: &str) -> u64 {
    cluster.view(0).map.epoch(shardloom_sharding::key::shard_of_str(key, SHARDS)).0
}

#[tokio::test(flavor = "multi_thread")]
async fn call_runs_on_owner() {
    let cluster = TestCluster::start(3).await;
    cluster.client(0).deploy("word-count").await;
    for owner in 0..3 {
        let key = key_owned_by(&cluster, owner);
        for (entry_node, total) in [(0, "1"), (1, "2"), (2, "3")] {
            let reply = cluster.client(entry_node).call("word-count", &key, "add", b"").await;
            assert_eq!((reply.status, reply.text()), (200, total));
            assert_eq!(reply.header("shardloom-node"), cluster.id(owner));
            assert_eq!(
                reply.header("shardloom-node-http"),
                cluster.view(0).members[&cluster.view(owner).this_node].http
            );
            assert_eq!(reply.header("shardloom-epoch"), epoch(&cluster, &key).to_string());
            assert_eq!(reply.header("shardloom-workload-version"), "1");
            let shard: u32 = reply.header("shardloom-shard").parse().unwrap();
            assert_eq!(shard as usize % 3, owner);
        }
    }
    assert_eq!(cluster.server(0).metrics.calls_forwarded.get(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_reports_layout_unless_default() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("word-count").await;
    assert_eq!(client.admin("PUT", "/v1/pools/other", br#"{"shard_count": 2}"#).await.status, 200);
    let component = client.upload(&guest("word-count")).await;
    let manifest = serde_json::json!({ "component": component, "pools": { "pool": "other" } }).to_string();
    let deploy_reply = client.admin("PUT", "/v1/workloads/pooled", manifest.as_bytes()).await;
    assert_eq!(deploy_reply.status, 200, "{}", deploy_reply.text());

    let reply = client.call("pooled", "k", "add", b"").await;
    assert_eq!(reply.header("shardloom-layout"), format!("{SHARDS}-{}", SHARDS + 1));
    let reply = client.call("word-count", "k", "add", b"").await;
    assert_eq!((reply.status, reply.headers.get("shardloom-layout")), (200, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn key_body_and_headers_round_trip() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("faulty").await;
    let headers = [("x-mine", "grün"), ("shardloom-secret", "1"), ("te", "trailers")];
    for entry_node in 0..2 {
        let body = vec![0xa5; 200_000];
        let reply =
            cluster.client(entry_node).call_with("faulty", "a%2Fb%20%C3%BC", "ok", &headers, &body).await;
        assert_eq!(reply.status, 200);
        assert_eq!(reply.body, body);
        assert_eq!(reply.headers.get("x-mine").unwrap().as_bytes(), "grün".as_bytes());
        assert!(reply.headers.get("shardloom-secret").is_none());
        assert_eq!(reply.header("content-type"), "application/octet-stream");
    }
    cluster.client(0).deploy("word-count").await;
    for key in ["a/b/c", "..", ".", "süß 蟹", "a?b=c#d", "100%", " ", "%2e%2e", "+"] {
        let path = call_path("word-count", key, "add");
        for (entry_node, total) in [(0, "1"), (1, "2")] {
            let reply = cluster.client(entry_node).send("POST", &path, &[], b"1").await;
            assert_eq!((reply.status, reply.text()), (200, total), "{key:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_rejection_has_status_and_placement() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("faulty").await;
    let key = key_owned_by(&cluster, 1);
    for (method, status) in [("invalid", 400), ("not-found", 404), ("conflict", 409), ("failed", 422)] {
        let reply = cluster.client(0).call("faulty", &key, method, b"so it is").await;
        let problem = reply.problem(status, method, "rolled-back");
        assert_eq!(problem["detail"], "so it is");
        assert_eq!(problem["epoch"], epoch(&cluster, &key));
        assert_eq!(problem["retryable"], false);
        assert_eq!(reply.header("shardloom-node"), cluster.id(1).as_str());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_fault_spares_next_call() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    client.deploy("faulty").await;
    client.deploy("word-count").await;
    for key in [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)] {
        for (method, status, code) in [
            ("trap", 500, "guest-trap"),
            ("panic", 500, "guest-trap"),
            ("loop", 504, "guest-timeout"),
            ("big-reply", 500, "guest-limit"),
        ] {
            let reply = client.call("faulty", &key, method, b"").await;
            reply.problem(status, code, "rolled-back");
            assert_eq!(reply.header("shardloom-epoch"), epoch(&cluster, &key).to_string());
            let next = client.call("faulty", &key, "ok", b"alive").await;
            assert_eq!((next.status, next.text()), (200, "alive"), "after {method}");
            assert_eq!(client.call("word-count", &key, "add", b"").await.status, 200, "after {method}");
        }
    }
    // The guest's compiler and the machine's speed determine which limit these reach first.
    for (method, other_outcome) in [
        ("recurse", (500, "guest-trap")),
        ("alloc", (500, "guest-trap")),
        ("many-headers", (500, "guest-trap")),
        ("log-flood", (504, "guest-timeout")),
    ] {
        let reply = client.call("faulty", "k", method, b"").await;
        let (status, code) =
            if reply.json()["code"] == "guest-limit" { (500, "guest-limit") } else { other_outcome };
        reply.problem(status, code, "rolled-back");
        assert_eq!(client.call("faulty", "k", "ok", b"alive").await.text(), "alive", "after {method}");
    }
    assert_eq!(client.call("faulty", "k", "alloc-and-cope", b"").await.text(), "no room");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejection_keeps_instance() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("word-count").await;
    assert_eq!(client.call("word-count", "k", "add", b"5").await.text(), "5");
    client.call("word-count", "k", "add", b"no number").await.problem(400, "invalid", "rolled-back");
    assert_eq!(client.call("word-count", "k", "get", b"").await.text(), "5");
    assert_eq!(cluster.server(0).metrics.instances_created.get(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_calls_run_serially() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    let calls = (0..64).map(|number| {
        let (client, key) = (cluster.client(number % 2), key.clone());
        async move { client.call("word-count", &key, "add", b"").await.text().parse::<u32>().unwrap() }
    });
    let mut totals = futures::future::join_all(calls).await;
    totals.sort_unstable();
    assert_eq!(totals, (1..=64).collect::<Vec<_>>());
    assert_eq!(cluster.in_flight(1), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn call_expired_in_queue_never_runs() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("faulty").await;
    let slow = client.call("faulty", "k", "slow", b"1500");
    let short_timeout_call = async {
        until("the first call runs", || cluster.in_flight(0) == 1).await;
        client.call_with("faulty", "k", "ok", &[("shardloom-timeout-ms", "50")], b"").await
    };
    let (slow, short_timeout_call) = tokio::join!(slow, short_timeout_call);
    assert_eq!(short_timeout_call.problem(504, "deadline-exceeded", "no")["retryable"], true);
    assert!(slow.status == 200 || slow.status == 504, "{slow:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_while_running_is_unknown() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("faulty").await;
    for owner in 0..2 {
        let key = key_owned_by(&cluster, owner);
        let timeout_header = [("shardloom-timeout-ms", "40")];
        let reply = cluster.client(0).call_with("faulty", &key, "slow", &timeout_header, b"").await;
        assert_eq!(reply.problem(504, "deadline-exceeded", "unknown")["retryable"], false);
        assert_eq!(cluster.client(0).call("faulty", &key, "ok", b"").await.status, 200);
    }
    let instances_created: u64 =
        (0..2).map(|node| cluster.server(node).metrics.instances_created.get()).sum();
    assert_eq!(instances_created, 2, "a short caller deadline does not discard the instance");
    let workload = cluster.client(0).admin("GET", "/v1/workloads/faulty", b"").await.json();
    let counts = (&workload["versions"][0]["calls"], &workload["versions"][0]["errors"]);
    assert_eq!(counts, (&4.into(), &2.into()), "missed deadlines count as the version's errors");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_queue_rejects_immediately() {
    let limits = Limits { shard_queue_calls_max: 2, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    let client = cluster.client(0);
    client.deploy_with_limits("faulty", &serde_json::json!({ "deadline_ms": 60_000 })).await;
    let metrics = &cluster.server(0).metrics;
    let no_body = || b"content-length: 0\r\n\r\n".to_vec();
    let _running = start_raw_call(&cluster, "loop", no_body()).await;
    until("the guest runs", || metrics.instances_created.get() == 1).await;
    let _queued =
        [start_raw_call(&cluster, "ok", no_body()).await, start_raw_call(&cluster, "ok", no_body()).await];
    until("the queue is full", || metrics.queue_depth.get() == 2).await;
    let reply = client.call("faulty", "k", "ok", b"").await;
    assert_eq!(reply.problem(503, "overloaded", "no")["retryable"], true);
    assert_eq!(metrics.queue_depth.get(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_flight_bytes_are_limited() {
    let limits = Limits { calls_in_flight_bytes_max: 1 << 20, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    cluster.client(0).deploy("faulty").await;
    let reply = cluster.client(0).call("faulty", "k", "ok", &vec![0; (1 << 20) + 1]).await;
    reply.problem(503, "overloaded", "no");
    assert_eq!(cluster.client(0).call("faulty", "k", "ok", &vec![0; 1 << 20]).await.status, 200);
    assert_eq!(cluster.server(0).router.in_flight.calls(), 0);
}

/// Starts a call on a new connection. `rest` is sent after the initial headers.
async fn start_raw_call(cluster: &TestCluster, method: &str, rest: Vec<u8>) -> TcpStream {
    let (address, method) = (cluster.address(0), method.to_owned());
    let started = tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(address)?;
        write!(stream, "POST /v1/call/faulty/k?method={method} HTTP/1.1\r\nhost: x\r\n")?;
        stream.write_all(&rest).map(|()| stream)
    });
    started.await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_body_counts_received_bytes() {
    let limits = Limits { calls_in_flight_bytes_max: 1 << 20, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    cluster.client(0).deploy("faulty").await;
    let part = b"transfer-encoding: chunked\r\n\r\n4\r\npart\r\n".to_vec();
    let mut streams = Vec::new();
    for _ in 0..64 {
        streams.push(start_raw_call(&cluster, "ok", part.clone()).await);
    }
    until("all have begun", || cluster.server(0).router.in_flight.calls() == 64).await;
    assert_eq!(cluster.client(0).call("faulty", "k", "ok", &vec![0; 1 << 19]).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnect_frees_queued_body() {
    let limits = Limits { calls_in_flight_bytes_max: 5000, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    let client = cluster.client(0);
    client.deploy_with_limits("faulty", &serde_json::json!({ "deadline_ms": 60_000 })).await;
    let busy = start_raw_call(&cluster, "loop", b"content-length: 0\r\n\r\n".to_vec()).await;
    until("the guest has begun", || cluster.server(0).metrics.instances_created.get() == 1).await;
    let mut body = b"content-length: 3000\r\n\r\n".to_vec();
    body.resize(body.len() + 3000, b'x');
    let abandoned_call = start_raw_call(&cluster, "ok", body).await;
    until("the call waits", || cluster.in_flight(0) == 2).await;
    client.call("faulty", "other", "ok", &vec![0; 3000]).await.problem(503, "overloaded", "no");
    drop(abandoned_call);
    until("its caller is gone", || cluster.server(0).router.in_flight.calls() == 1).await;
    assert_eq!(client.call("faulty", "other", "ok", &vec![0; 3000]).await.status, 200);
    assert_eq!(cluster.in_flight(0), 2, "the guest is still running, with the call queued behind it");
    drop(busy);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_reply_counts_toward_limit() {
    let limits = Limits { calls_in_flight_bytes_max: 1 << 20, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    let client = cluster.client(0);
    client.deploy_with_limits("faulty", &serde_json::json!({ "reply_bytes": 32 << 20 })).await;
    let slow = start_raw_call(&cluster, "big-reply", b"content-length: 8\r\n\r\n30000000".to_vec()).await;
    let body = vec![0; 1000];
    until("the reply is there", || cluster.server(0).metrics.instances_created.get() == 1).await;
    let mut rejection = client.call("faulty", "other", "ok", &body).await;
    while rejection.status == 200 {
        rejection = client.call("faulty", "other", "ok", &body).await;
    }
    rejection.problem(503, "overloaded", "no");
    drop(slow);
    let mut reply = client.call("faulty", "other", "ok", &body).await;
    while reply.status != 200 {
        reply = client.call("faulty", "other", "ok", &body).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn excess_instances_are_evicted() {
    let limits = Limits { instances_max: 4, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    let client = cluster.client(0);
    client.deploy("word-count").await;
    for number in 0..40 {
        let reply = client.call("word-count", &format!("key-{number}"), "add", b"").await;
        assert_eq!(reply.status, 200);
    }
    let metrics = &cluster.server(0).metrics;
    assert!(metrics.instances_evicted.get() > 0);
    until("evicted instances are gone", || metrics.instances.get() <= 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsent_call_waits_sent_is_unknown() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    cluster.set_link(1, Link::Cut);
    let client = cluster.client(0);
    let pending_call = client.call("word-count", &key, "add", b"");
    let (reply, ()) = tokio::join!(pending_call, async {
        until("the call waits", || cluster.server(0).metrics.calls_waiting.get() == 1).await;
        cluster.set_link(1, Link::Up);
    });
    assert_eq!(reply.text(), "1");

    cluster.set_link(1, Link::RepliesLost);
    let reply = client.call_with("word-count", &key, "add", &[("shardloom-timeout-ms", "3000")], b"").await;
    // The last attempt races with the deadline.
    let (status, code) = if reply.status == 504 { (504, "deadline-exceeded") } else { (502, "owner-lost") };
    assert_eq!(reply.problem(status, code, "unknown")["retryable"], false);
    cluster.set_link(1, Link::Up);
    assert_eq!(client.call("word-count", &key, "get", b"").await.text(), "2", "the call ran exactly once");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_disconnect_keeps_instance() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("faulty").await;
    let address = cluster.address(0);
    let stream = tokio::task::spawn_blocking(move || {
        use std::io::Write;
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        let head = "POST /v1/call/faulty/k?method=slow HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(head.as_bytes()).unwrap();
        stream
    })
    .await
    .unwrap();
    until("the guest has begun", || cluster.server(0).metrics.instances_created.get() == 1).await;
    drop(stream);
    assert_eq!(client.call("faulty", "k", "ok", b"").await.status, 200);
    assert_eq!(cluster.server(0).metrics.instances_created.get(), 1);
    until("nothing is under way", || {
        cluster.in_flight(0) == 0 && cluster.server(0).router.in_flight.calls() == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_can_be_passed_in_query() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    for (key, encoded) in [(".", "%2E"), ("..", "%2E%2E"), ("a+b%2F", "a%20b%2F")] {
        let add_reply =
            client.send("POST", &format!("/v1/call/counter/?key={key}&method=add"), &[], b"5").await;
        assert_eq!(add_reply.text(), "5");
        assert_eq!(client.call("counter", encoded, "get", b"").await.text(), "5");
    }
    assert_eq!(client.call("counter", "", "get", b"").await.text(), "0");
    let ambiguous_reply = client.send("POST", "/v1/call/counter/a?key=b&method=get", &[], b"").await;
    ambiguous_reply.problem(400, "bad-request", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn latin1_headers_are_accepted() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("counter").await;
    let key = key_owned_by(&cluster, 1);
    // The longest idempotency key, sent twice: the second call is a replay.
    for (name, total) in
        [("x-name", "1"), ("cookie", "2"), ("idempotency-key", "3"), ("idempotency-key", "3")]
    {
        let head = format!("POST /v1/call/counter/{key}?method=add HTTP/1.1\r\nhost: x\r\n{name}: ");
        let tail = b"\r\nconnection: close\r\ncontent-length: 1\r\n\r\n1";
        let mut stream = tokio::net::TcpStream::connect(cluster.address(0)).await.unwrap();
        stream.write_all(&[head.as_bytes(), &[0xfc; 255], tail].concat()).await.unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.unwrap();
        assert!(
            reply.starts_with("HTTP/1.1 200") && reply.ends_with(&format!("\r\n{total}")),
            "{name}: {reply}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_for_another_cluster_does_not_run() {
    const HEADER: &str = "shardloom-cluster";
    let cluster = TestCluster::start(1).await;
    let (client, id) = (cluster.client(0), cluster.view(0).cluster_id.to_string());
    client.deploy("word-count").await;
    for other in ["0123456789abcdef", "production", ""] {
        let reply = client.call_with("word-count", "k", "add", &[(HEADER, other)], b"").await;
        reply.problem(421, "wrong-cluster", "no");
        assert_eq!(reply.header(HEADER), id);
    }
    let reply = client.call_with("word-count", "k", "add", &[(HEADER, &id)], b"").await;
    assert_eq!(reply.text(), "1");
    assert_eq!(reply.header(HEADER), id);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_cluster() {
    let cluster = TestCluster::start(1).await;
    let (client, id) = (cluster.client(0), cluster.view(0).cluster_id.to_string());
    client.deploy("word-count").await;
    for (workload, timeout, status, code) in
        [("missing", "1000", 404, "unknown-workload"), ("word-count", "soon", 400, "bad-request")]
    {
        let reply = client.call_with(workload, "k", "add", &[("shardloom-timeout-ms", timeout)], b"").await;
        reply.problem(status, code, "no");
        assert_eq!(reply.header("shardloom-cluster"), id);
    }
}
