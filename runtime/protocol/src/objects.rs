//! Peer requests and replies about objects. All of them need format level 5.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;

use crate::call::Call;

/// A request to list a workload's objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectsRequest {
    pub workload: String,
    /// Restricts the list to keys with this prefix.
    pub prefix: String,
    /// The key after which to start.
    pub after: Option<String>,
    /// Maximum number of results.
    pub limit: usize,
}

/// Changes to an object's rows: each key within the object, and its new value or `None` to remove it.
pub type RowChanges = Vec<(Bytes, Option<Bytes>)>;

/// A manual change to an object's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectEdit {
    /// The call that carries it. No guest runs.
    pub call: Call,
    pub changes: RowChanges,
}

/// A request to read an object's rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRowsRequest {
    pub workload: String,
    /// The object's key.
    pub key: String,
    /// The object's shard.
    pub shard: ShardId,
    /// The key within the object after which to start, in the order of the listing.
    pub after: Option<Vec<u8>>,
}
