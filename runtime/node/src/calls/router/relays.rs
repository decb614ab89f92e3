//! Relays calls through a third node when this node cannot reach an owner that the leader can.
//!
//! The relay only copies bytes. The owner makes all decisions as usual, and the shard's log deduplicates a
//! call that arrives twice.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use shardloom_control::features;
use shardloom_protocol::call::CallReply;
use shardloom_protocol::peer::{PeerReply, PeerRequest, RelayRequest};
use shardloom_sharding::ids::{Epoch, NodeId};
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep};

use super::peer_clocks::PeerClocks;
use crate::cluster::ClusterClient;
use crate::cluster::peers::PeerRequestError;

/// The interval and the timeout for probing an unreachable node.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Routes requests to peers, directly or through a relay.
#[derive(Debug, Default)]
pub struct Relays {
    peers: Mutex<PeerTable>,
    /// A round-robin counter that spreads calls over the available relays.
    next_relay: AtomicUsize,
}

/// Under one lock, so that a forwarded call takes it only once.
#[derive(Debug, Default)]
pub(super) struct PeerTable {
    /// The nodes that were recently unreachable.
    unreachable: BTreeSet<NodeId>,
    pub(super) clocks: PeerClocks,
}

/// The path of one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerPath {
    pub(super) to: NodeId,
    /// Whether the last direct request failed.
    pub(super) needs_relay: bool,
}

impl PeerTable {
    pub(super) fn path(&self, destination: NodeId) -> PeerPath {
        PeerPath { to: destination, needs_relay: self.unreachable.contains(&destination) }
    }
}

impl Relays {
    pub(super) fn peers(&self) -> MutexGuard<'_, PeerTable> {
        self.peers.lock()
    }

    /// Sends a call to its owner, through a relay if the last direct request failed. Fails like
    /// [`ClusterClient::request`].
    pub async fn request(
        &self,
        cluster: &ClusterClient,
        destination: NodeId,
        class: TrafficClass,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, PeerRequestError> {
        let path = self.peers().path(destination);
        self.send(cluster, path, class, request, deadline).await
    }

    /// As [`Relays::request`], on a path that was already looked up.
    pub(super) async fn send(
        &self,
        cluster: &ClusterClient,
        PeerPath { to, needs_relay }: PeerPath,
        class: TrafficClass,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, PeerRequestError> {
        let (next, request) = match needs_relay.then(|| self.pick_relay(cluster, to)).flatten() {
            None => (to, request),
            Some(relay_node) => {
                let remaining_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
                let time_left_ms = u32::try_from(remaining_ms).unwrap_or(u32::MAX);
                let relay = RelayRequest { to, is_large: class == TrafficClass::Bulk, time_left_ms, request };
                let relay = PeerRequest::Relay(Box::new(relay)).encode();
                (relay_node, relay.map_err(|error| PeerRequestError::NotSent(error.to_string()))?)
            }
        };
        let reply = cluster.request(next, class, request, deadline).await;
        if matches!(reply, Err(PeerRequestError::NotSent(_) | PeerRequestError::Unknown(_)))
            && Instant::now() < deadline
        {
            self.peers().unreachable.insert(next);
        }
        reply
    }

    /// Picks the node to relay a call through, or returns `None` to send it directly.
    fn pick_relay(&self, cluster: &ClusterClient, destination: NodeId) -> Option<NodeId> {
        let unreachable = &self.peers().unreachable;
        let view = cluster.view();
        // Without a lease this node is the one that is cut off.
        if view.format_level < features::RELAYS || !view.lease_live || !view.is_live(destination) {
            return None;
        }
        let candidates =
            view.live_nodes().filter(|node| *node != view.this_node && !unreachable.contains(node));
        let candidates: Vec<NodeId> = candidates.collect();
        candidates
            .get(self.next_relay.fetch_add(1, Ordering::Relaxed).checked_rem(candidates.len())?)
            .copied()
    }

    /// Probes unreachable nodes until they respond again. Runs until the node stops.
    pub async fn probe_unreachable(&self, cluster: &ClusterClient) {
        let Ok(probe) = PeerRequest::WallClock.encode() else { return };
        loop {
            sleep(PROBE_INTERVAL).await;
            let unreachable = self.peers().unreachable.clone();
            join_all(unreachable.into_iter().map(async |node| {
                let reply = cluster.request(
                    node,
                    TrafficClass::Control,
                    probe.clone(),
                    Instant::now() + PROBE_INTERVAL,
                );
                if reply.await.is_ok() || !cluster.view().members.contains_key(&node) {
                    self.peers().unreachable.remove(&node);
                }
            }))
            .await;
        }
    }
}

/// Relays a call for another node, and returns the owner's reply unchanged.
pub async fn relay(
    cluster: &ClusterClient,
    RelayRequest { to, is_large, time_left_ms, request }: RelayRequest,
) -> Bytes {
    let class = if is_large { TrafficClass::Bulk } else { TrafficClass::Requests };
    let deadline = Instant::now() + Duration::from_millis(time_left_ms.into());
    let reply = match cluster.request(to, class, request, deadline).await {
        Ok(reply) => return reply,
        Err(PeerRequestError::NotSent(_) | PeerRequestError::Overloaded) => {
            CallReply::Moved { epoch: Epoch(0) }
        }
        Err(PeerRequestError::Unknown(_)) => CallReply::InDoubt { epoch: Epoch(0) },
    };
    PeerReply::Call(reply).encode().unwrap_or_default()
}
