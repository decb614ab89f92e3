//! The headers of a node's rejections: token errors, login discovery and CORS.

use serde_json::{Value, json};
use shardloom::config::HttpConfig;

use crate::access::create_token;
use crate::client::{Client, Reply};
use crate::guests::guest;
use crate::test_cluster::TestCluster;

/// Never contacted for keys, because no test presents a token from this issuer.
const ISSUER: &str = "https://login.example/realm";
const APP_ORIGIN: &str = "https://app.example";

async fn deploy(client: &Client, name: &str, overrides: Value) {
    let mut manifest =
        json!({ "component": client.upload(&guest("web-faulty")).await, "http": { "key_from": "path:1" } });
    manifest.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    let path = format!("/v1/workloads/{name}");
    let reply = client.admin("PUT", &path, manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

fn has_header(reply: &Reply, name: &str) -> bool {
    reply.headers.contains_key(name)
}

#[tokio::test(flavor = "multi_thread")]
async fn challenge_describes_token_error() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "site", json!({ "callers": "token" })).await;
    let challenge = async |method: &str, path: &str, token: Option<&str>| {
        let bearer = token.map(|token| format!("Bearer {token}"));
        let headers: Vec<(&str, &str)> = bearer.iter().map(|bearer| ("authorization", &**bearer)).collect();
        let reply = client.send(method, path, &headers, b"").await;
        (reply.status, reply.header("www-authenticate").to_owned())
    };
    let base_challenge = "Bearer realm=\"shardloom\"";
    assert_eq!(challenge("GET", "/w/site/seen", None).await, (401, base_challenge.into()));
    let invalid = format!("{base_challenge}, error=\"invalid_token\"");
    assert_eq!(challenge("GET", "/w/site/seen", Some("nobody's")).await, (401, invalid.clone()));
    assert_eq!(challenge("GET", "/v1/status", Some("nobody's")).await, (401, invalid));

    let reader = create_token(&client, "board", "reader").await;
    let scope_challenge =
        |scope: &str| (403, format!("{base_challenge}, error=\"insufficient_scope\", scope=\"{scope}\""));
    assert_eq!(challenge("DELETE", "/v1/workloads/site", Some(&reader)).await, scope_challenge("deployer"));
    let request = json!({ "name": "team", "role": "deployer", "workloads": ["shop"] }).to_string();
    let team = client.admin("POST", "/v1/admin/access", request.as_bytes()).await.json();
    let team = team["token"].as_str();
    assert_eq!(challenge("DELETE", "/v1/workloads/site", team).await, scope_challenge("workload:site"));
    assert_eq!(challenge("GET", "/w/site/seen", team).await, scope_challenge("workload:site"));
    assert_eq!(challenge("GET", "/v1/status", team).await, scope_challenge("cluster"));
}

/// Follows the challenge in a rejection of `path`. Returns the resource metadata URL and its contents.
async fn discover_login(client: &Client, path: &str, headers: &[(&str, &str)]) -> (String, Value) {
    let rejection = client.send("GET", path, headers, b"").await;
    rejection.problem(401, "unauthenticated", "no");
    let challenge = rejection.header("www-authenticate");
    let metadata_url =
        challenge.split_once("resource_metadata=\"").expect(challenge).1.trim_end_matches('"').to_owned();
    let path_start = metadata_url.find("/.well-known").unwrap();
    let metadata = client.send("GET", &metadata_url[path_start..], headers, b"").await;
    assert_eq!(metadata.status, 200, "{}", metadata.text());
    (metadata_url, metadata.json())
}

