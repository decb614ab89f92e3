//! Requests to HTTP components, at `/w/...`.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use shardloom_sharding::key::shard_of_str;

use crate::client::{Client, Reply, key_owned_by};
use crate::guests::guest;
use crate::live::Subscriber;
use crate::sockets::Socket;
use crate::test_cluster::{SHARDS, TestCluster};
use crate::wait::until;

/// Uploads a guest and deploys it with `overrides` merged into the manifest.
async fn try_deploy(client: &Client, name: &str, overrides: Value) -> Reply {
    let mut manifest = json!({ "component": client.upload(&guest(name)).await });
    manifest.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await
}

pub(crate) async fn deploy(client: &Client, name: &str, overrides: Value) {
    let reply = try_deploy(client, name, overrides).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn request_runs_on_key_owner() {
    let cluster = TestCluster::start(3).await;
    deploy(&cluster.client(0), "web-kv", json!({ "http": { "key_from": "path:1" } })).await;
    for owner in 0..3 {
        let path = format!("/w/web-kv/{}", key_owned_by(&cluster, owner));
        let put_reply = cluster.client(0).send("PUT", &format!("{path}?x=1"), &[], b"tea").await;
        assert_eq!((put_reply.status, put_reply.body.len()), (204, 0));
        for entry_node in 0..3 {
            let reply = cluster.client(entry_node).send("GET", &path, &[], b"").await;
            assert_eq!((reply.status, reply.text()), (200, "tea"));
            assert_eq!(reply.header("shardloom-node"), cluster.id(owner));
            assert_eq!(reply.header("content-type"), "text/plain; charset=utf-8");
        }
    }
    let not_found = cluster.client(0).send("GET", "/w/web-kv/nothing", &[], b"").await;
    assert_eq!((not_found.status, not_found.text()), (404, "nothing is kept here\n"));
    assert_eq!(cluster.client(0).send("BREW", "/w/web-kv/x", &[], b"").await.status, 405);
}

#[tokio::test(flavor = "multi_thread")]
async fn body_without_a_type_is_plain_text() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    for bodies in ["whole", "streamed"] {
        deploy(&client, "web-faulty", json!({ "http": { "key_from": "path:1", "bodies": bodies } })).await;
        let reply = client.send("GET", "/w/web-faulty/seen", &[("x-name", "<script>")], b"").await;
        assert!(reply.text().contains("<script>"), "{reply:?}");
        assert_eq!(reply.header("content-type"), "text/plain; charset=utf-8");
        assert_eq!(reply.header("x-content-type-options"), "nosniff");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_comes_from_configured_source() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "web-kv", json!({ "http": { "key_from": "header:x-tenant" } })).await;
    let shard = |key: &str| shardloom_sharding::key::shard_of_str(key, cluster.view(0).shard_count());
    let reply = client.send("PUT", "/w/web-kv/a", &[("x-tenant", "t1")], b"1").await;
    assert_eq!(reply.header("shardloom-shard"), shard("t1").0.to_string());
    let problem = client.send("GET", "/w/web-kv/a", &[], b"").await.problem(400, "bad-request", "no");
    assert!(problem["detail"].as_str().unwrap().contains("no header:x-tenant"), "{problem}");

    let delete_reply = client.admin("DELETE", "/v1/workloads/web-kv?delete_state=true", b"").await;
    assert_eq!(delete_reply.status, 200, "{}", delete_reply.text());
    deploy(&client, "web-kv", json!({ "http": { "key_from": "cookie:session" } })).await;
    let reply = client.send("PUT", "/w/web-kv/a", &[("cookie", "a=b; session=s1")], b"1").await;
    assert_eq!(reply.header("shardloom-shard"), shard("s1").0.to_string());
    client.send("GET", "/w/web-kv/a", &[], b"").await.problem(400, "bad-request", "no");

    deploy(&client, "web-kv", json!({ "http": { "key_from": "cookie:session,random" } })).await;
    let reply = client.send("GET", "/w/web-kv/a", &[("cookie", "session=s1")], b"").await;
    assert_eq!((reply.status, reply.header("shardloom-shard")), (200, shard("s1").0.to_string().as_str()));
    let mut shards = std::collections::BTreeSet::new();
    for _ in 0..64 {
        let reply = client.send("GET", "/w/web-kv/b", &[], b"").await;
        assert_eq!(reply.status, 404);
        shards.insert(reply.header("shardloom-shard").to_owned());
    }
    assert!(shards.len() > 1, "{shards:?}");
}

