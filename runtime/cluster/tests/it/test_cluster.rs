//! A test cluster of real nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_cluster::gossip::GossipTiming;
use shardloom_cluster::nodes::join::JoinBackoff;
use shardloom_cluster::raft::RaftTiming;
use shardloom_cluster::shards::state::{PriorOutcome, ServedState, StateOptions};
use shardloom_cluster::{Cluster, ClusterHandle, ClusterOptions, ControlLimits, StartMode};
use shardloom_control::operations::SetSettings;
use shardloom_control::{Addresses, Author, ControlCommand, JoinPolicy, Setting};
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::{NodeId, Position, ShardId, Term};
use shardloom_sharding::protocol::leader::SizeReports;
use shardloom_sharding::protocol::timing::Timing;
use shardloom_store::{SpaceWatermarks, WalOptions};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::ports::next_address;

/// The timeout for any wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// The lifetime of a join token.
const TOKEN_LIFE: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(10);

/// The workload name that the tests use.
pub(crate) const WORKLOAD: &str = "kv";

/// Waits for a condition.
pub(crate) async fn until(description: &str, condition: impl Fn() -> bool) {
    until_some(description, || condition().then_some(())).await;
}

/// Polls until `poll` returns a value.
pub(crate) async fn until_some<T>(description: &str, poll: impl Fn() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(Instant::now() < deadline, "in vain: {description}");
        tokio::time::sleep(POLL).await;
    }
}

struct RunningNode {
    runtime: Runtime,
    cluster: Cluster,
}

/// The data directory and addresses of a node, which may or may not be running.
struct NodeSlot {
    data: TempDir,
    peer: SocketAddr,
    gossip: SocketAddr,
    running: Option<RunningNode>,
    /// The node's ID, from when it stops until it restarts.
    stopped_id: Option<NodeId>,
}

/// Handles to the running nodes, for calling them while other nodes start and stop.
#[derive(Clone, Default)]
pub(crate) struct ClusterAccess {
    handles: Arc<Mutex<BTreeMap<usize, ClusterHandle>>>,
}

impl ClusterAccess {
    fn handles(&self) -> MutexGuard<'_, BTreeMap<usize, ClusterHandle>> {
        self.handles.lock().unwrap()
    }

    /// Returns the node that serves a shard, and the shard's state on that node.
    pub(crate) fn served(&self, shard: ShardId) -> Option<(usize, Arc<ServedState>)> {
        self.handles().iter().find_map(|(node, handle)| {
            let epoch = handle.serving().serving(shard).filter(|_| handle.serving().lease_live())?;
            Some((*node, handle.states().open(shard, epoch)?))
        })
    }

    /// Waits until a shard is served.
    pub(crate) async fn owner(&self, shard: ShardId) -> (usize, Arc<ServedState>) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(found) = self.served(shard) {
                return found;
            }
            assert!(Instant::now() < deadline, "in vain: shard {shard} is served");
            tokio::time::sleep(POLL).await;
        }
    }

    /// Writes on a shard's owner, and waits for the commit. Retries if the owner changes.
    pub(crate) async fn write(
        &self,
        shard: ShardId,
        request: u128,
        changes: &[(&str, Option<&str>)],
    ) -> Position {
        let batch = batch(request, changes);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            assert!(Instant::now() < deadline, "in vain: a write");
            let (_, state) = self.owner(shard).await;
            let Ok(position) = state.write(&batch).await else { continue };
            let mut committed = state.committed();
            let wait_result =
                tokio::time::timeout(TIMEOUT, committed.wait_for(|wait_result| *wait_result >= position))
                    .await;
            if wait_result.unwrap().is_ok() {
                return position;
            }
        }
    }
}

/// Returns the number of voters, or 0 during a membership change, because the old voters are needed until it
/// completes.
pub(crate) fn settled_voters(handle: &ClusterHandle) -> usize {
    let applied = handle.applied().read();
    let membership = applied.membership.membership();
    if membership.get_joint_config().len() == 1 { membership.voter_ids().count() } else { 0 }
}

