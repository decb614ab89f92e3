//! A cluster of several nodes in one process and on one runtime. It uses real loopback sockets, real logs on
//! disk and the real protocol, but no HTTP and no guests.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use shardloom_cluster::gossip::GossipTiming;
use shardloom_cluster::nodes::join::JoinBackoff;
use shardloom_cluster::raft::RaftTiming;
use shardloom_cluster::{Cluster, ClusterError, ClusterHandle, ClusterOptions, StartMode};
use shardloom_control::{Addresses, Author, JoinPolicy};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::leader::SizeReports;
use shardloom_sharding::protocol::timing::Timing;
use shardloom_store::{SpaceWatermarks, WalOptions};
use shardloom_transport::JoinToken;
use tempfile::TempDir;

use crate::ports::next_address;

/// The timeout for anything that should happen on its own, allowing for a busy machine.
pub(crate) const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval. With many nodes and shards, polling costs as much as the work that it observes.
const POLL: Duration = Duration::from_millis(20);
/// The lifetime of a join token.
const TOKEN_LIFE: Duration = Duration::from_secs(600);

/// A cluster whose nodes share the test's runtime.
pub(crate) struct SharedRuntimeCluster {
    directory: TempDir,
    nodes: Vec<Node>,
    shards: u32,
    replicas: u32,
}

struct Node {
    cluster: Option<Cluster>,
    peer: SocketAddr,
    gossip: SocketAddr,
}

impl SharedRuntimeCluster {
    /// Creates a cluster without any nodes.
    pub(crate) fn new(shards: u32, replicas: u32) -> SharedRuntimeCluster {
        SharedRuntimeCluster { directory: TempDir::new().unwrap(), nodes: Vec::new(), shards, replicas }
    }

    /// Starts another node. The first bootstraps the cluster, and the others join it.
    pub(crate) async fn add_node(&mut self) {
        let mode = match self.nodes.first() {
            None => self.bootstrap_mode(),
            Some(_) => self.join_mode(self.token().await),
        };
        let index = self.reserve_node();
        self.start_node(index, mode).await;
    }

    /// Returns the start mode of a node that bootstraps the cluster.
    pub(crate) fn bootstrap_mode(&self) -> StartMode {
        StartMode::Bootstrap {
            shards: self.shards,
            replicas: self.replicas,
            join_policy: JoinPolicy::Auto,
            admin_token: Digest([0; 32]),
            is_disposable: false,
        }
    }

    /// Creates a join token for one node.
    pub(crate) async fn token(&self) -> JoinToken {
        self.handle(0).create_token(Author::Token("test".into()), TOKEN_LIFE).await.unwrap()
    }

    /// Returns the start mode of a node that joins with this token.
    pub(crate) fn join_mode(&self, token: JoinToken) -> StartMode {
        StartMode::Join { addresses: vec![self.nodes[0].peer.to_string()], token }
    }

    /// Allocates addresses for another node without starting it, and returns its index.
    pub(crate) fn reserve_node(&mut self) -> usize {
        self.nodes.push(Node { cluster: None, peer: next_address(), gossip: next_address() });
        self.nodes.len() - 1
    }

    pub(crate) async fn start_node(&mut self, index: usize, mode: StartMode) {
        let cluster = shardloom_cluster::start(self.options(index, mode)).await.unwrap();
        self.nodes[index].cluster = Some(cluster);
    }

    /// Returns the options to start a node with.
    pub(crate) fn options(&self, index: usize, mode: StartMode) -> ClusterOptions {
        let node = &self.nodes[index];
        ClusterOptions {
            data: self.directory.path().join(format!("node-{index}")),
            listen_peer: node.peer,
            listen_gossip: node.gossip,
            addresses: Addresses {
                http: format!("127.0.0.1:{}", index + 1),
                peer: node.peer.to_string(),
                gossip: node.gossip.to_string(),
            },
            zone: String::new(),
            capacity: 100,
            labels: BTreeMap::new(),
            seed_peers: Vec::new(),
            discovery: None,
            start_mode: mode,
            join_backoff: JoinBackoff::default(),
            bootstrap_listen_time: Duration::ZERO,
            timing: Timing::DEFAULT,
            raft: RaftTiming::default(),
            peer_idle: shardloom_transport::PeerOptions::default().idle_max,
            gossip: GossipTiming::default(),
            // Many nodes share one disk here, so large segments would only fill it with zeros.
            wal: WalOptions { segment_bytes: 4 << 20, queue_bytes_max: 1 << 20, cache_bytes_max: 1 << 20 },
            space: SpaceWatermarks { low_bytes: 0, high_bytes: 0 },
            limits: shardloom_cluster::ControlLimits::default(),
            size_reports: SizeReports::Optional,
        }
    }

