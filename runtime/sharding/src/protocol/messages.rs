//! All messages that nodes exchange about shards. Any message may be lost, duplicated, delayed or reordered.
//!
//! | message | from | to | reply | resent |
//! |---|---|---|---|---|
//! | `Renew` | node | leader | `Grant`, `GrantWithLength` | every `renew_every`, with a new number |
//! | `SealAck` | node | leader | `SealReply` | until the current leader replies |
//! | `Recover` | leader | new owner | `Confirm` | until confirmed or replaced |
//! | `Fetch` | new owner | source | `Fetched` | until the copy is complete |
//! | `Append` | owner | replica, learner | `Appended` | until acknowledged |
//! | `Confirm` | new owner | leader | the commit in the control log | until committed or replaced |
//! | `CannotServe` | owner | leader | a new proposal | while the fault lasts |
//! | `Leaving` | node | leader | moves | every `renew_every` |
//! | `Space` | node | leader | moves | every `renew_every`, once the disk has been full |
//! | `Learn` | leader | owner | `CaughtUp`, `CatchingUp`, `WaitingForCalls` | until caught up or aborted |
//! | `Hold` | leader | owner | `Held` | never (best effort) |

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::change::Replicas;
use crate::ids::{Boot, DiskId, Epoch, NodeId, Position, Replica, ShardId, Tail, Term};

use super::log::LogIndex;

/// Maximum number of shards in one message. Longer lists are split.
pub const MESSAGE_SHARDS_MAX: usize = 1024;

/// Maximum number of entries in one append or fetch for one shard.
pub const RANGE_ENTRIES_MAX: u64 = 256;

/// The payload of a shard log entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EntryBody {
    /// The first entry of an epoch. It fences earlier epochs and does not change the state.
    Barrier,
    /// The writes of one call.
    Batch(#[serde(with = "batch_bytes")] Arc<[u8]>),
}

/// Serializes a batch as bytes instead of a sequence of numbers. The wire format is the same, but the data is
/// copied in one step.
mod batch_bytes {
    use std::fmt;
    use std::sync::Arc;

    use serde::de::{Error, SeqAccess, Visitor};
    use serde::{Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(batch: &Arc<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(batch)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<[u8]>, D::Error> {
        struct BatchVisitor;

        impl<'de> Visitor<'de> for BatchVisitor {
            type Value = Arc<[u8]>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Arc<[u8]>, E> {
                Ok(Arc::from(bytes))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Arc<[u8]>, A::Error> {
                let mut bytes = Vec::new();
                while let Some(byte) = list.next_element()? {
                    bytes.push(byte);
                }
                Ok(bytes.into())
            }
        }

        deserializer.deserialize_bytes(BatchVisitor)
    }
}

/// One entry of a shard log. Its position is implicit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The epoch in which the entry was written.
    pub stamp: Epoch,
    pub body: EntryBody,
}

/// A shard in a specific epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardEpoch {
    pub shard: ShardId,
    pub epoch: Epoch,
}

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// For the leader core.
    ToLeader(ToLeader),
    /// For the node core, from the leader core.
    FromLeader(FromLeader),
    /// For the node core: entries from owners.
    Append(Vec<Append>),
    /// For the node core: replies to appends.
    Appended {
        /// The disk that holds the sender's logs.
        disk: DiskId,
        replies: Vec<Appended>,
    },
    /// For the node core: log requests from new owners.
    Fetch(Vec<Fetch>),
    /// For the node core: parts of the requested logs.
    Fetched(Vec<Fetched>),
}

/// A message from a node to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToLeader {
    /// Requests a lease extension.
    Renew {
        /// The sender's boot.
        boot: Boot,
        /// The disk that holds the sender's logs.
        disk: DiskId,
        /// Sequence number of the renewal within the boot.
        number: u64,
    },
    /// Reports the sender's seals.
    SealAck {
        /// The sender's boot.
        boot: Boot,
        /// The disk that holds the sender's logs.
        disk: DiskId,
        /// Sequence number within the boot, which the reply echoes.
        number: u64,
        /// Every shard changed by a proposal up to this one is durably sealed at that proposal's epoch or
        /// later.
        through: Epoch,
        /// The tails of the pending shards for which the committed map lists this disk as a replica.
        tails: Vec<(ShardEpoch, Tail)>,
    },
    /// Reports that a write quorum of the new replicas has the barrier.
    Confirm {
        /// The sender's boot, in which it sealed and recovered the shards.
        boot: Boot,
        /// The recovered shards and their epochs.
        shards: Vec<ShardEpoch>,
    },
    /// Reports shards that cannot be served until the leader makes a new proposal.
    CannotServe {
        /// The sender's boot.
        boot: Boot,
        /// Shards whose epoch was started by another boot of the sender. The sender can own them again.
        lost: Vec<ShardEpoch>,
        /// Shards whose appends have no quorum in this epoch, or whose log cannot be fetched. Another node
        /// should own them.
        stuck: Vec<ShardEpoch>,
    },
    /// Reports that the future owner of these shards, a write quorum of their future replicas, and all new
    /// replicas have nearly caught up.
    CaughtUp {
        /// The shards and the committed epochs in which they caught up.
        shards: Vec<ShardEpoch>,
    },
    /// Requests new owners for the sender's shards, because the sender is shutting down. It keeps its
    /// replicas.
    Leaving {
        /// The boot that is shutting down.
        boot: Boot,
    },
    /// Reports that these shards have no running calls, or that the wait for them has timed out.
    Held {
        /// The shards and the committed epochs in which they are held.
        shards: Vec<ShardEpoch>,
    },
    /// Reports whether the sender's disk is full. A full node requests new owners for its shards, but keeps
    /// its replicas.
    Space {
        /// The sender's boot.
        boot: Boot,
        /// The number of the accompanying renewal. The newest report wins.
        number: u64,
        space: DiskState,
    },
    /// Reports the progress of learners that have not caught up yet.
    CatchingUp {
        /// The shards, their committed epochs, and their learners' progress.
        shards: Vec<(ShardEpoch, LearnProgress)>,
    },
    /// Replaces `CaughtUp` while the owner waits for long calls. Used from format level 11.
    WaitingForCalls {
        /// The shards and their committed epochs.
        shards: Vec<ShardEpoch>,
    },
}

