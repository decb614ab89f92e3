//! Authorization: tokens, roles, and their enforcement on every route.

use std::time::Duration;

use serde_json::json;
use shardloom_api::{EndpointScope, Operation};
use shardloom_control::TokenRole;
use shardloom_node::routes::table;
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::ids::NodeId;
use tokio::time::{sleep, timeout};

use crate::client::{Client, Reply};
use crate::guests::guest;
use crate::test_cluster::{ADMIN_TOKEN, TestCluster};

/// Creates an API token and returns its secret.
pub(crate) async fn create_token(client: &Client, name: &str, role: &str) -> String {
    let request = json!({ "name": name, "role": role }).to_string();
    let reply = client.admin("POST", "/v1/admin/access", request.as_bytes()).await;
    assert_eq!(reply.status, 201, "{}", reply.text());
    reply.json()["token"].as_str().unwrap().to_owned()
}

/// Sends an invalid request to an operation, so that nothing changes even if it is authorized.
async fn probe(client: &Client, operation: &Operation, token: Option<&str>) -> Reply {
    let mut path = operation.path.replace(['{', '}'], "");
    if path == "/v1/events" {
        // Otherwise the response would stream forever.
        path.push_str("?follow=false");
    }
    let bearer = token.map(|token| format!("Bearer {token}"));
    // A node closes the connection if it replies before reading the body, and most of these replies do not
    // need the body.
    let mut headers = vec![("connection", "close")];
    headers.extend(bearer.iter().map(|bearer| ("authorization", bearer.as_str())));
    client.send(operation.verb.name(), &path, &headers, b"?").await
}