    /// Stops one node cleanly, without handing anything over.
    pub(crate) async fn stop(&mut self, index: usize) {
        self.nodes[index].cluster.take().expect("the node runs").close().await;
    }

    /// Stops every node cleanly, without handing anything over.
    pub(crate) async fn stop_all(&mut self) {
        let running_nodes: Vec<Cluster> =
            self.nodes.iter_mut().filter_map(|node| node.cluster.take()).collect();
        for cluster in running_nodes {
            cluster.close().await;
        }
    }

    /// Waits until a node fails, and returns the error.
    pub(crate) async fn failed(&mut self, index: usize) -> ClusterError {
        let cluster = self.nodes[index].cluster.as_mut().expect("the node runs");
        tokio::time::timeout(HEAL_TIMEOUT, cluster.failed()).await.expect("the node did not fail")
    }

    pub(crate) fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Returns a node's cluster handle.
    pub(crate) fn handle(&self, index: usize) -> ClusterHandle {
        self.nodes[index].cluster.as_ref().expect("the node runs").handle()
    }

    /// Partitions a node from all others.
    pub(crate) fn cut(&self, index: usize) {
        self.handle(index).peers().net().partition_all();
    }

    /// Cuts all links between two groups of nodes. Links within a group stay up.
    pub(crate) fn cut_between(&self, side: &[usize], other_nodes: &[usize]) {
        for (node, other) in side.iter().flat_map(|node| other_nodes.iter().map(move |other| (*node, *other)))
        {
            self.handle(node).peers().net().partition(self.nodes[other].peer);
            self.handle(other).peers().net().partition(self.nodes[node].peer);
        }
    }

    /// Undoes [`SharedRuntimeCluster::cut_links`] and [`SharedRuntimeCluster::cut_between`].
    pub(crate) fn heal(&self, index: usize) {
        self.handle(index).peers().net().heal_all();
    }

    /// Returns the leader, as seen by the node `seen_by`.
    pub(crate) fn leader(&self, seen_by: usize) -> Option<usize> {
        let (leader, _) = self.handle(seen_by).status().read().leader?;
        self.index_of(leader)
    }

    pub(crate) fn index_of(&self, node: NodeId) -> Option<usize> {
        (0..self.size()).find(|index| self.handle(*index).me() == node)
    }

    /// Returns the number of shards that a node currently serves.
    pub(crate) fn served_by(&self, index: usize) -> usize {
        let serving_table = self.handle(index).serving().clone();
        if !serving_table.lease_live() {
            return 0;
        }
        (0..self.shards).filter(|shard| serving_table.serving(ShardId(*shard)).is_some()).count()
    }

    /// Waits until these nodes together serve every shard, and returns how long that took.
    pub(crate) async fn until_served(&self, nodes: &[usize]) -> Duration {
        self.until("every shard served", || {
            let served_count: usize = nodes.iter().map(|index| self.served_by(*index)).sum();
            if served_count == self.shards as usize {
                Ok(())
            } else {
                Err(format!("{served_count} of {}", self.shards))
            }
        })
        .await
    }

    /// Waits until each of these nodes serves its share of the shards, and none serves more than 1.5 times
    /// its share.
    pub(crate) async fn until_balanced(&self, nodes: &[usize]) -> Duration {
        let fair_share = self.shards as usize / nodes.len();
        self.until("level shares", || {
            let served_counts: Vec<usize> = nodes.iter().map(|index| self.served_by(*index)).collect();
            let is_balanced = served_counts
                .iter()
                .all(|count| (fair_share / 2..=fair_share + fair_share / 2 + 1).contains(count));
            let is_complete = served_counts.iter().sum::<usize>() == self.shards as usize;
            if is_balanced && is_complete { Ok(()) } else { Err(format!("{served_counts:?}")) }
        })
        .await
    }

    /// Polls until `check` succeeds, and returns how long that took.
    pub(crate) async fn until(
        &self,
        description: &str,
        mut check: impl FnMut() -> Result<(), String>,
    ) -> Duration {
        let started = Instant::now();
        loop {
            match check() {
                Ok(()) => return started.elapsed(),
                Err(state) => {
                    assert!(
                        started.elapsed() < HEAL_TIMEOUT,
                        "{description}: not after {HEAL_TIMEOUT:?}: {state}"
                    )
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