/// Whether a node's disk has free space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DiskState {
    #[default]
    Available,
    /// The node gets no new shards or replicas.
    Full,
}

/// The progress of one shard's learners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct LearnProgress {
    /// Snapshot bytes that the learners have received.
    pub sent_bytes: u64,
    /// Total size of those snapshots, as far as it is known.
    pub total_bytes: u64,
    /// The position that the slowest learner has reached, or 0 if it has no log yet.
    pub reached: Position,
    /// The last position in the log.
    pub tail: Position,
}

/// A message from the leader to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromLeader {
    /// Extends the lease, measured from when the renewal was sent. Takes effect once `proposal` is applied.
    Grant {
        /// The boot that sent the renewal.
        boot: Boot,
        /// The renewal's sequence number.
        number: u64,
        /// The newest proposal in the control log.
        proposal: Epoch,
    },
    /// Acknowledges a seal report.
    SealReply {
        /// The leader's term. The report must be resent to a new leader.
        term: Term,
        /// The boot that sent the report.
        boot: Boot,
        /// The report's sequence number.
        number: u64,
        /// Whether the report is up to date, and otherwise the newest proposal.
        verdict: SealVerdict,
    },
    /// Identifies the log from which to recover each shard.
    Recover {
        /// The shards, their pending epochs, and the replica with the winning log (`None` if there is no log
        /// yet).
        shards: Vec<(ShardEpoch, Option<Replica>)>,
    },
    /// Asks an owner to catch up the future replicas.
    Learn {
        /// The shards, their committed epochs, and their learners.
        shards: Vec<(ShardEpoch, Learners)>,
    },
    /// Asks an owner to stop starting calls on these shards, and to report when the running calls have
    /// finished.
    Hold {
        /// The shards and their committed epochs.
        shards: Vec<ShardEpoch>,
    },
    /// Like `Grant`, but also states the length of the lease. Used from format level 4.
    GrantWithLength {
        /// The boot that sent the renewal.
        boot: Boot,
        /// The renewal's sequence number.
        number: u64,
        /// The newest proposal in the control log.
        proposal: Epoch,
        lease_ms: u32,
    },
}

/// The leader's verdict on a seal report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SealVerdict {
    /// The report covers the newest proposal.
    Ok,
    /// There is a newer proposal, which the node has yet to apply and seal.
    Behind {
        /// The newest proposal.
        current: Epoch,
    },
}

/// The owner and replicas of a shard after a planned change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Learners {
    /// The future owner.
    pub owner: NodeId,
    /// The future replicas.
    pub replicas: Replicas,
}

/// Entries of one shard, sent by its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// The shard and the owner's epoch.
    pub shard: ShardEpoch,
    /// The entry that precedes `entries`.
    pub previous: Tail,
    /// Empty for a probe, or to propagate only the commit position.
    pub entries: Vec<Entry>,
    /// The position up to which a write quorum of the epoch's replicas has the log. 0 until the owner is
    /// serving.
    pub commit: Position,
}

/// The reply to an append, a probe or a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appended {
    /// The shard and the epoch of the append.
    pub shard: ShardEpoch,
    pub outcome: AppendResult,
}

/// The result of an append.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AppendResult {
    /// The log matches the owner's and is durable up to this position.
    Matched(Position),
    /// The preceding entry is missing or different, or the append arrived before the seal. Contains the
    /// replica's log index.
    Mismatch(LogIndex),
}

/// A new owner's request for a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// The shard and the epoch in which the owner is recovering.
    pub shard: ShardEpoch,
    /// The disk with the winning log. The same node on another disk cannot serve the request.
    pub disk: DiskId,
    /// The log that the owner already has.
    pub log: LogIndex,
}

/// A part of the source's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// The shard and the epoch of the request.
    pub shard: ShardEpoch,
    /// The entry that precedes `entries`.
    pub previous: Tail,
    pub entries: Vec<Entry>,
    /// The tail of the source's log.
    pub tail: Tail,
}
