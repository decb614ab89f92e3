//! A cluster of real node processes.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use shardloom_api::nodes::NodeState;
use shardloom_api::shards::{Shard, ShardState};
use shardloom_api::status::Status;
use tempfile::TempDir;

use crate::http::{HttpClient, Reply, RequestBuilder, call_path, check_voter_count, encode_segment};
use crate::mount::{DiskKind, Mount};
use crate::network::Network;
pub use crate::options::ClusterOptions;
use crate::orphans;
use crate::process::NodeProcess;
use crate::wait::until;

/// The time allowed for a cluster to start serving on a busy machine.
pub const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the shard map must stay unchanged to count as settled. This is longer than the planner's
/// interval.
pub const SETTLED: Duration = Duration::from_millis(1500);
/// The time allowed for a process to exit.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The time allowed for a deploy. Debug builds compile guests slowly.
pub const DEPLOY_TIMEOUT: Duration = Duration::from_secs(180);

/// A running cluster. Dropping it kills its processes and deletes its data.
pub struct Cluster {
    // Fields drop in this order, so the processes exit before their resources are released.
    nodes: Vec<NodeProcess>,
    network: Network,
    disks: DiskKind,
    mounts: Vec<Option<Mount>>,
    flags: Vec<String>,
    /// The binary for newly added nodes. `None` selects the binary under test.
    pub binary: Option<PathBuf>,
    token: String,
    http: HttpClient,
    directory: TempDir,
}

impl Cluster {
    /// Starts `nodes` nodes and waits until all shards are served. On a timeout, the error includes the
    /// nodes' logs.
    pub fn start(nodes: usize) -> Result<Self> {
        Self::start_with(ClusterOptions::new(nodes)?)
    }

