//! A class's denials: their code, and their effect on messages and stored replies.

use serde_json::{Value, json};
use shardloom::config::limits::Limits;

use crate::client::{Client, Reply};
use crate::guests::guest;
use crate::room::{deploy_room, start_room_cluster};
use crate::test_cluster::TestCluster;

const EVE: (&str, &str) = ("x-user", "eve");

async fn send(client: &Client, key: &str, method: &str, headers: &[(&str, &str)]) -> Reply {
    client.send("POST", &format!("/v1/send/w/{key}?method={method}"), headers, b"").await
}

async fn await_result(client: &Client, sent: &Reply) -> Reply {
    assert_eq!(sent.status, 202, "{}", sent.text());
    client.send("GET", &format!("{}?wait_ms=20000", sent.header("location")), &[], b"").await
}

async fn dead_letters(client: &Client) -> Value {
    client.admin("GET", "/v1/workloads/w/messages?given_up=true", b"").await.json()["messages"].clone()
}

async fn errors(client: &Client) -> Value {
    client.admin("GET", "/v1/workloads/w", b"").await.json()["versions"][0]["errors"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn denial_has_a_code_and_keeps_the_instance() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    cluster.client(0).call("w", &key, "ban", b"eve").await;
    cluster.client(0).call("w", &key, "add", b"").await;
    for client in [cluster.client(0), cluster.client(1)] {
        let problem =
            client.call_with("w", &key, "add", &[EVE], b"").await.problem(422, "failed", "rolled-back");
        assert_eq!((&problem["reason"], &problem["detail"]), (&json!("denied"), &json!("go away")));
        let problem = client.call("w", &key, "nothing", b"").await.problem(400, "invalid", "rolled-back");
        assert_eq!(problem["reason"], "unknown-method");
        assert_eq!(client.call("w", &key, "memory", b"").await.text(), "1 resident=true");
    }
    let client = cluster.client(0);
    assert_eq!(errors(&client).await, 0);
    let metrics = client.admin("GET", "/metrics", b"").await;
    assert!(metrics.text().contains(r#"shardloom_call_seconds_count{workload="w",outcome="forbidden"}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_without_a_class_cannot_send_a_code() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let manifest = json!({ "component": client.upload(&guest("room")).await, "state_scope": "object" });
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
    for method in ["revoked", "nothing"] {
        let problem = client.call("w", "k", method, b"").await.json();
        assert!(problem["code"].is_string() && problem.get("reason").is_none(), "{problem}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_reply_is_withheld_from_a_denied_caller() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    let client = cluster.client(1);
    let idempotency_key = ("idempotency-key", "0b6f9a52-6c1f-4a3e-9d0e-0d5c4f6b7a81");
    client.call("w", &key, "ban", b"eve").await;
    assert_eq!(client.call_with("w", &key, "add", &[idempotency_key], b"").await.text(), "1");

    let stolen = client.call_with("w", &key, "add", &[idempotency_key, EVE], b"").await;
    assert_eq!(stolen.problem(422, "key-reused", "unknown")["reason"], "denied");
    let retry = client.call_with("w", &key, "add", &[idempotency_key], b"").await;
    assert_eq!((retry.text(), retry.header("idempotent-replayed")), ("1", "true"));
    assert_eq!(client.call("w", &key, "get", b"count").await.text(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn message_is_authorized_before_it_is_accepted() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy_room(&client, json!({})).await;
    client.call("w", "k", "ban", b"eve").await;
    assert_eq!(
        send(&client, "k", "add", &[EVE]).await.problem(422, "failed", "rolled-back")["reason"],
        "denied"
    );
    assert_eq!(await_result(&client, &send(&client, "k", "add", &[]).await).await.text(), "1");
    assert_eq!((dead_letters(&client).await, errors(&client).await), (json!([]), json!(0)));

    let result = await_result(&client, &send(&client, "k", "revoked", &[]).await).await;
    assert!(result.text().contains("go away"), "{}", result.text());
    assert_eq!(
        (&dead_letters(&client).await[0]["method"], errors(&client).await),
        (&json!("revoked"), json!(1))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_check_accepts_a_message_but_reveals_no_earlier_one() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy_room(&client, json!({})).await;
    let (idempotency_key, crash) = (("idempotency-key", "a"), ("x-user", "crash"));
    assert_eq!(send(&client, "k", "add", &[idempotency_key]).await.status, 202);
    send(&client, "k", "add", &[idempotency_key, crash]).await.problem(500, "guest-trap", "unknown");
    assert_eq!(send(&client, "k", "add", &[crash]).await.status, 202);
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_count_no_call_twice() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy_room(&client, json!({ "key_limits": ["k=3/min"] })).await;
    for _ in 0..2 {
        assert_eq!(client.call_with("w", "k", "add", &[("idempotency-key", "a")], b"").await.text(), "1");
    }
    for status in [202, 202, 429] {
        assert_eq!(send(&client, "k", "add", &[]).await.status, status);
    }
}
