//! A cache of shard owners, their epochs and their addresses.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_sharding::ids::{Epoch, NodeId, ShardId};

use crate::address::Address;
use crate::placement::Placement;

/// Maximum workloads with a cached placement. The cache is cleared when it is full.
const WORKLOADS_MAX: usize = 1_000;

/// The owner of a shard as of an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) node: NodeId,
    pub(crate) epoch: Epoch,
}

/// A partial shard map, learned incrementally.
#[derive(Debug, Default)]
pub(crate) struct OwnerCache {
    owners: BTreeMap<ShardId, Owner>,
    addresses: BTreeMap<NodeId, Address>,
    /// Addresses configured with `named_node`. They override the addresses that nodes advertise.
    pinned: BTreeMap<NodeId, Address>,
    placements: BTreeMap<String, Placement>,
    default_shard_count: Option<u32>,
}

impl OwnerCache {
    /// Records an owner, unless one with a newer epoch is known.
    pub(crate) fn record_owner(&mut self, shard: ShardId, owner: Owner) {
        let known = self.owners.entry(shard).or_insert(owner);
        if owner.epoch > known.epoch {
            *known = owner;
        }
    }

    pub(crate) fn record_address(&mut self, node: NodeId, address: Address) {
        self.addresses.insert(node, address);
    }

    /// Sets a node's address, overriding any learned one.
    pub(crate) fn pin_address(&mut self, node: NodeId, address: Address) {
        self.pinned.insert(node, address);
    }

    /// Forgets the learned addresses of nodes that are not in `members`.
    pub(crate) fn retain_members(&mut self, members: &BTreeSet<NodeId>) {
        self.addresses.retain(|node, _| members.contains(node));
    }

    /// Records the shard count of the default layout, which is fixed when a cluster is created.
    pub(crate) fn record_default_shard_count(&mut self, shard_count: u32) {
        if self.default_shard_count != Some(shard_count) {
            self.default_shard_count = Some(shard_count);
            self.placements.clear();
        }
    }

    /// Records the shard of a workload's key, and the reply's layout header.
    pub(crate) fn record_shard(&mut self, workload: &str, key: &str, shard: ShardId, layout: Option<&str>) {
        if !self.placements.contains_key(workload) {
            if self.placements.len() >= WORKLOADS_MAX {
                self.placements.clear();
            }
            self.placements.insert(workload.to_owned(), Placement::new(self.default_shard_count));
        }
        if let Some(placement) = self.placements.get_mut(workload) {
            placement.observe(key, shard, layout);
        }
    }

    /// Returns the address of the key's owner, if known.
    pub(crate) fn owner_address(&self, workload: &str, key: &str) -> Option<&Address> {
        let shard = match (self.placements.get(workload), self.default_shard_count) {
            (Some(placement), _) => placement.shard(key),
            (None, Some(shard_count)) => Placement::new(Some(shard_count)).shard(key),
            (None, None) => None,
        }?;
        let node = self.owners.get(&shard)?.node;
        self.pinned.get(&node).or_else(|| self.addresses.get(&node))
    }

    /// Returns the learned addresses of nodes that have no pinned address.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        let learned = self.addresses.iter().filter(|(node, _)| !self.pinned.contains_key(node));
        learned.map(|(_, address)| address)
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::key::shard_of_str;

    use super::*;

    fn address(port: u16) -> Address {
        format!("127.0.0.1:{port}").parse().unwrap()
    }

    fn owners() -> OwnerCache {
        let mut owners = OwnerCache::default();
        owners.record_address(NodeId(1), address(1));
        owners.record_address(NodeId(2), address(2));
        owners
    }

    fn owner(node: u64, epoch: u64) -> Owner {
        Owner { node: NodeId(node), epoch: Epoch(epoch) }
    }

    #[test]
    fn ignores_owner_of_older_epoch() {
        let mut owners = owners();
        owners.record_default_shard_count(4);
        let shard = shard_of_str("k", 4);
        owners.record_owner(shard, owner(1, 5));
        assert_eq!(owners.owner_address("w", "k"), Some(&address(1)));
        owners.record_owner(shard, owner(2, 7));
        assert_eq!(owners.owner_address("w", "k"), Some(&address(2)));
        for epoch in [6, 7] {
            owners.record_owner(shard, owner(1, epoch));
            assert_eq!(owners.owner_address("w", "k"), Some(&address(2)), "epoch {epoch}");
        }
    }

    #[test]
    fn learns_owner_without_shard_count() {
        let mut owners = owners();
        let shard = shard_of_str("k", 1024);
        owners.record_shard("w", "k", shard, None);
        owners.record_owner(shard, owner(2, 1));
        assert_eq!(owners.owner_address("w", "k"), Some(&address(2)));
        assert_eq!(owners.owner_address("other", "k"), None);
    }

    #[test]
    fn owner_without_address_is_none() {
        let mut owners = owners();
        owners.record_default_shard_count(1);
        owners.record_owner(ShardId(0), owner(3, 1));
        assert_eq!(owners.owner_address("w", "k"), None);
    }

    #[test]
    fn pinned_address_overrides_and_survives_removal() {
        let mut owners = owners();
        owners.record_default_shard_count(1);
        owners.record_owner(ShardId(0), owner(1, 1));
        owners.pin_address(NodeId(1), address(9));
        assert_eq!(owners.owner_address("w", "k"), Some(&address(9)));
        assert_eq!(owners.addresses().collect::<Vec<_>>(), [&address(2)]);
        owners.retain_members(&BTreeSet::from([NodeId(1)]));
        assert_eq!(owners.addresses().count(), 0);
        assert_eq!(owners.owner_address("w", "k"), Some(&address(9)));
    }

    #[test]
    fn limits_cached_workloads() {
        let mut owners = owners();
        for number in 0..=WORKLOADS_MAX {
            owners.record_shard(&format!("w{number}"), "k", ShardId(0), None);
        }
        assert!(owners.placements.len() <= WORKLOADS_MAX);
    }
}
