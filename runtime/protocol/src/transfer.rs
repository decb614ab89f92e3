//! Peer requests and replies for backing up and restoring shard state.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;

/// A request for the next part of a shard's state. The owner holds the remainder between requests. A lost
/// part cannot be requested again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadShard {
    pub shard: ShardId,
    /// A random ID of the transfer.
    pub transfer: u64,
    /// The index of the part, from 0.
    pub part: u32,
}

/// A part of a shard's state, in the format of [`shard_file`](crate::shard_file).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardPart {
    pub bytes: Bytes,
    /// Whether this is the last part.
    pub last: bool,
}

/// Rows of a backup for one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRows {
    pub shard: ShardId,
    /// Identifies the restore by the index of its first entry in the control log.
    pub restore: u64,
    /// The rows, in the format of [`shard_file`](crate::shard_file).
    pub rows: Bytes,
}

/// The reason why a part of a shard's state was not sent or written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferError {
    /// The node does not serve the shard, or stopped serving it during the request.
    NotServed,
    /// Too many transfers are in progress on the node.
    Busy,
    /// The request conflicts with the current state. Contains a human-readable reason.
    Refused(String),
    /// The node failed. Contains a human-readable reason.
    Failed(String),
}
