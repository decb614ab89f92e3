//! An owner's report on lagging replicas.

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, ShardId};

/// A node whose replicas of some shards are lagging.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaggingNode {
    pub node: NodeId,
    /// The number of lagging shards.
    pub shards: u32,
    /// A sample of those shards.
    pub sample: Vec<ShardId>,
    /// The largest number of entries that one of the node's logs lacks, going by its acknowledgements.
    pub lag_entries_max: u64,
}