/// A cluster of real nodes, each on its own runtime.
pub(crate) struct TestCluster {
    access: ClusterAccess,
    shards: u32,
    timing: Timing,
    state: StateOptions,
    /// Applies to nodes that start from now on.
    pub(crate) raft: RaftTiming,
    /// Applies to nodes that start from now on.
    pub(crate) limits: ControlLimits,
    slots: Vec<NodeSlot>,
}

impl NodeSlot {
    fn new() -> NodeSlot {
        NodeSlot {
            data: TempDir::new().unwrap(),
            peer: next_address(),
            gossip: next_address(),
            running: None,
            stopped_id: None,
        }
    }
}

impl TestCluster {
    /// Starts `nodes` nodes, and waits until every shard is served.
    pub(crate) async fn start(nodes: usize, shards: u32) -> TestCluster {
        TestCluster::start_with(nodes, shards, Timing::DEFAULT, StateOptions::default()).await
    }

    /// Like `start`, with custom timing and limits.
    pub(crate) async fn start_with(
        nodes: usize,
        shards: u32,
        timing: Timing,
        state: StateOptions,
    ) -> TestCluster {
        // Set RUST_LOG for more output. The first test to get here installs the subscriber for all.
        let log =
            tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env());
        let _ = log.with_test_writer().try_init();
        let slots = (0..nodes).map(|_| NodeSlot::new()).collect();
        let (raft, limits) = (RaftTiming::default(), ControlLimits::default());
        let mut cluster =
            TestCluster { access: ClusterAccess::default(), shards, timing, state, raft, limits, slots };
        let mode = StartMode::Bootstrap {
            shards,
            replicas: 3,
            join_policy: JoinPolicy::Auto,
            admin_token: Digest([0; 32]),
            is_disposable: false,
        };
        cluster.run(0, mode).await;
        for node in 1..nodes {
            cluster.join(node).await;
        }
        cluster.wait_until_replicated().await;
        cluster
    }

    async fn join(&mut self, node: usize) {
        let founder = self.handle(0);
        // A node that is not yet following the log closely treats a token as expired when it applies it.
        until("the founder has a lease", || founder.serving().lease_live()).await;
        let runtime = &self.slots[0].running.as_ref().unwrap().runtime;
        let token = runtime
            .spawn(
                async move { founder.create_token(Author::Token("test".into()), TOKEN_LIFE).await.unwrap() },
            )
            .await
            .unwrap();
        let addresses = vec![self.slots[0].peer.to_string()];
        self.run(node, StartMode::Join { addresses, token }).await;
    }

    /// Changes a cluster setting.
    pub(crate) async fn set(&self, setting: Setting, value: u64) {
        let handle = self.handle(0);
        let runtime = &self.slots[0].running.as_ref().unwrap().runtime;
        let command = ControlCommand::SetSettings(SetSettings { values: vec![(setting, value)] });
        let written = runtime.spawn(async move { handle.write(command).await }).await.unwrap().unwrap();
        assert!(written.outcome.is_ok());
    }

    pub(crate) async fn add_node(&mut self) {
        self.slots.push(NodeSlot::new());
        self.join(self.slots.len() - 1).await;
    }

    async fn run(&mut self, node: usize, mode: StartMode) {
        let slot = &mut self.slots[node];
        let options = ClusterOptions {
            data: slot.data.path().to_path_buf(),
            listen_peer: slot.peer,
            listen_gossip: slot.gossip,
            addresses: Addresses {
                http: "127.0.0.1:1".into(),
                peer: slot.peer.to_string(),
                gossip: slot.gossip.to_string(),
            },
            zone: String::new(),
            capacity: 1,
            labels: BTreeMap::new(),
            seed_peers: Vec::new(),
            discovery: None,
            start_mode: mode,
            join_backoff: JoinBackoff::default(),
            bootstrap_listen_time: Duration::ZERO,
            timing: self.timing,
            raft: self.raft.clone(),
            limits: self.limits,
            size_reports: SizeReports::Optional,
            peer_idle: shardloom_transport::PeerOptions::default().idle_max,
            gossip: GossipTiming::default(),
            wal: WalOptions::default(),
            space: SpaceWatermarks { low_bytes: 0, high_bytes: 0 },
        };
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.unwrap();
        let started = runtime.spawn(shardloom_cluster::start_with(options, self.state)).await.unwrap();
        let cluster = started.unwrap();
        self.access.handles().insert(node, cluster.handle());
        slot.stopped_id = None;
        slot.running = Some(RunningNode { runtime, cluster });
    }

    pub(crate) async fn restart(&mut self, node: usize) {
        self.run(node, StartMode::Restart).await;
    }

    /// Restarts all stopped nodes. None of them waits for another.
    pub(crate) async fn restart_all(&mut self) {
        for node in 0..self.slots.len() {
            if self.slots[node].running.is_none() {
                self.restart(node).await;
            }
        }
    }

    /// Stops a node abruptly, as in a crash.
    pub(crate) async fn kill(&mut self, node: usize) {
        self.slots[node].stopped_id = Some(self.handle(node).me());
        self.access.handles().remove(&node);
        let RunningNode { runtime, cluster } = self.slots[node].running.take().unwrap();
        runtime.spawn(async move { drop(cluster) }).await.unwrap();
        tokio::task::spawn_blocking(move || runtime.shutdown_timeout(TIMEOUT)).await.unwrap();
    }

    /// Stops a node cleanly.
    pub(crate) async fn close(&mut self, node: usize) {
        self.slots[node].stopped_id = Some(self.handle(node).me());
        self.access.handles().remove(&node);
        let RunningNode { runtime, cluster } = self.slots[node].running.take().unwrap();
        runtime.spawn(cluster.close()).await.unwrap();
        tokio::task::spawn_blocking(move || runtime.shutdown_timeout(TIMEOUT)).await.unwrap();
    }

    /// Returns the number of shards that have a replica on a node, according to the committed map.
    pub(crate) fn replicas_on(&self, node: usize) -> usize {
        let handle = self.handle(node);
        let applied = handle.applied().read();
        let Some(state) = &applied.control else { return 0 };
        let map = state.shards.committed();
        let has_replica =
            |shard: &u32| map.replicas(ShardId(*shard)).any(|replica| replica.node == handle.me());
        (0..self.shards).filter(has_replica).count()
    }

    /// Returns handles to the running nodes.
    pub(crate) fn access(&self) -> ClusterAccess {
        self.access.clone()
    }

    /// Returns a node's data directory.
    pub(crate) fn data(&self, node: usize) -> PathBuf {
        self.slots[node].data.path().to_path_buf()
    }

    pub(crate) fn handle(&self, node: usize) -> ClusterHandle {
        self.slots[node].running.as_ref().unwrap().cluster.handle()
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.slots.len()).filter(|node| self.slots[*node].running.is_some())
    }

    /// Returns the leader and its term, if all running nodes agree on it and it is running.
    pub(crate) fn leader(&self) -> Option<(usize, Term)> {
        let mut known_leaders = self.running().map(|node| self.handle(node).status().read().leader);
        let first = known_leaders.next()??;
        let is_unanimous = known_leaders.all(|leader| leader == Some(first));
        let leader = self.running().find(|node| self.handle(*node).me() == first.0)?;
        is_unanimous.then_some((leader, first.1))
    }

    /// Returns the newest term that a node knows of.
    pub(crate) fn term(&self, node: usize) -> Term {
        self.handle(node).status().read().term
    }

    /// Returns the node that serves a shard, and the shard's state on that node.
    pub(crate) fn served(&self, shard: ShardId) -> Option<(usize, Arc<ServedState>)> {
        self.access.served(shard)
    }

    /// Waits until a shard is served.
    pub(crate) async fn owner(&self, shard: ShardId) -> (usize, Arc<ServedState>) {
        self.access.owner(shard).await
    }

    /// Waits until every running node considers all stopped members unreachable, and all shards are served.
    pub(crate) async fn wait_until_served(&self) {
        let has_noticed = |node| {
            let unreachable = self.handle(node).status().read().unreachable;
            self.slots.iter().filter_map(|slot| slot.stopped_id).all(|id| unreachable.contains(&id))
        };
        until("the stopped nodes are unreachable", || self.running().all(has_noticed)).await;
        until("all shards are served", || {
            (0..self.shards).all(|shard| self.served(ShardId(shard)).is_some())
        })
        .await;
    }

    /// Waits until every shard is served and has one replica per node, up to three, all on the members'
    /// current disks.
    pub(crate) async fn wait_until_replicated(&self) {
        let replicas = self.slots.len().min(3);
        until("all shards have their replicas", || {
            let Some(first) = self.running().next() else { return false };
            let handle = self.handle(first);
            let voters = settled_voters(&handle) >= if self.slots.len() < 3 { 1 } else { 3 };
            let applied = handle.applied().read();
            let Some(state) = &applied.control else { return false };
            let is_current = |replica: &shardloom_sharding::ids::Replica| {
                state.members.get(&replica.node).is_some_and(|member| member.disk == replica.disk)
            };
            let map = state.shards.committed();
            let is_replicated = (0..self.shards)
                .all(|shard| map.replicas(ShardId(shard)).filter(is_current).count() == replicas);
            is_replicated && voters && state.shards.pending_proposals().len() == 0
        })
        .await;
        self.wait_until_served().await;
    }

    /// See [`ClusterAccess::write`].
    pub(crate) async fn write(
        &self,
        shard: ShardId,
        request: u128,
        changes: &[(&str, Option<&str>)],
    ) -> Position {
        self.access.write(shard, request, changes).await
    }

    /// Makes all other nodes give up their shards, and waits until `node` owns and serves every shard.
    pub(crate) async fn move_all_shards_to(&self, node: usize) {
        for other in self.running().filter(|other| *other != node) {
            self.leave(other).await;
        }
        until("one node serves all shards", || {
            (0..self.shards).all(|shard| self.served(ShardId(shard)).is_some_and(|(owner, _)| owner == node))
        })
        .await;
    }

    /// Reads a key on a shard's owner.
    pub(crate) async fn read(&self, shard: ShardId, key: &str) -> Option<Bytes> {
        let (_, state) = self.owner(shard).await;
        state.get(WORKLOAD, key.as_bytes()).unwrap()
    }

    /// Makes a node give up all shards that it owns. It keeps running as a replica.
    pub(crate) async fn leave(&self, node: usize) {
        self.slots[node].running.as_ref().unwrap().cluster.leave(TIMEOUT).await;
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.access.handles().clear();
        for RunningNode { runtime, cluster } in self.slots.iter_mut().filter_map(|slot| slot.running.take()) {
            let _inside = runtime.enter();
            drop(cluster);
            drop(_inside);
            runtime.shutdown_background();
        }
    }
}

/// Returns the write position and the reply of an executed call.
pub(crate) fn reply_of(state: &ServedState, request: u128) -> (Position, Bytes) {
    match state.prior_outcome(request).unwrap() {
        PriorOutcome::Replied(position, reply) => (position, reply),
        other => panic!("{other:?} is known of request {request}"),
    }
}

/// Returns a batch with the writes of one call. Its reply is `done`, followed by the request id.
pub(crate) fn batch(request: u128, changes: &[(&str, Option<&str>)]) -> WriteBatch {
    let change = |(key, value): &(&str, Option<&str>)| Change {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
    };
    WriteBatch {
        request,
        workload: WORKLOAD.into(),
        changes: changes.iter().map(change).collect(),
        reply: Some(Bytes::from(format!("done {request}"))),
        idempotency: None,
    }
}
