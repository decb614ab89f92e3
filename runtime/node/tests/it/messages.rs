//! Messages: calls to other keys that run exactly once and in order.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use shardloom_node::objects::messages::warnings::local_blocked;
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::messages::{
    Channel, DEAD_LETTER, InboxMessage, PENDING, RETAINED, SentMessage, decode, encode, row,
};
use shardloom_objects::timers::DUE;
use shardloom_protocol::batch::Change;
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::key::shard_of_str;
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::AllRules;
use tokio::task::JoinSet;

use crate::client::{Client, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster};
use crate::wait::until;

async fn deploy(client: &Client, name: &str, scope: &str, grants: &[&str]) -> u16 {
    let component = client.upload(&guest("posted")).await;
    let manifest = json!({ "component": component, "state_scope": scope, "grants": grants });
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await.status
}

async fn call(client: &Client, key: &str, method: &str, body: &str) -> String {
    let reply = client.call("w", key, method, body.as_bytes()).await;
    assert_eq!(reply.status, 200, "{method} {body}: {}", reply.text());
    reply.text().to_owned()
}

/// Waits until a call of `method` returns `expected`.
async fn wait_for_reply(client: &Client, workload: &str, key: &str, method: &str, expected: &str) {
    let mut last = String::new();
    for _ in 0..600 {
        last = client.call(workload, key, method, b"").await.text().to_owned();
        if last == expected {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{method} of {key} in {workload} is {last:?}, expected {expected:?}");
}

/// Waits until a status warning contains `needle`.
async fn wait_for_warning(client: &Client, needle: &str) {
    let mut warnings = String::new();
    for _ in 0..200 {
        warnings = client.admin("GET", "/v1/status", b"").await.json()["warnings"].to_string();
        if warnings.contains(needle) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(warnings.contains(needle), "{warnings}");
}

/// Counts a workload's rows of one kind across all shards.
fn count_rows(cluster: &TestCluster, workload: &str, kind: u8) -> usize {
    let shard_rows = |shard| cluster.state(shard).rows(workload, &[kind], &[kind + 1]);
    (0..SHARDS).map(|shard| shard_rows(ShardId(shard)).len()).sum()
}

async fn list_messages(client: &Client, query: &str) -> Vec<Value> {
    let reply = client.admin("GET", &format!("/v1/workloads/w/messages?{query}"), b"").await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["messages"].as_array().unwrap().clone()
}

async fn change_message(client: &Client, key: &str, number: &Value, action: &str) -> u16 {
    let change = json!({ "key": key, "number": number, "act": action }).to_string();
    client.admin("POST", "/v1/workloads/w/messages", change.as_bytes()).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_run_once_in_order() {
    for scope in ["shard", "object"] {
        let cluster = TestCluster::start(2).await;
        let client = cluster.client(0);
        assert_eq!(deploy(&client, "w", scope, &[]).await, 200);
        let keys = [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)];
        let lines: String = (1..=40).map(|line| format!("{line}\n")).collect();
        for (from, to) in [(0, 1), (1, 0)] {
            call(&client, &keys[from], "chain", &format!("{} 40", keys[to])).await;
        }
        for key in &keys {
            wait_for_reply(&client, "w", key, "notes", &lines).await;
        }
        call(&client, &keys[0], "pay", &format!("{} 30", keys[1])).await;
        wait_for_reply(&client, "w", &keys[1], "get", "30").await;
        assert_eq!(call(&client, &keys[0], "get", "").await, "-30");
        call(&client, &keys[0], "pass", &format!("{} 21", keys[1])).await;
        wait_for_reply(&client, "w", &keys[0], "get", "-19").await;
        wait_for_reply(&client, "w", &keys[1], "get", "40").await;
        until("nothing is left of them", || {
            [OUTBOX, PENDING, DUE, DEAD_LETTER].iter().all(|kind| count_rows(&cluster, "w", *kind) == 0)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_payments_all_arrive() {
    const ACCOUNTS: usize = 16;
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    let mut payers = JoinSet::new();
    for payer in 0..3 {
        let client = client.clone();
        payers.spawn(async move {
            for number in 0..150 {
                let [from, to] = [number * (payer + 1), number * 7 + payer].map(|account| account % ACCOUNTS);
                call(&client, &format!("a{from}"), "pay", &format!("a{to} 1")).await;
            }
        });
    }
    payers.join_all().await;
    until("nothing waits", || {
        [OUTBOX, PENDING, DUE].iter().all(|kind| count_rows(&cluster, "w", *kind) == 0)
    })
    .await;
    let mut sum = 0;
    for account in 0..ACCOUNTS {
        sum += call(&client, &format!("a{account}"), "get", "").await.parse::<i64>().unwrap();
    }
    assert_eq!(sum, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_workload_send_needs_grant() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    let rejection = client.call("w", "a%20b", "send", b"other x who ").await;
    assert!(
        rejection.status == 404 && rejection.text().contains("--grant call:other"),
        "{}",
        rejection.text()
    );
    assert_eq!(deploy(&client, "w", "object", &["call:other"]).await, 200);
    let rejection = client.call("w", "a%20b", "send", b"other x who ").await;
    let not_found_text = r#"workload \"other\" not found"#;
    assert!(rejection.status == 404 && rejection.text().contains(not_found_text), "{}", rejection.text());
    assert_eq!(deploy(&client, "other", "shard", &[]).await, 200);
    assert_eq!(call(&client, "a%20b", "send", "other x who ").await, "sent");
    wait_for_reply(&client, "other", "x", "notes", "message w a%20b\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_wait_for_undeployed_recipient() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "object", &["call:other"]).await, 200);
    assert_eq!(deploy(&client, "other", "object", &[]).await, 200);
    let [from, to] = [shard_of_str("a", SHARDS), shard_of_str("x", SHARDS)];
    assert_ne!(from, to);
    // The hold blocks delivery at first, and then the recipient is undeployed.
    cluster.hold(0, [to]);
    assert_eq!(call(&client, "a", "send", "other x note 1").await, "sent");
    assert_eq!(client.admin("DELETE", "/v1/workloads/other", b"").await.status, 200);
    cluster.hold(0, []);
    wait_for_warning(&client, "messages are queued for other").await;
    assert_eq!(deploy(&client, "other", "object", &[]).await, 200);
    wait_for_reply(&client, "other", "x", "notes", "1\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_messages_are_delivered_after_deploy() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    // Simulate the backup's source cluster, whose state was deleted after the messages were sent.
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    assert_eq!(client.admin("DELETE", "/v1/workloads/w?delete_state=true", b"").await.status, 200);
    let component = client.upload(&guest("posted")).await;
    let begin = json!({ "backup": "11".repeat(32) }).to_string();
    let started = client.admin("POST", "/v1/admin/restore", begin.as_bytes()).await;
    assert_eq!(started.status, 200, "{}", started.text());
    let end = format!("/v1/admin/restore/end?restore={}", started.json()["restore"]);
    assert_eq!(client.admin("POST", &end, b"").await.status, 200);
    assert_ne!(cluster.view(0).origin_of("w"), 0);
    // A backup's rows are written while nothing is deployed, and no call in this cluster sent them. Messages
    // that were already delivered at backup time may be missing at the receiver.
    let channel = Channel { workload: "w", shard: shard_of_str("x", SHARDS), origin: 0 };
    let row = |number: u32, kind: u8| {
        let row = channel.row(MessageName::new(AllRules, Epoch(1), Position(1), number));
        let body = Bytes::from(number.to_string());
        let sent_message =
            SentMessage { from: "a".into(), to: "x".into(), method: "note".into(), body, known: 0 };
        Change {
            key: [&[kind], &row[1..]].concat().into(),
            value: Some(encode(&sent_message).unwrap().into()),
        }
    };
    let changes = vec![row(1, RETAINED), row(2, OUTBOX), row(3, OUTBOX)];
    let workload = cluster.view(0).erasures.namespace("w").into_owned();
    cluster.state(shard_of_str("a", SHARDS)).write(&workload, changes).await;
    let manifest = json!({ "component": component, "state_scope": "object" }).to_string();
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.as_bytes()).await.status, 200);
    wait_for_reply(&client, "w", "x", "notes", "1\n2\n3\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delivered_messages_are_retained_during_backup() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    let backup = async |method, number: u8| {
        let reply = client.admin(method, &format!("/v1/admin/backup/messages?backup={number}"), b"").await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    cluster.server(0).router.time.wait_until_known().await;
    for (method, number) in [("POST", 1), ("POST", 2), ("DELETE", 2)] {
        backup(method, number).await;
    }
    let keys = [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)];
    call(&client, &keys[0], "chain", &format!("{} 20", keys[1])).await;
    until("they have arrived and are kept", || {
        count_rows(&cluster, "w", OUTBOX) == 0 && count_rows(&cluster, "w", RETAINED) == 20
    })
    .await;
    backup("DELETE", 1).await;
    until("they are let go", || count_rows(&cluster, "w", RETAINED) == 0).await;
    let lines: String = (1..=20).map(|line| format!("{line}\n")).collect();
    wait_for_reply(&client, "w", &keys[1], "notes", &lines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_message_becomes_dead_letter() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    let key = key_owned_by(&cluster, 0);
    for (method, body) in [("refuse", ""), ("note", "1"), ("refuse", "again"), ("note", "2")] {
        call(&client, "a", "send", &format!("- {key} {method} {body}")).await;
    }
    wait_for_reply(&client, "w", &key, "notes", "1\n2\n").await;
    assert_eq!(call(&client, &key, "get", "").await, "0", "a rejected call has no effects");
    let dead_letters = list_messages(&client, "given_up=true").await;
    assert_eq!((dead_letters.len(), list_messages(&client, "").await.len()), (2, 0));
    assert_eq!((&dead_letters[0]["from_key"], &dead_letters[0]["method"]), (&json!("a"), &json!("refuse")));
    assert!(dead_letters[0]["trouble"].as_str().unwrap().contains("as asked"), "{dead_letters:?}");
    let status = client.admin("GET", "/v1/status", b"").await.json();
    assert!(status["warnings"].to_string().contains("messages w --dead-letters"), "{status}");

    assert_eq!(change_message(&client, &key, &dead_letters[0]["number"], "drop").await, 200);
    assert_eq!(change_message(&client, &key, &dead_letters[1]["number"], "run").await, 200);
    until("it is refused again", || {
        count_rows(&cluster, "w", DEAD_LETTER) == 1 && count_rows(&cluster, "w", PENDING) == 0
    })
    .await;
    let last = list_messages(&client, &format!("given_up=true&key={key}")).await;
    assert_eq!((last.len(), &last[0]["body"]), (1, &json!("again")));
    assert_eq!(change_message(&client, &key, &dead_letters[0]["number"], "drop").await, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn trapping_message_blocks_only_its_key() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    for send in ["- x once first", "- x note second", "- y note third"] {
        call(&client, "a", "send", send).await;
    }
    wait_for_reply(&client, "w", "y", "notes", "third\n").await;
    assert_eq!(call(&client, "x", "notes", "").await, "");
    call(&client, "x", "note", "ready").await;
    wait_for_reply(&client, "w", "x", "notes", "ready\nfirst\nsecond\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_sends_once_and_polls_reply() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    let key = key_owned_by(&cluster, 0);
    let mut locations = Vec::new();
    for _ in 0..2 {
        let headers = [("idempotency-key", "k1")];
        let send_reply = client.send("POST", &format!("/v1/send/w/{key}?method=add"), &headers, b"5").await;
        assert_eq!(send_reply.status, 202, "{}", send_reply.text());
        locations.push(send_reply.header("location").to_owned());
    }
    assert_eq!(locations[0], locations[1], "the retry is deduplicated");
    let poll_reply = client.send("GET", &format!("{}?wait_ms=20000", locations[0]), &[], b"").await;
    assert_eq!((poll_reply.status, poll_reply.text()), (200, "5"));
    assert_eq!(call(&client, &key, "get", "").await, "5");
    let rejection = client.send("POST", &format!("/v1/send/w/{key}?method=refuse"), &[], b"").await;
    let result_path = format!("{}?wait_ms=20000", rejection.header("location"));
    let rejection = client.send("GET", &result_path, &[], b"").await;
    assert!(rejection.status == 422 && rejection.text().contains("as asked"), "{}", rejection.text());
    let unknown = format!("/v1/sent/w/{key}/00000000000000aa");
    assert_eq!(client.send("GET", &unknown, &[], b"").await.status, 404);
    assert_eq!(client.send("POST", "/v1/send/nothing/x", &[], b"").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn http_message_cannot_forge_routing() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let component = client.upload(&guest("web-faulty")).await;
    let site = json!({ "component": component, "http": { "key_from": "query:user" }, "callers": "open" })
        .to_string();
    assert_eq!(client.admin("PUT", "/v1/workloads/site", site.as_bytes()).await.status, 200);
    let forged_headers = [("x-forwarded-for", "192.0.2.7"), ("x-mine", "kept")];
    let send = async |path: &str| {
        client.send("POST", &format!("/v1/send/site/bob?method={path}"), &forged_headers, b"").await
    };
    send("%2Fseen%3Fuser%3Dalice").await.problem(400, "bad-request", "no");
    for path in ["%2Fseen%3Fuser%3Dbob", "%2Fseen"] {
        let send_reply = send(path).await;
        assert_eq!(send_reply.status, 202, "{}", send_reply.text());
        let result_path = format!("{}?wait_ms=20000", send_reply.header("location"));
        let reply = client.send("GET", &result_path, &[], b"").await;
        let echo = reply.text();
        assert!(echo.contains("x-mine: kept") && !echo.contains("192.0.2.7"), "{echo}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_messages_survive_handover() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    let keys = [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)];
    assert_eq!(client.admin("POST", "/v1/workloads/w/pause", b"").await.status, 200);
    call(&client, &keys[1], "chain", &format!("{} 30", keys[0])).await;
    until("they have arrived", || count_rows(&cluster, "w", PENDING) == 30).await;
    let moving_shard = shard_of_str(&keys[0], SHARDS);
    cluster.hand_over(moving_shard, 1).await;
    assert_eq!(client.admin("POST", "/v1/workloads/w/resume", b"").await.status, 200);
    let lines: String = (1..=30).map(|line| format!("{line}\n")).collect();
    wait_for_reply(&client, "w", &keys[0], "notes", &lines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_message_runs_after_canary_promotion() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    for (component, canary) in [("counter", Value::Null), ("posted", json!("50%"))] {
        let manifest = json!({ "component": client.upload(&guest(component)).await, "canary": canary });
        assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
    }
    let workload = cluster.view(0).workloads["w"].clone();
    let key_on = |version| {
        let mut keys = (0..).map(|number| format!("k{number}"));
        keys.find(|key| workload.on_shard(shard_of_str(key, SHARDS)).version == version).unwrap()
    };
    call(&client, &key_on(2), "send", &format!("- {} note new", key_on(1))).await;
    until("it has arrived, and was tried", || cluster.state(shard_of_str(&key_on(1), SHARDS)).writes() >= 2)
        .await;
    assert!(list_messages(&client, "").await[0]["trouble"].is_string());
    assert_eq!(client.admin("POST", "/v1/workloads/w/promote", b"{}").await.status, 200);
    wait_for_reply(&client, "w", &key_on(1), "notes", "new\n").await;
}

/// Sends a message from `w` that stays in the sender's outbox, because `other` has no free quota.
async fn send_blocked_message(cluster: &TestCluster, key: &str, shard_function: Value) {
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "object", &["call:other"]).await, 200);
    let (component, limits) = (client.upload(&guest("posted")).await, json!({ "state_bytes": 1 }));
    let manifest = json!({ "component": component, "limits": limits, "shard_function": shard_function });
    assert_eq!(client.admin("PUT", "/v1/workloads/other", manifest.to_string().as_bytes()).await.status, 200);
    call(&client, &key_owned_by(cluster, 0), "send", &format!("other {key} note hello")).await;
    until("it does not arrive", || {
        !cluster.server(0).router.follow_up.deliveries.channels().blocked().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_message_warns_until_state_deleted() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    send_blocked_message(&cluster, "x", Value::Null).await;
    until("it has waited for long", || !local_blocked(&cluster.server(0)).is_empty()).await;
    wait_for_warning(&client, "raise its state_bytes").await;
    assert_eq!(client.admin("DELETE", "/v1/workloads/other?delete_state=true", b"").await.status, 200);
    until("it is gone", || {
        count_rows(&cluster, "w", OUTBOX) == 0
            && cluster.server(0).router.follow_up.deliveries.channels().blocked().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_follow_shard_function_change() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    send_blocked_message(&cluster, "t1:x", json!(client.upload(&guest("by-tenant")).await)).await;
    let sent_to =
        cluster.server(0).router.follow_up.deliveries.channels().blocked().keys().next().unwrap().shard;
    assert_ne!(sent_to, shard_of_str("t1:x", SHARDS));
    let manifest = json!({ "component": client.upload(&guest("posted")).await, "shard_function": null });
    assert_eq!(client.admin("PUT", "/v1/workloads/other", manifest.to_string().as_bytes()).await.status, 200);
    wait_for_reply(&client, "other", "t1:x", "notes", "hello\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn message_with_invalid_key_is_rejected() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "shard", &[]).await, 200);
    client.send("POST", "/v1/send/w/tea%00x?method=add", &[], b"1").await.problem(400, "bad-request", "no");
    assert_eq!(count_rows(&cluster, "w", PENDING), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_retry_runs_dead_letters_once() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let faulty = json!({ "component": client.upload(&guest("counter")).await }).to_string();
    assert_eq!(client.admin("PUT", "/v1/workloads/w", faulty.as_bytes()).await.status, 200);
    for line in [b"1", b"2", b"3"] {
        assert_eq!(client.send("POST", "/v1/send/w/x?method=note", &[], line).await.status, 202);
    }
    until("all are given up", || count_rows(&cluster, "w", DEAD_LETTER) == 3).await;
    assert_eq!(deploy(&client, "w", "shard", &[]).await, 200);
    let changes = [0, 1, 2].map(|number| json!({ "key": "x", "number": number, "act": "run" }));
    let bulk_request = json!({ "changes": changes }).to_string();
    for changed in [3, 0] {
        let reply = client.admin("POST", "/v1/workloads/w/messages/many", bulk_request.as_bytes()).await;
        assert_eq!(reply.json()["changed"], changed, "{}", reply.text());
    }
    wait_for_reply(&client, "w", "x", "notes", "1\n2\n3\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unroutable_message_blocks_no_others() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    send_blocked_message(&cluster, "trap", Value::Null).await;
    let mut keys = (0..).map(|number| format!("k{number}"));
    let same_shard_key = keys.find(|key| shard_of_str(key, SHARDS) == shard_of_str("trap", SHARDS)).unwrap();
    call(&client, &key_owned_by(&cluster, 0), "send", &format!("other {same_shard_key} note behind")).await;
    let (component, function) = (client.upload(&guest("posted")).await, guest("faulty-shard-function"));
    let deploy_other = async |function: Value, state_bytes: u64| {
        let limits = json!({ "state_bytes": state_bytes });
        let manifest = json!({ "component": component, "limits": limits, "shard_function": function });
        let reply = client.admin("PUT", "/v1/workloads/other", manifest.to_string().as_bytes()).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    deploy_other(json!(client.upload(&function).await), 1 << 20).await;
    wait_for_reply(&client, "other", &same_shard_key, "notes", "behind\n").await;
    wait_for_warning(&client, r#"shard function failed for key \"trap\""#).await;
    let metric = r#"message_channels_held{waits_for="deploy"} 1"#;
    until("the metrics tell of it", || cluster.server(0).metrics.to_text().contains(metric)).await;
    assert_eq!(count_rows(&cluster, "w", OUTBOX), 1);
    assert_eq!(client.admin("DELETE", "/v1/workloads/other?delete_state=true", b"").await.status, 200);
    until("it has ended with its receiver's state", || count_rows(&cluster, "w", OUTBOX) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_message_blocks_no_others() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    let channel = Channel { workload: "w", shard: shard_of_str("x", SHARDS), origin: 0 };
    let message_row = channel.row(MessageName::new(AllRules, Epoch(0), Position(0), 0));
    call(&client, "x", "send", "- x note first").await;
    wait_for_reply(&client, "w", "x", "notes", "first\n").await;
    let changes = [message_row, row(PENDING, "x", 0)]
        .map(|key| Change { key, value: Some(Bytes::from_static(b"\x09")) });
    cluster.state(channel.shard).write("w", changes.into()).await;
    call(&client, "x", "send", "- x note second").await;
    wait_for_reply(&client, "w", "x", "notes", "first\nsecond\n").await;
    wait_for_warning(&client, "a message was written by a newer build; other messages are not blocked").await;
    assert_eq!(
        list_messages(&client, "given_up=true").await[0]["trouble"],
        "a message was written by a newer build"
    );
    assert_eq!(change_message(&client, "x", &json!(0), "drop").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_messages_report_wait_reason() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "object", &[]).await, 200);
    for method in ["refuse", "once", "note"] {
        assert_eq!(client.send("POST", &format!("/v1/send/w/x?method={method}"), &[], b"").await.status, 202);
    }
    let wait_reasons = async |query| {
        list_messages(&client, query)
            .await
            .iter()
            .map(|message| message["waits_for"].clone())
            .collect::<Value>()
    };
    let has_failed = |(_, row): &(Bytes, Bytes)| decode::<InboxMessage>(row).unwrap().trouble.is_some();
    let pending_rows = || cluster.state(shard_of_str("x", SHARDS)).rows("w", &[PENDING], &[DEAD_LETTER]);
    until("the second has failed", || pending_rows().iter().any(has_failed)).await;
    assert_eq!(
        (wait_reasons("").await, wait_reasons("given_up=true").await),
        (json!(["date", "older"]), json!(["person"]))
    );
    assert_eq!(wait_reasons("after_key=x&after_number=1").await, json!(["older"]));
    assert_eq!(client.admin("POST", "/v1/workloads/w/pause", b"").await.status, 200);
    assert_eq!(wait_reasons("").await, json!(["person", "person"]));
}
