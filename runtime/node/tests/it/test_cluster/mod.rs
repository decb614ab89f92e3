//! A real in-process cluster. It stays as the test arranged it, because leases are long and rebalancing is
//! off.

mod link;
mod node;
mod shard;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use shardloom::config::HttpConfig;
use shardloom::config::limits::{Limits, Timings};
use shardloom::view::View;
use shardloom_cluster::shards::state::ServedState;
use shardloom_cluster::{ClusterHandle, StartMode};
use shardloom_control::level::LEVEL;
use shardloom_control::operations::{Propose, RemoveMember, SetSettings};
use shardloom_control::{AuditEntry, Author, ControlCommand, JoinPolicy, Setting};
use shardloom_harness::compile_cache;
use shardloom_node::server::NodeServer;
use shardloom_protocol::digest::Digest;
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::map_codec::encode_changes;

pub(crate) use self::link::Link;
use self::node::TestNode;
pub(crate) use self::shard::TestShard;
use crate::client::{Client, CodeDirectories};
use crate::wait::until;

pub(crate) const ADMIN_TOKEN: &str = "the-admin-token";
pub(crate) const SHARDS: u32 = 32;

/// Returns timings long enough that slow calls or a briefly unreachable node on a busy machine cause no
/// timeout.
pub(crate) fn long_timeouts() -> Timings {
    Timings {
        call_default_ms: 60_000,
        lease_ms: 60_000,
        election_min_ms: 30_000,
        election_max_ms: 40_000,
        ..Timings::default()
    }
}

/// Returns timings for tests that wait for a lease or a term to end.
pub(crate) fn short_timeouts() -> Timings {
    Timings { lease_ms: 4_000, election_min_ms: 2_000, election_max_ms: 3_000, ..long_timeouts() }
}

/// Startup configuration shared by all nodes.
pub(crate) struct ClusterSetup {
    pub(crate) shards: u32,
    pub(crate) limits: Limits,
    pub(crate) timings: Timings,
    pub(crate) http: Option<HttpConfig>,
}

impl Default for ClusterSetup {
    fn default() -> ClusterSetup {
        ClusterSetup { shards: SHARDS, limits: Limits::default(), timings: long_timeouts(), http: None }
    }
}

/// Node 0 is the leader. Shard `s` is owned by node `s % nodes`, and every node has a replica of every shard.
pub(crate) struct TestCluster {
    nodes: Vec<TestNode>,
    /// Per shard, the number of log entries that no call wrote: one barrier per epoch.
    barriers: Vec<AtomicU64>,
    /// Nodes whose servers are not notified of control state changes.
    lagging: Mutex<Vec<usize>>,
    /// Whether uploads use the compile cache.
    shares_code: bool,
}

impl TestCluster {
    pub(crate) async fn start(count: usize) -> TestCluster {
        TestCluster::start_with_setup(count, ClusterSetup::default()).await
    }

    /// Starts nodes that compile every component themselves.
    pub(crate) async fn start_uncached(count: usize) -> TestCluster {
        TestCluster { shares_code: false, ..TestCluster::start(count).await }
    }

    pub(crate) async fn start_with(count: usize, limits: Limits, timings: Timings) -> TestCluster {
        TestCluster::start_with_setup(count, ClusterSetup { limits, timings, ..ClusterSetup::default() })
            .await
    }

    pub(crate) async fn start_with_setup(count: usize, setup: ClusterSetup) -> TestCluster {
        // Set RUST_LOG for more output. The first test to get here installs the subscriber for all tests.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let (shards, admin_token) = (setup.shards, Digest(Sha256::digest(ADMIN_TOKEN).into()));
        let bootstrap = StartMode::Bootstrap {
            shards,
            replicas: 3,
            join_policy: JoinPolicy::Auto,
            admin_token,
            is_disposable: false,
        };
        let nodes = vec![TestNode::start(bootstrap, &setup).await];
        let mut cluster = TestCluster {
            nodes,
            barriers: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            lagging: Mutex::default(),
            shares_code: true,
        };
        cluster.until_settled().await;
        cluster
            .write(ControlCommand::SetSettings(SetSettings { values: vec![(Setting::Levelling, 0)] }))
            .await;
        for _ in 1..count {
            let node = cluster.join(&setup).await;
            cluster.nodes.push(node);
        }
        cluster.arrange().await;
        cluster
    }

    async fn join(&self, setup: &ClusterSetup) -> TestNode {
        let author = Author::Token("world".into());
        let token = self.handle(0).create_token(author, Duration::from_secs(600)).await.unwrap();
        TestNode::start(StartMode::Join { addresses: vec![self.nodes[0].peer.to_string()], token }, setup)
            .await
    }

