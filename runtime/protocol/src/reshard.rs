//! The peer requests with which a reshard's coordinator directs the owners of shards.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;

use crate::layout::Layout;
use crate::transfer::TransferError;

/// A step of a reshard. The receiver does it for those of the shards that it serves. Every step can be
/// repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReshardRequest {
    pub workload: String,
    /// The control log entry that the receiver must have applied: that which began the step's phase.
    pub index: u64,
    pub shards: Vec<ShardId>,
    pub step: ReshardStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReshardStep {
    /// Measures what a copy under this layout would move.
    Measure(Box<Layout>),
    /// Confirms that the workload has no running call, and no message in flight.
    Drain,
    /// Sends the workload's rows to the owners of their new shards.
    Copy,
    /// Stores these rows, which have one entry for each shard, in the format of
    /// [`shard_file`](crate::shard_file).
    Store(Vec<Bytes>),
    /// Copies the gathered idempotency records to every shard that their keys could move to.
    Spread { is_dry_run: bool },
    /// Adds the rows that a new shard's objects share.
    Merge(SharedCounters),
}

/// The result for each shard.
pub type ReshardReply = Vec<(ShardId, Result<CopySummary, TransferError>)>;

/// The counters of the old shards, from which the new ones continue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedCounters {
    /// Above the number of every received message.
    pub next_message: u64,
    /// The longest retention of history in milliseconds, if any shard records it.
    pub retention_ms: Option<u64>,
    /// The time and the version below which history may be incomplete.
    pub history_floor: (u64, u64),
}

/// The totals of a copy or a dry run, over one or more shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySummary {
    pub objects: u64,
    pub bytes: u64,
    /// The part of `objects` whose shard changes.
    pub moved_objects: u64,
    pub moved_bytes: u64,
    /// The number of objects whose pool changes, by their old and their new pool.
    pub pool_moves: BTreeMap<[String; 2], u64>,
    /// The size on the fullest old shard, as counted for `state_bytes`.
    pub fullest_old_bytes: u64,
    pub new_sizes: BTreeMap<ShardId, ShardSize>,
    /// The shards on which idempotency records wait for [`ReshardStep::Spread`].
    pub gathering_shards: BTreeSet<ShardId>,
    /// The number of distinct records among those.
    pub spread_records: u64,
    /// The number of idempotency records that did not fit.
    pub dropped_records: u64,
    pub counters: SharedCounters,
}

/// The size of a workload's rows on one shard, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSize {
    /// The part that counts for `state_bytes`.
    pub metered: u64,
    pub total: u64,
}

impl ShardSize {
    pub fn add(&mut self, other: ShardSize) {
        self.metered += other.metered;
        self.total += other.total;
    }
}

impl CopySummary {
    /// Adds the summary of other shards.
    pub fn merge(&mut self, other: CopySummary) {
        self.objects += other.objects;
        self.bytes += other.bytes;
        self.moved_objects += other.moved_objects;
        self.moved_bytes += other.moved_bytes;
        self.fullest_old_bytes = self.fullest_old_bytes.max(other.fullest_old_bytes);
        for (shard, size) in other.new_sizes {
            self.new_sizes.entry(shard).or_default().add(size);
        }
        for (pools, objects) in other.pool_moves {
            *self.pool_moves.entry(pools).or_default() += objects;
        }
        self.gathering_shards.extend(other.gathering_shards);
        self.spread_records += other.spread_records;
        self.dropped_records += other.dropped_records;
        let (own, other) = (self.counters, other.counters);
        self.counters = SharedCounters {
            next_message: own.next_message.max(other.next_message),
            retention_ms: own.retention_ms.max(other.retention_ms),
            history_floor: (
                own.history_floor.0.max(other.history_floor.0),
                own.history_floor.1.max(other.history_floor.1),
            ),
        };
    }
}
