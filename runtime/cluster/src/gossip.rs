//! Gossip of node addresses and services, using chitchat over UDP.
//!
//! Gossip is unauthenticated, so no decision depends on it. A gossiped address is only a hint for dialing.
//! The peer's certificate proves whether the expected node is there.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chitchat::transport::UdpTransport;
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, NodeState, ProtocolVersion,
    spawn_chitchat,
};
use shardloom_sharding::ids::{Boot, ClusterId, NodeId};
use tokio::sync::watch;

use crate::ClusterError;
use crate::raft::SharedAppliedState;
use shardloom_control::Addresses;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipTiming {
    /// The interval between rounds. A new node's addresses reach all nodes within a few rounds.
    pub interval: Duration,
    /// How long a dead node stays in the list.
    pub forget_after: Duration,
}

impl Default for GossipTiming {
    fn default() -> Self {
        GossipTiming { interval: Duration::from_secs(1), forget_after: Duration::from_secs(24 * 3600) }
    }
}

/// The information that a node gossips about itself.
#[derive(Clone, Debug)]
pub struct GossipIdentity {
    /// Messages from other clusters are dropped.
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The gossip generation. Persisted, and increases with every start.
    pub boot: Boot,
    pub addresses: Addresses,
}

/// A node's gossip service. Stops when dropped.
pub struct Gossip {
    handle: Arc<ChitchatHandle>,
    live: watch::Receiver<BTreeMap<ChitchatId, NodeState>>,
    listen: SocketAddr,
}

const KEY_HTTP: &str = "http";
const KEY_PEER: &str = "peer";
const KEY_GOSSIP: &str = "gossip";
/// The suspicion level at which chitchat considers a node dead. Affects only discovery, since ownership
/// depends on leases.
const PHI_THRESHOLD: f64 = 8.0;
const PHI_SAMPLES: usize = 100;
/// Timeout for a DNS lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between probes of members that are missing from gossip.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How long chitchat remembers a deleted key.
const TOMBSTONE_RETENTION: Duration = Duration::from_secs(3600);

impl Gossip {
    /// Binds to `listen` and starts gossiping with `seeds` (`host:port`, hostnames allowed). Fails if the
    /// port cannot be bound or the advertised address does not resolve.
    pub async fn start(
        me: &GossipIdentity,
        listen: SocketAddr,
        seeds: Vec<String>,
        timing: GossipTiming,
    ) -> Result<Gossip, ClusterError> {
        let gossip_error = |reason: String| ClusterError::Gossip { listen, reason };
        let advertised_address = resolve(&me.addresses.gossip, listen).await.next().ok_or_else(|| {
            gossip_error(format!(
                "cannot resolve the advertised address {}; check --advertise-gossip",
                me.addresses.gossip
            ))
        })?;
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(me.node.to_string(), me.boot.0, advertised_address),
            cluster_id: me.cluster.to_string(),
            gossip_interval: timing.interval,
            listen_addr: listen,
            seed_nodes: seeds,
            failure_detector_config: FailureDetectorConfig::new(
                PHI_THRESHOLD,
                PHI_SAMPLES,
                timing.interval * 20,
                timing.interval,
                timing.forget_after,
            ),
            marked_for_deletion_grace_period: TOMBSTONE_RETENTION,
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        };
        let own_entries = vec![
            (KEY_HTTP.to_owned(), me.addresses.http.clone()),
            (KEY_PEER.to_owned(), me.addresses.peer.clone()),
            (KEY_GOSSIP.to_owned(), me.addresses.gossip.clone()),
        ];
        let handle = spawn_chitchat(config, own_entries, &UdpTransport)
            .await
            .map_err(|error| gossip_error(format!("{error:#}")))?;
        let live = handle.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
        Ok(Gossip { handle: Arc::new(handle), live, listen })
    }

    /// Returns a prober for members whose address has changed.
    pub(crate) fn prober(&self) -> GossipProber {
        GossipProber { handle: Arc::clone(&self.handle), listener: self.listener(), listen: self.listen }
    }

    /// Returns a view of the addresses that other nodes gossip.
    pub fn listener(&self) -> GossipListener {
        GossipListener { live: self.live.clone() }
    }

    /// Stops gossiping, and waits briefly for the shutdown.
    pub async fn close(self) {
        const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
        // After an error or timeout the task runs until the process exits, which is harmless.
        let _ = self.handle.initiate_shutdown();
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.handle.termination_watcher()).await;
    }
}

impl std::fmt::Debug for Gossip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gossip").finish_non_exhaustive()
    }
}

/// A view of the addresses that other nodes gossip.
#[derive(Clone, Debug)]
pub struct GossipListener {
    live: watch::Receiver<BTreeMap<ChitchatId, NodeState>>,
}

impl GossipListener {
    /// Returns the current addresses of the live nodes.
    pub fn addresses(&self) -> BTreeMap<NodeId, Addresses> {
        self.live.borrow().iter().filter_map(|(id, state)| parse_node_state(id, state)).collect()
    }

    /// Waits until a node appears or disappears. Returns true if gossip has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn changed(&mut self) -> bool {
        self.live.changed().await.is_err()
    }
}

fn parse_node_state(id: &ChitchatId, state: &NodeState) -> Option<(NodeId, Addresses)> {
    let text = |key| state.get(key).map(str::to_owned);
    let addresses = Addresses { http: text(KEY_HTTP)?, peer: text(KEY_PEER)?, gossip: text(KEY_GOSSIP)? };
    Some((id.node_id.parse().ok()?, addresses))
}

/// Resolves `host:port` to the addresses that a socket bound to `listen` can reach. A name may have both IPv4
/// and IPv6 addresses.
async fn resolve(address: &str, listen: SocketAddr) -> impl Iterator<Item = SocketAddr> + use<> {
    let resolved_addresses = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(address)).await;
    let resolved_addresses: Vec<SocketAddr> = resolved_addresses.into_iter().flatten().flatten().collect();
    let is_dual_stack = listen.ip() == IpAddr::from(Ipv6Addr::UNSPECIFIED);
    resolved_addresses
        .into_iter()
        .filter(move |candidate| is_dual_stack || candidate.is_ipv4() == listen.is_ipv4())
}

/// Sends gossip to members that are missing from it. Needed when a whole cluster moves, because no node
/// remains at the old addresses.
pub(crate) struct GossipProber {
    handle: Arc<ChitchatHandle>,
    listener: GossipListener,
    listen: SocketAddr,
}

impl GossipProber {
    /// Probes missing members at their addresses in the control log, until gossip stops.
    pub(crate) async fn run(self, me: NodeId, applied: &SharedAppliedState) {
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let live = self.listener.addresses();
            let absent: Vec<String> = applied
                .read()
                .control
                .iter()
                .flat_map(|control| control.members.values())
                .filter(|member| member.node != me && !live.contains_key(&member.node))
                .map(|member| member.addresses.gossip.clone())
                .collect();
            for address in absent {
                for address in resolve(&address, self.listen).await {
                    if self.handle.gossip(address).is_err() {
                        return;
                    }
                }
            }
        }
    }
}
