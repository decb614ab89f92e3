//! Cluster events and the audit log, as served to clients.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use shardloom_control::ControlCommand;
use shardloom_control::events::EVENTS_MAX;
use shardloom_control::operations::UpdateMember;

use crate::client::Client;
use crate::test_cluster::{ADMIN_TOKEN, TestCluster, short_timeouts};
use crate::wait::until;

/// The maximum number of concurrent event streams per node.
const STREAMS_MAX: usize = 64;

/// Causes an event by rewriting the first node's member record unchanged. Returns the log index.
async fn cause_event(cluster: &TestCluster) -> u64 {
    let member =
        cluster.handle(0).applied().read().control.as_ref().unwrap().members[&cluster.handle(0).me()].clone();
    cluster.write(ControlCommand::UpdateMember(UpdateMember { member })).await
}

/// Parses an event stream into ID, type and data.
fn parse_events(text: &str) -> Vec<(u64, String, Value)> {
    let field = |block: &str, name: &str| {
        let line = block.lines().find_map(|line| line.strip_prefix(name));
        line.unwrap_or_else(|| panic!("no {name} in {block:?}")).to_owned()
    };
    let blocks = text.split("\n\n").filter(|block| !block.is_empty() && !block.starts_with(':'));
    blocks
        .map(|block| {
            let data: Value = serde_json::from_str(&field(block, "data: ")).unwrap();
            assert_eq!(data["index"].to_string(), field(block, "id: "));
            assert_eq!(data["type"], field(block, "event: "));
            (field(block, "id: ").parse().unwrap(), field(block, "event: "), data)
        })
        .collect()
}

async fn stored_events(client: &Client, query: &str) -> Vec<(u64, String, Value)> {
    let reply = client.admin("GET", &format!("/v1/events?follow=false{query}"), b"").await;
    assert_eq!((reply.status, reply.header("content-type")), (200, "text/event-stream"));
    parse_events(reply.text())
}

/// Subscribes over a raw connection. Returns the status line and a reader positioned after the headers.
fn subscribe(address: SocketAddr, query: &str) -> (String, BufReader<TcpStream>) {
    subscribe_with(ADMIN_TOKEN, address, query)
}

fn subscribe_with(token: &str, address: SocketAddr, query: &str) -> (String, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    write!(stream, "GET /v1/events?{query} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\n\r\n")
        .unwrap();
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    reader.read_line(&mut first).unwrap();
    let mut line = String::new();
    while line != "\r\n" {
        line.clear();
        assert!(reader.read_line(&mut line).unwrap() > 0, "the response head is truncated: {first}");
    }
    (first, reader)
}

