//! Queues planned moves, and decides when to plan again.
//!
//! A plan takes time in proportion to the number of shards. The leader therefore works through its queue, and
//! plans again only when the queue is empty or something has happened that the plan did not foresee.

use std::time::Duration;

use super::super::super::control::ShardControl;
use super::super::super::rules::Rules;
use super::super::super::timing::Time;
use super::super::MoveTotals;
use super::hysteresis::{PlanInputs, has_rebalancing_moves};
use super::{LeaderConfig, LeaderTerm};
use crate::change::Change;
use crate::ids::{NodeId, Replica};
use crate::plan::{EligibleNodes, Member, PlanSettings, PlannedChange};

/// The maximum age of a plan. A new plan picks up the shards whose cooldown has expired.
const PLAN_AGE_MAX: Duration = Duration::from_secs(5);

/// The inputs of a plan that can change without an event. Events call [`LeaderTerm::discard_plan`] instead.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PlanBasis {
    members: Vec<Member>,
    live: Vec<NodeId>,
    settings: PlanSettings,
    aborted_moves: u64,
    /// The numbers of running and of finished moves, once no move is queued.
    final_progress: Option<(usize, u64)>,
}

impl LeaderTerm {
    /// Makes the next scan plan again.
    pub(in super::super) fn discard_plan(&mut self) {
        self.last_plan = None;
    }

    fn plan_basis(&self, members: &[Member], settings: PlanSettings) -> PlanBasis {
        let MoveTotals { done, stalled, lost, replaced } = self.moves.counters().totals();
        PlanBasis {
            members: members.to_vec(),
            live: self.last_scan.live.clone(),
            settings,
            aborted_moves: stalled + lost + replaced,
            final_progress: (self.moves.waiting() == 0).then(|| (self.moves.changes().count(), done)),
        }
    }

    /// Replaces the queued moves with a new plan, unless the last plan still holds.
    pub(super) fn queue_moves<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        members: &[Member],
    ) {
        let settings = self.automatic_settings(config);
        let is_current = |(planned_at, basis): &(Time, PlanBasis)| {
            now.since(*planned_at) < PLAN_AGE_MAX && *basis == self.plan_basis(members, settings)
        };
        if self.last_plan.as_ref().is_some_and(is_current) {
            // The backoff of a queued move may have elapsed.
            self.moves.request_refill();
            return;
        }
        let (nodes, live) = (&self.nodes, &self.last_scan.live);
        let is_live =
            |replica: Replica| live.binary_search(&replica.node).is_ok() && nodes.is_current_disk(replica);
        let can_move = |change: &Change| {
            let old_owner = control.committed().owner_replica(change.shard);
            let new_owner = change.replicas.iter().find(|replica| replica.node == change.owner);
            control.pending(change.shard).is_none()
                && change.base == control.committed().epoch(change.shard)
                && config.groups.permit(control.committed(), change)
                && old_owner.is_some_and(is_live)
                && new_owner.is_some_and(|new_owner| is_live(*new_owner))
        };
        if !self.manual_plans.waiting().is_empty() {
            let eligible = EligibleNodes::new(control.committed(), members);
            self.manual_plans
                .prune(|change| can_move(change) && eligible.accepts(control.committed(), change));
        }
        let cooling_down = self.cooldowns.active(now, config.settings.timing.cool_down);
        let (weights, sizes_mib) = (&config.weights[..], self.sizes.planned_mib());
        let inputs =
            PlanInputs { members, groups: &config.groups, weights, sizes_mib, cooling_down: &cooling_down };
        let projected_map = self.projected_map(control);
        let map = projected_map.as_ref().unwrap_or(control.committed());
        let planned_changes = inputs.plan(map, &settings, self.is_rebalancing);
        self.is_rebalancing = has_rebalancing_moves(&planned_changes);
        let mut moves = self.manual_plans.waiting().to_vec();
        moves.extend(planned_changes.into_iter().filter(|candidate| {
            can_move(&candidate.change) && !self.manual_plans.is_waiting(candidate.change.shard)
        }));
        moves.sort_by_cached_key(queue_order);
        self.moves.set_queue(moves);
        self.last_plan = Some((now, self.plan_basis(members, settings)));
    }
}

/// Orders moves by priority. Moves to the same replica set are adjacent, so that a plan that is interrupted
/// leaves few bundles divided between two sets.
fn queue_order(planned: &PlannedChange) -> (u8, u64) {
    let set = planned.change.replicas.iter().fold(0, |digest, replica| digest ^ replica.node.0);
    (planned.reason.priority(), set)
}
