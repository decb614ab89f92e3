//! Nodes that discover each other, and bootstrap a cluster with a shared secret.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use shardloom_api::nodes::NodeState;
use shardloom_api::status::Status;
use tempfile::TempDir;

use crate::http::HttpClient;
use crate::network::Network;
use crate::process::NodeProcess;
use crate::wait::until;

/// Timeout for the machines to form one cluster.
pub const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);

/// Machines that run the same command line.
pub struct Machines {
    pub nodes: Vec<NodeProcess>,
    pub flags: Vec<String>,
    pub http: HttpClient,
    _network: Network,
    _directory: TempDir,
}

impl Machines {
    pub fn new(count: usize, expect: usize) -> Result<Machines> {
        Machines::in_network(Network::loopback()?, count, expect, |nodes| {
            nodes.iter().map(|node| node.addresses.peer.to_string()).collect::<Vec<_>>().join(",")
        })
    }

    /// Creates machines in `network` that discover each other through the `--find` value that `find` returns.
    pub fn in_network(
        mut network: Network,
        count: usize,
        expect: usize,
        find: impl Fn(&[NodeProcess]) -> String,
    ) -> Result<Machines> {
        let directory = tempfile::tempdir()?;
        let secret = directory.path().join("secret");
        fs::write(&secret, "3b1f7c02d5e94a6688aa0c17f4e2d9b3\n")?;
        let node = |index| {
            let mut node = NodeProcess::new(index, network.addresses(index)?, directory.path());
            node.launcher = network.launcher(index);
            Ok(node)
        };
        let nodes: Vec<NodeProcess> = (0..count).map(node).collect::<Result<_>>()?;
        let flags = format!(
            "--secret-file {} --expect {expect} --find {} --shards 16",
            secret.display(),
            find(&nodes)
        );
        let flags = flags.split(' ').map(str::to_owned).chain(network.flags()).collect();
        Ok(Machines { nodes, flags, http: HttpClient::new(), _network: network, _directory: directory })
    }

    pub fn start(&mut self, index: usize) -> Result<()> {
        self.nodes[index].start(&self.flags)
    }

    pub fn status(&self, index: usize) -> Result<Status> {
        let node = &self.nodes[index];
        let token =
            fs::read_to_string(node.data_directory().join("admin.token")).context("no admin token yet")?;
        let url = format!("http://{}/v1/status", node.addresses.http);
        self.http.request("GET", url).token(token.trim()).send()?.ensure_ok()?.json()
    }

    /// Waits until these machines form one serving cluster, and returns its ID.
    pub fn wait_for_cluster(&mut self, indices: &[usize]) -> Result<String> {
        let result = until("a single cluster to form", BOOTSTRAP_TIMEOUT, || {
            let mut clusters = BTreeSet::new();
            for index in indices {
                self.nodes[*index].check_alive()?;
                let status = self.status(*index)?;
                let live = status.nodes.iter().filter(|node| node.state == NodeState::Live).count();
                ensure!(live == indices.len(), "{live} of {} nodes live", indices.len());
                ensure!(status.shards.all_served(), "{:?}", status.shards);
                clusters.insert(status.cluster_id);
            }
            ensure!(clusters.len() == 1, "{clusters:?}");
            clusters.pop_first().context("no cluster")
        });
        result.map_err(|error| anyhow!("{error:#}\n{}", self.logs()))
    }

    pub fn logs(&self) -> String {
        self.nodes.iter().map(|node| format!("--- node {}\n{}\n", node.index, node.log_tail())).collect()
    }
}
