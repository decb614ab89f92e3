//! The effects that one shard's core requests. The node core batches the effects of all shards into a few
//! messages and writes.

use crate::ids::{Epoch, NodeId, Position, Replica};

use super::messages::{Append, Appended, Fetch, LearnProgress};
use super::ranges::{AppendRange, FetchedRange};
use super::record::{Record, SnapshotId, WriteSeq};
use super::rules::Rules;
use super::timing::{Time, Timing};

/// The inputs to a shard's step, other than the event.
#[derive(Clone, Copy, Debug)]
pub struct StepContext<R: Rules> {
    /// This node and its disk.
    pub me: Replica,
    /// The rules to enforce.
    pub rules: R,
    pub now: Time,
    /// The write that will contain this step's records.
    pub seq: WriteSeq,
    pub timing: Timing,
}

/// An effect that a shard's core requests. Effects are executed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardEffect {
    /// Seal the shard. Seals from the same step may share one record, which precedes all other records.
    Seal(Epoch),
    /// Write a record.
    Write(Record),
    /// The newest seal is durable.
    Sealed(Epoch),
    /// Send a range of the log to a replica.
    Append(NodeId, AppendRange),
    /// Reply to an append.
    AppendReply(NodeId, Appended),
    /// Request the log from a recovery source.
    Fetch(NodeId, Fetch),
    /// Send a range of the log to a new owner.
    FetchReply(NodeId, FetchedRange),
    /// Send the state as a snapshot.
    SendSnapshot(NodeId, Epoch),
    /// Discard a snapshot.
    Discard(SnapshotId),
    /// A write quorum has the barrier.
    Confirm(Epoch),
    /// Calls may start.
    Serving(Epoch),
    /// No call may start or be answered.
    NotServing(Epoch),
    /// The batch was assigned this log position.
    Sequenced(Epoch, Position),
    /// The batch was not appended to the log.
    Rejected(Epoch),
    /// A write quorum has the log up to this position.
    Committed(Epoch, Position),
    /// The log may be applied to the state up to this position.
    Apply(Position),
    /// The future owner, a write quorum of the future replicas, and all new replicas have nearly caught up.
    CaughtUp(Epoch),
    /// The learners have not caught up yet.
    CatchingUp(Epoch, LearnProgress),
}

impl AppendRange {
    /// Builds the message for this range from its entries.
    pub fn with_entries(self, entries: Vec<super::messages::Entry>) -> Append {
        Append { shard: self.shard, previous: self.previous, entries, commit: self.commit }
    }
}

impl FetchedRange {
    /// Builds the message for this range from its entries.
    pub fn with_entries(self, entries: Vec<super::messages::Entry>) -> super::messages::Fetched {
        super::messages::Fetched { shard: self.shard, previous: self.previous, entries, tail: self.tail }
    }
}
