//! One node of a [`TestCluster`](super::TestCluster): a real cluster member and its server.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use shardloom::cluster::ClusterClient;
use shardloom::telemetry::metrics::Metrics;
use shardloom_cluster::gossip::GossipTiming;
use shardloom_cluster::nodes::join::JoinBackoff;
use shardloom_cluster::raft::RaftTiming;
use shardloom_cluster::{Cluster, ClusterHandle, ClusterOptions, StartMode};
use shardloom_control::Addresses;
use shardloom_host::{Compiler, Host, HostOptions};
use shardloom_node::ingress::connection::TlsMode;
use shardloom_node::node::background_tasks;
use shardloom_node::server::NodeServer;
use shardloom_sharding::protocol::leader::SizeReports;
use shardloom_store::{SpaceWatermarks, WalOptions};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::ClusterSetup;
use super::link::LinkedServer;

pub(super) struct TestNode {
    pub(super) handle: ClusterHandle,
    pub(super) server: Arc<NodeServer>,
    pub(super) linked: Arc<LinkedServer>,
    pub(super) http: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) threads: ClusterThread,
    _tasks: JoinSet<()>,
    _cluster: Cluster,
    data: TempDir,
}

/// A dedicated thread for the cluster, as in production.
pub(super) struct ClusterThread(Option<Runtime>);

impl ClusterThread {
    fn start() -> ClusterThread {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        ClusterThread(Some(builder.worker_threads(1).enable_all().build().unwrap()))
    }

    pub(super) fn runtime(&self) -> &Runtime {
        self.0.as_ref().unwrap()
    }
}

impl Drop for ClusterThread {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

impl TestNode {
    pub(super) fn components(&self) -> PathBuf {
        self.data.path().join("components")
    }

    pub(super) async fn start(start_mode: StartMode, setup: &ClusterSetup) -> TestNode {
        // This may build the binary, so it must precede anything that has a timeout.
        let executable = shardloom_harness::artefacts::binary().unwrap();
        let data = TempDir::new().unwrap();
        let threads = ClusterThread::start();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (http, peer, gossip) = (listener.local_addr().unwrap(), next_address(), next_address());
        let timings = &setup.timings;
        let options = ClusterOptions {
            data: data.path().to_path_buf(),
            listen_peer: peer,
            listen_gossip: gossip,
            addresses: Addresses {
                http: http.to_string(),
                peer: peer.to_string(),
                gossip: gossip.to_string(),
            },
            zone: String::new(),
            capacity: 100,
            labels: BTreeMap::new(),
            seed_peers: Vec::new(),
            discovery: None,
            start_mode,
            join_backoff: JoinBackoff::default(),
            bootstrap_listen_time: Duration::ZERO,
            timing: timings.protocol(),
            raft: RaftTiming {
                heartbeat_ms: timings.heartbeat_ms,
                election_min_ms: timings.election_min_ms,
                election_max_ms: timings.election_max_ms,
                ..RaftTiming::default()
            },
            peer_idle: shardloom_transport::PeerOptions::default().idle_max,
            gossip: GossipTiming::default(),
            wal: WalOptions::default(),
            space: SpaceWatermarks { low_bytes: 0, high_bytes: 0 },
            limits: setup.limits.control(),
            size_reports: SizeReports::Expected,
        };
        let cluster = threads.runtime().spawn(shardloom_cluster::start(options)).await.unwrap().unwrap();

        let compiler = Compiler { executable, arguments: vec![Compiler::ARGUMENT.into()] };
        let host = Host::new(HostOptions::new(data.path().join("components"), compiler)).unwrap();
        let (client, metrics) =
            (Arc::new(ClusterClient::new(cluster.handle(), None)), Arc::new(Metrics::new()));
        let server = NodeServer::new(client, host, metrics, setup.limits.clone(), timings.clone());
        if let Some(http) = &setup.http {
            server.http.set(http.clone()).unwrap();
        }
        let linked_server = Arc::new(LinkedServer::new(Arc::clone(&server)));
        cluster.serve(linked_server.clone());
        let (mut tasks, task_server) = (JoinSet::new(), Arc::clone(&server));
        tasks.spawn(background_tasks::run(Arc::clone(&server)));
        tasks.spawn(async move { task_server.serve(listener, TlsMode::Plain).await });
        let handle = cluster.handle();
        TestNode {
            handle,
            server,
            linked: linked_server,
            http,
            peer,
            threads,
            _tasks: tasks,
            _cluster: cluster,
            data,
        }
    }
}

/// Returns a unique address. Each process has its own IP in 127/8, and allocates ports sequentially.
fn next_address() -> SocketAddr {
    /// Starts below the kernel's ephemeral port range.
    static NEXT: AtomicU16 = AtomicU16::new(10_000);
    // Process IDs have at most 22 bits. Avoid 127.0.x.x, which everything else uses.
    let [low, middle, high, _] = std::process::id().to_le_bytes();
    SocketAddr::from((Ipv4Addr::new(127, 64 | high, middle, low), NEXT.fetch_add(1, Ordering::Relaxed)))
}
