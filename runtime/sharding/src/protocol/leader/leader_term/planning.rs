//! Decides what the leader proposes. Urgent changes are proposed immediately, and planned changes after their
//! new replicas have caught up.

use crate::change::Change;
use crate::ids::{NodeId, Replica, ShardId};
use crate::map::ShardMap;
use crate::plan::{EligibleNodes, Member, MemberStatus, PlanSettings, PlannedChange};

use super::super::super::control::{Assignment, ShardControl};
use super::super::super::quorum::write_quorum;
use super::super::super::rules::Rules;
use super::super::super::timing::Time;
use super::super::failover::{OwnerFault, ShardFailover, count_live, eligible_owners, survivors};
use super::super::{Alarm, LeaderCommand, RebalancingMode};
use super::hysteresis::{PlanInputs, has_rebalancing_moves};
use super::{LeaderConfig, LeaderTerm};

impl LeaderTerm {
    /// Scans all shards and returns the urgent changes. If there are none, queues planned moves.
    pub(super) fn scan_shards<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        commands: &mut Vec<LeaderCommand>,
    ) -> Vec<Change> {
        let timing = &config.settings.timing;
        self.last_scan.scanned_at = Some(now);
        self.last_scan.stale = false;
        self.drop_stale_faults(control);
        self.nodes.track_members(&config.members, now);
        let members = self.effective_members(config, now);
        self.cooldowns.update_members(&members);
        let cooling_down = self.cooldowns.active(now, timing.cool_down);
        let settings = self.automatic_settings(config);
        let inputs = PlanInputs { members: &members, weights: &config.weights, cooling_down: &cooling_down };
        let planned_changes = inputs.plan(control.committed(), &settings, self.is_rebalancing);
        let live = std::mem::take(&mut self.last_scan.live);
        let nodes = &self.nodes;
        let is_live =
            |replica: Replica| live.binary_search(&replica.node).is_ok() && nodes.is_current_disk(replica);
        let is_lost = |replica: Replica| now.since(nodes.last_renewal(replica.node)) >= timing.shrink_after;
        let eligible = eligible_owners(&members);
        let mut urgent = Vec::new();
        let mut unavailable = Vec::new();
        for shard in control.committed().shards() {
            let fault = self.owner_fault(shard);
            let owner = control.committed().owner_replica(shard);
            let is_orphaned = owner.is_none_or(|owner| !is_live(owner));
            let pending = control.pending(shard);
            let survivors = survivors(control.committed().replicas(shard), &is_live, is_lost);
            let committed_replicas = || control.committed().replicas(shard);
            let reachable = committed_replicas().filter(|replica| is_live(*replica)).count();
            if reachable < committed_replicas().len() && reachable < write_quorum(committed_replicas().len())
            {
                unavailable.push(shard);
            }
            if fault.is_none() && pending.is_none() && !is_orphaned && survivors.is_none() {
                continue;
            }
            let failover = ShardFailover::new(control, shard, &planned_changes, fault, survivors, &eligible);
            if !failover.can_seal(&is_live) {
                unavailable.push(shard);
                continue;
            }
            let should_replace = pending
                .is_some_and(|pending| self.should_replace_proposal(config, now, shard, pending, &is_live));
            let is_needed = fault.is_some()
                || should_replace
                || (pending.is_none() && (is_orphaned || failover.survivors.is_some()));
            if !is_needed || !self.retries.may_retry(shard, now, timing) {
                continue;
            }
            let is_last_resort = |node: NodeId| nodes.is_full(node) || config.is_excluded(node);
            match failover.choose(&is_live, is_last_resort, |node| self.retries.was_stuck(shard, node)) {
                Some(change) => {
                    self.retries.record_attempt(shard, now, fault);
                    self.owner_faults.remove(&shard);
                    self.moves.supersede(shard);
                    self.takeovers.record_proposal(control, &change, &planned_changes);
                    urgent.push(change);
                }
                None if fault.is_none() => unavailable.push(shard),
                None => {}
            }
        }
        self.last_scan.live = live;
        unavailable.dedup();
        if unavailable != self.last_scan.unavailable {
            self.last_scan.unavailable.clone_from(&unavailable);
            commands.push(LeaderCommand::Alarm(Alarm::Unavailable { shards: unavailable }));
        }
        let (nodes, live) = (&self.nodes, &self.last_scan.live);
        let is_live =
            |replica: Replica| live.binary_search(&replica.node).is_ok() && nodes.is_current_disk(replica);
        self.moves.prune(is_live);
        if urgent.is_empty() {
            let can_move = |change: &Change| {
                let old_owner = control.committed().owner_replica(change.shard);
                let new_owner = change.replicas.iter().find(|replica| replica.node == change.owner);
                control.pending(change.shard).is_none()
                    && change.base == control.committed().epoch(change.shard)
                    && old_owner.is_some_and(is_live)
                    && new_owner.is_some_and(|new_owner| is_live(*new_owner))
            };
            if !self.manual_plans.waiting().is_empty() {
                let eligible = EligibleNodes::new(control.committed(), &members);
                self.manual_plans
                    .prune(|change| can_move(change) && eligible.accepts(control.committed(), change));
            }
            let planned_changes = match self.projected_map(control) {
                Some(map) => inputs.plan(&map, &settings, self.is_rebalancing),
                None => planned_changes,
            };
            self.is_rebalancing = has_rebalancing_moves(&planned_changes);
            let requested_moves = self.manual_plans.waiting().iter();
            let is_requested = |shard: ShardId| {
                requested_moves.clone().any(|requested_moves| requested_moves.change.shard == shard)
            };
            let mut moves: Vec<PlannedChange> = requested_moves.clone().cloned().collect();
            let automatic = planned_changes
                .into_iter()
                .filter(|candidate| can_move(&candidate.change) && !is_requested(candidate.change.shard));
            moves.extend(automatic);
            moves.sort_by_key(|planned_changes| planned_changes.reason.priority());
            self.moves.set_queue(moves);
        }
        urgent
    }

    /// Returns the map as it will be once the changes in progress are committed. Further moves are planned on
    /// that map. Returns `None` if no change is in progress.
    pub(super) fn projected_map(&self, control: &ShardControl) -> Option<ShardMap> {
        let mut map = None;
        let mut assign = |shard: ShardId, owner: Option<NodeId>, replicas: &[Replica]| {
            let map = map.get_or_insert_with(|| control.committed().clone());
            // This fails only for changes that the control log also rejects. The shard then stays unchanged.
            let _ = map.assign(shard, map.epoch(shard), owner, replicas);
        };
        let requested_changes =
            self.manual_plans.waiting().iter().map(|requested_changes| &requested_changes.change);
        self.moves
            .changes()
            .chain(requested_changes)
            .for_each(|change| assign(change.shard, Some(change.owner), &change.replicas));
        control
            .pending_proposals()
            .for_each(|(shard, pending)| assign(shard, pending.owner, &pending.replicas));
        map
    }

    /// Returns the settings for automatic plans. They allow no rebalancing while it is paused, or while
    /// manually requested moves are queued.
    fn automatic_settings<R: Rules>(&self, config: &LeaderConfig<R>) -> PlanSettings {
        let settings = config.settings.plan;
        match config.rebalancing {
            RebalancingMode::On if self.manual_plans.waiting().is_empty() => settings,
            RebalancingMode::On | RebalancingMode::Paused => PlanSettings { moves_max: Some(0), ..settings },
        }
    }

    /// Returns the fault that the shard's owner has reported, if any.
    fn owner_fault(&self, shard: ShardId) -> Option<OwnerFault> {
        self.owner_faults.get(&shard).map(|(_, fault)| *fault)
    }

    /// Drops fault reports for epochs that have been replaced.
    fn drop_stale_faults(&mut self, control: &ShardControl) {
        self.owner_faults.retain(|shard, (epoch, _)| {
            let current =
                control.pending(*shard).map_or(control.committed().epoch(*shard), |pending| pending.epoch);
            current == *epoch
        });
    }

    /// Whether a pending proposal should be replaced, because its owner or its quorum is unreachable or it is
    /// taking too long.
    fn should_replace_proposal<R: Rules>(
        &self,
        config: &LeaderConfig<R>,
        now: Time,
        shard: ShardId,
        pending: &Assignment,
        is_live: &impl Fn(Replica) -> bool,
    ) -> bool {
        let timing = &config.settings.timing;
        let Some(round) = self.rounds.get(shard).filter(|round| round.epoch == pending.epoch) else {
            return false;
        };
        let Some(start_time) = round.started_at else { return false };
        if round.committing || round.confirmed {
            return false;
        }
        let Some(owner) = pending.owner else { return true };
        let renewal_overdue = now.since(self.nodes.last_renewal(owner)) >= timing.ack_wait;
        let seal_overdue = renewal_overdue
            && now.since(start_time) >= timing.ack_wait
            && self.nodes.sealed_through(owner) < pending.epoch;
        let lacks_quorum = count_live(&pending.replicas, is_live) < write_quorum(pending.replicas.len());
        let owner_down = !pending.replicas.iter().any(|replica| replica.node == owner && is_live(*replica));
        owner_down
            || seal_overdue
            || lacks_quorum
            || now.since(start_time) >= self.retries.proposal_timeout(shard, timing)
    }

    /// Returns the members as the planner sees them: their status in the control state, adjusted for nodes
    /// that are unreachable, shutting down or full.
    pub(super) fn effective_members<R: Rules>(&self, config: &LeaderConfig<R>, now: Time) -> Vec<Member> {
        let timing = &config.settings.timing;
        let replaced_nodes = self.nodes.replaced(&config.members, now, timing);
        let adjust = |member: &Member| {
            let node = member.replica.node;
            let since_renewal = now.since(self.nodes.last_renewal(node));
            let status = match member.status {
                MemberStatus::Lost => MemberStatus::Lost,
                _ if since_renewal >= timing.replica_grace || replaced_nodes.contains(&node) => {
                    MemberStatus::Lost
                }
                _ if since_renewal >= timing.lease => MemberStatus::Unreachable,
                MemberStatus::Live | MemberStatus::Quarantined | MemberStatus::Ineligible
                    if self.nodes.is_leaving(node) =>
                {
                    MemberStatus::Unreachable
                }
                MemberStatus::Live | MemberStatus::Ineligible if self.nodes.is_full(node) => {
                    MemberStatus::Full
                }
                status => status,
            };
            // A node that was drained and stopped gets no new shards when it comes back.
            let capacity = if member.status == MemberStatus::Draining { 0 } else { member.capacity };
            Member { status, capacity, ..*member }
        };
        config.members.iter().map(adjust).collect()
    }
}