/// Returns the session ID in a response, in the form that the caller sends back.
fn session_id(reply: &Reply) -> String {
    let cookie = reply.header("set-cookie").split(['=', ';']).nth(1).unwrap_or_default();
    assert_eq!(reply.header("mcp-session-id").split('~').next(), cookie.split('~').next());
    reply.header("mcp-session-id").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_resolve_through_any_node() {
    const SESSIONS: usize = 12;
    let cluster = TestCluster::start(3).await;
    let by_header =
        json!({ "http": { "key_from": "header:mcp-session-id,from-response" }, "state_scope": "object" });
    deploy(&cluster.client(0), "web-session", by_header.clone()).await;
    let mut shards = std::collections::BTreeSet::new();
    for index in 0..SESSIONS {
        let create_reply = cluster.client(index % 3).send("POST", "/w/web-session/", &[], b"").await;
        assert_eq!((create_reply.status, create_reply.text()), (201, "1"));
        shards.insert(create_reply.header("shardloom-shard").to_owned());
        let name = session_id(&create_reply);
        for (entry_node, visits) in ["2", "3", "4"].into_iter().enumerate() {
            let key_header = [("mcp-session-id", name.as_str())];
            let next = cluster.client(entry_node).send("POST", "/w/web-session/", &key_header, b"").await;
            assert_eq!((next.status, next.text(), session_id(&next)), (200, visits, name.clone()));
        }
        let session_header = [("mcp-session-id", name.as_str())];
        let header_line = format!("mcp-session-id: {name}\r\n");
        let mut subscriber = Subscriber::open(&cluster, 1, "/w/web-session/live", &header_line).await;
        assert!(subscriber.head.contains(header_line.trim_end()), "{}", subscriber.head);
        subscriber.expect(&["state live"]).await;
        let mut socket =
            Socket::connect(&cluster, "/w/web-session/live", Some(session_header[0])).await.unwrap();
        socket.send_text("hello").await;
        assert_eq!([socket.next().await, socket.next().await], ["live"; 2]);
        assert_eq!(
            cluster.client(0).send("DELETE", "/w/web-session/", &session_header, b"").await.status,
            204
        );
        let after_delete = cluster.client(1).send("POST", "/w/web-session/", &session_header, b"").await;
        let component_session_id = name.split('~').next().unwrap_or_default();
        assert_eq!(
            (after_delete.status, after_delete.text()),
            (404, format!("there is no session {component_session_id}").as_str())
        );
    }
    assert!(shards.len() > 1, "{shards:?}");
    // The existing state is stored under keys that cannot be derived from the header alone.
    let create_reply = cluster.client(0).send("POST", "/w/web-session/", &[], b"").await;
    assert_eq!(create_reply.status, 201);
    let header_key_settings =
        json!({ "http": { "key_from": "header:mcp-session-id" }, "state_scope": "object" });
    try_deploy(&cluster.client(0), "web-session", header_key_settings).await.problem(409, "refused", "no");
    deploy(&cluster.client(0), "web-session", by_header).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_source_is_fixed_by_state() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let with_key_from = |part: &str| json!({ "http": { "key_from": part } });
    deploy(&client, "web-kv", with_key_from("header:x-tenant")).await;
    let key_header = [("x-tenant", "t1")];
    assert_eq!(client.send("PUT", "/w/web-kv/a", &key_header, b"tea").await.status, 204);
    let assert_change_rejected = || async {
        let rejection = try_deploy(&cluster.client(1), "web-kv", with_key_from("path:1"))
            .await
            .problem(409, "refused", "no");
        let detail = rejection["detail"].as_str().unwrap().to_owned();
        for part in
            ["1 shard(s)", "--key-from header:x-tenant", "--key-from path:1", "Keep the previous setting"]
        {
            assert!(detail.contains(part), "{detail}");
        }
    };
    assert_change_rejected().await;
    // Adding a fallback is allowed, because requests with the header keep their keys.
    deploy(&client, "web-kv", with_key_from("header:x-tenant,random")).await;
    deploy(&client, "web-kv", with_key_from("header:x-tenant")).await;
    // The check cannot be bypassed through a shard handler, whose callers supply the keys.
    let handler = json!({ "component": client.upload(&guest("scripted")).await }).to_string();
    assert_eq!(client.admin("PUT", "/v1/workloads/web-kv", handler.as_bytes()).await.status, 200);
    assert_change_rejected().await;
    deploy(&client, "web-kv", with_key_from("header:x-tenant")).await;
    client.admin("DELETE", "/v1/workloads/web-kv", b"").await;
    assert_change_rejected().await;
    deploy(&client, "web-kv", with_key_from("header:x-tenant")).await;
    assert_eq!(client.send("GET", "/w/web-kv/a", &key_header, b"").await.text(), "tea");
    client.admin("DELETE", "/v1/workloads/web-kv?delete_state=true", b"").await;
    deploy(&client, "web-kv", with_key_from("path:1")).await;
    // The same applies to a rollback. This deploy is allowed because no state exists yet.
    deploy(&client, "web-kv", with_key_from("query:id")).await;
    assert_eq!(client.send("PUT", "/w/web-kv/a?id=7", &[], b"milk").await.status, 204);
    let rollback_reply = client.admin("POST", "/v1/workloads/web-kv/rollback", b"").await;
    rollback_reply.problem(409, "refused", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn key_source_change_requires_retry() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy(&client, "web-kv", json!({ "http": { "key_from": "path:1" } })).await;
    for owner in 0..2 {
        let key = key_owned_by(&cluster, owner);
        let state = cluster.state(shard_of_str(&key, SHARDS));
        let resume = state.delay_next_write();
        let (path, key_header) = (format!("/w/web-kv/{key}"), [("x-tenant", "t1")]);
        let (late_reply, ()) = tokio::join!(client.send("PUT", &path, &key_header, b"tea"), async {
            until("the request is about to write", || state.is_delaying()).await;
            deploy(&client, "web-kv", json!({ "http": { "key_from": "header:x-tenant" } })).await;
            let _ = resume.send(());
        });
        late_reply.problem(503, "resharding", "no");
        assert_eq!(client.send("GET", &path, &key_header, b"").await.status, 404);
        deploy(&client, "web-kv", json!({ "http": { "key_from": "path:1" } })).await;
        assert_eq!(
            client.send("GET", &path, &key_header, b"").await.status,
            404,
            "the rejected request wrote nothing"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn component_sees_path_and_host() {
    let cluster = TestCluster::start(2).await;
    let http = json!({ "http": { "key_from": "path:1" }, "grants": ["http:api.example"] });
    deploy(&cluster.client(0), "web-faulty", http).await;
    for entry_node in 0..2 {
        let headers = [("host", "shop.example:7080"), ("te", "trailers"), ("x-mine", "1")];
        let echo =
            cluster.client(entry_node).send("POST", "/w/web-faulty/seen?a=b%20c", &headers, b"tea").await;
        let text = echo.text();
        let head = "Method::Post Some(Scheme::Http) Some(\"shop.example:7080\") Some(\"/seen?a=b%20c\")\n";
        assert!(text.starts_with(head), "{text}");
        assert!(text.contains("x-mine: 1\n") && text.contains("content-length: 3\n"), "{text}");
        assert!(text.contains("te: trailers\n"), "{text}");
    }
    // Use a raw connection, because the test client always sends `content-length`.
    let address = cluster.address(0);
    let raw_response = tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(address)?;
        stream.write_all(b"GET /w/web-faulty/seen HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")?;
        io::read_to_string(stream)
    });
    let raw_response = raw_response.await.unwrap().unwrap();
    let (_, echo) = raw_response.split_once("\r\n\r\n").unwrap();
    assert!(echo.starts_with("Method::Get") && !echo.contains("content-length"), "{raw_response}");
    let root = cluster.client(0).send("GET", "/w/web-faulty/", &[], b"").await;
    assert_eq!(root.text(), "there is nothing at /");
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_validates_http_options() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let deploy_error = async |name: &str, overrides: Value| {
        let problem = try_deploy(&client, name, overrides).await.problem(400, "bad-request", "no");
        problem["detail"].as_str().unwrap().to_owned()
    };
    let detail = deploy_error("web-kv", json!({})).await;
    assert!(detail.contains("--key-from"), "{detail}");
    let detail = deploy_error("web-kv", json!({ "http": { "key_from": "body" } })).await;
    assert!(detail.contains("is not a valid key source"), "{detail}");
    let http = json!({ "key_from": "path:1" });
    let detail = deploy_error("web-faulty", json!({ "http": http, "grants": ["http:*"] })).await;
    assert!(detail.contains("is not a valid grant"), "{detail}");
    let detail = deploy_error("counter", json!({ "http": http })).await;
    assert!(detail.contains("is a shard-handler"), "{detail}");
    assert_eq!(client.admin("GET", "/v1/workloads", b"").await.json(), json!([]));

    let unused = try_deploy(&client, "web-kv", json!({ "http": http, "grants": ["http:a.example"] })).await;
    assert!(unused.status == 200 && unused.text().contains("remove its HTTP grants"), "{}", unused.text());

    // Toolchains import outgoing HTTP even if the program never uses it.
    let deploy_reply = try_deploy(&client, "web-faulty", json!({ "http": http })).await;
    let notes = deploy_reply.json()["notes"].to_string();
    assert!(deploy_reply.status == 200 && notes.contains("wasi:http/outgoing-handler@0.2"), "{notes}");
    let fetch_reply = client.send("POST", "/w/web-faulty/fetch", &[], b"http://a.example/").await;
    assert!(fetch_reply.text().contains("HttpRequestDenied"), "{}", fetch_reply.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_endpoint_names_correct_one() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "web-kv", json!({ "http": { "key_from": "path:1" } })).await;
    client.deploy("counter").await;
    let problem = client.call("web-kv", "k", "get", b"").await.problem(400, "bad-request", "no");
    assert!(problem["detail"].as_str().unwrap().contains("/w/web-kv/"), "{problem}");
    let reply = client.send("GET", "/w/counter/k", &[], b"").await;
    let problem = reply.problem(400, "bad-request", "no");
    assert!(problem["detail"].as_str().unwrap().contains("/v1/call/counter/"), "{problem}");
    client.send("GET", "/w/nobody/k", &[], b"").await.problem(404, "unknown-workload", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_reuse_is_opt_in() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    for (reuse, counts) in [("never", ["1", "1", "1"]), ("always", ["1", "2", "3"])] {
        let http = json!({ "key_from": "path:1", "reuse": reuse });
        deploy(&client, "web-faulty", json!({ "http": http, "grants": ["http:a.example"] })).await;
        for count in counts {
            let reply = client.send("GET", "/w/web-faulty/count", &[], b"").await;
            assert_eq!((reply.status, reply.text()), (200, count), "{reuse}");
        }
    }
    let listing = client.admin("GET", "/v1/workloads", b"").await.json();
    assert_eq!(listing[0]["http"], json!({ "key_from": "path:1", "reuse": "always", "bodies": "whole" }));
    assert_eq!(listing[0]["grants"], json!(["http:a.example"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_requests_discard_and_retries_replay() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy(&client, "web-kv", json!({ "http": { "key_from": "path:1" } })).await;
    let path = format!("/w/web-kv/{}", key_owned_by(&cluster, 1));
    let failed_reply = client.send("PUT", &path, &[("x-fail", "503")], b"never").await;
    assert_eq!(failed_reply.status, 503);
    assert_eq!(client.send("GET", &path, &[], b"").await.status, 404);

    let key = [("idempotency-key", "once")];
    let first = client.send("PUT", &path, &key, b"1").await;
    assert_eq!((first.status, first.headers.get("idempotent-replayed")), (204, None));
    client.send("PUT", &path, &[], b"2").await;
    let retry_reply = client.send("PUT", &path, &key, b"1").await;
    assert_eq!((retry_reply.status, retry_reply.header("idempotent-replayed")), (204, "true"));
    assert_eq!(client.send("GET", &path, &[], b"").await.text(), "2");
    client.send("PUT", &format!("{path}?other"), &key, b"1").await.problem(422, "key-reused", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn component_failures_return_problems() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let overrides = json!({
        "http": { "key_from": "query:key" },
        "grants": ["http:a.example"],
        "limits": { "deadline_ms": 100, "reply_bytes": 100_000 },
    });
    deploy(&client, "web-faulty", overrides).await;
    for owner in 0..2 {
        let key = key_owned_by(&cluster, owner);
        for (path, status, code) in
            [("trap", 500, "guest-trap"), ("spin", 504, "guest-timeout"), ("large", 500, "guest-limit")]
        {
            let reply = client.send("GET", &format!("/w/web-faulty/{path}?key={key}"), &[], b"").await;
            reply.problem(status, code, "rolled-back");
        }
        let silent = client.send("GET", &format!("/w/web-faulty/silent?key={key}"), &[], b"").await;
        let problem = silent.problem(502, "no-response", "rolled-back");
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.starts_with("the component returned no response (`shardloom logs "), "{detail}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn local_addresses_blocked_despite_grants() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let grants = ["http:127.0.0.1", "http:localhost", "http:[::1]", "http:0.0.0.0"];
    let overrides = json!({ "http": { "key_from": "path:1" }, "grants": grants });
    deploy(&client, "web-faulty", overrides).await;
    let port = cluster.address(0).port();
    for host in ["127.0.0.1", "localhost", "[::1]", "0.0.0.0"] {
        let url = format!("http://{host}:{port}/healthz");
        let reply = client.send("POST", "/w/web-faulty/fetch", &[], url.as_bytes()).await;
        assert_eq!(reply.text(), "error: ErrorCode::DestinationIpProhibited", "{host}");
    }
    let reply = client.send("POST", "/w/web-faulty/fetch", &[], b"http://b.example/").await;
    assert_eq!(reply.text(), "error: ErrorCode::HttpRequestDenied");
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_wasi_http_0_3() {
    let cluster = TestCluster::start(2).await;
    deploy(&cluster.client(0), "web-new", json!({ "http": { "key_from": "path:1" } })).await;
    let path = format!("/w/web-new/{}", key_owned_by(&cluster, 1));
    for (entry_node, count) in [(0, "1\ntea"), (1, "2\ntea"), (0, "3\ntea")] {
        let reply = cluster.client(entry_node).send("POST", &path, &[], b"tea").await;
        assert_eq!((reply.status, reply.text()), (200, count));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn growing_instance_is_recycled() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let overrides = json!({
        "http": { "key_from": "path:1", "reuse": "always" },
        "grants": ["http:a.example"],
        "limits": { "memory_bytes": 16 << 20 },
    });
    deploy(&client, "web-faulty", overrides).await;
    let mut instances = 0;
    for _ in 0..100 {
        let reply = client.send("GET", "/w/web-faulty/hoard", &[], b"").await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        instances += u32::from(reply.text() == "1");
    }
    assert!((7..20).contains(&instances), "{instances} instances; expected about ten requests per instance");
    assert_eq!(cluster.server(0).metrics.instances_recycled.get(), u64::from(instances) - 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn body_buffer_limit_is_reported() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let site = json!({ "http": { "key_from": "path:1" }, "timeout_ms": 1_000 });
    deploy(&client, "web-faulty", site).await;
    let early = client.send("GET", "/w/web-faulty/early?2000000", &[], b"").await;
    assert_eq!((early.status, early.body.len()), (200, 2_000_000));
    // The node stops the guest 100 ms before the deadline. If the node is not scheduled within that time, it
    // reports `unknown` without the cause.
    let deadline = Instant::now() + Duration::from_secs(20);
    let stalled_reply = loop {
        let reply = client.send("GET", "/w/web-faulty/early?3000000", &[], b"").await;
        if reply.json()["executed"] != "unknown" || Instant::now() >= deadline {
            break reply;
        }
    };
    let detail = stalled_reply.problem(504, "deadline-exceeded", "rolled-back")["detail"].to_string();
    assert!(detail.contains("2 MiB") && detail.contains("--timeout"), "{detail}");
}

#[tokio::test(flavor = "multi_thread")]
async fn opening_a_feed_counts_once_towards_the_key_limit() {
    let cluster = TestCluster::start(1).await;
    let settings = json!({
        "http": { "key_from": "header:mcp-session-id,from-response" },
        "state_scope": "object",
        "key_limits": ["*=2/min"],
    });
    deploy(&cluster.client(0), "web-session", settings).await;
    let session = session_id(&cluster.client(0).send("POST", "/w/web-session/", &[], b"").await);
    let header = format!("mcp-session-id: {session}\r\n");
    Subscriber::open(&cluster, 0, "/w/web-session/live", &header).await.expect(&["state live"]).await;
    let rejected = Subscriber::open(&cluster, 0, "/w/web-session/live", &header).await;
    assert!(rejected.head.contains(" 429 "), "{}", rejected.head);
}
