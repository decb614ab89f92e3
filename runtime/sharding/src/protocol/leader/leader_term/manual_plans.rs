//! Plans that operators preview and execute.
//!
//! A preview uses the leader's own planner, with the same map, members, weights and settings. The plan is
//! retained for a while, so that an operator can execute exactly that plan. Its moves are queued, copied and
//! proposed like any others. The leader starts no other rebalancing moves until the last of them has started.

use std::collections::{BTreeSet, VecDeque};

use super::super::super::control::ShardControl;
use super::super::super::rules::Rules;
use super::super::super::timing::Time;
use super::super::preview::{
    AcceptedPlan, NodeForecast, PlanAssumption, PlanId, PlanPreview, PlanRejection, PlannedMove,
    PreviewRequest, RebalanceOrder, SIMULATED_NODES_MAX, map_digest,
};
use super::hysteresis::PlanInputs;
use super::{LeaderConfig, LeaderTerm};
use crate::change::Change;
use crate::ids::{DiskId, NodeId, Replica, ShardId};
use crate::map::ShardMap;
use crate::plan::{
    EligibleNodes, Member, MemberStatus, NodeBalance, PlanSettings, PlannedChange, Zone, balance,
};

/// Maximum number of plans that a leader retains. Operators look at one or two, and each may list every
/// shard.
const SAVED_PLANS_MAX: usize = 8;

/// A plan that an operator has previewed.
#[derive(Clone, Debug)]
struct SavedPlan {
    id: PlanId,
    map_digest: u64,
    planned: Vec<PlannedChange>,
    assumption: Option<PlanAssumption>,
}

/// The previewed plans, and the requested moves that have not started.
#[derive(Clone, Debug, Default)]
pub(super) struct ManualPlans {
    saved: VecDeque<SavedPlan>,
    /// In shard order.
    waiting: Vec<PlannedChange>,
}

impl ManualPlans {
    /// Returns the requested moves that have not started.
    pub(super) fn waiting(&self) -> &[PlannedChange] {
        &self.waiting
    }

    /// Whether the shard has a requested move that has not started.
    pub(super) fn is_waiting(&self, shard: ShardId) -> bool {
        self.waiting.binary_search_by_key(&shard, |planned| planned.change.shard).is_ok()
    }

    /// Drops moves that no longer match the map, have started, or would give a shard to an unreachable node.
    pub(super) fn prune(&mut self, is_valid: impl Fn(&Change) -> bool) {
        self.waiting.retain(|planned| is_valid(&planned.change));
    }

    fn save(&mut self, saved_plan: SavedPlan) {
        self.saved.retain(|old| old.id != saved_plan.id);
        self.saved.push_back(saved_plan);
        if self.saved.len() > SAVED_PLANS_MAX {
            self.saved.pop_front();
        }
    }

    /// Queues the moves whose shards are not queued yet.
    fn enqueue(&mut self, planned_changes: Vec<PlannedChange>) {
        let waiting_shards: BTreeSet<ShardId> =
            self.waiting.iter().map(|planned_changes| planned_changes.change.shard).collect();
        self.waiting
            .extend(planned_changes.into_iter().filter(|new| !waiting_shards.contains(&new.change.shard)));
        self.waiting.sort_unstable_by_key(|planned_changes| planned_changes.change.shard);
    }
}

