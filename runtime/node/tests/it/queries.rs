//! Queries from clients, from handlers, and to all objects of a workload.

use futures::future::join_all;
use serde_json::{Value, json};
use shardloom::config::limits::Limits;

use crate::client::key_owned_by;
use crate::live::{call, deploy, query, start_live_cluster};
use crate::test_cluster::{TestCluster, long_timeouts};
use crate::wait::until;

#[tokio::test(flavor = "multi_thread")]
async fn get_is_read_only_query() {
    let (cluster, key, _) = start_live_cluster().await;
    call(&cluster.client(1), &key, "add", "").await;
    for client in [cluster.client(0), cluster.client(1)] {
        let reply = query(&client, &key, "get").await;
        assert_eq!((reply.text(), reply.header("cache-control")), ("1", "no-store"));
        assert_eq!(query(&client, &key, "who").await.text(), "nobody");
        let rejection = query(&client, &key, "move").await.problem(422, "failed", "rolled-back");
        assert!(rejection["detail"].as_str().unwrap().contains("with POST"), "{rejection}");
    }
    assert_eq!(call(&cluster.client(0), &key, "move", "").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn query_bypasses_calls_but_awaits_commit() {
    let (cluster, key, shard) = start_live_cluster().await;
    let (client, state) = (cluster.client(0), cluster.state(shard));
    let resume = state.delay_next_write();
    tokio::join!(call(&client, &key, "move", ""), async {
        until("the call is about to write", || state.is_delaying()).await;
        assert_eq!(query(&client, &key, "get").await.text(), "0");
        let _ = resume.send(());
    });
    state.hold();
    tokio::join!(call(&client, &key, "add", ""), async {
        until("the call has written", || state.writes() == 2).await;
        let (reply, ()) = tokio::join!(query(&client, &key, "get"), async {
            until("the question waits", || cluster.in_flight(0) == 2).await;
            state.commit();
        });
        assert_eq!(reply.text(), "1");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_never_see_partial_calls() {
    for scope in ["object", "shard"] {
        let cluster = TestCluster::start_with(1, Limits::default(), long_timeouts()).await;
        let client = cluster.client(0);
        deploy(&client, "w", json!({ "state_scope": scope, "limits": { "deadline_ms": 10_000 } })).await;
        let moves = async {
            for _ in 0..100 {
                call(&client, "a", "move", "").await;
            }
        };
        let sums = |_| async {
            for _ in 0..25 {
                assert_eq!(call(&client, "b", "ask", "- a sum 500").await, "0", "{scope}");
            }
        };
        let client_sums = async {
            for _ in 0..100 {
                assert_eq!(query(&client, "a", "sum").await.text(), "0", "{scope}");
            }
        };
        tokio::join!(moves, client_sums, join_all((0..2).map(sums)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_work_when_calls_saturate_limits() {
    let limits = Limits { busy_objects_max: 1, calls_in_flight_max: 1, ..Limits::default() };
    let cluster = TestCluster::start_with(2, limits, long_timeouts()).await;
    deploy(&cluster.client(0), "w", json!({})).await;
    let keys = [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)];
    join_all((0..2).map(async |node| {
        let (client, local_key, remote_key) = (cluster.client(node), &keys[node], &keys[1 - node]);
        assert_eq!(
            call(&client, local_key, "ask", &format!("- {local_key} get")).await,
            "0",
            "as it was before the call"
        );
        for _ in 0..30 {
            let who_reply = call(&client, local_key, "ask", &format!("- {remote_key} who")).await;
            assert_eq!(who_reply, format!("question w {}", local_key.replace('-', "%2D")));
        }
    }))
    .await;
}

/// More clients than an object has reader tasks query it and each other, while both objects are written.
#[tokio::test(flavor = "multi_thread")]
async fn mutual_and_self_queries_complete_under_writes() {
    for busy_objects_max in [1, 64] {
        let limits = Limits { busy_objects_max, ..Limits::default() };
        let cluster = TestCluster::start_with(2, limits, long_timeouts()).await;
        let client = cluster.client(0);
        deploy(&client, "w", json!({ "read_only": ["consult"] })).await;
        let keys = [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)];
        let writers = keys.iter().map(async |key| {
            for number in 0..20 {
                // With an idempotency key, the batch also needs the rows that objects share.
                let headers = [("idempotency-key", &*number.to_string())];
                let reply = client.call_with("w", key, "move", &headers[..number % 2], b"").await;
                assert_eq!(reply.status, 200, "{}", reply.text());
            }
        });
        let readers = (0..20).map(async |reader| {
            for round in 0..4 {
                let (from, to) = (&keys[reader % 2], &keys[(reader / 2 + round) % 2]);
                assert_eq!(call(&client, from, "consult", &format!("- {to} sum")).await, "0 0");
            }
        });
        tokio::join!(join_all(writers), join_all(readers));
        let nested = call(&client, &keys[0], "consult", &format!("- {} consult - b get", keys[1])).await;
        assert!(
            nested.starts_with("0 0 AskError::Refused(\"`ask` is not allowed in a query from"),
            "{nested}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_receives_query_errors() {
    let (cluster, key, _) = start_live_cluster().await;
    let client = cluster.client(1);
    deploy(&client, "w", json!({ "grants": ["ask:stock", "ask:gone"] })).await;
    deploy(&client, "stock", json!({ "host_only": ["get"] })).await;
    deploy(&client, "bank", json!({})).await;
    let long_key_query = format!("- {} get", "k".repeat(513));
    for (request, expected) in [
        ("stock b get", "0"),
        (
            "bank b get",
            "Refused(\"w is not allowed to query \\\"bank\\\": check the name, or deploy it with --grant ask:bank",
        ),
        ("gone b get", "Refused(\"workload \\\"gone\\\" not found"),
        (&long_key_query, "Invalid("),
        ("- b nothing", "Declined(\"there is no method"),
        ("- b move", "Failed(\"\\\"move\\\" tried to write"),
    ] {
        let reply = call(&client, &key, "ask", request).await;
        assert!(reply.contains(expected), "{request}: {reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn query_all_reports_unanswered_shards() {
    let (cluster, _, shard) = start_live_cluster().await;
    let client = cluster.client(1);
    for key in ["a1", "a2", "b1"] {
        call(&client, key, "add", "").await;
    }
    call(&client, "a2", "ban", "eve").await;
    let lines = async |query: &str| -> Vec<Value> {
        let reply = client.admin("POST", &format!("/v1/workloads/w/ask?{query}"), b"").await;
        reply.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let summary = |count| json!({ "asked": count, "unanswered_shards": [] });
    assert_eq!(lines("method=notes").await, [json!({ "key": "a2", "answer": "banned eve\n" }), summary(3)]);
    let declined_entry = json!({ "key": "b1", "error": "there is no method \"x\"" });
    assert_eq!(lines("method=x&prefix=b").await, [declined_entry, summary(1)]);
    assert_eq!(client.send("POST", "/v1/workloads/w/ask", &[], b"").await.status, 401);
    assert!(format!("{:?}", cluster.audit()).contains("query the objects of w"));
    cluster.hold(0, [shard]);
    assert_eq!(lines("prefix=none").await, [json!({ "asked": 0, "unanswered_shards": [shard.0] })]);
}
