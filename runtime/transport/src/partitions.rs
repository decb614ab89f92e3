//! A failpoint that drops the traffic of chosen addresses. It sits below QUIC, so everything above behaves as
//! in a real network partition.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

/// The simulated network partitions.
#[derive(Debug, Default)]
pub(crate) struct Partitions {
    /// Whether there is any partition. The common case of none costs one atomic load per packet.
    any: AtomicBool,
    blocked: RwLock<BlockedAddresses>,
}

#[derive(Debug, Default)]
struct BlockedAddresses {
    all: bool,
    addresses: HashSet<SocketAddr>,
}

impl Partitions {
    pub(crate) fn partition(&self, address: SocketAddr) {
        self.update(|blocked| {
            blocked.addresses.insert(address);
        });
    }

    pub(crate) fn heal(&self, address: SocketAddr) {
        self.update(|blocked| {
            blocked.addresses.remove(&address);
        });
    }

    pub(crate) fn partition_all(&self) {
        self.update(|blocked| blocked.all = true);
    }

    pub(crate) fn heal_all(&self) {
        self.update(|blocked| *blocked = BlockedAddresses::default());
    }

    fn update(&self, change: impl FnOnce(&mut BlockedAddresses)) {
        let mut blocked_peers = self.blocked.write();
        change(&mut blocked_peers);
        self.any.store(blocked_peers.all || !blocked_peers.addresses.is_empty(), Ordering::Release);
    }

    pub(crate) fn is_blocked(&self, address: SocketAddr) -> bool {
        if !self.any.load(Ordering::Acquire) {
            return false;
        }
        let blocked_peers = self.blocked.read();
        blocked_peers.all || blocked_peers.addresses.contains(&address)
    }
}
