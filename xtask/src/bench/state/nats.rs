//! Three NATS servers with JetStream: a stream that keeps the last message of each subject on all three, synced before it is
//! acknowledged. Clients speak NATS's own protocol, each to the next server in turn.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use shardloom_harness::until;
use tempfile::TempDir;

use super::closed_loop::{Client, System};
use super::server::{Server, free_address, is_installed, wait_for};
use super::spent::Spent;
use super::{KEYS, Op, VALUE_BYTES};

/// How long an answer may take.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How long the three may take until they keep streams.
const READY_MAX: Duration = Duration::from_secs(60);
/// The stream of values, and the one of counters.
const VALUES: &str = "values";
const COUNTERS: &str = "counters";
/// Adds to a counter.
const INCREMENT: &str = "NATS/1.0\r\nNats-Incr: 1\r\n\r\n";

/// The three processes.
pub(crate) struct Nats {
    clients: Vec<SocketAddr>,
    servers: Vec<Server>,
    _directory: TempDir,
}

impl Nats {
    /// Starts them; none where it is not installed.
    pub(crate) fn start() -> Result<Option<Nats>> {
        if !is_installed("nats-server", "apt-get install nats-server") {
            return Ok(None);
        }
        let directory = TempDir::new()?;
        let addresses = |_| free_address();
        let clients = (0..3).map(addresses).collect::<Result<Vec<_>>>()?;
        let peers = (0..3).map(addresses).collect::<Result<Vec<_>>>()?;
        let routes: Vec<String> = peers.iter().map(|peer| format!("nats-route://{peer}")).collect();
        let mut servers = Vec::new();
        for (number, (client, peer)) in clients.iter().zip(&peers).enumerate() {
            let home = directory.path().join(number.to_string());
            std::fs::create_dir_all(&home)?;
            let settings = json!({
                "server_name": format!("n{number}"),
                "listen": client.to_string(),
                "jetstream": { "store_dir": home.join("data"), "sync_interval": "always" },
                "cluster": { "name": "bench", "listen": peer.to_string(), "routes": routes },
            });
            let file = home.join("settings.json");
            std::fs::write(&file, settings.to_string())?;
            servers.push(Server::start(Command::new("nats-server").arg("--config").arg(file), &home)?);
        }
        clients.iter().try_for_each(|address| wait_for(*address))?;
        let nats = Nats { clients, servers, _directory: directory };
        for (name, counts) in [(VALUES, false), (COUNTERS, true)] {
            let stream = json!({ "name": name, "subjects": [format!("{name}.>")], "num_replicas": 3,
                                 "storage": "file", "max_msgs_per_subject": 1, "allow_msg_counter": counts });
            until("NATS to keep a stream", READY_MAX, || {
                let mut connection = NatsConnection::open(nats.clients[0])?;
                let made = connection.request(&format!("$JS.API.STREAM.CREATE.{name}"), &stream.to_string());
                connection.exchange(&made).map(drop)
            })?;
        }
        Ok(Some(nats))
    }
}

impl System for Nats {
    fn name(&self) -> &'static str {
        "nats"
    }

    fn can(&self, op: Op) -> bool {
        // Its replicas answer reads with what they have, and its leader loses requests to read where many ask.
        matches!(op, Op::Put | Op::Add)
    }

    fn client(&self, op: Op, number: usize) -> Result<Box<dyn Client>> {
        let connection = NatsConnection::open(self.clients[number % self.clients.len()])?;
        let value = "v".repeat(VALUE_BYTES);
        let request = |key: usize| match op {
            Op::Add => {
                let (subject, inbox, bytes) =
                    (format!("{COUNTERS}.c{number}-{key}"), &connection.inbox, INCREMENT.len());
                format!("HPUB {subject} {inbox} {bytes} {bytes}\r\n{INCREMENT}\r\n").into_bytes()
            }
            _ => connection.request(&format!("{VALUES}.c{number}-{key}"), &value),
        };
        let requests: Vec<Vec<u8>> = (0..KEYS).map(request).collect();
        Ok(Box::new(NatsClient { connection, requests }))
    }

    fn spent(&self) -> Result<Spent> {
        Spent::of(self.servers.iter().map(Server::pid))
    }
}

struct NatsClient {
    connection: NatsConnection,
    requests: Vec<Vec<u8>>,
}

impl Client for NatsClient {
    fn call(&mut self, turn: usize) -> Result<()> {
        self.connection.exchange(&self.requests[turn % self.requests.len()]).map(drop)
    }
}

/// A connection that speaks NATS's protocol, as far as it is needed here.
struct NatsConnection {
    stream: BufReader<TcpStream>,
    /// Where answers to it go.
    inbox: String,
}

impl NatsConnection {
    fn open(address: SocketAddr) -> Result<NatsConnection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        let inbox = format!("_INBOX.{}", stream.local_addr()?.port());
        let mut connection = NatsConnection { stream: BufReader::new(stream), inbox };
        let hello = json!({ "verbose": false, "pedantic": false, "headers": true, "no_responders": true });
        let hello = format!("CONNECT {hello}\r\nSUB {} 1\r\n", connection.inbox);
        connection.stream.get_mut().write_all(hello.as_bytes())?;
        Ok(connection)
    }

    fn request(&self, subject: &str, body: &str) -> Vec<u8> {
        format!("PUB {subject} {} {}\r\n{body}\r\n", self.inbox, body.len()).into_bytes()
    }

    /// Sends a request, and returns the answer to it.
    fn exchange(&mut self, request: &[u8]) -> Result<Value> {
        self.stream.get_mut().write_all(request)?;
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line)?;
            let words: Vec<&str> = line.split_ascii_whitespace().collect();
            match words.first().copied() {
                Some("PING") => self.stream.get_mut().write_all(b"PONG\r\n")?,
                Some("MSG") => {
                    let bytes: usize = words.last().context("a message has a length")?.parse()?;
                    let mut body = vec![0; bytes + 2];
                    self.stream.read_exact(&mut body)?;
                    let answer: Value = serde_json::from_slice(&body)?;
                    ensure!(answer["error"].is_null(), "{answer}");
                    return Ok(answer);
                }
                Some("INFO" | "PONG") => {}
                _ => bail!("the server said {line:?}"),
            }
        }
    }
}
