//! Three Restate servers and a Node.js process with a virtual object. Each call, including a read, is synced
//! to the log on two of the three servers before it runs and again before the reply. HTTP clients are spread
//! round-robin over the servers.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use shardloom_harness::until;
use tempfile::TempDir;

use super::server::{ServerProcess, free_address, is_installed, wait_for};
use super::shardloom::PinnedClient;
use super::system::{BenchClient, BenchSystem};
use super::usage::ResourceUsage;
use super::{KEYS, Op, VALUE_BYTES};
use crate::bench::connection::Connection;

const INSTALL: &str = "npm install --global @restatedev/restate-server-linux-x64 @restatedev/restate-sdk";
/// The source of the virtual object.
const SERVICE: &str = include_str!("restate.cjs");
/// The time that the servers may take until they run calls.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Enough keys to reach each of Restate's 24 partitions.
const PROBES: usize = 200;

/// Three Restate servers and the service process.
pub(crate) struct Restate {
    clients: Vec<SocketAddr>,
    servers: Vec<ServerProcess>,
    _directory: TempDir,
}

/// The listen addresses of one server.
struct RestateAddresses {
    peers: SocketAddr,
    admin: SocketAddr,
    clients: SocketAddr,
}

impl Restate {
    /// Starts all processes. Returns `None` if Restate is not installed.
    pub(crate) fn start() -> Result<Option<Restate>> {
        let root = Command::new("npm").args(["root", "--global"]).output().map(|output| output.stdout);
        let root = String::from_utf8(root.unwrap_or_default())?;
        // The `restate-server` package would start the server as a child process, whose CPU time is not
        // counted and which outlives its parent.
        let program = format!("{}/@restatedev/restate-server-linux-x64/bin/restate-server", root.trim());
        if !is_installed(&program, INSTALL) {
            return Ok(None);
        }
        let directory = TempDir::new()?;
        let addresses = |_| {
            Ok(RestateAddresses { peers: free_address()?, admin: free_address()?, clients: free_address()? })
        };
        let nodes = (0..3).map(addresses).collect::<Result<Vec<_>>>()?;
        let start =
            |number: usize| start(&program, &directory.path().join(number.to_string()), number, &nodes);
        let mut servers = (0..nodes.len()).map(start).collect::<Result<Vec<_>>>()?;

        let (service, file) = (free_address()?, directory.path().join("service.cjs"));
        fs::write(&file, SERVICE)?;
        let mut node = Command::new("node");
        node.arg(file).arg(service.port().to_string());
        node.env("NODE_PATH", root.trim()).env("RESTATE_LOGGING", "ERROR");
        servers.push(ServerProcess::start(&mut node, directory.path())?);
        wait_for(service)?;

        // A repeated registration returns 200 instead of 201.
        let deployment = post("/deployments", &json!({ "uri": format!("http://{service}") }).to_string());
        until("Restate to register the object", READY_TIMEOUT, || {
            Connection::open(nodes[0].admin)?.exchange(&deployment)
        })?;
        until("Restate to run calls", READY_TIMEOUT, || {
            nodes.iter().try_for_each(|node| {
                let mut connection = Connection::open(node.clients)?;
                (0..PROBES).try_for_each(|key| connection.exchange(&post(&format!("/bench/p{key}/add"), "1")))
            })
        })?;
        Ok(Some(Restate {
            clients: nodes.iter().map(|node| node.clients).collect(),
            servers,
            _directory: directory,
        }))
    }
}

fn start(
    program: &str,
    node_directory: &Path,
    number: usize,
    nodes: &[RestateAddresses],
) -> Result<ServerProcess> {
    let RestateAddresses { peers, admin, clients } = &nodes[number];
    let peer_urls: Vec<String> = nodes.iter().map(|node| format!("http://{}", node.peers)).collect();
    let settings = format!(
        r#"
        node-name = "n{number}"
        base-dir = {node_directory:?}
        listen-mode = "tcp"
        bind-address = "{peers}"
        advertised-address = "http://{peers}"
        auto-provision = {is_first}
        default-replication = 2
        # The others keep nothing of a call that is over, either.
        default-journal-retention = "0s"
        disable-telemetry = true
        metadata-client.addresses = {peer_urls:?}
        admin.bind-address = "{admin}"
        ingress.bind-address = "{clients}"
        "#,
        is_first = number == 0,
    );
    let file = node_directory.join("restate.toml");
    fs::create_dir_all(node_directory)?;
    fs::write(&file, settings)?;
    ServerProcess::start(Command::new(program).arg("--config-file").arg(file), node_directory)
}

fn post(path: &str, body: &str) -> Vec<u8> {
    let kind = if body.is_empty() { "" } else { "content-type: application/json\r\n" };
    format!("POST {path} HTTP/1.1\r\nhost: bench\r\n{kind}content-length: {}\r\n\r\n{body}", body.len())
        .into_bytes()
}

impl BenchSystem for Restate {
    fn name(&self) -> &'static str {
        "restate"
    }

    fn supports(&self, op: Op) -> bool {
        op != Op::PutOneShard
    }

    fn client(&self, op: Op, number: usize) -> Result<Box<dyn BenchClient>> {
        let mut connection = Connection::open(self.clients[number % self.clients.len()])?;
        let value = json!("v".repeat(VALUE_BYTES)).to_string();
        let request = |op: Op, key: usize| {
            let body = match op {
                Op::Get => "",
                Op::Add => "1",
                _ => &value,
            };
            post(&format!("/bench/c{number}-{key}/{}", op.name()), body)
        };
        if op == Op::Get {
            (0..KEYS).try_for_each(|key| connection.exchange(&request(Op::Put, key)))?;
        }
        Ok(Box::new(PinnedClient { connection, requests: (0..KEYS).map(|key| request(op, key)).collect() }))
    }

    fn usage(&self) -> Result<ResourceUsage> {
        ResourceUsage::from_pids(self.servers.iter().map(ServerProcess::pid))
    }
}
