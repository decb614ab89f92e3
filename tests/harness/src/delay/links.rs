//! Holds and releases the packets from one node to another.
//!
//! It uses UDP relays instead of `tc netem`, so it needs neither root nor kernel support. Gossip has its own
//! port and is not delayed.

use std::net::IpAddr;
use std::time::Instant;

use anyhow::Result;

use crate::cluster::{Cluster, READY_TIMEOUT};
use crate::relay::{Direction, Relay};

/// One relay in front of each node. The nodes cannot reach each other once this is dropped.
pub struct Links {
    nodes: Vec<(IpAddr, Relay)>,
}

impl Links {
    /// Restarts each node behind a relay. Every node must have its own IP address.
    pub fn install(cluster: &mut Cluster) -> Result<Self> {
        let mut nodes = Vec::new();
        for node in 0..cluster.size() {
            nodes.push((cluster.node(node).addresses.peer.ip(), Relay::install(cluster, node)?));
            cluster.wait_for_members(cluster.size(), READY_TIMEOUT)?;
            cluster.wait_until_served(READY_TIMEOUT)?;
        }
        Ok(Self { nodes })
    }

    /// Starts to hold the packets that `from` sends to `to`.
    pub(super) fn hold(&self, from: usize, to: usize) {
        for (relay, peer, direction) in self.paths(from, to) {
            relay.hold(peer, direction);
        }
    }

    /// Delivers the held packets from `from` to `to`, and returns their number.
    pub(super) fn release(&self, from: usize, to: usize) -> usize {
        self.paths(from, to).into_iter().map(|(relay, peer, direction)| relay.release(peer, direction)).sum()
    }

    /// Delivers only the packets that were queued before `time`. The hold continues.
    pub(super) fn release_older(&self, from: usize, to: usize, time: Instant) {
        for (relay, peer, direction) in self.paths(from, to) {
            relay.release_older(peer, direction, time);
        }
    }

    /// A connection passes through the relay of the node that accepted it, which can be either one.
    fn paths(&self, from: usize, to: usize) -> [(&Relay, IpAddr, Direction); 2] {
        let ((sender, sender_relay), (receiver, receiver_relay)) = (&self.nodes[from], &self.nodes[to]);
        [(receiver_relay, *sender, Direction::Inbound), (sender_relay, *receiver, Direction::Outbound)]
    }
}
