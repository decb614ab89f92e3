//! A leader's state in one term. It collects seals and confirmations, grants leases, and writes proposals and
//! commits.

mod hysteresis;
mod leases;
mod manual_plans;
mod planning;
mod quarantine;
mod replanning;

use std::collections::BTreeMap;

use manual_plans::ManualPlans;
use replanning::PlanBasis;

use super::super::control::ShardControl;
use super::super::lease::LeaseBound;
use super::super::messages::{DiskState, FromLeader, SealVerdict, ShardEpoch, ToLeader};
use super::super::node::ChangedShards;
use super::super::quorum::Seal;
use super::super::rules::Rules;
use super::super::timing::Time;
use super::backoff::StalledMove;
use super::cooldowns::Cooldowns;
use super::failover::{OwnerFault, ProposalRetries};
use super::flaps::{FlapDetector, FlapRule};
use super::lease_grantor::LeaseGrantor;
use super::move_counters::MoveCounters;
use super::moves::MoveScheduler;
use super::nodes::NodeTracker;
use super::outbox::LeaderOutbox;
use super::progress::TotalProgress;
use super::rounds::{Rounds, old_owner};
use super::sizes::{SizeReports, SizeTracker};
use super::takeovers::Takeovers;
use super::{LeaderCommand, LeaderEvent, LeaderSettings, MoveStatus, MoveTotals, RebalancingMode, WriteId};
use crate::ids::{Epoch, NodeId, Replica, ShardId, Tail, Term};
use crate::plan::{Groups, Member, Reason};

/// The leader's configuration, which does not depend on the term.
#[derive(Clone, Debug)]
pub(super) struct LeaderConfig<R: Rules> {
    pub(super) rules: R,
    pub(super) settings: LeaderSettings,
    pub(super) members: Vec<Member>,
    pub(super) groups: Groups,
    pub(super) weights: Vec<u32>,
    pub(super) rebalancing: RebalancingMode,
    pub(super) flaps: FlapRule,
    /// The lease bound in the control log.
    pub(super) bound: LeaseBound,
    pub(super) size_reports: SizeReports,
}

impl<R: Rules> LeaderConfig<R> {
    fn is_member(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.replica.node == node)
    }
}

/// The control log writes that are in flight or queued.
#[derive(Clone, Debug, Default)]
struct PendingWrites {
    last_id: u64,
    /// The proposal being written. There is only one at a time, because the next one builds on its result.
    proposal: Option<(WriteId, Time)>,
    /// The commits being written. Shards that become ready in the meantime go into the next commit.
    commits: BTreeMap<WriteId, (Time, Epoch, Vec<ShardId>)>,
    ready: BTreeMap<Epoch, Vec<ShardId>>,
}

impl PendingWrites {
    fn next_id(&mut self) -> WriteId {
        self.last_id += 1;
        WriteId(self.last_id)
    }
}

/// A leader's state in one term.
#[derive(Clone, Debug)]
pub(super) struct LeaderTerm {
    term: Term,
    grantor: LeaseGrantor,
    nodes: NodeTracker,
    flaps: FlapDetector,
    rounds: Rounds,
    moves: MoveScheduler,
    takeovers: Takeovers,
    manual_plans: ManualPlans,
    cooldowns: Cooldowns,
    sizes: SizeTracker,
    /// The time and the basis of the plan that filled the queue of moves, unless it has been discarded.
    last_plan: Option<(Time, PlanBasis)>,
    /// Whether rebalancing is in progress.
    is_rebalancing: bool,
    retries: ProposalRetries,
    owner_faults: BTreeMap<ShardId, (Epoch, OwnerFault)>,
    writes: PendingWrites,
    out: LeaderOutbox,
    /// The result of the last scan of all shards. A change triggers the next scan.
    last_scan: ScanState,
}

#[derive(Clone, Debug, Default)]
struct ScanState {
    /// Something has changed since the last scan.
    stale: bool,
    live: Vec<NodeId>,
    scanned_at: Option<Time>,
    unavailable: Vec<ShardId>,
}

