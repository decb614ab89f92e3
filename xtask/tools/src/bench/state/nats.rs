//! Three NATS servers with JetStream. A stream stores the last message of each subject on all three, and
//! syncs it before acknowledging it. Clients use the NATS protocol and are spread round-robin over the
//! servers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use shardloom_harness::until;
use tempfile::TempDir;

use super::server::{ServerProcess, free_address, is_installed, wait_for};
use super::system::{BenchClient, BenchSystem};
use super::usage::ResourceUsage;
use super::{KEYS, Op, VALUE_BYTES};

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that the servers may take until they can create streams.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The names of the streams for values and for counters.
const VALUES: &str = "values";
const COUNTERS: &str = "counters";
/// The message headers that increment a counter.
const INCREMENT: &str = "NATS/1.0\r\nNats-Incr: 1\r\n\r\n";

/// A three-server NATS cluster.
pub(crate) struct Nats {
    clients: Vec<SocketAddr>,
    servers: Vec<ServerProcess>,
    _directory: TempDir,
}

impl Nats {
    /// Starts the cluster. Returns `None` if NATS is not installed.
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
            let node_directory = directory.path().join(number.to_string());
            std::fs::create_dir_all(&node_directory)?;
            let settings = json!({
                "server_name": format!("n{number}"),
                "listen": client.to_string(),
                "jetstream": { "store_dir": node_directory.join("data"), "sync_interval": "always" },
                "cluster": { "name": "bench", "listen": peer.to_string(), "routes": routes },
            });
            let file = node_directory.join("settings.json");
            std::fs::write(&file, settings.to_string())?;
            servers.push(ServerProcess::start(
                Command::new("nats-server").arg("--config").arg(file),
                &node_directory,
            )?);
        }
        clients.iter().try_for_each(|address| wait_for(*address))?;
        let nats = Nats { clients, servers, _directory: directory };
        for (name, counts) in [(VALUES, false), (COUNTERS, true)] {
            let stream = json!({ "name": name, "subjects": [format!("{name}.>")], "num_replicas": 3,
                                 "storage": "file", "max_msgs_per_subject": 1, "allow_msg_counter": counts });
            until("NATS to create a stream", READY_TIMEOUT, || {
                let mut connection = NatsConnection::open(nats.clients[0])?;
                let create =
                    connection.request(&format!("$JS.API.STREAM.CREATE.{name}"), &stream.to_string());
                connection.exchange(&create).map(drop)
            })?;
        }
        Ok(Some(nats))
    }
}

impl BenchSystem for Nats {
    fn name(&self) -> &'static str {
        "nats"
    }

    fn supports(&self, op: Op) -> bool {
        // Reads are not measured: replicas may return stale data, and the leader drops read requests under
        // load.
        matches!(op, Op::Put | Op::Add)
    }

    fn client(&self, op: Op, number: usize) -> Result<Box<dyn BenchClient>> {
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

    fn usage(&self) -> Result<ResourceUsage> {
        ResourceUsage::from_pids(self.servers.iter().map(ServerProcess::pid))
    }
}

struct NatsClient {
    connection: NatsConnection,
    requests: Vec<Vec<u8>>,
}

impl BenchClient for NatsClient {
    fn call(&mut self, sequence: usize) -> Result<()> {
        self.connection.exchange(&self.requests[sequence % self.requests.len()]).map(drop)
    }
}

/// A connection that implements the required subset of the NATS protocol.
struct NatsConnection {
    stream: BufReader<TcpStream>,
    /// The subject on which this connection receives replies.
    inbox: String,
}

impl NatsConnection {
    fn open(address: SocketAddr) -> Result<NatsConnection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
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

    /// Sends a request and returns the reply.
    fn exchange(&mut self, request: &[u8]) -> Result<Value> {
        self.stream.get_mut().write_all(request)?;
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line)?;
            let words: Vec<&str> = line.split_ascii_whitespace().collect();
            match words.first().copied() {
                Some("PING") => self.stream.get_mut().write_all(b"PONG\r\n")?,
                Some("MSG") => {
                    let bytes: usize = words.last().context("the message has no length")?.parse()?;
                    let mut body = vec![0; bytes + 2];
                    self.stream.read_exact(&mut body)?;
                    let reply: Value = serde_json::from_slice(&body)?;
                    ensure!(reply["error"].is_null(), "{reply}");
                    return Ok(reply);
                }
                Some("INFO" | "PONG") => {}
                _ => bail!("unexpected line from the server: {line:?}"),
            }
        }
    }
}
