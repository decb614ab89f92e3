//! Communication with members by node ID.
//!
//! The `peer_address` module tracks a node's candidate addresses. If an address does not respond, or a
//! different node responds, the next one is tried.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{Delivery, PeerNet, TrafficClass, TransportError, Tunnel};

use crate::nodes::peer_address::PeerAddresses;

/// Timeout for one DNS lookup. Another name may still lead to the node.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// An error contacting a peer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    #[error("no address is known for node {0}")]
    NoAddress(NodeId),
    #[error("cannot resolve address {address} of node {node}: {reason}")]
    Lookup {
        node: NodeId,
        /// The address that the node advertised.
        address: String,
        /// The resolver's error.
        reason: String,
    },
    #[error(transparent)]
    Transport(#[from] TransportError),
}

impl PeerError {
    /// Returns whether the peer may have acted on the message.
    pub fn delivery(&self) -> Delivery {
        match self {
            PeerError::Transport(error) => error.delivery(),
            PeerError::NoAddress(_) | PeerError::Lookup { .. } => Delivery::NotSent,
        }
    }
}

/// This node's connections to all members.
pub struct Peers {
    me: NodeId,
    net: PeerNet,
    addresses: Mutex<BTreeMap<NodeId, PeerAddresses>>,
    /// Member addresses given at startup.
    seeds: Vec<String>,
    /// Whether any node has failed on all its addresses since it last responded.
    any_unreachable: AtomicBool,
}

impl Peers {
    /// Creates a peer set on `net`. Members may also be found at `seeds`.
    pub fn new(me: NodeId, net: PeerNet, seeds: Vec<String>) -> Peers {
        Peers { me, net, addresses: Mutex::default(), seeds, any_unreachable: AtomicBool::new(false) }
    }

    pub fn me(&self) -> NodeId {
        self.me
    }

    pub fn net(&self) -> &PeerNet {
        &self.net
    }

    /// Updates the addresses from the control state, and forgets nodes that are no longer members.
    pub fn set_members(&self, members: &BTreeMap<NodeId, String>) {
        let mut addresses = self.lock_addresses();
        for (node, peer) in addresses.iter_mut() {
            if !members.contains_key(node) && peer.control_log_address.take().is_some() {
                self.net.forget(*node);
            }
        }
        for (&node, address) in members {
            addresses.entry(node).or_default().set_control_log_address(address);
        }
        addresses.retain(|_, peer| peer.control_log_address.is_some() || peer.gossip.is_some());
    }

    /// Updates the addresses from gossip.
    pub fn set_gossip(&self, gossip_addresses: &BTreeMap<NodeId, String>) {
        let mut addresses = self.lock_addresses();
        for (&node, address) in gossip_addresses {
            addresses.entry(node).or_default().gossip = Some(address.clone());
        }
    }

    /// Returns all other nodes that have an address.
    pub fn known(&self) -> Vec<NodeId> {
        self.lock_addresses().keys().copied().filter(|node| *node != self.me).collect()
    }

    /// Sends a request on the control streams. On failure, [`PeerError::delivery`] reports whether the peer
    /// may have acted on it.
    pub async fn request_control(
        &self,
        node: NodeId,
        body: Bytes,
        wait: Duration,
    ) -> Result<Bytes, PeerError> {
        self.request(node, TrafficClass::Control, body, Instant::now() + wait).await
    }

    /// Sends a request on a dedicated stream, for large bodies. On failure, [`PeerError::delivery`] reports
    /// whether the peer may have acted on it.
    pub async fn fetch_bulk(&self, node: NodeId, body: Bytes, wait: Duration) -> Result<Bytes, PeerError> {
        self.request(node, TrafficClass::Bulk, body, Instant::now() + wait).await
    }

