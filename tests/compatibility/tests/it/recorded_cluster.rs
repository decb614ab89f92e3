//! Nodes of this build that run on the data of a released cluster.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_compatibility::{COMPILE_FLAGS, components_in, unpack};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::network::Network;
use shardloom_harness::process::NodeProcess;
use shardloom_harness::wrong_clock::WrongClock;
use shardloom_harness::{HttpClient, compile_cache, until};

/// The time allowed for the nodes to become ready, which may include compiling Python.
const START_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct RecordedCluster {
    pub(crate) nodes: Vec<NodeProcess>,
    pub(crate) token: String,
    pub(crate) http: HttpClient,
    directory: tempfile::TempDir,
    _network: Network,
}

impl RecordedCluster {
    /// Unpacks the data directories. All nodes get new addresses, as if they had moved to other machines.
    pub(crate) fn unpack(recording: &Path) -> Result<RecordedCluster> {
        let directory = tempfile::tempdir_in(std::env::temp_dir().canonicalize()?)?;
        unpack(&recording.join("nodes.tar.gz"), directory.path())?;
        let mut network = Network::loopback()?;
        let count = fs::read_dir(directory.path())?.count();
        let mut nodes = Vec::new();
        for index in 0..count {
            nodes.push(NodeProcess::new(index, network.addresses(index)?, directory.path()));
        }
        let token = fs::read_to_string(nodes[0].data_directory().join("admin.token"))?.trim().to_owned();
        Ok(RecordedCluster { nodes, token, http: HttpClient::new(), directory, _network: network })
    }

    /// Unpacks the data directories, and starts a node on each.
    pub(crate) fn open(recording: &Path) -> Result<RecordedCluster> {
        RecordedCluster::unpack(recording)?.start_with_cached_code()
    }

    /// Like [`Self::open`], with the nodes' wall clocks set back by `seconds`.
    pub(crate) fn open_in_the_past(recording: &Path, seconds: i64) -> Result<RecordedCluster> {
        let mut cluster = RecordedCluster::unpack(recording)?;
        for node in &mut cluster.nodes {
            let clock = WrongClock::for_node(node);
            node.environment.extend(clock.environment(cluster.directory.path())?);
            clock.set_offset(-seconds)?;
        }
        cluster.start_with_cached_code()
    }

    fn start_with_cached_code(mut self) -> Result<RecordedCluster> {
        let directories: Vec<_> = self.nodes.iter().map(NodeProcess::data_directory).collect();
        for component in components_in(&directories[0])? {
            compile_cache::link_cached(&component.to_string_lossy(), &directories, || {});
        }
        self.start_all()?;
        Ok(self)
    }

    pub(crate) fn start(&mut self, node: usize) -> Result<()> {
        let peers: Vec<String> = self.nodes.iter().map(|node| node.addresses.peer.to_string()).collect();
        self.nodes[node]
            .start(&[["--join".to_owned(), peers.join(",")], COMPILE_FLAGS.map(str::to_owned)].concat())
    }

    pub(crate) fn start_all(&mut self) -> Result<()> {
        (0..self.nodes.len()).try_for_each(|node| self.start(node))
    }

    pub(crate) fn logs(&self) -> String {
        let logs = self.nodes.iter().map(|node| format!("--- node {}:\n{}", node.index, node.log_tail()));
        logs.collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn url(&self, node: usize) -> String {
        format!("http://{}", self.nodes[node].addresses.http)
    }

    pub(crate) fn command_line(&self) -> CommandLine {
        let directory = self.directory.path().to_owned();
        CommandLine { servers: vec![self.url(0)], token: self.token.clone(), directory }
    }

    pub(crate) fn wait(&mut self) -> Result<()> {
        until("all shards and workloads to be served", START_TIMEOUT, || {
            self.nodes.iter_mut().try_for_each(NodeProcess::check_alive)?;
            for node in 0..self.nodes.len() {
                let request =
                    self.http.request("GET", format!("{}/v1/status", self.url(node))).token(&self.token);
                let status: Value = request.send()?.ensure_ok()?.json()?;
                ensure!(status["shards"]["served"] == status["shards"]["total"], "{}", status["shards"]);
                let ready = self.http.request("GET", format!("{}/readyz", self.url(node))).send()?;
                ensure!(ready.status == 200, "node {node} is not ready: {}", ready.text());
            }
            Ok(())
        })
    }
}