    /// Like [`Cluster::start`], but with custom options.
    pub fn start_with(options: ClusterOptions) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix(&orphans::prefix()).tempdir()?;
        let flags = [options.flags, options.network.flags()].concat();
        let mut cluster = Self {
            nodes: Vec::new(),
            network: options.network,
            disks: options.disks,
            mounts: Vec::new(),
            flags,
            binary: options.binary,
            token: String::new(),
            http: HttpClient::new(),
            directory,
        };
        let layout_flags =
            ["--shards", &options.shards.to_string(), "--replicas", &options.replicas.to_string()];
        let first = [
            ["--bootstrap".to_owned()].as_slice(),
            &layout_flags.map(str::to_owned),
            &options.bootstrap_flags,
        ]
        .concat();
        let start_result = cluster.start_nodes(options.nodes, &first, &options.progress);
        match start_result {
            Ok(()) => Ok(cluster),
            Err(error) => bail!("{error:#}\n{}", cluster.logs()),
        }
    }

    fn start_nodes(&mut self, nodes: usize, first_flags: &[String], progress: &dyn Fn(&str)) -> Result<()> {
        progress("the first node makes the cluster");
        let first = self.add(first_flags)?;
        self.token = until("the admin token", READY_TIMEOUT, || {
            self.nodes[first].check_alive()?;
            let text = std::fs::read_to_string(self.nodes[first].data_directory().join("admin.token"))?;
            ensure!(!text.trim().is_empty(), "the token file is empty");
            Ok(text.trim().to_owned())
        })?;
        self.wait_until_served(READY_TIMEOUT)?;
        until("the first node to be ready", READY_TIMEOUT, || {
            self.request(first, "GET", "/readyz").send()?.ensure_ok()
        })?;
        let tokens: Vec<String> = (1..nodes).map(|_| self.create_token()).collect::<Result<_>>()?;
        for token in tokens {
            progress(&format!("node {} of {nodes} joins", self.size() + 1));
            let flags = self.join_flags(&token)?;
            self.add(&flags)?;
        }
        progress("the nodes agree on who owns what");
        self.wait_for_members(nodes, READY_TIMEOUT)?;
        self.wait_until_settled(READY_TIMEOUT)
    }

    /// Waits until all shards are served, enough nodes vote, and the shard map is stable. Guests lose their
    /// in-memory state when a shard moves.
    ///
    /// A restarted node may still own no shards afterwards. It gets none for three seconds after it last
    /// reported that it is compiling, which is longer than [`SETTLED`].
    ///
    /// Fails early if a node exits.
    pub fn wait_until_settled(&mut self, timeout: Duration) -> Result<()> {
        let mut previous_view: Option<(Instant, Vec<Shard>)> = None;
        until("a stable shard map", timeout, || {
            self.nodes.iter_mut().try_for_each(NodeProcess::check_alive)?;
            let views: Vec<Vec<Shard>> =
                self.running().map(|node| self.shards(node.index)).collect::<Result<_>>()?;
            ensure!(views.windows(2).all(|pair| pair[0] == pair[1]), "the nodes' views differ");
            let view = views.into_iter().next().context("no node is running")?;
            ensure!(view.iter().all(|shard| shard.state == ShardState::Served), "not all shards are served");
            let status = self.status(self.first_running()?)?;
            self.check_stops_noticed(&status)?;
            check_voter_count(&status)?;
            match &previous_view {
                Some((stable_since, last_view)) if *last_view == view => {
                    ensure!(
                        stable_since.elapsed() >= SETTLED,
                        "the map has been stable for only {:?}",
                        stable_since.elapsed()
                    );
                    Ok(())
                }
                _ => {
                    previous_view = Some((Instant::now(), view));
                    bail!("the map has changed")
                }
            }
        })
    }

    /// Returns the tail of every node's log.
    pub fn logs(&self) -> String {
        let log = |node: &NodeProcess| {
            let suffix = if node.is_running() { "" } else { ", not running" };
            format!("--- log of node {} ({}{suffix}):\n{}", node.index, node.addresses.http, node.log_tail())
        };
        self.nodes.iter().map(log).collect::<Vec<_>>().join("\n")
    }

    /// Starts a node that joins with a new token, and returns its index without waiting for it.
    pub fn join(&mut self) -> Result<usize> {
        let token = self.create_token()?;
        let flags = self.join_flags(&token)?;
        self.add(&flags)
    }

    /// Returns the flags that make a node join with `token`.
    pub fn join_flags(&self, token: &str) -> Result<Vec<String>> {
        let members: Vec<String> = self.running().map(|node| node.addresses.peer.to_string()).collect();
        ensure!(!members.is_empty(), "no node is running");
        Ok(["--join", &members.join(","), "--token", token].map(str::to_owned).into())
    }

    /// Starts another node with `flags`, and returns its index.
    pub fn add(&mut self, flags: &[String]) -> Result<usize> {
        let index = self.nodes.len();
        let addresses = self.network.addresses(index)?;
        let mut node = NodeProcess::new(index, addresses, self.directory.path());
        node.launcher = self.network.launcher(index);
        node.binary = self.binary.clone();
        self.mounts.push(self.disks.mount(&node.data_directory())?);
        node.start(&[flags, &self.flags].concat())?;
        self.nodes.push(node);
        Ok(index)
    }

    /// Creates a join token.
    pub fn create_token(&self) -> Result<String> {
        until("a join token", READY_TIMEOUT, || {
            let reply = self.admin(self.first_running()?, "POST", "/v1/admin/tokens").send()?.ensure_ok()?;
            let token = reply.json::<Value>()?["token"].as_str().map(str::to_owned);
            token.context("no token in the reply")
        })
    }

    /// Returns a node by its zero-based index.
    pub fn node(&self, index: usize) -> &NodeProcess {
        &self.nodes[index]
    }

    pub fn node_mut(&mut self, index: usize) -> &mut NodeProcess {
        &mut self.nodes[index]
    }

    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Gives a stopped node the addresses that the node with `unused_index` would have.
    pub fn change_addresses(&mut self, index: usize, unused_index: usize) -> Result<()> {
        self.nodes[index].addresses = self.network.addresses(unused_index)?;
        Ok(())
    }

    /// Returns a node's mount, so that the caller can replace it.
    pub(crate) fn mount_mut(&mut self, index: usize) -> &mut Option<Mount> {
        &mut self.mounts[index]
    }

    /// Returns the number of nodes ever added, including stopped ones.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn token(&self) -> &str {
        &self.token
    }

    pub fn running(&self) -> impl Iterator<Item = &NodeProcess> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, index: usize) -> Result<()> {
        self.nodes[index].kill()
    }

    /// Kills a node once it owns a shard, and waits until the other nodes have taken over.
    pub fn fail_over(&mut self, index: usize, timeout: Duration) -> Result<()> {
        let id = self.id_of(index)?;
        until("the victim to own a shard", timeout, || {
            let shards = self.shards(index)?;
            ensure!(shards.iter().any(|shard| shard.owner.as_ref() == Some(&id)), "node {index} owns none");
            Ok(())
        })?;
        self.kill(index)?;
        self.wait_until_served(timeout)
    }

    /// Pauses a node with SIGSTOP, and waits until all its threads have stopped.
    pub fn pause(&self, index: usize) -> Result<()> {
        self.nodes[index].pause()
    }

    /// Resumes a paused node with SIGCONT.
    pub fn resume(&self, index: usize) -> Result<()> {
        self.nodes[index].resume()
    }

    /// Shuts a node down gracefully, which hands over its shards. Fails unless it exits successfully.
    pub fn terminate(&mut self, index: usize) -> Result<()> {
        let status = self.nodes[index].terminate(EXIT_TIMEOUT)?;
        ensure!(status.success(), "node {index} exited with {status}\n{}", self.nodes[index].log_tail());
        Ok(())
    }

    /// Restarts a node from its data directory, without join flags.
    pub fn restart(&mut self, index: usize) -> Result<()> {
        self.restart_with(index, &[])
    }

    /// Restarts a node with additional flags.
    pub fn restart_with(&mut self, index: usize, flags: &[String]) -> Result<()> {
        self.nodes[index].start(&[flags, &self.flags].concat())
    }

    /// Returns the cluster status that a node reports.
    pub fn status(&self, index: usize) -> Result<Status> {
        self.admin(index, "GET", "/v1/status").send()?.ensure_ok()?.json()
    }

    /// Returns the shards that a node reports.
    pub fn shards(&self, index: usize) -> Result<Vec<Shard>> {
        self.admin(index, "GET", "/v1/shards").send()?.ensure_ok()?.json()
    }

    /// Returns the index of the first running node.
    pub fn first_running(&self) -> Result<usize> {
        self.running().map(|node| node.index).next().context("no node is running")
    }

    /// Returns the index of the member with this ID.
    pub fn index_of(&self, id: &str) -> Result<usize> {
        let status = self.status(self.first_running()?)?;
        let state = status.nodes.iter().find(|node| node.id == id);
        let http = &state.with_context(|| format!("no member {id}"))?.http;
        let index = self.nodes.iter().position(|node| node.addresses.http.to_string() == *http);
        index.with_context(|| format!("no node at {http}"))
    }

    /// Returns the index of the node that executed a call.
    pub fn owner_of(&self, reply: &Reply) -> Result<usize> {
        self.index_of(&reply.owner_and_epoch().context("the reply names no owner")?.node)
    }

    /// Returns a node's ID. Fails if the node is not a member.
    pub fn id_of(&self, index: usize) -> Result<String> {
        let http = self.nodes[index].addresses.http.to_string();
        let status = self.status(self.first_running()?)?;
        let state = status.nodes.into_iter().find(|node| node.http == http);
        Ok(state.with_context(|| format!("no member at {http}"))?.id)
    }

    /// Waits for a leader and returns its index.
    pub fn leader(&self) -> Result<usize> {
        until("a leader", READY_TIMEOUT, || {
            let id = self.status(self.first_running()?)?.leader.context("there is no leader")?;
            self.index_of(&id)
        })
    }

    /// Waits until every running node reports that all shards are served, and that all stopped members are
    /// unreachable. Fails early if a node exits.
    pub fn wait_until_served(&mut self, timeout: Duration) -> Result<()> {
        until("all shards to be served", timeout, || {
            self.nodes.iter_mut().try_for_each(NodeProcess::check_alive)?;
            for node in self.running() {
                let status = self.status(node.index)?;
                self.check_stops_noticed(&status)
                    .with_context(|| format!("the status of node {}", node.index))?;
                let totals = status.shards;
                ensure!(totals.all_served(), "node {} reports {totals:?}", node.index);
            }
            Ok(())
        })
    }

    /// Checks that `status` reflects every stopped member. A cluster can look healthy until that member's
    /// lease expires.
    fn check_stops_noticed(&self, status: &Status) -> Result<()> {
        for member in &status.nodes {
            // A later node may have taken over the address.
            let process = self.nodes.iter().rfind(|node| node.addresses.http.to_string() == member.http);
            if process.is_some_and(|process| !process.is_started()) {
                let is_down =
                    matches!(member.state, NodeState::Silent | NodeState::Pending | NodeState::Removed);
                ensure!(is_down && member.shards_owned == 0, "a stopped node is reported as {member:?}");
            }
        }
        Ok(())
    }

    /// Waits until every running node reports `count` live members. Fails early if a node exits.
    pub fn wait_for_members(&mut self, count: usize, timeout: Duration) -> Result<()> {
        until("all members to be live", timeout, || {
            self.nodes.iter_mut().try_for_each(NodeProcess::check_alive)?;
            for node in self.running() {
                let nodes = self.status(node.index)?.nodes;
                let live = nodes.iter().filter(|node| node.state == NodeState::Live).count();
                ensure!(live == count, "node {} reports {live} live nodes: {nodes:?}", node.index);
            }
            Ok(())
        })
    }

    /// Waits until every running node uses the newest format level that it reads.
    pub fn wait_for_format_level(&self) -> Result<()> {
        until("the newest format level", READY_TIMEOUT, || {
            self.running().try_for_each(|node| {
                let formats = self.status(node.index)?.formats.context("no format level is reported")?;
                ensure!(formats.level == formats.readable, "{formats:?}");
                Ok(())
            })
        })
    }

    /// Polls `condition` until it succeeds or the timeout expires.
    pub fn wait<T>(
        &self,
        description: &str,
        timeout: Duration,
        mut condition: impl FnMut(&Self) -> Result<T>,
    ) -> Result<T> {
        until(description, timeout, || condition(self))
    }

    /// Builds a request to a node.
    pub fn request(&self, index: usize, method: &'static str, path: &str) -> RequestBuilder<'_> {
        self.http.request(method, self.url(index, path))
    }

    /// Builds a request to a node with the admin token.
    pub fn admin(&self, index: usize, method: &'static str, path: &str) -> RequestBuilder<'_> {
        self.request(index, method, path).token(&self.token)
    }

    pub fn url(&self, index: usize, path: &str) -> String {
        format!("http://{}{path}", self.nodes[index].addresses.http)
    }

    /// Returns the base URL of every node, including stopped ones.
    pub fn urls(&self) -> Vec<String> {
        (0..self.size()).map(|index| self.url(index, "")).collect()
    }

    /// Calls a workload through a node. A reply with an error status is returned as `Ok`.
    pub fn call(&self, index: usize, workload: &str, key: &str, method: &str, body: &[u8]) -> Result<Reply> {
        self.request(index, "POST", &call_path(workload, key, method)).body(body).send()
    }

    pub fn data_directories(&self) -> Vec<PathBuf> {
        self.nodes.iter().map(NodeProcess::data_directory).collect()
    }

    /// Puts a workload's manifest through the HTTP API, bypassing the CLI.
    pub fn put_workload(&self, index: usize, name: &str, digest: &str) -> Result<Reply> {
        let path = format!("/v1/workloads/{}", encode_segment(name));
        self.admin(index, "PUT", &path).json(&json!({ "component": digest })).timeout(DEPLOY_TIMEOUT).send()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::env::var_os("SHARDLOOM_KEEP").is_some() {
            self.directory.disable_cleanup(true);
            eprintln!("kept: {}", self.directory.path().display());
        }
    }
}

/// Runs a test on a new cluster. On failure, the error is printed both before and after the nodes' logs,
/// because long output is truncated in the middle.
///
/// # Panics
/// If the cluster does not start, or the test fails.
pub fn with_cluster(options: Result<ClusterOptions>, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    let mut cluster = match options.and_then(Cluster::start_with) {
        Ok(cluster) => cluster,
        Err(error) => panic!("the cluster did not start: {error:#}"),
    };
    if let Err(error) = test(&mut cluster) {
        eprintln!("{error:#}\n{}", cluster.logs());
        panic!("{error:#}");
    }
}
