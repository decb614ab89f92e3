//! Checks whether nodes can still accept the shards that an earlier plan assigned to them.

use std::collections::BTreeSet;

use super::Member;
use super::peers::Peers;
use crate::change::Change;
use crate::ids::{NodeId, Replica};
use crate::map::ShardMap;

/// The nodes that may currently accept shards.
pub(crate) struct EligibleNodes {
    owners: BTreeSet<NodeId>,
    holders: BTreeSet<Replica>,
}

impl EligibleNodes {
    /// Collects the nodes to which the planner would assign shards or replicas.
    pub(crate) fn new(map: &ShardMap, members: &[Member]) -> EligibleNodes {
        let peers = Peers::new(map, members);
        let replica = |peer: &u16| peers.replica(*peer);
        EligibleNodes {
            owners: peers.owners().iter().map(|peer| replica(peer).node).collect(),
            holders: peers.live().iter().map(replica).collect(),
        }
    }

    /// Whether every node may accept the ownership or replica that `change` adds to `map`.
    pub(crate) fn accepts(&self, map: &ShardMap, change: &Change) -> bool {
        let is_new = |replica: &&Replica| map.replicas(change.shard).all(|old| old != **replica);
        let is_owner_eligible =
            map.owner(change.shard) == Some(change.owner) || self.owners.contains(&change.owner);
        is_owner_eligible && change.replicas.iter().filter(is_new).all(|new| self.holders.contains(new))
    }
}
