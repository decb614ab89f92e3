//! Relays calls through a third node when this node cannot reach an owner that the leader can.
//!
//! The relay only copies bytes. The owner makes all decisions as usual, and the shard's log deduplicates a
//! call that arrives twice.
//!
//! A connection takes seconds to time out, and a request may expire before that. So a link is probed for as
//! long as a request waits on it, and a failed probe ends those requests. This includes both links of a
//! relayed call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::call::CallReply;
use shardloom_protocol::peer::{PeerReply, PeerRequest, RelayRequest, rpc};
use shardloom_sharding::ids::{Epoch, NodeId};
use shardloom_transport::TrafficClass;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::peer_clocks::PeerClocks;
use crate::cluster::ClusterClient;
use crate::cluster::peers::{PeerRequestError, RpcError, decode_reply};
use crate::view::View;

/// The interval between probes, and the time after which an unanswered one is repeated through a relay.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout of a probe through a relay. It ends an interval before the direct one, so that a peer that was
/// only busy has the time to answer both.
const RELAYED_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout of a direct probe. It allows several retransmissions.
const DIRECT_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Routes requests to peers, directly or through a relay.
#[derive(Debug, Default)]
pub struct Relays {
    peers: Mutex<PeerTable>,
    /// A round-robin counter that spreads calls over the available relays.
    next_relay: AtomicUsize,
    /// Notified when a probe finds a link broken.
    link_failures: Notify,
}

/// Under one lock, so that a forwarded call looks up its path and the owner's clock together.
#[derive(Debug, Default)]
pub(super) struct PeerTable {
    /// The nodes that were recently unreachable.
    unreachable: BTreeSet<NodeId>,
    /// The nodes that were sent a request since their last probe, or have not answered one yet. Each waiting
    /// request holds a reference.
    used: BTreeMap<NodeId, Arc<()>>,
    pub(super) clocks: PeerClocks,
}

/// The path of one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerPath {
    pub(super) to: NodeId,
    /// Whether the last direct request or probe failed.
    pub(super) needs_relay: bool,
}

impl PeerTable {
    pub(super) fn path(&self, destination: NodeId) -> PeerPath {
        PeerPath { to: destination, needs_relay: self.unreachable.contains(&destination) }
    }

    /// Returns the nodes to probe in the next round.
    fn start_probes(&mut self) -> BTreeSet<NodeId> {
        let nodes = self.used.keys().chain(&self.unreachable).copied().collect();
        self.used.retain(|_, requests| Arc::strong_count(requests) > 1);
        nodes
    }
}

impl Relays {
    pub(super) fn peers(&self) -> MutexGuard<'_, PeerTable> {
        self.peers.lock()
    }

    /// Sends a call to its owner, through a relay if the direct link has failed. Fails like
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
            Some(relay_node) => (relay_node, wrap(to, class, request, deadline)?),
        };
        self.on_link(next, deadline, cluster.request(next, class, request, deadline)).await
    }

    /// Runs an exchange with a node, until a probe finds that the link to it is broken.
    pub(super) async fn on_link<T>(
        &self,
        next: NodeId,
        deadline: Instant,
        exchange: impl Future<Output = Result<T, PeerRequestError>>,
    ) -> Result<T, PeerRequestError> {
        let _in_use = Arc::clone(self.peers().used.entry(next).or_default());
        let reply = tokio::select! {
            biased;
            reply = exchange => reply,
            () = self.link_failure(next) => Err(PeerRequestError::Unknown("the link has failed".into())),
        };
        if matches!(reply, Err(PeerRequestError::NotSent(_) | PeerRequestError::Unknown(_)))
            && Instant::now() < deadline
        {
            self.peers().unreachable.insert(next);
        }
        reply
    }

    async fn link_failure(&self, node: NodeId) {
        loop {
            self.link_failures.notified().await;
            if self.peers().unreachable.contains(&node) {
                return;
            }
        }
    }

    /// Picks the node to relay a call through, or returns `None` to send it directly.
    pub(super) fn pick_relay(&self, cluster: &ClusterClient, destination: NodeId) -> Option<NodeId> {
        let view = cluster.view();
        // Without a lease this node is the one that is cut off.
        if view.lease_live { self.pick_third_node(&view, destination) } else { None }
    }

    fn pick_third_node(&self, view: &View, destination: NodeId) -> Option<NodeId> {
        let unreachable = &self.peers().unreachable;
        if !view.is_live(destination) {
            return None;
        }
        let candidates = view
            .live_nodes()
            .filter(|node| ![view.this_node, destination].contains(node) && !unreachable.contains(node));
        let candidates: Vec<NodeId> = candidates.collect();
        candidates
            .get(self.next_relay.fetch_add(1, Ordering::Relaxed).checked_rem(candidates.len())?)
            .copied()
    }

    /// Probes the links that are in use or broken. Runs until the node stops.
    pub async fn probe_links(&self, cluster: &ClusterClient) {
        let Ok(request) = PeerRequest::WallClock.encode() else { return };
        loop {
            sleep(PROBE_INTERVAL).await;
            let nodes = {
                let (view, mut peers) = (cluster.view(), self.peers());
                peers.unreachable.retain(|node| view.members.contains_key(node));
                peers.start_probes()
            };
            join_all(nodes.into_iter().map(|node| self.probe(cluster, node, &request))).await;
        }
    }

    /// A link is broken if the node answers only through a relay. A node that does not answer at all may be
    /// busy, and its requests keep waiting until it loses its shards.
    async fn probe(&self, cluster: &ClusterClient, node: NodeId, request: &Bytes) {
        let mut answers_through_relay = false;
        let relayed = async {
            sleep(PROBE_INTERVAL).await;
            answers_through_relay = self.probe_through_relay(cluster, node, request).await.is_some();
            std::future::pending().await
        };
        let deadline = Instant::now() + DIRECT_PROBE_TIMEOUT;
        let reply = tokio::select! {
            reply = cluster.request(node, TrafficClass::Control, request.clone(), deadline) => reply,
            never = relayed => never,
        };
        if reply.is_ok() {
            self.peers().unreachable.remove(&node);
        } else if answers_through_relay {
            if self.peers().unreachable.insert(node) {
                tracing::warn!(%node, "the link to a live node has failed; relaying its calls");
            }
            self.link_failures.notify_waiters();
        }
    }

    async fn probe_through_relay(
        &self,
        cluster: &ClusterClient,
        node: NodeId,
        request: &Bytes,
    ) -> Option<u64> {
        let (class, deadline) = (TrafficClass::Control, Instant::now() + RELAYED_PROBE_TIMEOUT);
        let request = wrap(node, class, request.clone(), deadline).ok()?;
        // A node without a lease probes too, because it may be relaying the calls of a ready node.
        let relay = self.pick_third_node(&cluster.view(), node)?;
        let reply = cluster.request(relay, class, request, deadline).await.ok()?;
        decode_reply::<rpc::WallClock>(&reply).ok()
    }
}

