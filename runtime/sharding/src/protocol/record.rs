//! The records that a node writes to its write-ahead log, in order.

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, Position, ShardId, Tail};

use super::messages::Entry;

/// The sequence number of a write to the write-ahead log. It starts at 1 in each boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WriteSeq(pub u64);

/// Identifies a complete snapshot that the shell has received into a side tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SnapshotId(pub u64);

/// One durable change. After a crash, the disk holds a prefix of all records that includes at least the last
/// one reported durable. For each shard, a record is either complete or absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// From now on, these shards accept nothing from earlier epochs.
    Seal {
        epoch: Epoch,
        /// The shards, in order.
        shards: Vec<ShardId>,
    },
    /// Removes the log's entries after `previous`, then appends `entries`.
    Append {
        shard: ShardId,
        /// The entry that precedes `entries`.
        previous: Tail,
        /// May be empty, to only remove entries.
        entries: Vec<Entry>,
    },
    /// Atomically replaces the shard's whole state with the snapshot, and resets its log to start after
    /// `base`.
    Snapshot {
        shard: ShardId,
        /// The last entry that the snapshot contains.
        base: Tail,
        snapshot: SnapshotId,
    },
    /// Atomically replaces a damaged state with the snapshot. The log drops the entries up to `base` and
    /// keeps the later ones.
    Restore {
        shard: ShardId,
        /// The last entry that the snapshot contains.
        base: Tail,
        snapshot: SnapshotId,
    },
    /// Drops the log's entries up to `base`, which the durable state contains.
    Truncate {
        shard: ShardId,
        /// The last entry to drop.
        base: Tail,
    },
    /// Deletes the shard's log and state, because this disk is no longer a replica. The seal remains.
    Drop { shard: ShardId },
}

/// A shard as found on disk when a node starts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StoredShard {
    pub shard: ShardId,
    /// The last seal.
    pub seal: Epoch,
    /// After a truncation, the log's base is the last entry that was dropped.
    pub log: super::log::LogIndex,
    /// The position up to which the log has been applied to the durable state. It is at least the log's base.
    pub applied: Position,
    /// Whether the state can be used.
    pub state: StoredState,
}

/// The condition of a shard's state on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum StoredState {
    /// The state matches what was written.
    #[default]
    Intact,
    /// The state is damaged or missing, and the log does not reach back far enough to rebuild it.
    Damaged,
}
