//! Selects the next address to dial for one node. Pure: the caller supplies the time and DNS results.
//!
//! Candidates come from the control log, from gossip (which may be newer), and from `--join`. Each is a name
//! with one or more addresses. An address may be dead or belong to another node, which the responder's
//! certificate reveals. They are tried in order, and the one that works is kept.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The minimum interval between passes over all addresses. Each attempt costs a dial, and the node may simply
/// be down.
const PASS_INTERVAL_MIN: Duration = Duration::from_secs(2);

/// The candidate addresses of one node.
#[derive(Debug, Default)]
pub(crate) struct PeerAddresses {
    /// The address in the control log.
    pub(crate) control_log_address: Option<String>,
    /// The address from gossip.
    pub(crate) gossip: Option<String>,
    /// The resolved addresses of the current name. The first is dialed next.
    resolved_addresses: VecDeque<SocketAddr>,
    /// The index of the next name to try.
    next: usize,
    /// The start of the current pass over the names.
    pass_started_at: Option<Instant>,
    unreachable: bool,
}

impl PeerAddresses {
    /// Returns the address to dial, if one is known without a DNS lookup.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.resolved_addresses.front().copied()
    }

    /// Returns the candidate names, starting with the next one to resolve. `seeds` are not specific to this
    /// node.
    pub(crate) fn names(&self, seeds: &[String]) -> Vec<String> {
        let mut names = self.all_names(seeds);
        let next = if names.is_empty() { 0 } else { self.next % names.len() };
        names.rotate_left(next);
        names
    }

    fn all_names(&self, seeds: &[String]) -> Vec<String> {
        let mut names: Vec<String> = Vec::new();
        for name in self.control_log_address.iter().chain(&self.gossip).chain(seeds) {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }

    /// Stores the resolved addresses of `name` for dialing.
    pub(crate) fn set_resolved(
        &mut self,
        name: &str,
        addresses: impl Iterator<Item = SocketAddr>,
        seeds: &[String],
    ) {
        let names = self.all_names(seeds);
        if let Some(index) = names.iter().position(|candidate| candidate == name) {
            self.next = (index + 1) % names.len();
            self.resolved_addresses = addresses.collect();
        }
    }

    /// Sets the address from the control log, which is tried first.
    pub(crate) fn set_control_log_address(&mut self, address: &str) {
        if self.control_log_address.as_deref() != Some(address) {
            *self = PeerAddresses {
                control_log_address: Some(address.to_owned()),
                gossip: self.gossip.take(),
                unreachable: self.unreachable,
                ..PeerAddresses::default()
            };
        }
    }

    /// Records that `address` did not respond, or belongs to another node. Returns true the first time that
    /// all addresses have failed.
    pub(crate) fn record_failure(&mut self, address: SocketAddr, now: Instant) -> bool {
        if self.address() != Some(address) {
            return false;
        }
        let is_last = self.resolved_addresses.len() == 1 && self.next == 0;
        if !is_last {
            self.resolved_addresses.pop_front();
            return false;
        }
        if self
            .pass_started_at
            .is_none_or(|pass_started_at| now.duration_since(pass_started_at) >= PASS_INTERVAL_MIN)
        {
            self.resolved_addresses.clear();
            self.pass_started_at = Some(now);
        }
        !std::mem::replace(&mut self.unreachable, true)
    }

    /// Returns whether all addresses have failed since the node last responded.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.unreachable
    }

    /// Records a response. Returns true if the node was considered unreachable.
    pub(crate) fn record_success(&mut self) -> bool {
        std::mem::take(&mut self.unreachable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    /// Resolves the next name: `a1` maps to port 1, `a12` to ports 1 and 2.
    fn look_up(peer: &mut PeerAddresses, seeds: &[String]) {
        let name = peer.names(seeds)[0].clone();
        let ports: Vec<u16> = name.chars().filter_map(|c| c.to_digit(10)).map(|digit| digit as u16).collect();
        peer.set_resolved(&name, ports.into_iter().map(address), seeds);
    }

    /// Returns the sequence of ports dialed while every dial fails.
    fn dialled(peer: &mut PeerAddresses, seeds: &[String], now: Instant, count: usize) -> Vec<u16> {
        let dial = |_| {
            if peer.address().is_none() {
                look_up(peer, seeds);
            }
            let address = peer.address().unwrap();
            peer.record_failure(address, now);
            address.port()
        };
        (0..count).map(dial).collect()
    }

    #[test]
    fn tries_all_addresses_then_pauses() {
        let seeds = ["a4".to_owned(), "a3".to_owned()];
        let mut peer = PeerAddresses { gossip: Some("a3".to_owned()), ..PeerAddresses::default() };
        peer.set_control_log_address("a12");
        let start = Instant::now();
        assert_eq!(dialled(&mut peer, &seeds, start, 5), [1, 2, 3, 4, 1]);
        assert_eq!(dialled(&mut peer, &seeds, start, 5), [2, 3, 4, 4, 4], "the second round is early");
        assert_eq!(dialled(&mut peer, &seeds, start + PASS_INTERVAL_MIN, 2), [4, 1]);
    }

    #[test]
    fn keeps_working_address_until_changed() {
        let mut peer = PeerAddresses::default();
        peer.set_control_log_address("a1");
        peer.gossip = Some("a2".to_owned());
        dialled(&mut peer, &[], Instant::now(), 1);
        look_up(&mut peer, &[]);
        assert_eq!(peer.address(), Some(address(2)));
        peer.set_control_log_address("a1");
        assert_eq!(peer.address(), Some(address(2)));
        peer.set_control_log_address("a3");
        assert_eq!((peer.address(), peer.names(&[])), (None, vec!["a3".to_owned(), "a2".to_owned()]));
    }

    #[test]
    fn unreachable_is_reported_once() {
        let mut peer = PeerAddresses::default();
        peer.set_control_log_address("a1");
        let now = Instant::now();
        look_up(&mut peer, &[]);
        assert!(peer.record_failure(address(1), now));
        look_up(&mut peer, &[]);
        assert!(!peer.record_failure(address(1), now));
        assert!(peer.record_success() && !peer.record_success());
    }
}
