//! Ranges of shard logs that the shell reads and sends, and the progress of the snapshots that replace them.

use crate::ids::{Position, Tail};

use super::messages::ShardEpoch;

/// A range of a shard log that an owner sends to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendRange {
    /// The shard and the owner's epoch.
    pub shard: ShardEpoch,
    /// The entry that precedes the range.
    pub previous: Tail,
    /// The last entry to send, or `previous.position` if the range is empty.
    pub last: Position,
    /// The owner's commit position.
    pub commit: Position,
}

/// A range of a shard log that a source sends to a new owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedRange {
    /// The shard and the epoch of the request.
    pub shard: ShardEpoch,
    /// The entry that precedes the range.
    pub previous: Tail,
    /// The last entry to send, or `previous.position` if the range is empty.
    pub last: Position,
    /// The tail of the source's log.
    pub tail: Tail,
}

/// The positions up to which a log drops entries even if a replica lacks them, because retention is limited.
/// That replica then gets a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionCutoff {
    /// The cutoff for a lagging replica.
    pub lagging: Position,
    /// The cutoff for a replica that is receiving or has received a snapshot.
    pub snapshot: Position,
}

/// The progress of an outgoing snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotTransfer {
    /// The last entry that the snapshot is certain to contain. The receiver needs the log from there on.
    pub base: Position,
    /// Bytes that the receiver has stored.
    pub sent_bytes: u64,
    /// Total size, as far as the sender knows.
    pub total_bytes: u64,
}
