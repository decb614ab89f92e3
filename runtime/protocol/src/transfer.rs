//! What the servers of two nodes ask each other while the state of shards is backed up or restored.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;

use crate::digest::Digest;

/// Asks for a part of a shard's state. The owner keeps what is left between two parts; a part that is lost cannot be had again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadShard {
    /// The shard.
    pub shard: ShardId,
    /// Names the reading; random.
    pub transfer: u64,
    /// Counts the parts, from 0.
    pub part: u32,
}

/// A part of a shard's state, as [`shard_file`](crate::shard_file) writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardPart {
    /// The next bytes.
    pub bytes: Bytes,
    /// Whether nothing comes after them.
    pub last: bool,
}

/// A step of the restore of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreShard {
    /// The shard.
    pub shard: ShardId,
    /// The backup that it is restored from: the sha256 of its manifest.
    pub backup: Digest,
    /// The step.
    pub step: RestoreStep,
}

/// What is to be done to a shard that is restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Begin, or go on.
    Begin,
    /// Write these rows.
    Rows(Bytes),
    /// All rows are written.
    End,
}

/// Rows of a backup for one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRows {
    /// The shard.
    pub shard: ShardId,
    /// The restore that they belong to: the index of its first entry in the control log.
    pub restore: u64,
    /// The rows, as [`shard_file`](crate::shard_file) writes them.
    pub rows: Bytes,
}

/// How far the restore of a shard is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStage {
    /// Rows may be written.
    Begun,
    /// It has ended.
    Ended,
}

/// Why a part of a shard's state was not sent or written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferRefusal {
    /// The node does not serve the shard now, or did not until the end.
    NotServed,
    /// Too much of the kind is under way on the node.
    Busy,
    /// The request does not fit what is there; for people.
    Refused(String),
    /// The node failed; for people.
    Failed(String),
}
