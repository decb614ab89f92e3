//! Decides what the leader proposes. Urgent changes are proposed immediately, and planned changes after their
//! new replicas have caught up.

use super::super::super::control::{Assignment, ShardControl};
use super::super::super::quorum::{seal_quorum, write_quorum};
use super::super::super::rules::Rules;
use super::super::super::timing::Time;
use super::super::failover::{OwnerFault, ShardFailover, count_live, eligible_owners, survivors};
use super::super::{Alarm, LeaderCommand, RebalancingMode};
use super::hysteresis::PlanInputs;
use super::{LeaderConfig, LeaderTerm};
use crate::change::{Change, Replicas};
use crate::ids::{NodeId, Replica, ShardId};
use crate::map::ShardMap;
use crate::plan::{Member, MemberStatus, PlanSettings};

/// The findings of a scan.
#[derive(Default)]
struct ScanFindings {
    /// The shards that need a proposal now, in ascending order. Each has the replicas with which it can
    /// continue without the others, if that applies.
    urgent: Vec<(ShardId, Option<Replicas>)>,
    unavailable: Vec<ShardId>,
}

impl LeaderTerm {
    /// Returns the urgent changes, in shard order. If there are none, queues planned moves.
    pub(super) fn scan_shards<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        commands: &mut Vec<LeaderCommand>,
    ) -> Vec<Change> {
        self.last_scan.scanned_at = Some(now);
        self.last_scan.stale = false;
        self.drop_stale_faults(control);
        self.nodes.track_members(&config.members, now);
        let members = self.effective_members(config, now);
        self.cooldowns.update_members(&members);
        let ScanFindings { urgent, mut unavailable } = self.examine_shards(config, now, control);
        let changes = self.choose_urgent_changes(config, now, control, &members, urgent, &mut unavailable);
        unavailable.sort_unstable();
        unavailable.dedup();
        if unavailable != self.last_scan.unavailable {
            self.last_scan.unavailable.clone_from(&unavailable);
            commands.push(LeaderCommand::Alarm(Alarm::Unavailable { shards: unavailable }));
        }
        let (nodes, live) = (&self.nodes, &self.last_scan.live);
        self.moves
            .prune(|replica| live.binary_search(&replica.node).is_ok() && nodes.is_current_disk(replica));
        // A node may have lost its labels while it received a copy.
        let outdated =
            self.moves.changes().filter(|change| !config.groups.permit(control.committed(), change));
        for shard in Vec::from_iter(outdated.map(|change| change.shard)) {
            self.moves.supersede(shard);
        }
        if changes.is_empty() {
            self.queue_moves(config, now, control, &members);
        }
        changes
    }

    /// Whether the replica's node was live at the last tick, and still has that disk.
    fn is_replica_live(&self, replica: Replica) -> bool {
        self.last_scan.live.binary_search(&replica.node).is_ok() && self.nodes.is_current_disk(replica)
    }

    /// Returns the shards that have a fault, a pending proposal, no owner, or a replica that is not live, in
    /// ascending order. The map is read only if its table shows that there is a shard of the last two kinds.
    fn suspect_shards(&self, control: &ShardControl) -> Vec<ShardId> {
        let (map, holders) = (control.committed(), control.committed().holders());
        let mut shards: Vec<ShardId> = self.owner_faults.keys().copied().collect();
        shards.retain(|shard| shard.0 < map.shard_count());
        shards.extend(control.pending_proposals().map(|(shard, _)| shard));
        let replicas = holders.iter().map(|holder| holder.replica);
        let down: Vec<Replica> = replicas.filter(|replica| !self.is_replica_live(*replica)).collect();
        if !down.is_empty() || holders.iter().map(|holder| holder.owned).sum::<u32>() < map.shard_count() {
            shards.extend(map.shards().filter(|shard| {
                map.owner(*shard).is_none()
                    || map.replicas(*shard).any(|replica| down.binary_search(&replica).is_ok())
            }));
        }
        shards.sort_unstable();
        shards.dedup();
        shards
    }

    fn examine_shards<R: Rules>(
        &self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
    ) -> ScanFindings {
        let (map, timing) = (control.committed(), &config.settings.timing);
        let is_live = |replica: Replica| self.is_replica_live(replica);
        let is_lost =
            |replica: Replica| now.since(self.nodes.last_renewal(replica.node)) >= timing.shrink_after;
        let mut findings = ScanFindings::default();
        for shard in self.suspect_shards(control) {
            let replica_count = map.replicas(shard).len();
            let reachable = map.replicas(shard).filter(|replica| is_live(*replica)).count();
            if reachable < replica_count && reachable < write_quorum(replica_count) {
                findings.unavailable.push(shard);
            }
            if reachable < seal_quorum(replica_count) {
                continue;
            }
            let survivors = survivors(map.replicas(shard), &is_live, is_lost);
            let is_needed = self.owner_fault(shard).is_some()
                || match control.pending(shard) {
                    Some(pending) => self.should_replace_proposal(config, now, shard, pending, &is_live),
                    None => {
                        survivors.is_some() || map.owner_replica(shard).is_none_or(|owner| !is_live(owner))
                    }
                };
            if is_needed && self.retries.may_retry(shard, now, timing) {
                findings.urgent.push((shard, survivors));
            }
        }
        findings
    }

    /// Chooses a change for each of the `urgent` shards, or else adds the shard to `unavailable`.
    fn choose_urgent_changes<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        members: &[Member],
        urgent: Vec<(ShardId, Option<Replicas>)>,
        unavailable: &mut Vec<ShardId>,
    ) -> Vec<Change> {
        if urgent.is_empty() {
            return Vec::new();
        }
        let cooling_down = self.cooldowns.active(now, config.settings.timing.cool_down);
        let (weights, sizes_mib) = (&config.weights[..], self.sizes.planned_mib());
        let inputs =
            PlanInputs { members, groups: &config.groups, weights, sizes_mib, cooling_down: &cooling_down };
        let planned_changes =
            inputs.plan(control.committed(), &self.automatic_settings(config), self.is_rebalancing);
        let eligible = eligible_owners(members);
        let mut changes = Vec::new();
        for (shard, survivors) in urgent {
            let Some(constraints) = config.groups.constraints(shard) else { continue };
            let fault = self.owner_fault(shard);
            let failover = ShardFailover::new(
                control,
                shard,
                &planned_changes,
                fault,
                survivors,
                &eligible,
                &constraints.outside,
            );
            let is_live = |replica: Replica| self.is_replica_live(replica);
            let is_last_resort = |node: NodeId| {
                self.nodes.is_full(node) || config.is_excluded(node) || constraints.ineligible.contains(&node)
            };
            match failover.choose(&is_live, is_last_resort, |node| self.retries.was_stuck(shard, node)) {
                Some(change) => {
                    self.retries.record_attempt(shard, now, fault);
                    self.owner_faults.remove(&shard);
                    self.moves.supersede(shard);
                    self.takeovers.record_proposal(control, &change, &planned_changes);
                    changes.push(change);
                }
                None if fault.is_none() => unavailable.push(shard),
                None => {}
            }
        }
        changes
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
    pub(super) fn automatic_settings<R: Rules>(&self, config: &LeaderConfig<R>) -> PlanSettings {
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
        let replaced_nodes = self.nodes.replaced(&config.members, &config.groups, now, timing);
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