/// Wraps a request for `to` in one for a relay.
pub(super) fn wrap(
    to: NodeId,
    class: TrafficClass,
    request: Bytes,
    deadline: Instant,
) -> Result<Bytes, PeerRequestError> {
    let remaining_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
    let time_left_ms = u32::try_from(remaining_ms).unwrap_or(u32::MAX);
    let relay = RelayRequest { to, is_large: class == TrafficClass::Bulk, time_left_ms, request };
    PeerRequest::Relay(Box::new(relay)).encode().map_err(|error| PeerRequestError::NotSent(error.to_string()))
}

/// Relays a call for another node, and returns the owner's reply unchanged.
pub async fn relay(
    relays: &Relays,
    cluster: &ClusterClient,
    RelayRequest { to, is_large, time_left_ms, request }: RelayRequest,
) -> Bytes {
    let class = if is_large { TrafficClass::Bulk } else { TrafficClass::Requests };
    let deadline = Instant::now() + Duration::from_millis(time_left_ms.into());
    let reply = match relays.on_link(to, deadline, cluster.request(to, class, request, deadline)).await {
        Ok(reply) => return reply,
        Err(PeerRequestError::NotSent(_) | PeerRequestError::Overloaded) => {
            CallReply::Moved { epoch: Epoch(0) }
        }
        Err(PeerRequestError::Unknown(_)) => CallReply::InDoubt { epoch: Epoch(0) },
    };
    PeerReply::Call(reply).encode().unwrap_or_default()
}

/// A relay reports its failure like an owner of a call. For any other request, this restores the error that a
/// direct request would have had, so that the sender retries in the same cases.
pub fn restore_error(error: RpcError) -> RpcError {
    let RpcError::Unexpected(reply) = &error else { return error };
    let reason = "the node is unreachable, also through a relay".to_owned();
    match **reply {
        PeerReply::Call(CallReply::Moved { .. }) => PeerRequestError::NotSent(reason).into(),
        PeerReply::Call(CallReply::InDoubt { .. }) => PeerRequestError::Unknown(reason).into(),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn link_is_probed_while_a_request_waits() {
        let (relays, node) = (Relays::default(), NodeId(1));
        let is_probed = || relays.peers().start_probes().contains(&node);
        let mut request =
            Box::pin(relays.on_link(node, Instant::now(), std::future::pending::<Result<(), _>>()));
        assert!(futures::poll!(&mut request).is_pending());
        assert_eq!([is_probed(), is_probed(), is_probed()], [true; 3]);
        drop(request);
        assert_eq!([is_probed(), is_probed()], [true, false]);
    }
}
