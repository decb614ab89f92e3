//! One planned move: which nodes send and receive, and its progress.

use crate::change::Change;
use crate::ids::{NodeId, Position, Replica};
use crate::plan::{Planned, Reason};

use super::super::control::ShardControl;
use super::super::messages::LearnProgress;
use super::super::timing::Time;
use super::move_status::{MoveStatus, MoveStep, time_left};

/// The current step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The new replicas are being brought near the tail.
    Learning { asked: Time },
    /// The owner lets running calls end.
    Holding { since: Time },
    /// It is to be proposed.
    Due { since: Time },
    /// It is proposed.
    Proposed { since: Time },
}

/// A planned move that has begun.
#[derive(Clone, Debug)]
pub(super) struct Move {
    pub(super) change: Change,
    pub(super) reason: Reason,
    /// The owner, which sends the data; and the new replicas, which receive it.
    pub(super) from: NodeId,
    pub(super) gains: Vec<Replica>,
    loses: Vec<NodeId>,
    pub(super) since: Time,
    pub(super) step: Step,
    pub(super) progress: LearnProgress,
    /// When the learners last made progress.
    pub(super) advanced: Time,
    /// When the first bytes were reported, and how many.
    pub(super) first: Option<(Time, u64)>,
}

impl Move {
    /// Begins the move; none if the shard has no owner.
    pub(super) fn new(
        now: Time,
        control: &ShardControl,
        Planned { change, reason }: &Planned,
    ) -> Option<Move> {
        let old = || control.committed().replicas(change.shard);
        let is_new = |replica: &Replica| old().all(|old| old != *replica);
        Some(Move {
            change: change.clone(),
            reason: *reason,
            from: control.committed().owner(change.shard)?,
            gains: change.replicas.iter().copied().filter(is_new).collect(),
            loses: old().filter(|old| !change.replicas.contains(old)).map(|old| old.node).collect(),
            since: now,
            step: Step::Learning { asked: now },
            progress: LearnProgress::default(),
            advanced: now,
            first: None,
        })
    }

    /// The nodes that currently read or receive data for it.
    pub(super) fn burdened(&self) -> impl Iterator<Item = NodeId> {
        let learns = matches!(self.step, Step::Learning { .. }) && !self.gains.is_empty();
        let nodes = self.gains.iter().map(|gain| gain.node).chain([self.from]);
        nodes.filter(move |_| learns)
    }

    /// Whether a new replica is waiting for the owner to send its next snapshot.
    pub(super) fn is_queued(&self) -> bool {
        let LearnProgress { sent_bytes, whole_bytes, reached, .. } = self.progress;
        !self.gains.is_empty() && reached == Position(0) && (sent_bytes == 0 || sent_bytes == whole_bytes)
    }

    /// How it fares.
    pub(super) fn status(&self, now: Time) -> MoveStatus {
        MoveStatus {
            shard: self.change.shard,
            from: self.from,
            owner: self.change.owner,
            gains: self.gains.iter().map(|gain| gain.node).collect(),
            loses: self.loses.clone(),
            reason: self.reason,
            step: match self.step {
                Step::Learning { .. } => MoveStep::Learning,
                Step::Holding { .. } | Step::Due { .. } => MoveStep::Holding,
                Step::Proposed { .. } => MoveStep::HandingOver,
            },
            took: now.since(self.since),
            progress: self.progress,
            left: time_left(now, self.first, &self.progress),
        }
    }

    /// Whether the node gets anything new by it, and it is not proposed yet.
    pub(super) fn is_towards(&self, node: NodeId) -> bool {
        let takes = self.gains.iter().any(|to| to.node == node) || self.change.owner == node;
        takes && !matches!(self.step, Step::Proposed { .. })
    }
}
