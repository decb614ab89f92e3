//! Decides when rebalancing starts and stops.
//!
//! Rebalancing starts when a node exceeds the threshold, and continues until every node is within half of it.
//! If it stopped at the threshold, the next small change in weights would restart it, and a few shards would
//! move on every weight update.

use std::collections::BTreeSet;

use crate::ids::ShardId;
use crate::map::ShardMap;
use crate::plan::{GroupInputs, Groups, Member, PlanSettings, PlannedChange, Reason, plan_with_reasons};

/// The planner's inputs, other than the map and the settings.
pub(super) struct PlanInputs<'a> {
    pub(super) members: &'a [Member],
    pub(super) groups: &'a Groups,
    pub(super) weights: &'a [u32],
    pub(super) sizes_mib: Option<&'a [u32]>,
    pub(super) cooling_down: &'a BTreeSet<ShardId>,
}

impl PlanInputs<'_> {
    /// Plans the changes that `map` needs. `is_rebalancing` is true if rebalancing is already in progress.
    pub(super) fn plan(
        &self,
        map: &ShardMap,
        settings: &PlanSettings,
        is_rebalancing: bool,
    ) -> Vec<PlannedChange> {
        let PlanInputs { members, groups, weights, sizes_mib, cooling_down } = *self;
        let whole = GroupInputs { map, members, weights, sizes_mib, settings: *settings, cooling_down };
        groups.plan(&whole, |group| plan_group(group, is_rebalancing))
    }
}

fn plan_group(group: &GroupInputs<'_>, is_rebalancing: bool) -> Vec<PlannedChange> {
    let GroupInputs { map, members, weights, sizes_mib, settings, cooling_down } = *group;
    let plan = |settings| plan_with_reasons(map, members, weights, sizes_mib, &settings, cooling_down);
    if !is_rebalancing {
        let planned_changes = plan(settings);
        if !has_rebalancing_moves(&planned_changes) {
            return planned_changes;
        }
    }
    plan(PlanSettings { threshold_percent: settings.threshold_percent / 2, ..settings })
}

/// Whether the plan contains rebalancing moves.
pub(super) fn has_rebalancing_moves(planned: &[PlannedChange]) -> bool {
    let is_rebalancing = |planned: &PlannedChange| {
        matches!(planned.reason, Reason::Newcomer(_) | Reason::LevelsReplicas | Reason::LevelsOwners)
    };
    planned.iter().any(is_rebalancing)
}
