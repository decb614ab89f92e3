//! The leader's reports on moves.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, ShardId};
use crate::plan::Reason;

use super::super::messages::LearnProgress;
use super::super::timing::Time;

/// The progress of one planned move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    pub shard: ShardId,
    /// The current owner.
    pub from: NodeId,
    /// The future owner.
    pub owner: NodeId,
    /// The nodes that gain a replica.
    pub gains: Vec<NodeId>,
    /// The nodes that lose a replica.
    pub loses: Vec<NodeId>,
    pub reason: Reason,
    pub step: MoveStep,
    /// Time since the move started.
    pub elapsed: Duration,
    /// The progress of the new replicas.
    pub progress: LearnProgress,
    /// Estimated copy time remaining at the current rate. `None` until a rate is known.
    pub remaining: Option<Duration>,
}

impl MoveStatus {
    /// Returns the number of bytes that the new replicas still lack, as far as it is known.
    pub fn bytes_remaining(&self) -> u64 {
        self.progress.total_bytes.saturating_sub(self.progress.sent_bytes)
    }
}

/// Estimates the remaining copy time from the rate since `first`, which is the time and byte count of the
/// first progress report.
pub(super) fn time_left(now: Time, first: Option<(Time, u64)>, progress: &LearnProgress) -> Option<Duration> {
    let (start_time, bytes) = first?;
    let (elapsed, sent_bytes) =
        (now.since(start_time).as_secs_f64(), progress.sent_bytes.saturating_sub(bytes));
    let remaining = progress.total_bytes.saturating_sub(progress.sent_bytes);
    (sent_bytes > 0).then(|| Duration::from_secs_f64(elapsed * remaining as f64 / sent_bytes as f64))
}

/// The current step of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MoveStep {
    /// The new replicas are catching up while the owner serves.
    Learning,
    /// The owner is letting running calls finish.
    Holding,
    /// The change has been proposed, and is being sealed, recovered and committed.
    HandingOver,
}

/// The number of one leader's moves that ended in each outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MoveTotals {
    /// Committed.
    pub done: u64,
    /// Aborted because the learners made no progress or the proposal was not written.
    pub stalled: u64,
    /// Aborted because a target became unreachable or full, or was quarantined.
    pub lost: u64,
    /// Superseded by another change to the shard.
    pub replaced: u64,
}
