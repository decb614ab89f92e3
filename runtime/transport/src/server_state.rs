//! State shared by all incoming connections: the handler and the global limits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quinn::Connection;
use tokio::sync::{Semaphore, watch};

use crate::class::TrafficClass;
use crate::handler::PeerHandler;
use crate::member::MemberConfig;
use crate::options::PeerOptions;
use crate::peer::RemotePeers;
use crate::threads::NodeThreads;
use crate::tunnel::TUNNELS_MAX;

/// The limit on concurrent handshakes. Further ones are rejected.
pub(crate) const HANDSHAKES_MAX: usize = 512;
/// The limit on concurrent tunnels from all peers: four times the per-peer limit.
const TOTAL_TUNNELS_MAX: usize = 4 * TUNNELS_MAX;
/// The minimum interval between log messages about rejected connections.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct ServerState {
    pub(crate) handler: Arc<dyn PeerHandler>,
    pub(crate) options: Arc<PeerOptions>,
    pub(crate) threads: NodeThreads,
    pub(crate) remote_peers: Arc<RemotePeers>,
    /// Permits for running handlers, by class.
    pub(crate) handlers: [Arc<Semaphore>; TrafficClass::ALL.len()],
    /// Memory for bodies on dedicated streams, in KiB.
    pub(crate) incoming_kib: Arc<Semaphore>,
    /// Permits for tunnels from all peers.
    pub(crate) tunnels: Arc<Semaphore>,
    pub(crate) handshakes: Arc<Semaphore>,
    pub(crate) unjoined_nodes: Arc<Semaphore>,
    pub(crate) peers: Arc<Semaphore>,
    pub(crate) rejections: Mutex<RejectionLog>,
    /// This node's current identity and TLS configuration.
    member: watch::Receiver<Option<Arc<MemberConfig>>>,
}

/// A rate limiter that keeps rejected connections from flooding the log.
#[derive(Default)]
pub(crate) struct RejectionLog {
    last_logged: Option<Instant>,
    suppressed_count: u64,
}

impl ServerState {
    pub(crate) fn new(
        handler: Arc<dyn PeerHandler>,
        options: Arc<PeerOptions>,
        member: watch::Receiver<Option<Arc<MemberConfig>>>,
        threads: NodeThreads,
        remote_peers: Arc<RemotePeers>,
    ) -> ServerState {
        let semaphore = |count| Arc::new(Semaphore::new(count));
        ServerState {
            handler,
            handlers: TrafficClass::ALL.map(|class| semaphore(options.limits(class).total_in_flight_max)),
            incoming_kib: semaphore(options.incoming_bytes_max.div_ceil(1024)),
            tunnels: semaphore(TOTAL_TUNNELS_MAX),
            handshakes: semaphore(HANDSHAKES_MAX),
            unjoined_nodes: semaphore(options.unjoined_nodes_max),
            peers: semaphore(options.peers_max),
            rejections: Mutex::default(),
            options,
            member,
            threads,
            remote_peers,
        }
    }

    /// Returns the SHA-256 of the certificate that this node currently presents.
    pub(crate) fn fingerprint(&self) -> Option<[u8; 32]> {
        self.member.borrow().as_ref().map(|member| member.fingerprint)
    }

    /// Completes when the certificate that the peer was admitted with is no longer trusted.
    pub(crate) async fn wait_until_untrusted(&self, connection: &Connection) {
        let mut member = self.member.clone();
        loop {
            let current = member.borrow_and_update().clone();
            if current.is_some_and(|member| !member.trusts(connection)) {
                return;
            }
            if member.changed().await.is_err() {
                // The transport is closed, and so are its connections.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Logs a rejected connection, subject to a rate limit.
    pub(crate) fn log_rejection(&self, address: SocketAddr, reason: &str) {
        let mut rejections = self.rejections.lock();
        if rejections.last_logged.is_some_and(|logged_at| logged_at.elapsed() < REJECTION_LOG_INTERVAL) {
            rejections.suppressed_count += 1;
            return;
        }
        tracing::warn!(%address, reason, others = rejections.suppressed_count, "rejected peer connection");
        *rejections = RejectionLog { last_logged: Some(Instant::now()), suppressed_count: 0 };
    }
}
