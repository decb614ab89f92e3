//! One node's side of the protocol, across all its shards: its events and commands.
//!
//! The shell feeds events to one [`NodeCore`] from a single task, and executes the commands in order.

mod call_waits;
mod core;
mod faults;
mod holds;
mod outbox;
mod seals;
mod send_window;
mod stall;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, NodeId, Position, ShardId, Tail, Term};

use super::messages::{DiskState, PeerMessage, ShardEpoch};
use super::record::{Record, SnapshotId, WriteSeq};
use super::timing::Time;

pub use self::call_waits::CallWaits;
pub use self::core::NodeCore;
pub use self::send_window::{LARGE_APPEND_BYTES, SEND_WINDOW_BYTES, SentRange};
pub use self::stall::Stall;
pub use super::ranges::{AppendRange, FetchedRange, RetentionCutoff, SnapshotTransfer};

/// An event for the node core.
#[derive(Clone, Debug)]
pub enum NodeEvent {
    /// The control state, which is passed as an argument, has changed.
    Applied {
        /// The shards that have changed.
        changed: ChangedShards,
        /// The newest proposal as of the entries that caused these changes. The control state that is passed
        /// as an argument may already be newer.
        newest_proposal: Epoch,
    },
    /// The Raft group has a new leader, or none.
    Leader(Option<(NodeId, Term)>),
    /// A message has arrived.
    Message {
        /// The sender, as authenticated by the transport.
        from: NodeId,
        /// Messages for the leader core are ignored.
        message: PeerMessage,
    },
    /// All writes up to `upto` have been made durable with fdatasync.
    Durable { upto: WriteSeq },
    /// Calls have produced batches. Each batch gets a `Sequenced` or `Rejected` command, in order for each
    /// shard and epoch. All batches of one event share one write, and one message to each replica.
    Batches {
        /// The shard, the epoch in which the call ran, and the call's writes.
        batches: Vec<(ShardEpoch, Arc<[u8]>)>,
    },
    /// The response to a `SendAppends` that had large ranges, or did not fit into the send window.
    AppendsSent { to: NodeId, ranges: Vec<SentRange> },
    /// These shards have no running calls. This is the response to `Drain`.
    Drained { shards: Vec<ShardId> },
    /// A complete, verified snapshot has been received into a side tree. The core responds with a record that
    /// installs it, or with `DiscardSnapshot`.
    SnapshotArrived {
        from: NodeId,
        /// The shard and the epoch in which the snapshot was sent.
        shard: ShardEpoch,
        /// The last entry that the snapshot contains.
        base: Tail,
        snapshot: SnapshotId,
    },
    /// A snapshot is being sent. This is reported at the start, before the log may drop any entry after the
    /// snapshot's base, and again as the transfer progresses.
    SnapshotSent {
        to: NodeId,
        /// The shard and the epoch in which the snapshot is sent.
        shard: ShardEpoch,
        transfer: SnapshotTransfer,
    },
    /// The shard's state is durable up to `upto`, so the log may drop those entries.
    Compact {
        shard: ShardId,
        /// The last entry that may be dropped. It must have been applied.
        upto: Position,
        /// The entries to drop even if a replica lacks them.
        retention: RetentionCutoff,
    },
    /// The process is shutting down, and other nodes should take over its shards. The handover is complete
    /// when the committed map shows it.
    Leave,
    /// The node's disk has become full, or has free space again. The leader is notified immediately.
    Space(DiskState),
    /// Batches were assigned positions but cannot be written. The node abandons these epochs, as if the
    /// process had restarted, and asks the leader for new ones.
    Abandon {
        /// The shards and the epochs of the batches.
        shards: Vec<ShardEpoch>,
    },
    /// A shard's state has lost rows, but its log and seal are intact. The node stops owning the shard, as if
    /// the process had restarted, and requests the state from the next owner.
    StateDamaged { shard: ShardId },
    /// The wall clock has advanced by `span` more than the node's own clock, so the machine and that clock
    /// were paused.
    MachinePaused { span: Duration },
    /// A clock tick, sent every [`super::timing::Timing::tick`].
    Tick,
}

/// The shards affected by a change to the control state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangedShards {
    /// Possibly all shards, because the state came from a snapshot or the node has just started.
    All,
    Shards(Vec<ShardId>),
}

/// A command for the shell. Commands are executed in order. A log read sees all earlier writes, durable or
/// not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeCommand {
    /// Queue these records for the write-ahead log, and report `Durable` once they are on disk.
    Write {
        /// Increases by one with each write.
        seq: WriteSeq,
        /// The records, in order.
        records: Vec<Record>,
    },
    /// Send a message. A message to this node is looped back.
    Send { to: NodeId, message: PeerMessage },
    /// Read these ranges of the shard logs and send them as `PeerMessage::Append`, as far as
    /// [`NodeCore::send_window_bytes`] allows.
    SendAppends { to: NodeId, ranges: Vec<AppendRange> },
    /// Read these ranges of the shard logs and send them as one `PeerMessage::Fetched`.
    SendFetched { to: NodeId, ranges: Vec<FetchedRange> },
    /// Send the shard's state as a snapshot, identified by its last entry. Stop without an error if the
    /// shard's seal changes.
    SendSnapshot {
        to: NodeId,
        /// The shard and the epoch in which the snapshot is sent.
        shard: ShardEpoch,
    },
    /// Discard a received snapshot.
    DiscardSnapshot { snapshot: SnapshotId },
    /// Calls on the shard may start from now on, while the lease is valid.
    Serving { shard: ShardEpoch },
    /// No call on the shard may start or be answered from now on. Uncommitted state is dropped.
    NotServing {
        /// The shard and the epoch in which it was served.
        shard: ShardEpoch,
    },
    /// Stop starting calls on these shards, and report `Drained` once none is running.
    Drain { shards: Vec<ShardId> },
    /// Calls on these shards may start again, because no proposal followed the hold.
    Resume { shards: Vec<ShardId> },
    /// The node may serve and reply before this time.
    LeaseUntil(Time),
    /// The batch was assigned this log position.
    Sequenced { shard: ShardEpoch, position: Position },
    /// The batch was not appended to the log.
    Rejected {
        /// The shard and the epoch of the rejected batch.
        shard: ShardEpoch,
    },
    /// A write quorum has the log up to `position`. Replies that depend on it may be sent if the lease is
    /// valid.
    Committed { shard: ShardEpoch, position: Position },
    /// Apply the log to the shard's durable state, up to `upto`.
    Apply { shard: ShardId, upto: Position },
}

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
