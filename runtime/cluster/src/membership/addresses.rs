//! Tracks peer addresses from the control log and gossip hints, and persists them for the next start.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom_sharding::ids::NodeId;

use crate::gossip::Gossip;
use crate::membership::admission::{FreshnessMonitor, JoinTokenTracker};
use crate::nodes::identity::SharedIdentity;
use crate::nodes::peers::Peers;
use crate::raft::SharedAppliedState;
use crate::{ClusterError, clock};
use shardloom_control::Addresses;

/// Background task that applies control log and gossip changes to the components that only need addresses.
pub struct AddressTracker {
    applied: Arc<SharedAppliedState>,
    peers: Arc<Peers>,
    tokens: Arc<JoinTokenTracker>,
    watch: FreshnessMonitor,
    identity: SharedIdentity,
    gossip: crate::gossip::GossipListener,
    persisted_addresses: BTreeMap<NodeId, Addresses>,
}

impl AddressTracker {
    /// Creates a task that watches `applied` and `gossip`, and updates `peers`, `tokens` and the disk.
    pub fn new(
        applied: Arc<SharedAppliedState>,
        peers: Arc<Peers>,
        tokens: Arc<JoinTokenTracker>,
        watch: FreshnessMonitor,
        identity: SharedIdentity,
        gossip: &Gossip,
    ) -> AddressTracker {
        let gossip = gossip.listener();
        let persisted_peers = identity.lock().known_peers();
        AddressTracker {
            applied,
            peers,
            tokens,
            watch,
            identity,
            gossip,
            persisted_addresses: persisted_peers,
        }
    }

    /// Runs until the node stops. Fails if the disk fails or the node was removed from the cluster.
    pub async fn run(mut self) -> Result<(), ClusterError> {
        let mut index = self.applied.index();
        loop {
            self.refresh()?;
            let is_closed = tokio::select! {
                changed = index.changed() => changed.is_err(),
                is_closed = self.gossip.changed() => is_closed,
            };
            if is_closed {
                return Ok(());
            }
        }
    }

    fn refresh(&mut self) -> Result<(), ClusterError> {
        let members: BTreeMap<NodeId, Addresses> = {
            let applied = self.applied.read();
            let Some(state) = &applied.control else { return Ok(()) };
            let node = self.peers.me();
            let votes = || applied.membership.membership().voter_ids().any(|voter| voter == node);
            // The Raft group may need this node's vote until the node is removed from the voters.
            if state.removed.contains(&node) && !votes() && !self.watch.is_leader() {
                return Err(ClusterError::Removed { node });
            }
            self.tokens.observe(state, self.watch.freshness(), clock::now());
            state.members.values().map(|member| (member.node, member.addresses.clone())).collect()
        };
        let me = self.peers.me();
        let peer_of = |all_addresses: &BTreeMap<NodeId, Addresses>| {
            all_addresses.iter().map(|(node, addresses)| (*node, addresses.peer.clone())).collect()
        };
        self.peers.set_members(&peer_of(&members));
        self.peers.set_gossip(&peer_of(&self.gossip.addresses()));
        let other_members: BTreeMap<_, _> = members.into_iter().filter(|(node, _)| *node != me).collect();
        if other_members != self.persisted_addresses {
            let save_result = self.identity.lock().save_peers(&other_members);
            match save_result {
                Ok(()) => self.persisted_addresses = other_members,
                // The addresses are only hints. They are written once there is free space.
                Err(ClusterError::Db(error)) if error.is_no_space() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
