//! The HTTP API contract, independent of any particular workload.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use shardloom::config::limits::{Limits, Timings};
use shardloom_api::Verb;
use shardloom_harness::raw;
use shardloom_node::routes::table;

use crate::test_cluster::{ADMIN_TOKEN, SHARDS, TestCluster, long_timeouts, short_timeouts};
use crate::wait::until;

/// Sends raw bytes, and returns everything received until the node closes the connection.
async fn send_raw(cluster: &TestCluster, bytes: Vec<u8>) -> String {
    let address = cluster.address(0);
    tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(&bytes).unwrap();
        let mut reply = Vec::new();
        stream.read_to_end(&mut reply).unwrap();
        String::from_utf8(reply).unwrap()
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn health_needs_no_token() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(client.send("GET", "/healthz", &[], b"").await.status, 200);
    assert_eq!(client.send("GET", "/readyz", &[], b"").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_match_openapi_document() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let table = table(cluster.server(0));
    let description = client.admin("GET", "/v1/openapi.json", b"").await.json();
    for operation in table.operations() {
        let mut path = operation.path.replace(['{', '}'], "");
        if path == "/v1/events" {
            // Without this, the stream would stay open until the node stops.
            path.push_str("?follow=false");
        }
        let reply = client.admin(operation.verb.name(), &path, b"").await;
        let code =
            serde_json::from_slice::<serde_json::Value>(&reply.body).unwrap_or_default()["code"].clone();
        assert!(code != "unknown-route" && code != "method-not-allowed", "{operation:?}: {reply:?}");
        if operation.verb == Verb::Any {
            // The component decides which methods it supports.
            continue;
        }
        client.admin("PATCH", &path, b"").await.problem(405, "method-not-allowed", "no");
    }
    for path in ["/v1", "/v1/call/w", "/v1/call/w/a/b", "/v1/call//k", "/v1/nodes/x"] {
        client.admin("POST", path, b"").await.problem(404, "unknown-route", "no");
    }
    let text = description.to_string();
    for reference in text.split("\"$ref\":\"#").skip(1).map(|rest| rest.split('"').next().unwrap()) {
        assert!(description.pointer(reference).is_some(), "{reference} is undefined");
    }
    let paths = description["paths"].as_object().unwrap();
    for operation in table.operations() {
        for method in operation.verb.methods() {
            assert!(
                paths[operation.path][*method].is_object(),
                "{method} of {} is not described",
                operation.path
            );
        }
    }
    let documented_count: usize = paths.values().map(|path| path.as_object().unwrap().len()).sum();
    let route_count: usize = table.operations().iter().map(|operation| operation.verb.methods().len()).sum();
    assert_eq!(documented_count, route_count);
    assert!(
        paths["/w/{workload}/{path}"]["put"]["responses"]["307"].is_object(),
        "a streaming component may redirect its callers"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_tracks_lease_and_shutdown() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    until("it has looked for what is deployed", || cluster.server(0).has_components()).await;
    cluster.set_lease_live(0, false);
    assert_eq!(client.send("GET", "/readyz", &[], b"").await.status, 503);
    cluster.set_lease_live(0, true);
    assert_eq!(client.send("GET", "/readyz", &[], b"").await.status, 200);
    cluster.server(0).begin_shutdown();
    let reply = client.send("GET", "/readyz", &[], b"").await;
    assert_eq!((reply.status, reply.header("connection")), (503, "close"));
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_tolerates_brief_lease_loss() {
    let cluster = TestCluster::start(1).await;
    until("it has looked for what is deployed", || cluster.server(0).has_components()).await;
    cluster.set_lease_live(0, false);
    let client = cluster.client(0);
    let restore_lease = async {
        until("the question has come", || !cluster.server(0).probes.all_notified(Instant::now())).await;
        cluster.set_lease_live(0, true);
    };
    let (reply, ()) = tokio::join!(client.send("GET", "/readyz", &[], b""), restore_lease);
    assert_eq!(reply.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_works_with_stalled_disk() {
    let cluster = TestCluster::start(1).await;
    let _stalled = cluster.stall(0).await;
    let status = cluster.client(0).admin("GET", "/v1/status", b"").await;
    assert_eq!(status.status, 200);
    assert_eq!(status.json()["shards"]["served"], SHARDS);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_status_matches_contract() {
    let cluster = TestCluster::start(2).await;
    let epoch = cluster.view(1).epoch().0;
    let status = cluster.client(1).admin("GET", "/v1/status", b"").await.json();
    assert_eq!(status["cluster_id"], cluster.handle(0).cluster().to_string());
    assert_eq!(status["leader"], cluster.id(0));
    assert_eq!(status["epoch"], epoch);
    let totals = serde_json::json!({ "total": SHARDS, "served": SHARDS, "unavailable": 0, "under_replicated": SHARDS });
    assert_eq!(status["shards"], totals);
    let node = status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == cluster.id(1)).unwrap();
    assert_eq!(node["state"], "live");
    assert_eq!(node["role"], "learner");
    assert_eq!(node["http"], cluster.address(1).to_string());
    assert_eq!(node["shards_owned"], SHARDS / 2);
    let nodes = cluster.client(0).admin("GET", "/v1/nodes", b"").await.json();
    assert_eq!(nodes, status["nodes"]);

    let shards = cluster.client(0).admin("GET", "/v1/shards", b"").await.json();
    assert_eq!(shards.as_array().unwrap().len(), SHARDS as usize);
    assert_eq!(
        shards[1],
        serde_json::json!({
            "shard": 1, "owner": cluster.id(1), "epoch": cluster.view(0).map.epoch(shardloom_sharding::ids::ShardId(1)).0, "state": "served", "weight": 1,
            "replicas": [cluster.id(1), cluster.id(0)], "pool": "default",
        })
    );
    let endpoints = cluster.client(0).admin("GET", "/v1/endpoints", b"").await.json();
    assert_eq!(endpoints.as_array().unwrap().len(), 6);
    assert_eq!(cluster.client(0).admin("GET", "/v1/workloads", b"").await.json(), serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_return_problems() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.call("nothing", "k", "", b"").await.problem(404, "unknown-workload", "no");
    client.call("nothing", "%ff", "", b"").await.problem(400, "bad-request", "no");
    client.call("nothing", &"k".repeat(4097), "", b"").await.problem(414, "too-large", "no");
    let invalid_timeout = [("shardloom-timeout-ms", "soon")];
    cluster.client(0).deploy("faulty").await;
    client.call_with("faulty", "k", "", &invalid_timeout, b"").await.problem(400, "bad-request", "no");
    client.send("POST", "/v1/call/faulty/k?m=x", &[], b"").await.problem(400, "bad-request", "no");
    let reply = client.admin("PUT", "/v1/workloads/w", b"{\"component\":\"x\"}").await;
    let detail = reply.problem(400, "bad-request", "no")["detail"].to_string();
    assert!(detail.contains("64 hexadecimal digits"), "{detail}");
    client.admin("POST", "/v1/admin/nodes/xyz/drain", b"").await.problem(400, "bad-request", "no");
    let unknown = "/v1/admin/nodes/00000000000000ff/drain";
    client.admin("POST", unknown, b"").await.problem(409, "refused", "no");
    client.admin("GET", "/v1/nothing/here", b"").await.problem(404, "unknown-route", "no");
    client.admin("DELETE", "/v1/call/faulty/k", b"").await.problem(405, "method-not-allowed", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_or_malformed_heads_are_rejected() {
    let cluster = TestCluster::start(1).await;
    let long_path_request = format!("POST /v1/call/w/{} HTTP/1.1\r\nhost: x\r\n\r\n", "k".repeat(100_000));
    let reply = send_raw(&cluster, long_path_request.into_bytes()).await;
    assert!(reply.starts_with("HTTP/1.1 4") && reply.contains("\"code\":\"too-large\""), "{reply}");

    let long_header_request =
        format!("GET /healthz HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n", "y".repeat(200_000));
    let reply = send_raw(&cluster, long_header_request.into_bytes()).await;
    assert!(reply.starts_with("HTTP/1.1 431") && reply.contains("\"code\":\"too-large\""), "{reply}");

    let reply =
        send_raw(&cluster, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 garbage\r\n\r\n".to_vec()).await;
    assert!(reply.contains("\"code\":\"bad-request\""), "{reply}");
    assert_eq!(cluster.client(0).send("GET", "/healthz", &[], b"").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn huge_body_is_rejected_before_reading() {
    let cluster = TestCluster::start(1).await;
    cluster.client(0).deploy("faulty").await;
    let head = "POST /v1/call/faulty/k HTTP/1.1\r\nhost: x\r\ncontent-length: 1073741824\r\n\r\n";
    let address = cluster.address(0);
    let reply = tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(head.as_bytes()).unwrap();
        // A client that sends much of the body before it reads must still receive the response.
        let part = vec![0; 1 << 20];
        for _ in 0..32 {
            stream.write_all(&part).unwrap();
        }
        let mut reply = [0; 4096];
        let length = stream.read(&mut reply).unwrap();
        String::from_utf8(reply[..length].to_vec()).unwrap()
    })
    .await
    .unwrap();
    assert!(reply.starts_with("HTTP/1.1 413") && reply.contains("\"code\":\"too-large\""), "{reply}");

    let chunk = "100000\r\n".to_owned() + &"x".repeat(1 << 20) + "\r\n";
    let chunked_request = "POST /v1/call/faulty/k HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n"
        .to_owned()
        + &chunk.repeat(9);
    let reply = send_raw(&cluster, chunked_request.into_bytes()).await;
    assert!(reply.starts_with("HTTP/1.1 413"), "{}", &reply[..200]);

    // The rejection arrives before the client has sent more than the buffers along the path can hold.
    let chunked_head = "POST /v1/call/faulty/k HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
    for head in [head.to_owned(), format!("{chunked_head}40000000\r\n")] {
        let send = move || raw::send(address, head.as_bytes(), 1 << 30, Duration::from_secs(20));
        let reply = tokio::task::spawn_blocking(send).await.unwrap().unwrap();
        assert!(reply.body_bytes_sent < 64 << 20, "{reply:?}");
    }
    assert_eq!(cluster.client(0).call("faulty", "k", "ok", b"").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limit_and_header_timeout() {
    let limits = Limits { connections_max: 2, ..Limits::default() };
    let timings = Timings { header_read_ms: 300, ..long_timeouts() };
    let cluster = TestCluster::start_with(1, limits, timings).await;
    let idle: Vec<TcpStream> = (0..2).map(|_| TcpStream::connect(cluster.address(0)).unwrap()).collect();
    until("both are open", || cluster.server(0).metrics.connections.get() == 2).await;
    // The third connection is served once the two idle ones have timed out.
    assert_eq!(cluster.client(0).send("GET", "/healthz", &[], b"").await.status, 200);
    drop(idle);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_keep_alive_connection_is_closed() {
    const CLIENTS: usize = 20;
    let limits = Limits { connections_max: 2 * CLIENTS as u64 + 2, ..Limits::default() };
    let timings = Timings { header_read_ms: 200, keep_alive_ms: 400, ..long_timeouts() };
    let cluster = TestCluster::start_with(1, limits, timings).await;
    let send_request = |_| {
        let mut connection = TcpStream::connect(cluster.address(0)).unwrap();
        // The request arrives before the node first polls the connection.
        connection.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
        connection
    };
    let idle: Vec<TcpStream> = (0..CLIENTS).map(send_request).collect();
    until("all were answered", || idle.iter().all(|connection| connection.peek(&mut [0]).is_ok())).await;
    until("all are closed", || cluster.server(0).metrics.connections.get() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn non_reading_client_is_disconnected() {
    /// Each response is about 100 KB, so together they overflow the kernel's socket buffers.
    const REQUESTS: usize = 400;
    let timings = Timings { body_idle_ms: 300, ..long_timeouts() };
    let cluster = TestCluster::start_with(1, Limits::default(), timings).await;
    let request =
        format!("GET /v1/openapi.json HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {ADMIN_TOKEN}\r\n\r\n");
    let mut connection = TcpStream::connect(cluster.address(0)).unwrap();
    connection.write_all(request.repeat(REQUESTS).as_bytes()).unwrap();
    until("it is served", || connection.peek(&mut [0]).is_ok()).await;
    until("it is closed", || cluster.server(0).metrics.connections.get() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_endpoints_match_contract() {
    let cluster = TestCluster::start_with(3, Limits::default(), short_timeouts()).await;
    let client = cluster.client(1);
    let token = client.admin("POST", "/v1/admin/tokens", b"").await.json();
    assert_eq!(token["expires_in_s"], 900);
    assert!(token["token"].is_string());
    let step_down_reply = client.admin("POST", "/v1/admin/step-down", b"").await.json();
    assert!(
        [1, 2].map(|node| serde_json::json!({ "leader": cluster.id(node) })).contains(&step_down_reply),
        "{step_down_reply}"
    );
    let remove = format!("/v1/admin/nodes/{}/remove?force=false", cluster.id(0));
    let detail = client.admin("POST", &remove, b"").await.problem(409, "refused", "no")["detail"].to_string();
    assert!(detail.contains("still holds"), "{detail}");
    let drain_reply =
        client.admin("POST", &format!("/v1/admin/nodes/{}/drain", cluster.id(0)), b"").await.json();
    assert_eq!(drain_reply, serde_json::json!({ "id": cluster.id(0), "state": "draining" }));
    client.admin("DELETE", "/v1/workloads/none", b"").await.problem(404, "unknown-workload", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_metrics_omit_unknown_workloads() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("faulty").await;
    assert_eq!(client.call("faulty", "k", "ok", b"").await.status, 200);
    client.call("faulty", "k", "invalid", b"").await;
    client.call("made-up", "k", "", b"").await;
    let text = client.admin("GET", "/metrics", b"").await;
    let text = text.text();
    assert!(text.contains(r#"shardloom_call_seconds_count{workload="faulty",outcome="ok"} 1"#), "{text}");
    assert!(
        text.contains(r#"shardloom_call_seconds_count{workload="faulty",outcome="invalid"} 1"#),
        "{text}"
    );
    assert!(text.contains("shardloom_instances 1"), "{text}");
    assert!(!text.contains("made-up"), "{text}");
    assert!(!text.contains(ADMIN_TOKEN));
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_finishes_in_flight_calls() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy_with_limits("faulty", &serde_json::json!({ "deadline_ms": 60_000 })).await;
    let slow = {
        let client = client.clone();
        async move { client.call("faulty", "k", "slow", b"").await }
    };
    let (reply, ()) = tokio::join!(slow, async {
        until("the call runs", || cluster.in_flight(0) == 1).await;
        cluster.server(0).shut_down(Duration::from_secs(20)).await;
        assert!(TcpStream::connect(cluster.address(0)).is_err());
    });
    assert_eq!((reply.status, reply.header("connection")), (200, "close"));
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connection_does_not_delay_shutdown() {
    let cluster = TestCluster::start(1).await;
    let idle = TcpStream::connect(cluster.address(0)).unwrap();
    until("it is open", || cluster.server(0).metrics.connections.get() == 1).await;
    let started = Instant::now();
    cluster.server(0).shut_down(Duration::from_secs(20)).await;
    assert!(started.elapsed() < Duration::from_secs(4), "{:?}", started.elapsed());
    drop(idle);
}