#[tokio::test(flavor = "multi_thread")]
async fn challenge_links_to_resource_metadata() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let auth_settings = json!({ "callers": format!("jwt:{ISSUER}#shop"), "hosts": ["mcp.example"] });
    deploy(&client, "site", auth_settings).await;
    deploy(&client, "open", json!({ "hosts": ["open.example"], "callers": "open" })).await;
    let well_known = "/.well-known/oauth-protected-resource";

    let (metadata_url, metadata) =
        discover_login(&client, "/w/site/mcp?x=1", &[("host", "node.example:7080")]).await;
    assert_eq!(metadata_url, format!("http://node.example:7080{well_known}/w/site/mcp?x=1"));
    let expected = json!({
        "resource": "http://node.example:7080/w/site/mcp?x=1",
        "authorization_servers": [ISSUER],
        "bearer_methods_supported": ["header"],
    });
    assert_eq!(metadata, expected);
    let (metadata_url, metadata) = discover_login(&client, "/mcp", &[("host", "mcp.example")]).await;
    assert_eq!(metadata_url, format!("http://mcp.example{well_known}/mcp"));
    assert_eq!(metadata["resource"], "http://mcp.example/mcp");
    // Clients that have not seen a challenge request the root.
    let root = client.send("GET", well_known, &[("host", "mcp.example")], b"").await;
    assert_eq!(root.json()["resource"], "http://mcp.example");

    let trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    cluster.server(0).http.set(HttpConfig { trusted_proxies, ..HttpConfig::default() }).unwrap();
    let proxy_headers = [
        ("x-forwarded-host", "api.example"),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-prefix", "/edge"),
    ];
    let (metadata_url, metadata) = discover_login(&client, "/w/site/mcp", &proxy_headers).await;
    assert_eq!(metadata_url, format!("https://api.example/edge{well_known}/w/site/mcp"));
    assert_eq!(metadata["resource"], "https://api.example/edge/w/site/mcp");
    // The proxy has rewritten the hostname to the workload's path itself.
    let rewritten = [("x-forwarded-host", "mcp.example"), ("x-forwarded-proto", "https")];
    assert_eq!(
        discover_login(&client, "/w/site/mcp", &rewritten).await.1["resource"],
        "https://mcp.example/mcp"
    );

    // An open workload has no login, so its component handles this path.
    client.send("GET", &format!("{well_known}/w/open/x"), &[], b"").await.problem(
        404,
        "unknown-workload",
        "no",
    );
    let workload_reply =
        client.send("GET", &format!("{well_known}/seen"), &[("host", "open.example")], b"").await;
    assert!(
        has_header(&workload_reply, "shardloom-workload-version"),
        "the component responds: {workload_reply:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_allowed_origins_read_rejections() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "site", json!({ "callers": "token", "origins": [APP_ORIGIN] })).await;
    deploy(&client, "any", json!({ "callers": "token", "origins": ["*"] })).await;
    let rejection = client.send("GET", "/w/site/seen", &[("origin", APP_ORIGIN)], b"").await;
    rejection.problem(401, "unauthenticated", "no");
    assert_eq!(rejection.header("access-control-allow-origin"), APP_ORIGIN);
    for name in ["www-authenticate", "access-control-allow-origin"] {
        assert!(rejection.header("access-control-expose-headers").contains(name), "{rejection:?}");
    }
    assert_eq!(rejection.header("vary"), "origin");
    let other_origin = client.send("GET", "/w/site/seen", &[("origin", "https://other.example")], b"").await;
    assert!(
        other_origin.status == 401 && !has_header(&other_origin, "access-control-allow-origin"),
        "{other_origin:?}"
    );
    let wildcard = client.send("GET", "/w/any/seen", &[("origin", "https://other.example")], b"").await;
    assert_eq!(wildcard.header("access-control-allow-origin"), "*");
    assert!(!has_header(&wildcard, "access-control-allow-credentials"));

    let preflight = async |origin: &str| {
        let request_headers = [
            ("origin", origin),
            ("access-control-request-method", "PUT"),
            ("access-control-request-headers", "authorization,x-key"),
        ];
        client.send("OPTIONS", "/w/site/seen", &request_headers, b"").await
    };
    let preflight_reply = preflight(APP_ORIGIN).await;
    let cors_headers =
        ["access-control-allow-origin", "access-control-allow-methods", "access-control-allow-headers"];
    assert_eq!(
        (preflight_reply.status, cors_headers.map(|name| preflight_reply.header(name))),
        (204, [APP_ORIGIN, "PUT", "authorization,x-key"])
    );
    assert_eq!(preflight_reply.header("access-control-max-age"), "600");
    assert!(
        has_header(&preflight("https://other.example").await, "shardloom-workload-version"),
        "the component responds"
    );

    // The component sets its own CORS headers on its responses.
    let bearer = format!("Bearer {}", create_token(&client, "shop", "caller").await);
    let headers = [("origin", APP_ORIGIN), ("authorization", bearer.as_str())];
    let accepted_reply = client.send("GET", "/w/site/seen", &headers, b"").await;
    assert!(
        accepted_reply.status == 200 && !has_header(&accepted_reply, "access-control-allow-origin"),
        "{accepted_reply:?}"
    );
    let invalid =
        json!({ "component": client.upload(&guest("counter")).await, "origins": [APP_ORIGIN] }).to_string();
    client.admin("PUT", "/v1/workloads/calls", invalid.as_bytes()).await.problem(400, "bad-request", "no");
}