    /// Assigns each shard to the node that tests expect, and starts counting writes.
    async fn arrange(&self) {
        /// Moves that the leader planned earlier can interfere a few times.
        const ROUNDS_MAX: usize = 10;
        for round in 0.. {
            assert!(round < ROUNDS_MAX, "the leader keeps moving shards");
            self.until_settled().await;
            let map = Arc::clone(&self.view(0).map);
            let owners = map.shards().map(|shard| (shard, shard.index() % self.nodes.len()));
            let misplaced_shards =
                owners.filter(|(shard, owner)| map.owner(*shard) != Some(self.handle(*owner).me()));
            match misplaced_shards.collect::<Vec<_>>()[..] {
                [] => break,
                ref misplaced_shards => self.propose_owners(misplaced_shards).await,
            };
        }
        for (shard, barriers) in (0..).map(ShardId).zip(&self.barriers) {
            barriers.store(self.state(shard).served().last().0, Ordering::SeqCst);
        }
    }

    /// Adds a node, removes it again, and returns its ID.
    pub(crate) async fn former_member(&self) -> NodeId {
        let joined_node = self.join(&ClusterSetup::default()).await;
        let node = joined_node.handle.me();
        self.write(ControlCommand::RemoveMember(RemoveMember { node, force: true })).await;
        self.arrange().await;
        node
    }

    /// Waits until the cluster has no pending work of its own.
    async fn until_settled(&self) {
        let (count, voters) = (self.nodes.len(), if self.nodes.len() < 3 { 1 } else { 3 });
        let is_settled = |node: usize| {
            let view = self.view(node);
            let is_fully_replicated =
                |shard| view.map.replicas(shard).count() == count && self.owner(shard).is_some();
            view.lease_live
                && view.format_level == LEVEL
                && view.live_nodes().count() == count
                && self.handle(node).voters().len() == voters
                && view.unsettled.is_empty()
                && view.map == self.view(0).map
                && view.map.shards().all(is_fully_replicated)
        };
        until("the cluster has settled", || (0..count).all(is_settled)).await;
    }

    pub(crate) fn handle(&self, node: usize) -> &ClusterHandle {
        &self.nodes[node].handle
    }

    /// Returns a node's ID as clients see it.
    pub(crate) fn id(&self, node: usize) -> String {
        self.handle(node).me().to_string()
    }

    pub(crate) fn address(&self, node: usize) -> SocketAddr {
        self.nodes[node].http
    }

    pub(crate) fn client(&self, node: usize) -> Client {
        Client::new(
            format!("http://{}", self.address(node)),
            self.shares_code.then(|| self.code_directories(node)),
        )
    }

    fn code_directories(&self, node: usize) -> CodeDirectories {
        CodeDirectories {
            own: self.nodes[node].components(),
            all: self.nodes.iter().map(TestNode::components).collect(),
        }
    }

    /// Loads SQLite on a node, from the compile cache if possible.
    pub(crate) async fn load_sqlite(&self, node: usize) {
        let CodeDirectories { own, all } = self.code_directories(node);
        compile_cache::with_sqlite(&own, &all, self.server(node).guests.host().sql_engine()).await.unwrap();
    }

    pub(crate) fn server(&self, node: usize) -> Arc<NodeServer> {
        Arc::clone(&self.nodes[node].server)
    }

    /// Returns the directory of a node's components and their compiled code.
    pub(crate) fn components(&self, node: usize) -> PathBuf {
        assert!(!self.shares_code, "use `start_uncached`, so that modified code cannot reach other tests");
        self.nodes[node].components()
    }

    pub(crate) fn view(&self, node: usize) -> Arc<View> {
        self.nodes[node].server.cluster.view()
    }

    pub(crate) fn audit(&self) -> Vec<AuditEntry> {
        self.nodes[0].server.cluster.audit(0, usize::MAX).0
    }

