//! Restores a replica whose state is damaged while its log and seal are intact.
//!
//! The log continues where the state ended, so the replica seals, accepts and acknowledges entries like any
//! other, and its tail counts. It lacks only the data that precedes the log. Until the owner has resent the
//! state, the replica does not own the shard, apply entries or send snapshots. It retains its log, so the new
//! state may be from any later point.

use std::time::Duration;

use crate::ids::{Epoch, Position, Replica, Tail};

use super::super::control::ShardRow;
use super::super::effect::{ShardEffect, StepContext};
use super::super::log::LogIndex;
use super::super::messages::{Fetch, ShardEpoch};
use super::super::record::{Record, SnapshotId};
use super::super::rules::{Rule, Rules};
use super::super::timing::Time;
use super::{QueuedWrite, ReplicaCore};

/// How long to wait before requesting the state again, in case the request was lost. A transfer in progress
/// is not started twice.
pub(crate) const STATE_REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// A replica's request for its missing state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct StateRequest {
    /// The owner, and the epoch in which it serves.
    owner: Option<(Epoch, Replica)>,
    requested_at: Option<Time>,
}

/// Returns a log index that matches no other log, which forces the sender to send a snapshot.
pub(crate) fn disjoint_log() -> LogIndex {
    LogIndex::starting_after(Tail { stamp: Epoch(0), position: Position(u64::MAX) })
}

impl ReplicaCore {
    /// Whether the state that precedes the log is intact.
    pub fn has_state<R: Rules>(&self, rules: R) -> bool {
        self.restoring.is_none() || !rules.is_enabled(Rule::OwnWithState)
    }

    /// Whether the replica is waiting for its state.
    pub fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// Whether the tail is known. It is unknown if the log is empty, because the stamp of the last entry was
    /// lost with the state.
    pub fn knows_tail(&self) -> bool {
        let tail = self.log.tail();
        tail.position == Position(0) || tail.stamp > Epoch(0)
    }

    /// Records that the state is damaged. Returns false if there is no log, and so no state to lose.
    pub(crate) fn lose_state(&mut self) -> bool {
        let has_log = self.log != LogIndex::default();
        if has_log {
            self.restoring.get_or_insert_default();
        }
        has_log
    }

    /// Continues with whatever is left of the state, because an operator has accepted the loss of the rest.
    pub(crate) fn accept_loss(&mut self) {
        self.restoring = None;
    }

    /// Requests a missing state from the current owner, as given by the control state.
    pub(crate) fn update_state_source<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        row: &ShardRow,
        out: &mut Vec<ShardEffect>,
    ) {
        let Some(restore) = &mut self.restoring else { return };
        let committed = &row.committed;
        let owner = committed.replicas.iter().find(|replica| committed.is_owned_by(replica.node));
        let owner = owner.filter(|owner| row.pending.is_none() && owner.node != cx.me.node);
        let owner = owner.map(|owner| (committed.epoch, *owner));
        if restore.owner != owner {
            **restore = StateRequest { owner, requested_at: None };
        }
        self.request_state(cx, out);
    }

    /// Requests the state, unless it was requested recently.
    pub(crate) fn request_state<R: Rules>(&mut self, cx: &StepContext<R>, out: &mut Vec<ShardEffect>) {
        let seals = (self.seal, self.durable_seal);
        let Some(restore) = &mut self.restoring else { return };
        let due = restore
            .requested_at
            .is_none_or(|requested_at| cx.now.since(requested_at) >= STATE_REQUEST_INTERVAL);
        if let Some((epoch, owner)) = restore.owner.filter(|(epoch, _)| due && seals == (*epoch, *epoch)) {
            restore.requested_at = Some(cx.now);
            let shard = ShardEpoch { shard: self.shard, epoch };
            out.push(ShardEffect::Fetch(owner.node, Fetch { shard, disk: owner.disk, log: disjoint_log() }));
        }
    }

    /// Installs the missing state. Returns whether the log now reaches the snapshot's base.
    pub(super) fn restore_state<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        base: Tail,
        snapshot: SnapshotId,
        out: &mut Vec<ShardEffect>,
    ) -> bool {
        if base.position < self.log.base().position {
            // The entries in between are in neither the snapshot nor the log. The owner's state will soon
            // include them.
            out.push(ShardEffect::Discard(snapshot));
            return false;
        }
        if !self.log.contains(base) {
            self.replace(cx, base, snapshot, out);
            return true;
        }
        out.push(ShardEffect::Write(Record::Restore { shard: self.shard, base, snapshot }));
        self.restoring = None;
        self.log.truncate(base.position);
        self.applied = base.position;
        // The state may be used once this is durable.
        self.queued.push((cx.seq, QueuedWrite::Log(base.position)));
        self.advance_matched(base.position);
        true
    }
}
