//! What a leader proposes: urgent changes at once, planned ones after their replicas have learnt.

use crate::change::Change;
use crate::ids::{NodeId, Replica, ShardId};
use crate::map::ShardMap;
use crate::plan::{Member, PlanSettings, Planned, Standing, Takers};

use super::super::super::control::{Assignment, ShardControl};
use super::super::super::quorum::write_quorum;
use super::super::super::rules::Rules;
use super::super::super::timing::Time;
use super::super::survey::{Case, Trouble, count_live, survivors, takers};
use super::super::{Alarm, LeaderCommand, Levelling};
use super::levelling::{Bearing, levels_something};
use super::{LeaderConfig, LeaderTerm};

impl LeaderTerm {
    /// Checks all shards: returns the urgent changes, and begins planned moves if nothing is urgent.
    pub(super) fn survey<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        commands: &mut Vec<LeaderCommand>,
    ) -> Vec<Change> {
        let timing = &config.settings.timing;
        self.outlook.surveyed = Some(now);
        self.outlook.stale = false;
        self.forget_pleas(control);
        self.nodes.track_members(&config.members, now);
        let members = self.standings(config, now);
        self.rests.see(&members);
        let resting = self.rests.resting(now, timing.cool_down);
        let settings = self.own_settings(config);
        let bearing = Bearing { members: &members, weights: &config.weights, resting: &resting };
        let planned = bearing.plan(control.committed(), &settings, self.levels);
        let live = std::mem::take(&mut self.outlook.live);
        let nodes = &self.nodes;
        let is_live = |replica: Replica| live.binary_search(&replica.node).is_ok() && nodes.is_on(replica);
        let is_given_up = |replica: Replica| now.since(nodes.heard(replica.node)) >= timing.shrink_after;
        let takers = takers(&members);
        let mut urgent = Vec::new();
        let mut unavailable = Vec::new();
        for shard in control.committed().shards() {
            let trouble = self.trouble(shard);
            let owner = control.committed().owner_replica(shard);
            let orphan = owner.is_none_or(|owner| !is_live(owner));
            let pending = control.pending(shard);
            let survivors = survivors(control.committed().replicas(shard), &is_live, is_given_up);
            let held = || control.committed().replicas(shard);
            let reachable = held().filter(|replica| is_live(*replica)).count();
            if reachable < held().len() && reachable < write_quorum(held().len()) {
                unavailable.push(shard);
            }
            if trouble.is_none() && pending.is_none() && !orphan && survivors.is_none() {
                continue;
            }
            let case = Case::of(control, shard, &planned, trouble, survivors, &takers);
            if !case.can_seal(&is_live) {
                unavailable.push(shard);
                continue;
            }
            let hopeless =
                pending.is_some_and(|pending| self.is_hopeless(config, now, shard, pending, &is_live));
            let needed =
                trouble.is_some() || hopeless || (pending.is_none() && (orphan || case.survivors.is_some()));
            if !needed || !self.tries.may(shard, now, timing) {
                continue;
            }
            let is_worse = |node: NodeId| nodes.is_full(node) || config.is_kept_out(node);
            match case.choose(&is_live, is_worse, |node| self.tries.was_stuck(shard, node)) {
                Some(change) => {
                    self.tries.note(shard, now, trouble);
                    self.troubles.remove(&shard);
                    self.moves.drop_move(shard);
                    self.takeovers.propose(control, &change, &planned);
                    urgent.push(change);
                }
                None if trouble.is_none() => unavailable.push(shard),
                None => {}
            }
        }
        self.outlook.live = live;
        unavailable.dedup();
        if unavailable != self.outlook.unavailable {
            self.outlook.unavailable.clone_from(&unavailable);
            commands.push(LeaderCommand::Alarm(Alarm::Unavailable { shards: unavailable }));
        }
        let (nodes, live) = (&self.nodes, &self.outlook.live);
        let is_live = |replica: Replica| live.binary_search(&replica.node).is_ok() && nodes.is_on(replica);
        self.moves.prune(is_live);
        if urgent.is_empty() {
            let is_calm = |change: &Change| {
                let old = control.committed().owner_replica(change.shard);
                let new = change.replicas.iter().find(|replica| replica.node == change.owner);
                control.pending(change.shard).is_none()
                    && change.base == control.committed().epoch(change.shard)
                    && old.is_some_and(is_live)
                    && new.is_some_and(|new| is_live(*new))
            };
            if !self.orders.waiting().is_empty() {
                let takers = Takers::new(control.committed(), &members);
                self.orders.prune(|change| is_calm(change) && takers.would_take(control.committed(), change));
            }
            let planned = match self.prospect(control) {
                Some(map) => bearing.plan(&map, &settings, self.levels),
                None => planned,
            };
            self.levels = levels_something(&planned);
            let ordered = self.orders.waiting().iter();
            let is_ordered = |shard: ShardId| ordered.clone().any(|ordered| ordered.change.shard == shard);
            let mut calm: Vec<Planned> = ordered.clone().cloned().collect();
            let own = planned.into_iter().filter(|one| is_calm(&one.change) && !is_ordered(one.change.shard));
            calm.extend(own);
            calm.sort_by_key(|planned| planned.reason.priority());
            self.moves.plan(calm);
        }
        urgent
    }

    /// The map after the changes in progress are committed: other moves are planned on it. None if no change
    /// is in progress.
    pub(super) fn prospect(&self, control: &ShardControl) -> Option<ShardMap> {
        let mut map = None;
        let mut assign = |shard: ShardId, owner: Option<NodeId>, replicas: &[Replica]| {
            let map = map.get_or_insert_with(|| control.committed().clone());
            // The only changes refused here are those that the control log refuses as well: then the shard
            // stays as it is.
            let _ = map.assign(shard, map.epoch(shard), owner, replicas);
        };
        let ordered = self.orders.waiting().iter().map(|ordered| &ordered.change);
        self.moves
            .changes()
            .chain(ordered)
            .for_each(|change| assign(change.shard, Some(change.owner), &change.replicas));
        control.pendings().for_each(|(shard, pending)| assign(shard, pending.owner, &pending.replicas));
        map
    }

    /// The input of the leader's own plans: no balancing while it is paused, or while ordered moves wait.
    fn own_settings<R: Rules>(&self, config: &LeaderConfig<R>) -> PlanSettings {
        let settings = config.settings.plan;
        match config.levelling {
            Levelling::On if self.orders.waiting().is_empty() => settings,
            Levelling::On | Levelling::Paused => PlanSettings { moves_max: Some(0), ..settings },
        }
    }

    /// The request of the shard's owner.
    fn trouble(&self, shard: ShardId) -> Option<Trouble> {
        self.troubles.get(&shard).map(|(_, trouble)| *trouble)
    }

    /// Forgets requests of owners whose epoch has been replaced.
    fn forget_pleas(&mut self, control: &ShardControl) {
        self.troubles.retain(|shard, (epoch, _)| {
            let wanted =
                control.pending(*shard).map_or(control.committed().epoch(*shard), |pending| pending.epoch);
            wanted == *epoch
        });
    }

    /// Whether a pending proposal should be replaced: its owner or its quorum does not answer, or it takes
    /// too long.
    fn is_hopeless<R: Rules>(
        &self,
        config: &LeaderConfig<R>,
        now: Time,
        shard: ShardId,
        pending: &Assignment,
        is_live: &impl Fn(Replica) -> bool,
    ) -> bool {
        let timing = &config.settings.timing;
        let Some(round) = self.rounds.of(shard).filter(|round| round.epoch == pending.epoch) else {
            return false;
        };
        let Some(since) = round.since else { return false };
        if round.committing || round.confirmed {
            return false;
        }
        let Some(owner) = pending.owner else { return true };
        let quiet = now.since(self.nodes.heard(owner)) >= timing.ack_wait;
        let mute = quiet && now.since(since) >= timing.ack_wait && self.nodes.through(owner) < pending.epoch;
        let few = count_live(&pending.replicas, is_live) < write_quorum(pending.replicas.len());
        let dead = !pending.replicas.iter().any(|replica| replica.node == owner && is_live(*replica));
        dead || mute || few || now.since(since) >= self.tries.patience(shard, timing)
    }

    /// The members as the planner sees them: the control state, and which nodes do not answer, are leaving,
    /// or are full.
    pub(super) fn standings<R: Rules>(&self, config: &LeaderConfig<R>, now: Time) -> Vec<Member> {
        let timing = &config.settings.timing;
        let replaced = self.nodes.replaced(&config.members, now, timing);
        let see = |member: &Member| {
            let node = member.replica.node;
            let silence = now.since(self.nodes.heard(node));
            let standing = match member.standing {
                Standing::Gone => Standing::Gone,
                _ if silence >= timing.replica_grace || replaced.contains(&node) => Standing::Gone,
                _ if silence >= timing.lease => Standing::Silent,
                Standing::Live | Standing::Quarantined | Standing::Unfit if self.nodes.is_leaving(node) => {
                    Standing::Silent
                }
                Standing::Live | Standing::Unfit if self.nodes.is_full(node) => Standing::Full,
                standing => standing,
            };
            // A node that was drained and stopped gets nothing new when it comes back.
            let capacity = if member.standing == Standing::Draining { 0 } else { member.capacity };
            Member { standing, capacity, ..*member }
        };
        config.members.iter().map(see).collect()
    }
}