/// Reads the data of the next event.
fn next_data(reader: &mut BufReader<TcpStream>) -> Value {
    loop {
        let mut line = String::new();
        assert!(reader.read_line(&mut line).unwrap() > 0, "the stream has ended");
        if let Some(data) = line.strip_prefix("data: ") {
            return serde_json::from_str(data).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_delivers_each_event_once() {
    let cluster = TestCluster::start(2).await;
    let indexes = [cause_event(&cluster).await, cause_event(&cluster).await, cause_event(&cluster).await];
    let client = cluster.client(0);
    let all_events = stored_events(&client, &format!("&since={}", indexes[0] - 1)).await;
    assert_eq!(all_events.iter().map(|(index, ..)| *index).collect::<Vec<_>>(), indexes);
    assert_eq!(
        all_events[1].2,
        json!({ "index": indexes[1], "type": "member-changed", "node": cluster.id(0) })
    );

    let other_client = cluster.client(1);
    assert_eq!(stored_events(&other_client, &format!("&since={}", indexes[0])).await, all_events[1..]);
    let token = format!("Bearer {ADMIN_TOKEN}");
    let last = indexes[1].to_string();
    // The header takes precedence, because a reconnecting client repeats its original query string.
    let headers = [("authorization", token.as_str()), ("last-event-id", last.as_str())];
    let reply = other_client.send("GET", "/v1/events?follow=false&since=0", &headers, b"").await;
    assert_eq!(parse_events(reply.text()), all_events[2..]);

    let invalid = [("authorization", token.as_str()), ("last-event-id", "x")];
    other_client.send("GET", "/v1/events", &invalid, b"").await.problem(400, "bad-request", "no");
    client.admin("GET", "/v1/events?since=x", b"").await.problem(400, "bad-request", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_cursor_gets_gap_event() {
    let cluster = TestCluster::start(1).await;
    let first = cause_event(&cluster).await;
    for _ in 0..=EVENTS_MAX / 64 {
        futures::future::join_all((0..64).map(|_| cause_event(&cluster))).await;
    }
    let client = cluster.client(0);
    let resumed_events = stored_events(&client, &format!("&since={first}")).await;
    let (index, kind, data) = &resumed_events[0];
    assert_eq!((kind.as_str(), data["since"].as_u64()), ("gap", Some(first)));
    assert_eq!(resumed_events[1].0, index + 1, "every event after the gap is delivered");
    assert_eq!(resumed_events.len(), EVENTS_MAX + 1);
    let fresh_events = stored_events(&client, "").await;
    assert_eq!(fresh_events, resumed_events[1..], "a client without a cursor gets no gap event");
}

#[tokio::test(flavor = "multi_thread")]
async fn events_stream_until_shutdown() {
    let cluster = TestCluster::start(1).await;
    let index = cause_event(&cluster).await;
    let since_query = format!("since={}", index - 1);
    let address = cluster.address(0);
    let (head, mut reader) =
        tokio::task::spawn_blocking(move || subscribe(address, &since_query)).await.unwrap();
    assert!(head.contains("200"), "{head}");
    let (first, mut reader) =
        tokio::task::spawn_blocking(move || (next_data(&mut reader), reader)).await.unwrap();
    assert_eq!(first["index"], index);
    let index = cause_event(&cluster).await;
    let (second, mut reader) =
        tokio::task::spawn_blocking(move || (next_data(&mut reader), reader)).await.unwrap();
    assert_eq!(second["index"], index);
    cluster.server(0).shut_down(Duration::from_secs(20)).await;
    let rest = tokio::task::spawn_blocking(move || {
        let mut rest = String::new();
        std::io::Read::read_to_string(&mut reader, &mut rest).map(|_| rest)
    });
    assert!(!rest.await.unwrap().unwrap().contains("data:"), "nothing else has happened");
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_token_ends_stream() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let request = json!({ "name": "board", "role": "reader" }).to_string();
    let new_token = client.admin("POST", "/v1/admin/access", request.as_bytes()).await.json();
    let (token, address) = (new_token["token"].as_str().unwrap().to_owned(), cluster.address(0));
    let subscription = tokio::task::spawn_blocking(move || subscribe_with(&token, address, "since=0"));
    let (head, mut reader) = subscription.await.unwrap();
    assert!(head.contains("200"), "{head}");
    assert_eq!(client.admin("DELETE", "/v1/admin/access/board", b"").await.status, 200);
    let ended = tokio::task::spawn_blocking(move || {
        let mut rest = String::new();
        // The stream may be reset or closed cleanly, but the read must not time out.
        let ended = std::io::Read::read_to_string(&mut reader, &mut rest);
        ended.map_or_else(|error| error.kind() != std::io::ErrorKind::WouldBlock, |_| true)
    });
    assert!(ended.await.unwrap(), "the stream is still open");
}

#[tokio::test(flavor = "multi_thread")]
async fn enforces_event_stream_limit() {
    let cluster = TestCluster::start(1).await;
    let address = cluster.address(0);
    let mut streams = tokio::task::spawn_blocking(move || {
        (0..STREAMS_MAX).map(|_| subscribe(address, "since=0")).collect::<Vec<_>>()
    })
    .await
    .unwrap();
    assert!(streams.iter().all(|(head, _)| head.contains("200")));
    cluster.client(0).admin("GET", "/v1/events", b"").await.problem(503, "overloaded", "no");
    drop(streams.pop());
    let server = cluster.server(0);
    let has_capacity = async {
        while server.metrics.connections.get() >= STREAMS_MAX as i64 {
            // The node only notices a closed connection when it writes to it.
            cause_event(&cluster).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), has_capacity)
        .await
        .expect("the closed stream has released its permit");
    assert!(!stored_events(&cluster.client(0), "").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_records_actor_and_outcome() {
    let cluster = TestCluster::start_with(3, Default::default(), short_timeouts()).await;
    let (start_index, entries) = (cluster.view(0).applied, cluster.audit().len());
    let client = cluster.client(0);
    let request = json!({ "name": "ci", "role": "deployer" }).to_string();
    let new_token = client.admin("POST", "/v1/admin/access", request.as_bytes()).await.json();
    let secret = new_token["token"].as_str().unwrap();
    let bearer = format!("Bearer {secret}");
    let as_ci = [("authorization", bearer.as_str())];
    let undeploy = client.send("DELETE", "/v1/workloads/none", &as_ci, b"").await;
    undeploy.problem(404, "unknown-workload", "no");
    client.send("DELETE", "/v1/admin/access/ci", &as_ci, b"").await.problem(403, "forbidden", "no");
    client.admin("POST", "/v1/admin/step-down", b"").await.json();

    let last = cluster.handle(0).applied().read().last.unwrap().index;
    until("the second node has it all", || cluster.view(1).applied >= last).await;
    let reply = cluster.client(1).admin("GET", &format!("/v1/audit?since={start_index}"), b"").await;
    assert!(!reply.text().contains(secret), "the secret is nowhere: {}", reply.text());
    let audit = reply.json();
    let outcomes: Vec<(&str, &str)> = audit["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| (entry["by"].as_str().unwrap(), entry["outcome"].as_str().unwrap()))
        .collect();
    assert_eq!(outcomes, [("founder", "done"), ("ci", "refused"), ("founder", "done")], "{audit}");
    let rejected_entry = &audit["entries"][1];
    assert!(rejected_entry["reason"].as_str().unwrap().contains("none"), "{rejected_entry}");
    assert!(rejected_entry["at"].as_str().unwrap() > "2025-01-01T", "{rejected_entry}");
    let audit_path = format!("/v1/audit?since={}&tail=1", rejected_entry["index"].as_u64().unwrap() - 1);
    let newest = client.admin("GET", &audit_path, b"").await.json();
    assert_eq!(newest["entries"].as_array().unwrap().len(), 1);
    assert_eq!(newest["entries"][0], audit["entries"][2]);
    assert_eq!(cluster.audit().len(), entries + 3);
}
