//! A proposal's change to one shard.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ids::{Epoch, NodeId, Replica, ShardId};
use crate::map::ShardMap;

/// The replicas of one shard. Three are stored inline, because most clusters use that many.
pub type Replicas = SmallVec<Replica, 3>;

/// One shard's new owner and replicas, and the committed epoch that they build on.
///
/// A proposal is a list of changes, at most one per shard. Its epoch is its index in the control log, and so
/// is not stored in it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Change {
    pub shard: ShardId,
    /// The committed epoch that the change builds on. If a different epoch is committed, the change has no
    /// effect.
    pub base: Epoch,
    /// The new owner, which must hold one of the replicas.
    pub owner: NodeId,
    /// The new replicas, on distinct nodes.
    pub replicas: Replicas,
}

impl Change {
    /// Returns the nodes that get ownership or a replica which they do not have in `map`.
    pub fn additions<'a>(&'a self, map: &'a ShardMap) -> impl Iterator<Item = NodeId> + 'a {
        let replicas = self.replicas.iter().filter(|new| map.replicas(self.shard).all(|old| old != **new));
        let owner = Some(self.owner).filter(|owner| map.owner(self.shard) != Some(*owner));
        replicas.map(|replica| replica.node).chain(owner)
    }
}