fn code(reply: &Reply) -> String {
    let body: serde_json::Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    body["code"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_enforces_declared_role() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client(0);
    let revoked_token = create_token(&client, "gone", "admin").await;
    let reader = create_token(&client, "board", "reader").await;
    let deployer = create_token(&client, "ci", "deployer").await;
    assert_eq!(client.admin("DELETE", "/v1/admin/access/gone", b"").await.status, 200);

    // These need a token, whatever the table declares.
    for (method, path) in [
        ("GET", "/v1/status"),
        ("GET", "/v1/nodes"),
        ("GET", "/v1/shards"),
        ("GET", "/v1/endpoints"),
        ("GET", "/v1/workloads"),
        ("GET", "/metrics"),
        ("POST", "/v1/admin/tokens"),
        ("POST", "/v1/admin/step-down"),
        ("GET", "/v1/admin/weigher"),
    ] {
        client.send(method, path, &[], b"").await.problem(401, "unauthenticated", "no");
    }

    let table = table(cluster.server(0));
    let guarded_count = table.operations().iter().filter(|operation| operation.role.is_some()).count();
    assert!(guarded_count > 30, "too few guarded routes: {guarded_count}");
    for operation in table.operations() {
        let Some(required_role) = operation.role else {
            let reply = probe(&client, operation, None).await;
            assert!(reply.status != 401 && reply.status != 403, "{operation:?}: {reply:?}");
            continue;
        };
        for invalid_token in [None, Some(revoked_token.as_str()), Some("nobody's")] {
            probe(&client, operation, invalid_token).await.problem(401, "unauthenticated", "no");
        }
        let holders = [
            (TokenRole::Reader, &*reader),
            (TokenRole::Deployer, &*deployer),
            (TokenRole::Admin, ADMIN_TOKEN),
        ];
        for (role, token) in holders {
            let reply = probe(&client, operation, Some(token)).await;
            if role < required_role {
                reply.problem(403, "forbidden", "no");
            } else {
                let code = code(&reply);
                assert!(code != "unauthenticated" && code != "forbidden", "{operation:?} {role}: {reply:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scoped_token_covers_only_its_workloads() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let create_scoped_token = async |workload: &str| {
        let request = json!({ "name": workload, "role": "admin", "workloads": [workload] }).to_string();
        let reply = client.admin("POST", "/v1/admin/access", request.as_bytes()).await;
        assert_eq!(reply.status, 201, "{}", reply.text());
        reply.json()["token"].as_str().unwrap().to_owned()
    };
    // `probe` uses each path parameter's name as its value, so workload operations target the workload
    // `name`.
    let (own_token, other_token) = (create_scoped_token("name").await, create_scoped_token("others").await);
    let table = table(cluster.server(0));
    for operation in table.operations().iter().filter(|operation| operation.role.is_some()) {
        let (by_own, by_others) = (
            probe(&client, operation, Some(&own_token)).await,
            probe(&client, operation, Some(&other_token)).await,
        );
        let is_allowed = |reply: &Reply| code(reply) != "forbidden";
        let expected = match operation.scope {
            EndpointScope::Workload => (true, false),
            EndpointScope::Cluster | EndpointScope::WorkloadInQuery => (false, false),
            EndpointScope::Shared => (true, true),
        };
        assert_eq!((is_allowed(&by_own), is_allowed(&by_others)), expected, "{operation:?}: {by_own:?}");
    }
    let bearer = format!("Bearer {own_token}");
    let get = async |path: &str| client.send("GET", path, &[("authorization", &bearer)], b"").await.status;
    let responses =
        [get("/v1/logs?workload=name").await, get("/v1/logs?workload=others").await, get("/v1/logs").await];
    assert_eq!(responses, [200, 403, 403]);
}

#[tokio::test(flavor = "multi_thread")]
async fn scoped_token_cannot_escalate() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let request =
        json!({ "name": "team", "role": "deployer", "workloads": ["shop", "preview-*"] }).to_string();
    let created_token = client.admin("POST", "/v1/admin/access", request.as_bytes()).await.json();
    let bearer = format!("Bearer {}", created_token["token"].as_str().unwrap());
    let component = client.upload(&guest("posted")).await;
    let manifest_with = |extra: serde_json::Value| {
        let mut manifest = json!({ "component": component });
        manifest.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        manifest.to_string()
    };
    let deploy = async |name: &str, extra: serde_json::Value| {
        let path = format!("/v1/workloads/{name}");
        client.send("PUT", &path, &[("authorization", &bearer)], manifest_with(extra).as_bytes()).await
    };
    let billing_grant = || json!({ "grants": ["call:billing"] });
    assert_eq!(deploy("shop", json!({ "grants": ["call:preview-1"] })).await.status, 200);
    deploy("bank", json!({})).await.problem(403, "forbidden", "no");
    for beyond in [billing_grant(), json!({ "require_labels": { "disk": "nvme" } })] {
        let problem = deploy("shop", beyond).await.problem(403, "forbidden", "no");
        assert!(problem["detail"].as_str().unwrap().contains("exceeds that scope"), "{problem}");
    }
    // A grant that an admin added may be kept. Once removed, it cannot be regained through a rollback.
    let by_admin = client.admin("PUT", "/v1/workloads/shop", manifest_with(billing_grant()).as_bytes()).await;
    assert_eq!(by_admin.status, 200, "{}", by_admin.text());
    assert_eq!(deploy("shop", billing_grant()).await.status, 200);
    assert_eq!(deploy("shop", json!({})).await.status, 200);
    let rollback_reply =
        client.send("POST", "/v1/workloads/shop/rollback", &[("authorization", &bearer)], b"").await;
    rollback_reply.problem(403, "forbidden", "no");

    assert_eq!(
        client.admin("PUT", "/v1/workloads/bank", manifest_with(json!({})).as_bytes()).await.status,
        200
    );
    let listing = client.send("GET", "/v1/workloads", &[("authorization", &bearer)], b"").await.json();
    assert_eq!((listing.as_array().unwrap().len(), &listing[0]["name"]), (1, &json!("shop")));
}

#[tokio::test(flavor = "multi_thread")]
async fn expiring_token_cannot_create_longer_lived() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    cluster.server(0).router.time.wait_until_known().await;
    let request = json!({ "name": "today", "role": "admin", "expires_in_s": 3600 }).to_string();
    let create_reply = client.admin("POST", "/v1/admin/access", request.as_bytes()).await;
    assert_eq!(create_reply.status, 201, "{}", create_reply.text());
    let bearer = format!("Bearer {}", create_reply.json()["token"].as_str().unwrap());
    let request_token = async |name: &str, extra: serde_json::Value| {
        let mut request = json!({ "name": name, "role": "reader" });
        request.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        let headers = [("authorization", bearer.as_str())];
        client.send("POST", "/v1/admin/access", &headers, request.to_string().as_bytes()).await.status
    };
    let responses = [
        request_token("for-ever", json!({})).await,
        request_token("longer", json!({ "expires_in_s": 7200 })).await,
        request_token("shorter", json!({ "expires_in_s": 60 })).await,
    ];
    assert_eq!(responses, [403, 403, 201]);
    // The leader revokes tokens as soon as cluster time reaches their expiry.
    let now = cluster.server(0).router.time.now().unwrap();
    cluster.server(0).router.time.set(now + 3_600_000);
    let is_revoked =
        async || client.send("GET", "/v1/me", &[("authorization", &bearer)], b"").await.status == 401;
    timeout(Duration::from_secs(60), async {
        while !is_revoked().await {
            sleep(Duration::from_millis(50)).await;
        }
    })
    .await
    .expect("the token expires");
}

#[tokio::test(flavor = "multi_thread")]
async fn token_create_list_revoke() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let secret = create_token(&client, "board", "reader").await;
    let bearer = format!("Bearer {secret}");
    let status = async |node: usize| {
        cluster.client(node).send("GET", "/v1/status", &[("authorization", &bearer)], b"").await.status
    };
    assert_eq!((status(0).await, status(1).await), (200, 200), "on every node");

    let list = client.admin("GET", "/v1/admin/access", b"").await;
    assert!(!list.text().contains(&secret));
    assert_eq!(list.json()[0]["name"], "board");
    let founder = &list.json()[1];
    let fields: Vec<&String> = founder.as_object().unwrap().keys().collect();
    assert_eq!(fields, ["name", "role", "since", "since_at", "since_at_unix_ms"]);
    assert_eq!((&founder["name"], &founder["role"]), (&json!("founder"), &json!("admin")));

    let duplicate_request = json!({ "name": "board", "role": "admin" }).to_string();
    client
        .admin("POST", "/v1/admin/access", duplicate_request.as_bytes())
        .await
        .problem(409, "refused", "no");
    let odd = json!({ "name": "x", "role": "root" }).to_string();
    client.admin("POST", "/v1/admin/access", odd.as_bytes()).await.problem(400, "bad-request", "no");
    client.admin("DELETE", "/v1/admin/access/founder", b"").await.problem(409, "refused", "no");
    assert_eq!(client.admin("DELETE", "/v1/admin/access/board", b"").await.status, 200);
    assert_eq!((status(0).await, status(1).await), (401, 401));
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_cannot_run_components_or_read_config() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let counter = client.upload(&guest("counter")).await;
    let manifest = json!({ "component": counter, "config": { "api-key": "hunter2" } }).to_string();
    assert_eq!(client.admin("PUT", "/v1/workloads/counter", manifest.as_bytes()).await.status, 200);
    let weigher = client.upload(&guest("by-state-size")).await;
    let tokens =
        [create_token(&client, "board", "reader").await, create_token(&client, "ci", "deployer").await];
    let [reader, deployer] = tokens.map(|token| format!("Bearer {token}"));
    let get =
        async |path: &str, bearer: &str| client.send("GET", path, &[("authorization", bearer)], b"").await;

    let path = format!("/v1/admin/plan?component={weigher}");
    get(&path, &reader).await.problem(403, "forbidden", "no");
    assert_ne!(get("/v1/admin/plan?built_in=uniform", &reader).await.status, 403);
    assert_ne!(get(&path, &deployer).await.status, 403);
    for path in ["/v1/workloads", "/v1/workloads/counter"] {
        let reply = get(path, &reader).await;
        let body = reply.text();
        assert!(body.contains("api-key") && !body.contains("hunter2"), "{body}");
        assert!(get(path, &deployer).await.text().contains("hunter2"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_peer_request_rejected() {
    let cluster = TestCluster::start(2).await;
    let server = cluster.server(0);
    let request_from = async |sender: NodeId| {
        let request = PeerRequest::Serving.encode().unwrap();
        PeerReply::decode(&server.handle_peer(sender, request).await).unwrap()
    };
    let member = cluster.view(1).this_node;
    assert!(matches!(request_from(member).await, PeerReply::Serving(_)));
    match request_from(cluster.former_member().await).await {
        PeerReply::Rejected(reason) => assert!(reason.contains("removed"), "{reason}"),
        other => panic!("unexpected reply: {other:?}"),
    }
}
