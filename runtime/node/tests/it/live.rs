//! Shared helpers for the query, feed and socket tests: the `live` guest deployed as `w`, and a feed
//! subscriber.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::client::{Client, Reply, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster};

/// The timeout for anything that a test expects to arrive.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn deploy(client: &Client, name: &str, overrides: Value) {
    let mut manifest = json!({ "component": client.upload(&guest("live")).await, "state_scope": "object" });
    manifest.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    let reply = client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Starts three nodes and deploys `w`. Also returns a key that the first node owns, and its shard.
pub(crate) async fn start_live_cluster() -> (TestCluster, String, ShardId) {
    let cluster = TestCluster::start(3).await;
    deploy(&cluster.client(0), "w", json!({})).await;
    let key = key_owned_by(&cluster, 0);
    let shard = shard_of_str(&key, SHARDS);
    (cluster, key, shard)
}

pub(crate) async fn query(client: &Client, key: &str, method: &str) -> Reply {
    client.send("GET", &format!("/v1/call/w/{key}?method={method}"), &[], b"").await
}

pub(crate) async fn call(client: &Client, key: &str, method: &str, body: &str) -> String {
    let reply = client.call("w", key, method, body.as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.text().to_owned()
}

/// A server-sent events client.
pub(crate) struct Subscriber {
    lines: Lines<BufReader<TcpStream>>,
    /// The status line and headers.
    pub(crate) head: String,
    /// The last event ID received.
    pub(crate) id: String,
}

impl Subscriber {
    /// Subscribes to `view` through `node`. Each line of `headers` must end with CRLF.
    pub(crate) async fn connect(cluster: &TestCluster, node: usize, key: &str, headers: &str) -> Subscriber {
        Subscriber::open(cluster, node, &format!("/v1/call/w/{key}?method=view"), headers).await
    }

    pub(crate) async fn open(cluster: &TestCluster, node: usize, path: &str, headers: &str) -> Subscriber {
        let mut stream = TcpStream::connect(cluster.address(node)).await.unwrap();
        // HTTP/1.0 avoids chunked encoding.
        let request = format!("GET {path} HTTP/1.0\r\naccept: text/event-stream\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut subscriber =
            Subscriber { lines: BufReader::new(stream).lines(), head: String::new(), id: String::new() };
        while let Some(line) = subscriber.line().await.filter(|line| !line.is_empty()) {
            subscriber.head += &format!("{line}\n");
        }
        subscriber
    }

    pub(crate) async fn line(&mut self) -> Option<String> {
        timeout(WAIT_TIMEOUT, self.lines.next_line()).await.expect("a line arrives").unwrap()
    }

    /// Returns the name and data of the next event, or `end` if the stream has ended.
    pub(crate) async fn next(&mut self) -> String {
        let (mut event, started) = (Vec::new(), Instant::now());
        while let Some(line) = self.line().await {
            assert!(started.elapsed() < WAIT_TIMEOUT, "only heartbeats arrive");
            match line.split_once(": ") {
                Some(("id", id)) => id.clone_into(&mut self.id),
                Some(("event" | "encoding" | "data", text)) => event.push(text.to_owned()),
                None if !event.is_empty() => return event.join(" "),
                _ => {}
            }
        }
        "end".to_owned()
    }

    pub(crate) async fn expect(&mut self, events: &[&str]) {
        for event in events {
            assert_eq!(self.next().await, *event);
        }
    }
}