    /// Sends a request to a member. On failure, [`PeerError::delivery`] reports whether the peer may have
    /// acted on it.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the peer may or may not act on the request.
    pub async fn request(
        &self,
        node: NodeId,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, PeerError> {
        let address = self.locate(node).await?;
        let reply = self.net.request(node, address, class, body, deadline).await;
        match &reply {
            Ok(_) => self.record_success(node),
            Err(error) => self.record_failure(node, error),
        }
        Ok(reply?)
    }

    /// Opens a bidirectional byte stream to a member. On failure, the member has received nothing.
    pub async fn tunnel(&self, node: NodeId, deadline: Instant) -> Result<Tunnel, PeerError> {
        let address = self.locate(node).await?;
        let tunnel_result = self.net.tunnel(node, address, deadline).await;
        Ok(tunnel_result.inspect_err(|error| self.record_failure(node, error))?)
    }

    /// Sends a one-way message. Messages are ordered within a class, and are lost if the connection breaks.
    /// Fails if the message cannot be queued before the deadline.
    pub async fn send(
        &self,
        node: NodeId,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(), PeerError> {
        let address = self.locate(node).await?;
        let send_result = self.net.send(node, address, class, body, deadline).await;
        Ok(send_result.inspect_err(|error| self.record_failure(node, error))?)
    }

    /// Like [`Peers::send`], but returns the message unless it can be queued at once.
    pub fn try_send(
        &self,
        node: NodeId,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(), Bytes> {
        let Some(address) = self.lock_addresses().get(&node).and_then(PeerAddresses::address) else {
            return Err(body);
        };
        self.net.try_send(node, address, class, body, deadline)
    }

    async fn locate(&self, node: NodeId) -> Result<SocketAddr, PeerError> {
        let names = {
            let addresses = self.lock_addresses();
            let peer = addresses.get(&node).ok_or(PeerError::NoAddress(node))?;
            if let Some(address) = peer.address() {
                return Ok(address);
            }
            peer.names(&self.seeds)
        };
        let mut last = PeerError::NoAddress(node);
        for name in names {
            let looked_up = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(&name)).await;
            let looked_up = looked_up.unwrap_or_else(|timeout| Err(timeout.into()));
            let resolved_addresses: Vec<SocketAddr> = match looked_up.map(Iterator::collect) {
                Ok(resolved_addresses) => resolved_addresses,
                Err(error) => {
                    last = PeerError::Lookup { node, address: name, reason: error.to_string() };
                    continue;
                }
            };
            if let Some(address) = resolved_addresses.first().copied() {
                if let Some(peer) = self.lock_addresses().get_mut(&node) {
                    peer.set_resolved(&name, resolved_addresses.into_iter(), &self.seeds);
                }
                return Ok(address);
            }
        }
        Err(last)
    }

    /// Advances to the next address after a failed dial.
    fn record_failure(&self, node: NodeId, error: &TransportError) {
        let (TransportError::Connect { address, .. } | TransportError::BackingOff { address, .. }) = error
        else {
            return;
        };
        let mut addresses = self.lock_addresses();
        let Some(peer) = addresses.get_mut(&node) else { return };
        if peer.record_failure(*address, Instant::now()) {
            self.any_unreachable.store(true, Ordering::Relaxed);
            let tried = peer.names(&self.seeds).join(", ");
            tracing::warn!(%node, tried, %error, "peer is unreachable");
        }
    }

    /// Marks a node as reachable. It almost always already is.
    fn record_success(&self, node: NodeId) {
        if !self.any_unreachable.load(Ordering::Relaxed) {
            return;
        }
        let mut addresses = self.lock_addresses();
        if addresses.get_mut(&node).is_some_and(PeerAddresses::record_success) {
            self.any_unreachable
                .store(addresses.values().any(PeerAddresses::is_unreachable), Ordering::Relaxed);
            tracing::info!(%node, "peer is reachable again");
        }
    }

    fn lock_addresses(&self) -> parking_lot::MutexGuard<'_, BTreeMap<NodeId, PeerAddresses>> {
        self.addresses.lock()
    }
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").field("me", &self.me).field("places", &self.addresses).finish_non_exhaustive()
    }
}
