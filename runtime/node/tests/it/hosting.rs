//! Hosting of HTTP components: hostnames, forwarding headers and CORS.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use shardloom::config::HttpConfig;
use shardloom::config::limits::{Limits, Timings};
use shardloom_control::ControlCommand;
use shardloom_control::operations::UpdateMember;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::access::create_token;
use crate::client::{Client, Reply, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{ClusterSetup, TestCluster};

async fn try_deploy(client: &Client, name: &str, component: &str, overrides: Value) -> Reply {
    let mut manifest = json!({ "component": client.upload(&guest(component)).await });
    manifest.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await
}

async fn deploy(client: &Client, name: &str, component: &str, overrides: Value) {
    let reply = try_deploy(client, name, component, overrides).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Returns the request as the component saw it.
async fn echo_request(client: &Client, path: &str, headers: &[(&str, &str)]) -> String {
    client.send("GET", path, headers, b"").await.text().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn site_root_redirects_to_trailing_slash() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "site", "web-faulty", json!({ "http": { "key_from": "path:1" } })).await;
    let redirect = client.send("GET", "/w/site?a=b", &[], b"").await;
    assert_eq!((redirect.status, redirect.header("location")), (307, "site/?a=b"));
    assert_ne!(client.send("POST", "/w/site", &[], b"").await.status, 307, "a body is not sent twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn dedicated_host_serves_all_paths() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let site = json!({ "http": { "key_from": "path:1" }, "hosts": ["Shop.example"] });
    deploy(&client, "site", "web-faulty", site.clone()).await;
    for host in ["shop.example", "SHOP.example:8080", "shop.example."] {
        let echo = echo_request(&cluster.client(1), "/seen?x=1", &[("host", host)]).await;
        assert!(echo.contains("/seen?x=1") && !echo.contains("x-forwarded-prefix"), "{echo}");
    }
    // The API remains available under the node's other hostnames.
    assert_ne!(client.send("GET", "/healthz", &[("host", "shop.example")], b"").await.text(), "ok\n");
    assert_eq!(client.send("GET", "/healthz", &[], b"").await.text(), "ok\n");
    try_deploy(&client, "other", "web-faulty", site).await.problem(409, "refused", "no");
    let handler = try_deploy(&client, "calls", "counter", json!({ "hosts": ["calls.example"] })).await;
    handler.problem(400, "bad-request", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarding_headers_cannot_be_forged() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy(&client, "site", "web-faulty", json!({ "http": { "key_from": "path:1" }, "callers": "open" }))
        .await;
    let forged_headers = [("x-forwarded-for", "203.0.113.9"), ("forwarded", "for=203.0.113.9")];
    let echo = echo_request(&client, "/w/site/seen", &forged_headers).await;
    for part in ["x-forwarded-for: 127.0.0.1\n", "x-forwarded-proto: http\n", "x-forwarded-prefix: /w/site\n"]
    {
        assert!(echo.contains(part), "{part}: {echo}");
    }
    assert!(!echo.contains("203.0.113.9"), "{echo}");

    let trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    let proxy_config = HttpConfig { trusted_proxies, ..HttpConfig::default() };
    cluster.server(1).http.set(proxy_config).unwrap();
    let echo = echo_request(&cluster.client(1), "/w/site/seen", &forged_headers).await;
    assert!(echo.contains("x-forwarded-for: 203.0.113.9, 127.0.0.1\n"), "{echo}");
    deploy(
        &client,
        "pages",
        "web-faulty",
        json!({ "http": { "key_from": "path:1" }, "hosts": ["pages.example"], "callers": "open" }),
    )
    .await;
    let proxy_headers = [("x-forwarded-host", "pages.example"), ("x-forwarded-proto", "https")];
    let echo = echo_request(&cluster.client(1), "/seen", &proxy_headers).await;
    assert!(echo.contains("Scheme::Https") && echo.contains("pages.example"), "{echo}");
    assert!(
        echo_request(&cluster.client(1), "/w/pages/seen", &proxy_headers).await.contains("Some(\"/seen\")")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn preflight_needs_no_key_or_token() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let site = json!({ "http": { "key_from": "header:x-tenant" }, "callers": "token" });
    deploy(&client, "site", "web-faulty", site).await;
    let preflight = [("origin", "https://a.example"), ("access-control-request-method", "GET")];
    let reply = client.send("OPTIONS", "/w/site/seen", &preflight, b"").await;
    assert!(reply.status == 200 && reply.text().starts_with("Method::Options"), "{reply:?}");
    // Without the preflight headers, this is an ordinary request.
    client.send("OPTIONS", "/w/site/seen", &[], b"").await.problem(400, "bad-request", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn preflight_discards_writes() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let site = json!({ "http": { "key_from": "path:1" }, "callers": "token" });
    deploy(&client, "site", "web-session", site).await;
    let preflight = [("origin", "https://a.example"), ("access-control-request-method", "POST")];
    let token = format!("Bearer {}", create_token(&client, "shop", "caller").await);
    for key in [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)] {
        let path = format!("/w/site/{key}");
        let preflight_reply = client.send("OPTIONS", &path, &preflight, b"").await;
        let session_headers =
            [("mcp-session-id", preflight_reply.header("mcp-session-id")), ("authorization", &token)];
        assert_eq!(
            (preflight_reply.status, client.send("GET", &path, &session_headers, b"").await.status),
            (201, 404)
        );
        // Browsers never send preflights like these, so they need a token.
        client.send("OPTIONS", &path, &preflight[1..], b"").await.problem(401, "unauthenticated", "no");
        client.send("OPTIONS", &path, &preflight, b"hi").await.problem(401, "unauthenticated", "no");
        let hidden = [preflight[0], preflight[1], ("connection", "origin")];
        client.send("OPTIONS", &path, &hidden, b"").await.problem(401, "unauthenticated", "no");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_address_overrides_workload_host() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let with_host = |host: &str| json!({ "http": { "key_from": "path:1" }, "hosts": [host] });
    deploy(&client, "site", "web-faulty", with_host("shop.example")).await;
    let health = || async { client.send("GET", "/healthz", &[("host", "shop.example")], b"").await };
    assert_ne!(health().await.text(), "ok\n");
    // This also holds if the node takes the address after the deploy.
    let mut member =
        cluster.handle(1).applied().read().control.as_ref().unwrap().members[&cluster.handle(1).me()].clone();
    member.addresses.http = "Shop.example:7080".into();
    // Node 1 periodically resets its record to its configuration. Repeat if it does so during the requests.
    let deadline = Instant::now() + Duration::from_secs(60);
    let (healthy, rejection) = loop {
        cluster.write(ControlCommand::UpdateMember(UpdateMember { member: member.clone() })).await;
        let healthy = health().await;
        let rejection = try_deploy(&client, "site", "web-faulty", with_host("shop.example")).await;
        if cluster.view(0).member_with_host("shop.example").is_some() {
            break (healthy, rejection);
        }
        assert!(Instant::now() < deadline, "node 1 resets its address too quickly");
    };
    assert_eq!(healthy.text(), "ok\n");
    assert!(rejection.problem(409, "refused", "no")["detail"].to_string().contains("is the address of node"));
}

#[tokio::test(flavor = "multi_thread")]
async fn configured_origins_can_call_api() {
    let origins = vec!["https://a.example".to_owned()];
    let cluster = TestCluster::start_with_setup(
        1,
        ClusterSetup {
            http: Some(HttpConfig { origins, ..HttpConfig::default() }),
            ..ClusterSetup::default()
        },
    )
    .await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let preflight_headers = |origin| [("origin", origin), ("access-control-request-method", "POST")];
    let path = "/v1/call/counter/k?method=add";
    let allowed_reply = client.send("OPTIONS", path, &preflight_headers("https://a.example"), b"").await;
    assert_eq!(
        (allowed_reply.status, allowed_reply.header("access-control-allow-origin")),
        (200, "https://a.example")
    );
    assert_eq!(allowed_reply.header("access-control-max-age"), "600");
    let call_reply = client.send("POST", path, &[("origin", "https://a.example")], b"1").await;
    assert_eq!(
        (call_reply.text(), call_reply.header("access-control-allow-origin")),
        ("1", "https://a.example")
    );
    let openapi = client.send("GET", "/v1/openapi.json", &[("origin", "https://a.example")], b"").await;
    assert_eq!(openapi.header("access-control-allow-origin"), "https://a.example");

    // A cross-origin request without a preflight is rejected before it runs.
    for site in [None, Some(("sec-fetch-site", "cross-site"))] {
        let headers: Vec<_> = [("origin", "https://b.example")].into_iter().chain(site).collect();
        client.send("POST", path, &headers, b"100").await.problem(403, "forbidden", "no");
    }
    let same_origin = format!("http://{}", cluster.address(0));
    assert_eq!(client.send("POST", path, &[("origin", same_origin.as_str())], b"1").await.text(), "2");

    let other_origin_reply = client.send("OPTIONS", path, &preflight_headers("https://b.example"), b"").await;
    assert!(
        !other_origin_reply.headers.contains_key("access-control-allow-origin"),
        "{other_origin_reply:?}"
    );
    let status = client.admin("GET", "/v1/status", b"").await;
    assert!(!status.headers.contains_key("access-control-allow-origin"), "an API token is required");
}

#[tokio::test(flavor = "multi_thread")]
async fn workload_sets_default_timeout() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let site = json!({ "http": { "key_from": "path:1" }, "timeout_ms": 300 });
    deploy(&client, "site", "web-faulty", site).await;
    let late_reply = client.send("GET", "/w/site/wait", &[], b"").await;
    assert_eq!((late_reply.status, &late_reply.json()["code"]), (504, &json!("deadline-exceeded")));
}

#[tokio::test(flavor = "multi_thread")]
async fn workload_timeout_overrides_node_maximum() {
    let timings = Timings { call_default_ms: 100, call_max_ms: 100, ..crate::test_cluster::long_timeouts() };
    let cluster = TestCluster::start_with(1, Limits::default(), timings).await;
    let client = cluster.client(0);
    deploy(&client, "site", "web-faulty", json!({ "http": { "key_from": "path:1" }, "timeout_ms": 1_000 }))
        .await;
    let started = std::time::Instant::now();
    let late_reply = client.send("GET", "/w/site/wait", &[("shardloom-timeout-ms", "5000")], b"").await;
    assert!(late_reply.json()["detail"].as_str().unwrap().contains("--timeout"), "{}", late_reply.text());
    assert!(started.elapsed().as_millis() >= 900, "the call was stopped before its timeout");
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_large_body_closes_connection() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    for (bytes, is_last) in [(10, false), (1 << 20, true)] {
        let reply = client.send("POST", "/v1/call/nobody/key", &[], &vec![0; bytes]).await;
        let closes = reply.headers.get("connection").is_some_and(|value| value == "close");
        assert_eq!((reply.status, closes), (404, is_last), "{bytes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn late_small_body_closes_connection() {
    let cluster = TestCluster::start(1).await;
    for extra_header in ["", "expect: 100-continue\r\n"] {
        let mut caller = TcpStream::connect(cluster.address(0)).await.unwrap();
        let head = format!(
            "POST /v1/call/nobody/key HTTP/1.1\r\nhost: x\r\ncontent-length: 1\r\n{extra_header}\r\n"
        );
        caller.write_all(head.as_bytes()).await.unwrap();
        let mut reply = String::new();
        caller.read_to_string(&mut reply).await.unwrap();
        assert!(reply.starts_with("HTTP/1.1 404") && reply.contains("connection: close"), "{reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_and_promotion_check_hosts() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let site = |hosts: &[&str]| json!({ "http": { "key_from": "path:1" }, "hosts": hosts });
    let post_action = async |path: &str| client.admin("POST", &format!("/v1/workloads/{path}"), b"").await;
    deploy(&client, "old", "web-faulty", site(&["shop.example"])).await;
    deploy(&client, "old", "web-faulty", site(&[])).await;
    deploy(&client, "new", "web-faulty", site(&["shop.example"])).await;
    let rejection = post_action("old/rollback").await.problem(409, "refused", "no");
    assert!(rejection["detail"].as_str().unwrap().contains("is in use by new"), "{rejection}");
    assert_eq!(cluster.view(0).hosts["shop.example"], "new");

    // A token that is not allowed to deploy a hostname cannot promote one either.
    let mut canary = site(&["next.example"]);
    canary["canary"] = "50%".into();
    deploy(&client, "new", "web-faulty", canary).await;
    let token_request = json!({ "name": "team", "role": "deployer", "workloads": ["new"] }).to_string();
    let token =
        client.admin("POST", "/v1/admin/access", token_request.as_bytes()).await.json()["token"].clone();
    let bearer = format!("Bearer {}", token.as_str().unwrap());
    let promote_reply =
        client.send("POST", "/v1/workloads/new/promote", &[("authorization", &bearer)], b"").await;
    promote_reply.problem(403, "forbidden", "no");

    assert_eq!(post_action("new/promote").await.status, 200);
    assert_eq!(post_action("old/rollback").await.status, 200, "the host is free again");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_state_stops_a_waiting_call() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "site", "web-faulty", json!({ "http": { "key_from": "path:1" }, "timeout_ms": 900_000 }))
        .await;
    let instances = cluster.server(0).metrics.instances_created.get();
    let call = tokio::time::timeout(crate::live::WAIT_TIMEOUT, client.send("GET", "/w/site/wait", &[], b""));
    let (reply, ()) = tokio::join!(call, async {
        crate::wait::until("the guest runs", || {
            cluster.server(0).metrics.instances_created.get() > instances
        })
        .await;
        assert_eq!(client.admin("DELETE", "/v1/workloads/site?delete_state=true", b"").await.status, 200);
    });
    reply.expect("the call is stopped").problem(404, "unknown-workload", "rolled-back");
}
