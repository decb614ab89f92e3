//! What the tests of questions, feeds and sockets share: the guest `live` as `w`, and a client that follows.

use std::time::Duration;

use serde_json::{Value, json};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::client::{Client, Reply, key_of};
use crate::guests::guest;
use crate::world::{SHARDS, World};

/// How long anything may take that is to come.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn deploy(client: &Client, name: &str, besides: Value) {
    let mut manifest = json!({ "component": client.upload(&guest("live")).await, "state_scope": "object" });
    manifest.as_object_mut().unwrap().extend(besides.as_object().unwrap().clone());
    let reply = client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Three nodes with `w`, and an object of the first.
pub(crate) async fn room() -> (World, String, ShardId) {
    let world = World::start(3).await;
    deploy(&world.client(0), "w", json!({})).await;
    let key = key_of(&world, 0);
    let shard = shard_of_str(&key, SHARDS);
    (world, key, shard)
}

pub(crate) async fn ask(client: &Client, key: &str, method: &str) -> Reply {
    client.send("GET", &format!("/v1/call/w/{key}?method={method}"), &[], b"").await
}

pub(crate) async fn call(client: &Client, key: &str, method: &str, body: &str) -> String {
    let reply = client.call("w", key, method, body.as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.text().to_owned()
}

/// A client of a feed.
pub(crate) struct Follower {
    lines: Lines<BufReader<TcpStream>>,
    /// The status line, and the headers.
    pub(crate) head: String,
    /// The last id that has come.
    pub(crate) id: String,
}

impl Follower {
    /// Follows `view` through a node; each of `headers` ends with its line.
    pub(crate) async fn of(world: &World, node: usize, key: &str, headers: &str) -> Follower {
        let mut stream = TcpStream::connect(world.address(node)).await.unwrap();
        // Without chunks.
        let request = format!(
            "GET /v1/call/w/{key}?method=view HTTP/1.0\r\naccept: text/event-stream\r\n{headers}\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut follower =
            Follower { lines: BufReader::new(stream).lines(), head: String::new(), id: String::new() };
        while let Some(line) = follower.line().await.filter(|line| !line.is_empty()) {
            follower.head += &format!("{line}\n");
        }
        follower
    }

    pub(crate) async fn line(&mut self) -> Option<String> {
        timeout(WAIT_MAX, self.lines.next_line()).await.expect("a line comes").unwrap()
    }

    /// The name and the data of the next event; `end` if none comes any more.
    pub(crate) async fn next(&mut self) -> String {
        let mut event = Vec::new();
        while let Some(line) = self.line().await {
            match line.split_once(": ") {
                Some(("id", id)) => id.clone_into(&mut self.id),
                Some(("event" | "data", text)) => event.push(text.to_owned()),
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
