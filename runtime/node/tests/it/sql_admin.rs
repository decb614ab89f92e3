//! An operator's SQL statements behave like queries and edits. The steps share a cluster, because each node
//! compiles SQLite on first use.

use std::cell::Cell;
use std::time::Duration;

use serde_json::{Value, json};
use shardloom::config::limits::Limits;
use shardloom_sharding::ids::ShardId;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::client::{Client, Reply};
use crate::live::{Subscriber, call};
use crate::room::{edit_count, start_room_cluster};
use crate::test_cluster::{ADMIN_TOKEN, Link, TestCluster};
use crate::wait::until;

const PATH: &str = "/v1/workloads/w/sql";
const INCREMENT: &str = "UPDATE t SET n = n + 1";

fn write_request(key: &str, statement: &str) -> String {
    json!({ "key": key, "statement": statement, "write": true, "timeout_ms": 120_000 }).to_string()
}

async fn write(client: &Client, key: &str, statement: &str) -> Reply {
    client.admin("POST", PATH, write_request(key, statement).as_bytes()).await
}

async fn count(client: &Client, key: &str) -> Value {
    let request = json!({ "key": key, "statement": "SELECT n FROM t" }).to_string();
    let reply = client.admin("POST", PATH, request.as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["rows"][0][0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_behave_like_queries_and_edits() {
    let (cluster, key, shard) = start_room_cluster(Limits::default()).await;
    // On a busy machine, compiling takes longer than a request may.
    cluster.load_sqlite(0).await;
    let reply = write(&cluster.client(1), &key, "CREATE TABLE t(n); INSERT INTO t VALUES (0)").await;
    assert_eq!(reply.json()["created"], true, "{}", reply.text());
    lost_reply_repeats_nothing(&cluster, &key, shard).await;
    reads_and_exports_wait_for_the_commit(&cluster, &key, shard).await;
    abandoned_write_is_audited(&cluster, &key, shard).await;
    failures_are_not_version_errors(&cluster, &key).await;
    only_writes_reset_residents_and_subscribers(&cluster, &key).await;
}

async fn only_writes_reset_residents_and_subscribers(cluster: &TestCluster, key: &str) {
    let client = cluster.client(1);
    let mut subscriber = Subscriber::open(cluster, 2, &format!("/v1/call/w/{key}?method=watch"), "").await;
    subscriber.next().await;
    edit_count(&client, key, 7).await;
    let event_after_edit = subscriber.next().await;
    call(&client, key, "add", "").await;
    count(&client, key).await;
    assert_eq!(call(&client, key, "memory", "").await, "1 resident=true");
    assert_eq!(write(&client, key, INCREMENT).await.json()["changes"], 1);
    assert_eq!(call(&client, key, "memory", "").await, "0 resident=true");
    assert_eq!(subscriber.next().await, event_after_edit);
}

async fn lost_reply_repeats_nothing(cluster: &TestCluster, key: &str, shard: ShardId) {
    let (client, state) = (cluster.client(1), cluster.state(shard));
    let before = count(&client, key).await.as_u64().unwrap();
    let forwarded = || cluster.server(1).metrics.calls_forwarded.get();
    let (writes, attempts) = (state.writes(), forwarded());
    cluster.set_link(0, Link::RepliesLost);
    let (reply, ()) = tokio::join!(write(&client, key, "UPDATE t SET n = n + 1 RETURNING n"), async {
        until("the write is retried", || state.writes() > writes && forwarded() > attempts + 2).await;
        cluster.set_link(0, Link::Up);
    });
    assert_eq!(reply.json()["rows"], json!([[before + 1]]), "{}", reply.text());
    assert_eq!(count(&client, key).await, before + 1);
}

async fn reads_and_exports_wait_for_the_commit(cluster: &TestCluster, key: &str, shard: ShardId) {
    let (client, state) = (cluster.client(0), cluster.state(shard));
    let (before, writes) = (count(&client, key).await.as_u64().unwrap(), state.writes());
    let is_committed = Cell::new(false);
    let read = async {
        assert_eq!(count(&client, key).await, before + 1);
        assert!(is_committed.get());
    };
    let export = async {
        let reply = client.admin("GET", &format!("/v1/workloads/w/database?key={key}"), b"").await;
        assert!(reply.body.starts_with(b"SQLite format 3") && is_committed.get());
    };
    let commit = async {
        until("all three requests wait", || cluster.in_flight(0) >= 3).await;
        // Give a request that does not wait the time to return.
        sleep(Duration::from_millis(300)).await;
        is_committed.set(true);
        state.commit();
    };
    state.hold();
    tokio::join!(write(&client, key, INCREMENT), async {
        until("the write is logged", || state.writes() > writes).await;
        tokio::join!(read, export, commit);
    });
}

async fn abandoned_write_is_audited(cluster: &TestCluster, key: &str, shard: ShardId) {
    let audited_writes = || -> u32 {
        let entries = cluster.audit().into_iter();
        entries.filter(|entry| entry.what.starts_with("write to the database")).map(|entry| entry.times).sum()
    };
    until("the earlier writes are audited", || audited_writes() == 3).await;
    // No other client of this node is connected yet.
    let (state, connections) = (cluster.state(shard), || cluster.server(2).metrics.connections.get());
    let (resume, body) = (state.delay_next_write(), write_request(key, INCREMENT));
    let mut stream = TcpStream::connect(cluster.address(2)).await.unwrap();
    let head = format!("POST {PATH} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {ADMIN_TOKEN}\r\n");
    stream.write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await.unwrap();
    until("the statement is about to write", || state.is_delaying()).await;
    drop(stream);
    until("the node has dropped the connection", || connections() == 0).await;
    let _ = resume.send(());
    until("the write is audited", || audited_writes() == 4).await;
}

async fn failures_are_not_version_errors(cluster: &TestCluster, key: &str) {
    let client = cluster.client(0);
    write(&client, key, "SELECT missing FROM t").await.problem(400, "invalid", "rolled-back");
    let request = json!({ "key": "mistyped" }).to_string();
    client.admin("POST", PATH, request.as_bytes()).await.problem(404, "not-found", "no");
    let counts = (0..3).flat_map(|node| cluster.server(node).router.version_counts.read("w"));
    assert_eq!(counts.map(|count| count.errors).sum::<u64>(), 0);
}