impl LeaderTerm {
    /// Starts the term from the applied control state.
    pub(super) fn new<R: Rules>(
        config: &LeaderConfig<R>,
        now: Time,
        term: Term,
        elected_at: Time,
        control: &ShardControl,
    ) -> LeaderTerm {
        let mut rounds = Rounds::default();
        for (shard, _) in control.pending_proposals() {
            rounds.handle_applied(now, control, shard);
        }
        LeaderTerm {
            term,
            grantor: LeaseGrantor::new(now, elected_at, config.bound, &config.settings.timing),
            nodes: NodeTracker::new(now),
            flaps: FlapDetector::new(now),
            rounds,
            moves: MoveScheduler::default(),
            takeovers: Takeovers::default(),
            manual_plans: ManualPlans::default(),
            cooldowns: Cooldowns::default(),
            sizes: SizeTracker::new(now, control.committed(), config.size_reports),
            last_plan: None,
            is_rebalancing: false,
            retries: ProposalRetries::default(),
            owner_faults: BTreeMap::new(),
            writes: PendingWrites::default(),
            out: LeaderOutbox::default(),
            last_scan: ScanState { stale: true, ..ScanState::default() },
        }
    }

    /// Handles one event.
    pub(super) fn step<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        event: LeaderEvent,
        commands: &mut Vec<LeaderCommand>,
    ) {
        match event {
            LeaderEvent::QuorumAcked { sent } => self.grantor.record_quorum_ack(sent),
            LeaderEvent::EarlierLeadersLastContact { since } => self.grantor.record_earlier_contact(since),
            LeaderEvent::MachinePaused => self.grantor.handle_pause(config.rules),
            LeaderEvent::Message { from, message } => {
                self.handle_message(config, now, control, from, message, commands)
            }
            LeaderEvent::Applied { changed } => self.handle_applied(config, now, control, changed),
            LeaderEvent::Written { write_id } => self.handle_written(config, now, control, write_id),
            LeaderEvent::Sizes(sizes) => self.handle_sizes(now, &sizes, config.members.len()),
            LeaderEvent::Tick => {
                self.tick(config, now, control);
                self.check_flaps(config, now, commands);
            }
            LeaderEvent::Elected { .. }
            | LeaderEvent::Deposed
            | LeaderEvent::Members(_)
            | LeaderEvent::Groups(_)
            | LeaderEvent::Weights(_)
            | LeaderEvent::WeigherChanged
            | LeaderEvent::Settings(_)
            | LeaderEvent::Leases(_) => {}
        }
        self.issue_writes(config, now, control, commands);
        self.out.flush(commands);
        self.check_invariants();
    }

    /// Asserts the leader's invariants in debug builds. This runs on every message, so it does not scan the
    /// shards. [`Self::queue_commit`] checks each commit instead.
    fn check_invariants(&self) {
        let writes = &self.writes;
        debug_assert!(
            writes.ready.is_empty() || !writes.commits.is_empty(),
            "a commit is ready, but none is being written: {writes:?}"
        );
        debug_assert!(
            writes.proposal.is_none_or(|(write_id, _)| !writes.commits.contains_key(&write_id)),
            "a proposal and a commit share a write ID: {writes:?}"
        );
    }

    pub(super) fn handle_new_weights(&mut self) {
        self.cooldowns.handle_new_weights();
        self.discard_plan();
    }

    pub(super) fn handle_new_groups(&mut self) {
        self.end_cooldowns();
        self.last_scan.stale = true;
    }

    pub(super) fn end_cooldowns(&mut self) {
        self.cooldowns.end_all();
        self.discard_plan();
    }

    fn handle_sizes(&mut self, now: Time, sizes: &[Option<u64>], nodes: usize) {
        let had_sizes = self.has_sizes();
        if !self.sizes.record(now, sizes, nodes) {
            return;
        }
        // Growing data must not keep a rebalance in progress from finishing.
        if had_sizes && !self.is_rebalancing {
            self.cooldowns.handle_new_weights();
        }
        self.discard_plan();
    }

    pub(super) fn has_sizes(&self) -> bool {
        self.sizes.planned_mib().is_some()
    }

    /// Whether the node has renewed within one lease period.
    pub(super) fn is_live<R: Rules>(&self, config: &LeaderConfig<R>, now: Time, node: NodeId) -> bool {
        config.is_member(node) && self.nodes.is_live(node, now, &config.settings.timing)
    }

    /// Whether the node has reported a full disk.
    pub(super) fn is_full(&self, node: NodeId) -> bool {
        self.nodes.is_full(node)
    }

    /// Whether the node has announced that it is shutting down.
    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        self.nodes.is_leaving(node)
    }

    /// Returns the progress of planned moves.
    pub(super) fn moves(&self, now: Time) -> (Vec<MoveStatus>, usize, MoveTotals) {
        (self.moves.status(now), self.moves.waiting(), self.moves.counters().totals())
    }

    pub(super) fn total_progress(&self, control: &ShardControl) -> Option<TotalProgress> {
        self.moves.total_progress(control, |shard| self.sizes.bytes(shard))
    }

    /// Returns the term and the outcomes of all changes so far.
    pub(super) fn move_counters(&self) -> (Term, &MoveCounters) {
        (self.term, self.moves.counters())
    }

    /// Returns the moves that have stalled repeatedly.
    pub(super) fn stalled_moves(&self, now: Time) -> Vec<StalledMove> {
        self.moves.stalled_moves(now)
    }

    /// Returns the members that have renewed within one lease period, sorted.
    fn live_nodes<R: Rules>(&self, config: &LeaderConfig<R>, now: Time) -> Vec<NodeId> {
        let nodes = config.members.iter().map(|member| member.replica.node);
        let timing = &config.settings.timing;
        let mut live: Vec<NodeId> = nodes.filter(|node| self.nodes.is_live(*node, now, timing)).collect();
        live.sort_unstable();
        live
    }

    fn handle_message<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        from: NodeId,
        message: ToLeader,
        commands: &mut Vec<LeaderCommand>,
    ) {
        match message {
            ToLeader::Renew { boot, disk, number } => {
                if self.nodes.accept_boot(from, boot) {
                    self.nodes.record_renewal(from, now, disk);
                    self.flaps.record_renewal(now, from, boot, self.nodes.restarted_gracefully(from));
                    if let Some(grant) = self.grant(config, now, control, from, boot, number) {
                        commands.push(LeaderCommand::Send { to: from, message: grant });
                    }
                }
            }
            ToLeader::SealAck { boot, disk, number, through, tails } => {
                if !self.nodes.accept_boot(from, boot) {
                    return;
                }
                self.handle_seal_ack(config, now, control, Replica { node: from, disk }, through, tails);
                let current = control.newest_proposal();
                let verdict =
                    if through < current { SealVerdict::Behind { current } } else { SealVerdict::Ok };
                let reply = FromLeader::SealReply { term: self.term, boot, number, verdict };
                commands.push(LeaderCommand::Send { to: from, message: reply });
            }
            ToLeader::Confirm { boot, shards } => {
                if self.nodes.accept_boot(from, boot) {
                    self.handle_confirm(config, now, control, from, shards);
                }
            }
            ToLeader::CannotServe { boot, lost, stuck } => {
                if self.nodes.accept_boot(from, boot) {
                    self.record_faults(control, lost, OwnerFault::Restarted);
                    self.record_faults(control, stuck, OwnerFault::Stuck(from));
                }
            }
            ToLeader::CaughtUp { shards } => {
                shards
                    .into_iter()
                    .for_each(|shard_epoch| self.moves.handle_caught_up(now, shard_epoch, &mut self.out));
            }
            ToLeader::CatchingUp { shards } => {
                shards.into_iter().for_each(|(shard_epoch, progress)| {
                    self.moves.handle_progress(now, shard_epoch, progress)
                });
            }
            ToLeader::WaitingForCalls { shards } => {
                shards
                    .into_iter()
                    .for_each(|shard_epoch| self.moves.handle_waiting_for_calls(now, shard_epoch));
            }
            ToLeader::Held { shards } => {
                shards.into_iter().for_each(|shard_epoch| self.moves.handle_calls_held(now, shard_epoch))
            }
            ToLeader::Leaving { boot } => {
                if self.nodes.accept_boot(from, boot) {
                    self.last_scan.stale |= self.nodes.record_leaving(from, boot);
                }
            }
            ToLeader::Space { boot, number, space } => {
                if self.nodes.accept_boot(from, boot) && self.nodes.record_space(from, number, space) {
                    self.last_scan.stale = true;
                    if space == DiskState::Full {
                        self.moves.abort_moves_to(from);
                    }
                }
            }
        }
    }

    fn handle_seal_ack<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        from: Replica,
        sealed_through: Epoch,
        tails: Vec<(ShardEpoch, Tail)>,
    ) {
        for (shard_epoch, tail) in &tails {
            self.rounds.record_seal(*shard_epoch, Seal { replica: from, tail: *tail });
        }
        if self.nodes.record_seal(from.node, sealed_through) {
            self.start_recoveries(config, now, control);
            self.retry_blocked_commits(config, now, control);
        }
        for (shard_epoch, _) in tails {
            self.rounds.recover(config.rules, now, control, shard_epoch.shard, &mut self.out);
        }
    }

    /// Starts recovery for proposals that have all their seals, or have waited long enough for them.
    fn start_recoveries<R: Rules>(&mut self, config: &LeaderConfig<R>, now: Time, control: &ShardControl) {
        let timing = &config.settings.timing;
        let live = self.live_nodes(config, now);
        let nodes = &self.nodes;
        let ready = self.rounds.take_recoverable(|epoch, started_at| {
            now.since(started_at) >= timing.ack_wait
                || live.iter().all(|node| nodes.sealed_through(*node) >= epoch)
        });
        for shard in ready {
            self.rounds.recover(config.rules, now, control, shard, &mut self.out);
        }
    }

    fn handle_confirm<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        from: NodeId,
        shards: Vec<ShardEpoch>,
    ) {
        for shard_epoch in shards {
            let is_proposed_owner =
                control.pending(shard_epoch.shard).is_some_and(|pending| pending.is_owned_by(from));
            if let Some(round) = self.rounds.get_mut(shard_epoch).filter(|_| is_proposed_owner) {
                round.confirmed = true;
                // A node that has recovered in an epoch has also sealed it.
                if old_owner(control, shard_epoch.shard) == Some(from) {
                    self.queue_commit(shard_epoch);
                } else {
                    self.try_commit(config, now, control, shard_epoch.shard);
                }
            }
        }
    }

    /// Rechecks confirmed shards that were waiting for their old owner to stop serving.
    fn retry_blocked_commits<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
    ) {
        for shard in std::mem::take(&mut self.rounds.awaiting_old_owner) {
            self.try_commit(config, now, control, shard);
        }
    }

    /// Commits a confirmed shard, unless its old owner may still be serving.
    fn try_commit<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        shard: ShardId,
    ) {
        let Some(epoch) = control.pending(shard).map(|pending| pending.epoch) else { return };
        let shard_epoch = ShardEpoch { shard, epoch };
        if !self.rounds.get_mut(shard_epoch).is_some_and(|round| round.confirmed && !round.committing) {
            return;
        }
        let has_stopped =
            old_owner(control, shard).is_none_or(|old| self.has_stopped(config, now, old, epoch));
        if has_stopped {
            self.queue_commit(shard_epoch);
        } else {
            self.rounds.awaiting_old_owner.insert(shard);
        }
    }

    fn queue_commit(&mut self, shard_epoch: ShardEpoch) {
        if let Some(round) = self.rounds.get_mut(shard_epoch).filter(|round| !round.committing) {
            debug_assert!(
                round.confirmed,
                "{shard_epoch:?} is committed before its owner has confirmed: {round:?}"
            );
            round.committing = true;
            self.writes.ready.entry(shard_epoch.epoch).or_default().push(shard_epoch.shard);
        }
    }

    fn record_faults(&mut self, control: &ShardControl, shards: Vec<ShardEpoch>, fault: OwnerFault) {
        for ShardEpoch { shard, epoch } in shards {
            let current =
                control.pending(shard).map_or(control.committed().epoch(shard), |pending| pending.epoch);
            if current == epoch {
                self.owner_faults.insert(shard, (epoch, fault));
                self.last_scan.stale = true;
            }
        }
    }

    fn handle_applied<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        changed_shards: ChangedShards,
    ) {
        self.sizes.add_shards(control.committed());
        let changed_shards: Vec<ShardId> = match changed_shards {
            ChangedShards::All => control.committed().shards().collect(),
            ChangedShards::Shards(shards) => shards,
        };
        for shard in changed_shards {
            self.rounds.handle_applied(now, control, shard);
            if !self.moves.is_running(shard) {
                self.discard_plan();
            }
            if self.moves.handle_applied(control, shard).is_some_and(Reason::is_rebalancing) {
                self.cooldowns.record_move(shard, now);
            }
            if let Some(reason) = self.takeovers.handle_applied(control, shard) {
                self.moves.count_urgent(reason);
            }
            if control.pending(shard).is_none() {
                self.retries.record_commit(shard);
            }
        }
        self.last_scan.stale = true;
        self.start_recoveries(config, now, control);
    }

    fn handle_written<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        write_id: WriteId,
    ) {
        self.writes.proposal = self.writes.proposal.filter(|(proposal, _)| *proposal != write_id);
        if let Some((_, epoch, shards)) = self.writes.commits.remove(&write_id) {
            self.retry_commit(config, now, control, epoch, shards);
        }
        self.last_scan.stale = true;
    }

    /// Called after a commit was written or lost. Commits again any of its shards that are still pending.
    fn retry_commit<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        epoch: Epoch,
        shards: Vec<ShardId>,
    ) {
        for shard in shards {
            if let Some(round) = self.rounds.get_mut(ShardEpoch { shard, epoch }) {
                round.committing = false;
                self.try_commit(config, now, control, shard);
            }
        }
    }

    fn tick<R: Rules>(&mut self, config: &LeaderConfig<R>, now: Time, control: &ShardControl) {
        let timing = &config.settings.timing;
        self.start_recoveries(config, now, control);
        self.retry_blocked_commits(config, now, control);
        for shard in self.rounds.take_overdue(|requested_at| now.since(requested_at) >= timing.resend) {
            self.rounds.recover(config.rules, now, control, shard, &mut self.out);
        }
        self.moves.tick(now, timing, control, &mut self.out);
        self.retries.expire(now, timing);
        self.writes.proposal = self.writes.proposal.filter(|(_, since)| now.since(*since) < timing.retry);
        let lost_commits =
            self.writes.commits.extract_if(.., |_, (since, _, _)| now.since(*since) >= timing.retry);
        for (_, (_, epoch, shards)) in lost_commits.collect::<Vec<_>>() {
            self.retry_commit(config, now, control, epoch, shards);
        }
        let live = self.live_nodes(config, now);
        if live != self.last_scan.live {
            self.last_scan.live = live;
            self.last_scan.stale = true;
        }
        // Rounds and retries have deadlines, so scan periodically even if nothing has changed.
        let scanned_at = self.last_scan.scanned_at;
        self.last_scan.stale |=
            scanned_at.is_none_or(|scanned_at| now.since(scanned_at) >= timing.renew_every);
        if self.last_scan.stale && self.writes.proposal.is_none() {
            self.last_scan.scanned_at = None;
        }
    }

    /// Writes the commits that are ready and any proposal that is needed.
    fn issue_writes<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        commands: &mut Vec<LeaderCommand>,
    ) {
        if self.writes.commits.is_empty() {
            for (epoch, shards) in std::mem::take(&mut self.writes.ready) {
                let write_id = self.writes.next_id();
                self.writes.commits.insert(write_id, (now, epoch, shards.clone()));
                commands.push(LeaderCommand::Commit { write_id, epoch, term: self.term, shards });
            }
        }
        self.write_lease_bound(config, now, commands);
        if self.writes.proposal.is_some() {
            return;
        }
        let mut changes = if self.last_scan.scanned_at.is_none() {
            self.scan_shards(config, now, control, commands)
        } else {
            Vec::new()
        };
        self.moves.hold_batch(now, &mut self.out);
        let shard_bytes = |shard| self.sizes.bytes(shard);
        self.moves.start_queued(now, control, config.settings.moves_in_flight, shard_bytes, &mut self.out);
        // A manually requested move starts only once, even if it is later aborted.
        let moves = &self.moves;
        self.manual_plans.prune(|change| !moves.is_running(change.shard));
        let urgent: Vec<ShardId> = changes.iter().map(|change| change.shard).collect();
        let due = self.moves.take_due(now, &config.settings.timing);
        changes.extend(due.into_iter().filter(|change| urgent.binary_search(&change.shard).is_err()));
        if changes.is_empty() {
            return;
        }
        changes.sort_by_key(|change| change.shard);
        let write_id = self.writes.next_id();
        self.writes.proposal = Some((write_id, now));
        commands.push(LeaderCommand::Propose { write_id, changes });
    }
}
