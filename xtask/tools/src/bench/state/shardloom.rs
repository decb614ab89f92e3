//! Three Shardloom nodes. HTTP clients are spread round-robin over the nodes, or call each key's owner once a
//! reply has named it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;

use anyhow::{Context, Result};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;

use super::system::{BenchClient, BenchSystem};
use super::usage::ResourceUsage;
use super::{KEYS, Op, VALUE_BYTES};
use crate::bench::connection::Connection;
use crate::bench::start_cluster;

/// The system's name in the report.
pub(crate) const NAME: &str = "shardloom";
/// The workload whose keys are spread over all shards.
const SPREAD: &str = "kv";
/// The workload whose shard function puts a tenant's keys on one shard.
const TENANT: &str = "kv-one-shard";
/// The counter workload.
const COUNTER: &str = "counter";

/// The response header that holds the owner's address.
const OWNER: &str = "shardloom-node-http";

/// A three-node Shardloom cluster.
pub(crate) struct Shardloom {
    cluster: Cluster,
    /// Whether clients call owners directly.
    direct: bool,
}

impl Shardloom {
    pub(crate) fn start(direct: bool) -> Result<Shardloom> {
        let cluster = start_cluster(1024)?;
        cluster.deploy("kv", SPREAD, &[])?;
        let function = shardloom_harness::artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("kv", TENANT, &["--shard-function", &function])?;
        cluster.deploy("counter", COUNTER, &[])?;
        Ok(Shardloom { cluster, direct })
    }

    fn address(&self, number: usize) -> SocketAddr {
        self.cluster.node(number % self.cluster.size()).addresses.http
    }
}

impl BenchSystem for Shardloom {
    fn name(&self) -> &'static str {
        NAME
    }

    fn supports(&self, _: Op) -> bool {
        true
    }

    fn client(&self, op: Op, number: usize) -> Result<Box<dyn BenchClient>> {
        let mut connection = Connection::open(self.address(number))?;
        let (workload, method, tenant) = match op {
            Op::Put => (SPREAD, "put", format!("c{number}-")),
            Op::Get => (SPREAD, "get", format!("c{number}-")),
            Op::Add => (COUNTER, "add", format!("c{number}-")),
            Op::PutOneShard => (TENANT, "put", format!("all:c{number}-")),
        };
        let value = "v".repeat(VALUE_BYTES);
        let body = |method: &str| match method {
            "put" => value.clone(),
            "add" => "1".to_owned(),
            _ => String::new(),
        };
        let request = |method: &str, key: usize| {
            let (path, body) = (call_path(workload, &format!("{tenant}{key}"), method), body(method));
            format!("POST {path} HTTP/1.1\r\nhost: bench\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                .into_bytes()
        };
        if op == Op::Get {
            (0..KEYS).try_for_each(|key| connection.exchange(&request("put", key)))?;
        }
        let requests: Vec<Vec<u8>> = (0..KEYS).map(|key| request(method, key)).collect();
        if !self.direct {
            return Ok(Box::new(PinnedClient { connection, requests }));
        }
        let mut client = DirectClient { connections: BTreeMap::new(), calls: Vec::new() };
        for request in requests {
            connection.exchange(&request)?;
            let owner: SocketAddr =
                connection.header(OWNER).context("the reply does not name an owner")?.parse()?;
            client.connect(owner)?;
            client.calls.push((owner, request));
        }
        Ok(Box::new(client))
    }

    fn usage(&self) -> Result<ResourceUsage> {
        let mut usage = ResourceUsage::from_pids(self.cluster.running().filter_map(|node| node.pid()))?;
        for node in self.cluster.running() {
            usage.add_metrics(&self.cluster.admin(node.index, "GET", "/metrics").send()?.ensure_ok()?.text());
        }
        Ok(usage)
    }
}

/// A client that always calls the same node.
pub(super) struct PinnedClient {
    pub(super) connection: Connection,
    pub(super) requests: Vec<Vec<u8>>,
}

impl BenchClient for PinnedClient {
    fn call(&mut self, sequence: usize) -> Result<()> {
        self.connection.exchange(&self.requests[sequence % self.requests.len()])
    }
}

/// A client that calls each key's owner.
struct DirectClient {
    connections: BTreeMap<SocketAddr, Connection>,
    calls: Vec<(SocketAddr, Vec<u8>)>,
}

impl DirectClient {
    /// Connects to a node, unless a connection exists.
    fn connect(&mut self, node: SocketAddr) -> Result<()> {
        if let Entry::Vacant(vacant) = self.connections.entry(node) {
            vacant.insert(Connection::open(node)?);
        }
        Ok(())
    }
}

impl BenchClient for DirectClient {
    fn call(&mut self, sequence: usize) -> Result<()> {
        let (owner, request) = &mut self.calls[sequence % KEYS];
        let connection = self.connections.get_mut(owner).context("no connection to an owner")?;
        connection.exchange(request)?;
        let reported_owner = connection.header(OWNER).context("the reply does not name an owner")?.parse()?;
        if reported_owner == *owner {
            return Ok(());
        }
        *owner = reported_owner;
        self.connect(reported_owner)
    }
}
