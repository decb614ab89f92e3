//! Parts of shard logs that the shell reads and sends, and the progress of snapshots that replace them.

use crate::ids::{Position, Tail};

use super::messages::ShardEpoch;

/// A part of a shard log that an owner sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendRange {
    /// The shard, and the epoch under which its owner sends.
    pub shard: ShardEpoch,
    /// The entry before the first.
    pub previous: Tail,
    /// The last entry to send; `previous.position` where there is none.
    pub last: Position,
    /// The owner's commit.
    pub commit: Position,
}

/// A part of a shard log that a source sends to a new owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedRange {
    /// The shard, and the epoch of the request.
    pub shard: ShardEpoch,
    /// The entry before the first.
    pub previous: Tail,
    /// The last entry to send; `previous.position` where there is none.
    pub last: Position,
    /// Where the log ends.
    pub tail: Tail,
}

/// The last entries that a log drops even if a replica lacks them, since it is not kept without limit. That replica
/// then gets a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Beyond {
    /// For a replica that is behind.
    pub behind: Position,
    /// For one that is sent a snapshot, or has got one.
    pub copied: Position,
}

/// The progress of a snapshot that is being sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Transfer {
    /// The last entry that the snapshot certainly contains; the receiver needs the log from there on.
    pub base: Position,
    /// Bytes that the receiver has stored.
    pub sent_bytes: u64,
    /// Bytes in all, as far as the sender knows.
    pub whole_bytes: u64,
}