impl LeaderTerm {
    /// Returns the plan that the leader would make, and saves it.
    pub(in super::super) fn preview<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        request: &PreviewRequest,
    ) -> Result<PlanPreview, PlanRejection> {
        let settings = config.settings.plan;
        let cooling_down = self.cooldowns.active(now, config.settings.timing.cool_down);
        let (preview, saved_plan) =
            self.build_preview(config, now, control, request, &settings, &cooling_down)?;
        self.manual_plans.save(saved_plan);
        Ok(preview)
    }

    /// Accepts a request to execute a previewed plan or to rebalance now.
    pub(in super::super) fn rebalance<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        order: RebalanceOrder,
    ) -> Result<AcceptedPlan, PlanRejection> {
        let saved_plan = match order {
            RebalanceOrder::Plan(id) => {
                let saved_plan = self.manual_plans.saved.iter().find(|saved_plan| saved_plan.id == id);
                let saved_plan = saved_plan.ok_or(PlanRejection::UnknownPlan(id))?;
                if let Some(assumption) = saved_plan.assumption {
                    return Err(PlanRejection::Hypothetical(id, assumption));
                }
                let map = control.committed();
                let eligible = EligibleNodes::new(map, &self.effective_members(config, now));
                let is_valid = |PlannedChange { change, .. }: &PlannedChange| {
                    eligible.accepts(map, change) && config.groups.permit(map, change)
                };
                if saved_plan.map_digest != map_digest(control) || !saved_plan.planned.iter().all(is_valid) {
                    return Err(PlanRejection::MapChanged(id));
                }
                saved_plan.clone()
            }
            RebalanceOrder::Now => {
                let settings = PlanSettings { threshold_percent: 0, moves_max: None, ..config.settings.plan };
                self.build_preview(
                    config,
                    now,
                    control,
                    &PreviewRequest::default(),
                    &settings,
                    &BTreeSet::new(),
                )?
                .1
            }
        };
        let accepted_plan = AcceptedPlan { id: saved_plan.id, moves: saved_plan.planned.len() as u32 };
        // Skip the backoff, because the operator may know that the obstacle is gone.
        saved_plan
            .planned
            .iter()
            .for_each(|planned_change| self.moves.clear_backoff(planned_change.change.shard));
        self.manual_plans.enqueue(saved_plan.planned);
        self.discard_plan();
        self.last_scan.stale = true;
        self.last_scan.scanned_at = None;
        Ok(accepted_plan)
    }

    fn build_preview<R: Rules>(
        &self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        request: &PreviewRequest,
        settings: &PlanSettings,
        cooling_down: &BTreeSet<ShardId>,
    ) -> Result<(PlanPreview, SavedPlan), PlanRejection> {
        let mut members = self.effective_members(config, now);
        for node in &request.without {
            let member = members.iter_mut().find(|member| member.replica.node == *node);
            member.ok_or(PlanRejection::UnknownNode(*node))?.status = MemberStatus::Draining;
        }
        let simulated_nodes = add_simulated_nodes(&mut members, request.with_nodes)?;
        let weights = request.weights.as_ref().unwrap_or(&config.weights);
        if request.weights.is_some() && weights.len() != control.committed().shard_count() as usize {
            return Err(PlanRejection::WrongWeights);
        }
        let before = self.projected_map(control).unwrap_or_else(|| control.committed().clone());
        let inputs = PlanInputs {
            members: &members,
            groups: &config.groups,
            weights,
            sizes_mib: self.sizes.planned_mib(),
            cooling_down,
        };
        let mut planned_changes = inputs.plan(&before, settings, self.is_rebalancing);
        planned_changes.retain(|planned_changes| {
            let shard = planned_changes.change.shard;
            control.pending(shard).is_none() && !self.is_planned(shard)
        });
        let after = apply_plan(&before, &planned_changes);
        let (old_balance, new_balance) =
            (balance(&before, &members, weights), balance(&after, &members, weights));
        let empty_balance = NodeBalance::default();
        let forecast = |(node, after): (&NodeId, &NodeBalance)| NodeForecast {
            node: *node,
            simulated: simulated_nodes
                .iter()
                .position(|candidate| candidate == node)
                .map(|index| index as u32 + 1),
            before: old_balance.get(node).copied().unwrap_or(empty_balance),
            after: *after,
        };
        let removed_nodes = old_balance
            .keys()
            .filter(|node| !new_balance.contains_key(node))
            .map(|node| (node, &empty_balance));
        let mut nodes: Vec<NodeForecast> = new_balance.iter().chain(removed_nodes).map(forecast).collect();
        nodes.sort_unstable_by_key(|forecast| (forecast.simulated, forecast.node));
        let id = PlanId::new(control, &planned_changes);
        let preview = PlanPreview {
            id,
            assumption: request.assumption(),
            moves: planned_changes
                .iter()
                .map(|planned_changes| to_planned_move(control.committed(), planned_changes))
                .collect(),
            nodes,
            in_progress: (self.moves.changes().count() + self.manual_plans.waiting.len()) as u32,
            cooling_down: cooling_down.len() as u32,
            rebalancing: config.rebalancing,
        };
        Ok((
            preview,
            SavedPlan {
                id,
                map_digest: map_digest(control),
                planned: planned_changes,
                assumption: request.assumption(),
            },
        ))
    }

    /// Whether the shard has a running or requested move.
    fn is_planned(&self, shard: ShardId) -> bool {
        self.moves.is_running(shard) || self.manual_plans.is_waiting(shard)
    }
}

/// Adds `count` empty nodes with the average capacity of the live nodes, each to the zone with the fewest
/// members. Returns their synthetic IDs.
fn add_simulated_nodes(members: &mut Vec<Member>, count: u32) -> Result<Vec<NodeId>, PlanRejection> {
    if count > SIMULATED_NODES_MAX {
        return Err(PlanRejection::TooManyNodes);
    }
    let live: Vec<u32> = members
        .iter()
        .filter(|member| member.status == MemberStatus::Live && member.capacity > 0)
        .map(|member| member.capacity)
        .collect();
    let sum: u64 = live.iter().map(|capacity| u64::from(*capacity)).sum();
    let capacity = sum.checked_div(live.len() as u64).unwrap_or(1).max(1) as u32;
    let mut simulated_nodes = Vec::new();
    let mut next_id = u64::MAX;
    while simulated_nodes.len() < count as usize {
        let node = NodeId(next_id);
        next_id -= 1;
        if members.iter().any(|member| member.replica.node == node) {
            continue;
        }
        let in_zone = |zone: Zone| members.iter().filter(|member| member.zone == zone).count();
        let zones: BTreeSet<Zone> = members.iter().map(|member| member.zone).collect();
        let zone = zones.into_iter().min_by_key(|zone| (in_zone(*zone), *zone)).unwrap_or_default();
        let replica = Replica { node, disk: DiskId(node.0) };
        members.push(Member { replica, capacity, zone, status: MemberStatus::Live });
        simulated_nodes.push(node);
    }
    Ok(simulated_nodes)
}

/// Returns the map that results from the plan.
fn apply_plan(before: &ShardMap, planned_changes: &[PlannedChange]) -> ShardMap {
    let mut map = before.clone();
    for PlannedChange { change, .. } in planned_changes {
        // This fails only for changes that the control log also rejects.
        let _ = map.assign(change.shard, change.base, Some(change.owner), &change.replicas);
    }
    map
}

fn to_planned_move(committed: &ShardMap, PlannedChange { change, reason }: &PlannedChange) -> PlannedMove {
    let old_replicas: Vec<Replica> = committed.replicas(change.shard).collect();
    PlannedMove {
        shard: change.shard,
        from: committed.owner(change.shard),
        to: change.owner,
        gains: change.replicas.iter().filter(|new| !old_replicas.contains(new)).map(|new| new.node).collect(),
        loses: old_replicas
            .iter()
            .filter(|old_replicas| !change.replicas.contains(old_replicas))
            .map(|old_replicas| old_replicas.node)
            .collect(),
        reason: *reason,
    }
}
