//! The state of one running move: its sender, its receivers and its progress.

use crate::change::Change;
use crate::ids::{NodeId, Position, Replica};
use crate::plan::{PlannedChange, Reason};

use super::super::control::ShardControl;
use super::super::messages::LearnProgress;
use super::super::timing::Time;
use super::move_status::{MoveStatus, MoveStep, time_left};
use super::sizes;

/// The number of small shards that count as one copy towards `moves_in_flight`.
pub(super) const SMALL_SHARDS_PER_SLOT: usize = 32;

/// The current phase of a running move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MovePhase {
    /// The new replicas are catching up.
    Learning { requested_at: Time },
    /// The new replicas have caught up, and the move is waiting for the rest of its batch.
    CaughtUp { since: Time },
    /// The owner is letting running calls finish.
    Holding { since: Time },
    /// The change is ready to be proposed.
    Due { since: Time },
    /// The change has been proposed.
    Proposed { since: Time },
}

/// A planned move that has started.
#[derive(Clone, Debug)]
pub(super) struct RunningMove {
    pub(super) change: Change,
    pub(super) reason: Reason,
    /// The owner, which sends the data to the new replicas in `gains`.
    pub(super) from: NodeId,
    pub(super) gains: Vec<Replica>,
    loses: Vec<NodeId>,
    /// Whether the move copies little or nothing. Such moves are handed over in batches.
    pub(super) is_small: bool,
    /// The shard's reported size when the move started, or 0 if there was none.
    shard_bytes: u64,
    pub(super) since: Time,
    pub(super) phase: MovePhase,
    /// Whether the copy is done, and the owner delays its report for long calls.
    pub(super) waits_for_calls: bool,
    pub(super) progress: LearnProgress,
    /// When the learners last made progress.
    pub(super) last_progress: Time,
    /// The time and byte count of the first progress report.
    pub(super) first_report: Option<(Time, u64)>,
}

impl RunningMove {
    /// Starts the move. Returns `None` if the shard has no owner.
    pub(super) fn new(
        now: Time,
        control: &ShardControl,
        PlannedChange { change, reason }: &PlannedChange,
        shard_bytes: Option<u64>,
    ) -> Option<RunningMove> {
        let old_replicas = || control.committed().replicas(change.shard);
        let gains: Vec<Replica> = new_replicas(control, change).collect();
        Some(RunningMove {
            change: change.clone(),
            reason: *reason,
            from: control.committed().owner(change.shard)?,
            is_small: shard_bytes.is_some_and(sizes::is_small) || gains.is_empty(),
            shard_bytes: shard_bytes.unwrap_or(0),
            gains,
            loses: old_replicas()
                .filter(|old_replicas| !change.replicas.contains(old_replicas))
                .map(|old_replicas| old_replicas.node)
                .collect(),
            since: now,
            phase: MovePhase::Learning { requested_at: now },
            waits_for_calls: false,
            progress: LearnProgress::default(),
            last_progress: now,
            first_report: None,
        })
    }

    /// Returns the nodes that are currently sending or receiving data for this move.
    pub(super) fn busy_nodes(&self) -> impl Iterator<Item = NodeId> {
        let is_copying = matches!(self.phase, MovePhase::Learning { .. } | MovePhase::CaughtUp { .. })
            && !self.waits_for_calls
            && !self.gains.is_empty();
        let nodes = self.gains.iter().map(|gain| gain.node).chain([self.from]);
        nodes.filter(move |_| is_copying)
    }

    /// Returns the move's cost to each of its busy nodes, in small shards.
    pub(super) fn cost(&self) -> usize {
        if self.is_small { 1 } else { SMALL_SHARDS_PER_SLOT }
    }

    /// Whether a new replica is waiting for the owner to send its next snapshot.
    pub(super) fn is_queued(&self) -> bool {
        let LearnProgress { sent_bytes, total_bytes, reached, .. } = self.progress;
        !self.gains.is_empty() && reached == Position(0) && (sent_bytes == 0 || sent_bytes == total_bytes)
    }

    /// Returns the bytes that the move copies in all. The owner reports only the transfers that have started.
    pub(super) fn total_bytes(&self) -> u64 {
        self.shard_bytes.saturating_mul(self.gains.len() as u64).max(self.progress.total_bytes)
    }

    /// Returns the part of [`Self::total_bytes`] that has been copied.
    pub(super) fn copied_bytes(&self) -> u64 {
        match self.phase {
            MovePhase::Learning { .. } if !self.waits_for_calls => {
                self.progress.sent_bytes.min(self.total_bytes())
            }
            _ => self.total_bytes(),
        }
    }

    pub(super) fn status(&self, now: Time) -> MoveStatus {
        MoveStatus {
            shard: self.change.shard,
            from: self.from,
            owner: self.change.owner,
            gains: self.gains.iter().map(|gain| gain.node).collect(),
            loses: self.loses.clone(),
            reason: self.reason,
            step: match self.phase {
                MovePhase::Learning { .. } if self.waits_for_calls => MoveStep::Holding,
                MovePhase::Learning { .. } | MovePhase::CaughtUp { .. } => MoveStep::Learning,
                MovePhase::Holding { .. } | MovePhase::Due { .. } => MoveStep::Holding,
                MovePhase::Proposed { .. } => MoveStep::HandingOver,
            },
            elapsed: now.since(self.since),
            progress: self.progress,
            remaining: time_left(now, self.first_report, &self.progress),
        }
    }

    /// Whether the move gives `node` a new replica or ownership, and has not been proposed yet.
    pub(super) fn targets(&self, node: NodeId) -> bool {
        let is_target = self.gains.iter().any(|to| to.node == node) || self.change.owner == node;
        is_target && !matches!(self.phase, MovePhase::Proposed { .. })
    }
}

/// Returns the replicas that a change adds to the committed map.
pub(super) fn new_replicas(control: &ShardControl, change: &Change) -> impl Iterator<Item = Replica> {
    let is_new = |replica: &Replica| control.committed().replicas(change.shard).all(|old| old != *replica);
    change.replicas.iter().copied().filter(is_new)
}
