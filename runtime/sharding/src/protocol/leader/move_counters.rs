//! Counts one leader's changes by outcome and by the planner's reason.

use std::collections::BTreeMap;

use crate::plan::Reason;

use super::move_status::MoveTotals;

/// The outcome of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveOutcome {
    /// Committed.
    Done,
    /// Aborted because the learners made no progress or the proposal was not written.
    Stalled,
    /// Aborted because a target became unreachable or full, or was quarantined.
    Lost,
    /// Superseded by another change to the shard.
    Replaced,
}

impl MoveOutcome {
    /// Returns the name used in metrics.
    pub fn name(self) -> &'static str {
        match self {
            MoveOutcome::Done => "done",
            MoveOutcome::Stalled => "stalled",
            MoveOutcome::Lost => "lost",
            MoveOutcome::Replaced => "replaced",
        }
    }
}

/// Counters for the outcomes of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MoveCounters {
    /// Keyed by outcome and reason name.
    counts: BTreeMap<(MoveOutcome, &'static str), u64>,
    /// Totals for planned moves, across all reasons.
    totals: MoveTotals,
}

impl MoveCounters {
    /// Counts a planned move.
    pub(super) fn count(&mut self, outcome: MoveOutcome, reason: Reason) {
        *match outcome {
            MoveOutcome::Done => &mut self.totals.done,
            MoveOutcome::Stalled => &mut self.totals.stalled,
            MoveOutcome::Lost => &mut self.totals.lost,
            MoveOutcome::Replaced => &mut self.totals.replaced,
        } += 1;
        *self.counts.entry((outcome, reason.name())).or_default() += 1;
    }

    /// Counts an urgent change.
    pub(super) fn count_urgent(&mut self, reason: &'static str) {
        *self.counts.entry((MoveOutcome::Done, reason)).or_default() += 1;
    }

    /// Returns the totals for planned moves.
    pub(super) fn totals(&self) -> MoveTotals {
        self.totals
    }

    /// Returns the number of changes for each outcome and reason name.
    pub fn counts(&self) -> impl Iterator<Item = (MoveOutcome, &'static str, u64)> {
        self.counts.iter().map(|((outcome, reason), count)| (*outcome, *reason, *count))
    }

    /// Returns the number of changes with this outcome and reason.
    pub fn get(&self, outcome: MoveOutcome, reason: &'static str) -> u64 {
        self.counts.get(&(outcome, reason)).copied().unwrap_or_default()
    }
}