    pub(crate) fn state(&self, shard: ShardId) -> TestShard<'_> {
        TestShard { cluster: self, id: shard }
    }

    fn owner(&self, shard: ShardId) -> Option<(&TestNode, Arc<ServedState>)> {
        self.nodes.iter().find_map(|node| {
            let epoch = node.handle.serving().serving(shard)?;
            Some((node, node.handle.states().open(shard, epoch)?))
        })
    }

    /// Counts the calls on a node's shards that are queued, running or waiting to commit.
    pub(crate) fn in_flight(&self, node: usize) -> u32 {
        let calls_on = |shard| self.handle(node).serving().calls(shard);
        self.view(node).map.shards().map(calls_on).sum()
    }

    /// Appends an entry to the control log, waits until all non-lagging servers have applied it, and returns
    /// its index.
    pub(crate) async fn write(&self, command: ControlCommand) -> u64 {
        let reply = self.handle(0).write(command).await.unwrap();
        reply.outcome.unwrap();
        let has_applied =
            |node| self.view(node).applied >= reply.index || self.lagging.lock().unwrap().contains(&node);
        until("all nodes have applied the entry", || (0..self.nodes.len()).all(has_applied)).await;
        reply.index
    }

    async fn propose_owners(&self, owners: &[(ShardId, usize)]) -> u64 {
        let map = self.handle(0).applied().read().control.as_ref().unwrap().shards.committed().clone();
        let change = |&(shard, owner)| Change {
            shard,
            base: map.epoch(shard),
            owner: self.handle(owner).me(),
            replicas: map.replicas(shard).collect(),
        };
        self.propose(&owners.iter().map(change).collect::<Vec<_>>()).await
    }

    /// Writes a proposal, which the leader executes like one of its own. Returns the epoch.
    async fn propose(&self, changes: &[Change]) -> u64 {
        let changes = encode_changes(changes).unwrap().into();
        self.write(ControlCommand::Propose(Propose { changes, absent: BTreeMap::new() })).await
    }

    /// Hands a shard over immediately, regardless of running calls, and waits until it is served in the new
    /// epoch.
    pub(crate) async fn hand_over(&self, shard: ShardId, to: usize) {
        let epoch = self.propose_owners(&[(shard, to)]).await;
        let is_served = || {
            let handle = self.handle(to);
            let served = handle.serving().serving(shard).filter(|served| served.0 >= epoch);
            served.is_some_and(|served| handle.states().open(shard, served).is_some())
        };
        until("the new owner serves the shard", is_served).await;
        // Writes are counted only on the initial shards.
        if let Some(barriers) = self.barriers.get(shard.index()) {
            barriers.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Sets the replica count to 1, and makes `node` the shard's only replica.
    pub(crate) async fn make_sole_replica(&self, shard: ShardId, node: usize) {
        self.write(ControlCommand::SetSettings(SetSettings { values: vec![(Setting::Replicas, 1)] })).await;
        let (me, map) = (self.handle(node).me(), Arc::clone(&self.view(0).map));
        let replicas = map.replicas(shard).filter(|replica| replica.node == me).collect();
        self.propose(&[Change { shard, base: map.epoch(shard), owner: me, replicas }]).await;
        let is_alone =
            || self.view(0).map.replicas(shard).count() == 1 && self.view(node).unsettled.is_empty();
        until("its owner alone keeps the shard", is_alone).await;
    }

    /// Holds exactly these shards of a node, as before a handover, so that no call starts on them.
    pub(crate) fn hold(&self, node: usize, shards: impl IntoIterator<Item = ShardId>) {
        let held_shards: Vec<ShardId> = shards.into_iter().collect();
        for shard in self.view(node).map.shards() {
            self.handle(node).serving().withhold_shard(shard, held_shards.contains(&shard));
        }
    }

    pub(crate) fn set_lease_live(&self, node: usize, live: bool) {
        self.handle(node).serving().withhold_lease(!live);
    }

    /// Withholds control state changes from the servers of these nodes, until the next call replaces the
    /// list.
    pub(crate) fn set_lagging(&self, lagging_nodes: &[usize]) {
        *self.lagging.lock().unwrap() = lagging_nodes.to_vec();
        for node in 0..self.nodes.len() {
            self.handle(node).serving().withhold_changes(lagging_nodes.contains(&node));
            // Views are built lazily, so build one now.
            self.view(node);
        }
    }

    pub(crate) fn set_link(&self, node: usize, link: Link) {
        *self.nodes[node].linked.link.lock().unwrap() = link;
    }

    pub(crate) fn has_delayed_call(&self, node: usize) -> bool {
        self.nodes[node].linked.delayed.lock().unwrap().is_some()
    }

    /// Delivers the call that the node's link delayed, and waits for the node's reply.
    pub(crate) async fn deliver_delayed(&self, node: usize) {
        let (from, request) = self.nodes[node].linked.delayed.lock().unwrap().take().expect("a call is held");
        self.server(node).handle_peer(from, request).await;
    }

    /// Disconnects a node from the network. Unlike with [`Link::Cut`], the cluster notices.
    pub(crate) fn cut_off(&self, node: usize) {
        self.handle(node).peers().net().partition_all();
    }

    /// Undoes [`TestCluster::cut_off`].
    pub(crate) fn reconnect(&self, node: usize) {
        self.handle(node).peers().net().heal_all();
    }

    /// Blocks a node's cluster thread, as a stalled disk would, until the returned guard is dropped.
    pub(crate) async fn stall(&self, node: usize) -> impl Drop {
        let ((guard, release_rx), (started_tx, started_rx)) =
            (mpsc::sync_channel::<()>(0), tokio::sync::oneshot::channel());
        self.nodes[node].threads.runtime().spawn(async move {
            let _ = started_tx.send(());
            let _ = release_rx.recv();
        });
        started_rx.await.unwrap();
        Box::new(guard)
    }
}
