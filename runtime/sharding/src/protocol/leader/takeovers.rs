//! Tracks urgent changes and their reasons until they are committed.

use std::collections::BTreeMap;

use crate::change::Change;
use crate::ids::ShardId;
use crate::plan::{PlannedChange, Reason};

use super::super::control::ShardControl;

/// The reason used in metrics when another node takes over from an owner that had no quorum or had restarted.
const STUCK: &str = "stuck";

/// Urgent changes that are not committed yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Takeovers {
    pending: BTreeMap<ShardId, (Change, &'static str)>,
}

impl Takeovers {
    /// Records a shard's proposal if it changes the owner. `planned_changes` holds the planner's changes.
    pub(super) fn record_proposal(
        &mut self,
        control: &ShardControl,
        change: &Change,
        planned_changes: &[PlannedChange],
    ) {
        let old_owner = control.committed().owner(change.shard);
        if old_owner.is_none() || old_owner == Some(change.owner) {
            self.pending.remove(&change.shard);
            return;
        }
        let index = planned_changes
            .binary_search_by_key(&change.shard, |planned_changes| planned_changes.change.shard);
        let reason = index.map_or(STUCK, |index| Reason::name(planned_changes[index].reason));
        self.pending.insert(change.shard, (change.clone(), reason));
    }

    /// Updates a shard from the applied control state. Returns the reason once its change is committed.
    pub(super) fn handle_applied(&mut self, control: &ShardControl, shard: ShardId) -> Option<&'static str> {
        let (change, reason) = self.pending.get(&shard)?;
        if control.committed().epoch(shard) == change.base {
            return None;
        }
        let is_done = control.committed().owner(shard) == Some(change.owner);
        let reason = is_done.then_some(*reason);
        self.pending.remove(&shard);
        reason
    }
}
