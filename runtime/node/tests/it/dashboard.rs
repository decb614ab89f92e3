//! The dashboard's hostname on the client port. The dashboard's own port is tested with a browser, in
//! `tests/page`.

use serde_json::json;

use crate::access::create_token;
use crate::client::Client;
use crate::guests::guest;
use crate::test_cluster::TestCluster;

const DASHBOARD_HOST: (&str, &str) = ("host", "shardloom.localhost:7080");

async fn deploy(client: &Client, name: &str, component: &str, settings: serde_json::Value) -> u16 {
    let mut manifest = json!({ "component": client.upload(&guest(component)).await });
    manifest.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn only_browsers_are_redirected() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let port = cluster.address(0).port();
    for (path, accept) in [("/", "text/html,*/*;q=0.8"), ("/page/index.html", "text/html")] {
        let redirect = client.send("GET", path, &[("accept", accept)], b"").await;
        assert_eq!(
            (redirect.status, redirect.header("location")),
            (307, &*format!("http://shardloom.localhost:{port}{path}"))
        );
        assert_eq!(redirect.header("cache-control"), "no-store");
    }
    let plain_reply = client.send("GET", "/", &[], b"").await;
    assert!(
        plain_reply.status == 200 && plain_reply.text().contains("shardloom.localhost"),
        "{plain_reply:?}"
    );
    assert!(plain_reply.header("content-security-policy").contains("sandbox"));
    let proxied_reply =
        client.send("GET", "/", &[("accept", "text/html"), ("x-forwarded-for", "::1")], b"").await;
    assert!(proxied_reply.status == 200 && proxied_reply.text().contains("--admin-url"), "{proxied_reply:?}");
    // An old dashboard in a browser's cache cannot load its scripts here.
    client.send("GET", "/page/main.js", &[("accept", "*/*")], b"").await.problem(404, "unknown-route", "no");
    let page = client.send("GET", "/", &[DASHBOARD_HOST], b"").await;
    assert!(page.status == 200 && page.text().contains("/page/main.js"), "{page:?}");
    assert_eq!(client.send("GET", "/page/main.js", &[DASHBOARD_HOST], b"").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn dashboard_host_sandboxes_workload_replies() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "f", "faulty", json!({})).await, 200);
    let site = json!({ "http": { "key_from": "path:1" }, "hosts": ["pages.example"] });
    assert_eq!(deploy(&client, "site", "web-faulty", site).await, 200);
    for (path, status) in [("/w/site/seen", 404), ("/v1/call/f/k?method=caller", 401), ("/healthz", 401)] {
        let reply = client.send("GET", path, &[DASHBOARD_HOST], b"").await;
        assert_eq!(reply.status, status, "{path}");
        assert!(String::from_utf8_lossy(&reply.body).contains("the admin address"), "{path}");
    }
    let token = format!("Bearer {}", create_token(&client, "ada", "caller").await);
    let headers = [DASHBOARD_HOST, ("authorization", token.as_str())];
    let call_reply = client.send("POST", "/v1/call/f/k?method=caller", &headers, b"").await;
    assert_eq!((call_reply.status, call_reply.text()), (200, "token:ada"));
    assert_eq!(call_reply.header("content-type"), "application/octet-stream");
    assert_eq!(call_reply.header("content-security-policy"), "default-src 'none'; sandbox");
    assert!(!call_reply.header("shardloom-node").is_empty());
    let claims_dashboard = json!({ "http": { "key_from": "path:1" }, "hosts": ["shardloom.localhost"] });
    assert_eq!(deploy(&client, "mine", "web-faulty", claims_dashboard).await, 409);
}
