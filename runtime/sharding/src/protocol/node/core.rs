//! The node core. It dispatches each event to the affected shards and collects their effects.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::super::control::ShardControl;
use super::super::effect::{ShardEffect, StepContext};
use super::super::lease::{LeaseGrant, NodeLease};
use super::super::log::LogIndex;
use super::super::messages::{DiskState, FromLeader, PeerMessage, ShardEpoch, ToLeader};
use super::super::owner::OwnerStage;
use super::super::record::{StoredShard, StoredState, WriteSeq};
use super::super::rules::{AllRules, Rule, Rules};
use super::super::shard::ShardCore;
use super::super::timing::{Time, Timing};
use super::faults::FaultReports;
use super::holds::Holds;
use super::outbox::{NodeOutbox, send, send_confirms, split};
use super::seals::SealReports;
use super::send_window::{SendWindows, SentRange};
use super::stall::StallDetector;
use super::{ChangedShards, LaggingNode, NodeCommand, NodeEvent, Stall};
use crate::ids::{Boot, Epoch, NodeId, Position, Replica, ShardId, Term};

/// Maximum number of lagging shards listed per node. Any others are only counted.
const LAGGING_SAMPLE_MAX: usize = 8;

/// The write-ahead log writes that are in flight.
#[derive(Clone, Debug, Default)]
struct WriteQueue {
    last: WriteSeq,
    durable: WriteSeq,
    /// The shards to notify when each write becomes durable, in write order.
    queue: VecDeque<(WriteSeq, ShardId)>,
}

/// One node's side of the protocol.
#[derive(Clone, Debug)]
pub struct NodeCore<R: Rules = AllRules> {
    me: Replica,
    boot: Boot,
    timing: Timing,
    rules: R,
    shards: Vec<ShardCore>,
    lease: NodeLease,
    last_renewal: Option<Time>,
    leader: Option<(NodeId, Term)>,
    /// The newest proposal whose changes have been applied to the shards.
    applied_proposal: Epoch,
    writes: WriteQueue,
    stalls: StallDetector,
    windows: SendWindows,
    outbox: NodeOutbox,
    /// An empty buffer for the effects of one shard.
    effects: Vec<ShardEffect>,
    reports: PendingReports,
}

/// State that the node core keeps between steps: reports to send, and work to continue.
#[derive(Clone, Debug, Default)]
struct PendingReports {
    seals: SealReports,
    holds: Holds,
    faults: FaultReports,
    /// Shards whose barrier has a quorum but whose commit has not been applied, and when `Confirm` was last
    /// sent.
    confirms: BTreeMap<ShardId, Option<Time>>,
    /// Owned shards that are waiting for a reply.
    busy: BTreeSet<ShardId>,
    /// The process is shutting down.
    leaving: bool,
    /// The disk space status. `None` until the disk has been full in this boot, because nodes are assumed to
    /// have space.
    space: Option<DiskState>,
}

/// Adds empty shards until there are at least `count`.
fn add_shards(shards: &mut Vec<ShardCore>, count: u32) {
    let empty = |shard| StoredShard {
        shard: ShardId(shard),
        seal: Epoch(0),
        log: LogIndex::default(),
        applied: Position(0),
        state: StoredState::Intact,
    };
    shards.extend((shards.len() as u32..count).map(empty).map(ShardCore::restore));
}

impl NodeCore {
    /// Creates the core of a node that has just started, from the shards stored on its disk. The first event
    /// must be `Applied { changed: All, .. }`.
    pub fn new(
        me: Replica,
        boot: Boot,
        timing: Timing,
        shard_count: u32,
        stored_shards: Vec<StoredShard>,
    ) -> NodeCore {
        NodeCore::with_rules(AllRules, me, boot, timing, shard_count, stored_shards)
    }
}

impl<R: Rules> NodeCore<R> {
    /// Creates a core that enforces only `rules`.
    pub fn with_rules(
        rules: R,
        me: Replica,
        boot: Boot,
        timing: Timing,
        shard_count: u32,
        stored_shards: Vec<StoredShard>,
    ) -> NodeCore<R> {
        let mut shards = Vec::new();
        add_shards(&mut shards, shard_count);
        // The disk may have shards that the control state does not have yet, because its log is replayed.
        for stored in stored_shards {
            let index = stored.shard.index();
            add_shards(&mut shards, stored.shard.0 + 1);
            shards[index] = ShardCore::restore(stored);
        }
        NodeCore {
            me,
            boot,
            timing,
            rules,
            shards,
            lease: NodeLease::new(boot, &timing),
            last_renewal: None,
            leader: None,
            applied_proposal: Epoch(0),
            writes: WriteQueue::default(),
            stalls: StallDetector::default(),
            windows: SendWindows::default(),
            outbox: NodeOutbox::default(),
            effects: Vec::new(),
            reports: PendingReports::default(),
        }
    }

    /// Handles one event and appends the resulting commands. `control` is the applied control state at the
    /// time of the event or later.
    pub fn step(
        &mut self,
        now: Time,
        control: &ShardControl,
        event: NodeEvent,
        commands: &mut Vec<NodeCommand>,
    ) {
        match event {
            NodeEvent::Applied { changed, newest_proposal } => {
                self.handle_applied(now, control, changed, newest_proposal)
            }
            NodeEvent::Leader(leader) => self.handle_leader_change(now, control, leader, commands),
            NodeEvent::Message { from, message } => self.handle_message(now, control, from, message),
            NodeEvent::Durable { upto } => self.handle_durable(now, control, upto),
            NodeEvent::Batches { mut batches } => {
                // The sort is stable, so each shard's batches stay in order.
                batches.sort_by_key(|(shard, _)| *shard);
                for group in batches.chunk_by(|a, b| a.0 == b.0) {
                    let ShardEpoch { shard, epoch } = group[0].0;
                    let batches = group.iter().map(|(_, batch)| Arc::clone(batch));
                    self.step_shard(now, shard, |core, cx, out| core.append_batches(cx, epoch, batches, out));
                }
            }
            NodeEvent::AppendsSent { to, ranges } => self.handle_sent(now, to, ranges),
            NodeEvent::Drained { shards } => {
                let held_shards = self.reports.holds.handle_drained(&shards);
                self.report_held(held_shards, commands);
            }
            NodeEvent::SnapshotArrived { from, shard, base, snapshot } => {
                self.step_shard(now, shard.shard, |core, cx, out| {
                    core.install(cx, from, shard.epoch, base, snapshot, out)
                });
            }
            NodeEvent::SnapshotSent { to, shard, transfer } => {
                self.step_shard(now, shard.shard, |core, cx, _| {
                    core.snapshot_sent(cx, to, shard.epoch, transfer)
                });
            }
            NodeEvent::Compact { shard, upto, retention } => {
                self.step_shard(now, shard, |core, _, out| core.compact(upto, retention, out))
            }
            NodeEvent::Leave => {
                self.reports.leaving = true;
                self.renew(now, commands);
            }
            NodeEvent::Space(space) => self.update_space(now, space, commands),
            NodeEvent::Abandon { shards } => self.abandon(now, control, &shards),
            NodeEvent::StateDamaged { shard } => self.handle_damage(now, control, shard),
            NodeEvent::MachinePaused { span } => self.handle_pause(now, span, commands),
            NodeEvent::Tick => self.tick(now, commands),
        }
        self.flush(now, control, commands);
        self.check_invariants();
    }

    /// Asserts the node's invariants in debug builds. [`Self::step_shard`] checks those of the shards.
    fn check_invariants(&self) {
        debug_assert!(
            self.writes.queue.back().is_none_or(|(seq, _)| *seq <= self.writes.last),
            "a shard is waiting for a write that was not issued: {:?}",
            self.writes
        );
        debug_assert!(
            self.reports.seals.sealed_through() <= self.applied_proposal,
            "seals are reported for a proposal after {:?}, the newest applied one",
            self.applied_proposal
        );
        self.lease.check_invariants(self.applied_proposal);
    }

    /// Whether the reply to a call from this epoch may be sent (rule 18). The lease must be valid, and the
    /// shard must be unsealed and served in that epoch.
    pub fn may_reply(&self, now: Time, shard: ShardEpoch) -> bool {
        let live = self.lease.is_live(now) || !self.rules.is_enabled(Rule::ReplyWithLease);
        live && self.serving(shard.shard) == Some(shard.epoch)
    }

    /// Returns the epoch in which this node serves the shard, ignoring the lease.
    pub fn serving(&self, shard: ShardId) -> Option<Epoch> {
        self.shards.get(shard.index()).and_then(|core| core.serving(self.rules))
    }

    /// Returns a shard's core, for inspection.
    pub fn shard_core(&self, shard: ShardId) -> Option<&ShardCore> {
        self.shards.get(shard.index())
    }

    /// Returns the bytes of large appends that may still be sent to a node.
    pub fn send_window_bytes(&self, to: NodeId) -> usize {
        self.windows.available_bytes(to)
    }

    /// Returns the expiry time of the node's lease.
    pub fn lease_until(&self) -> Time {
        self.lease.until()
    }

    fn context(&self, now: Time) -> StepContext<R> {
        let seq = WriteSeq(self.writes.last.0 + 1);
        StepContext { me: self.me, rules: self.rules, now, seq, timing: self.timing }
    }

    /// Runs `step` on one shard and collects its effects.
    fn step_shard<T: Default>(
        &mut self,
        now: Time,
        shard: ShardId,
        step: impl FnOnce(&mut ShardCore, &StepContext<R>, &mut Vec<ShardEffect>) -> T,
    ) -> T {
        let cx = self.context(now);
        let Some(core) = self.shards.get_mut(shard.index()) else { return T::default() };
        let result = step(core, &cx, &mut self.effects);
        core.check_invariants(self.rules);
        if core.is_busy() {
            self.reports.busy.insert(shard);
        } else {
            self.reports.busy.remove(&shard);
        }
        for effect in self.effects.drain(..) {
            match effect {
                ShardEffect::Seal(_) | ShardEffect::Write(_)
                    if self.writes.queue.back() != Some(&(cx.seq, shard)) =>
                {
                    self.writes.queue.push_back((cx.seq, shard));
                }
                ShardEffect::Sealed(_) => self.reports.seals.schedule(shard),
                ShardEffect::NotServing(_) => self.reports.holds.end(shard),
                _ => {}
            }
            self.outbox.add_effect(shard, effect);
        }
        result
    }

    fn handle_sent(&mut self, now: Time, to: NodeId, ranges: Vec<SentRange>) {
        for range @ SentRange { shard: ShardEpoch { shard, epoch }, last, is_cut, .. } in ranges {
            self.windows.record_sent(to, range, now);
            if is_cut {
                self.step_shard(now, shard, |core, _, _| core.block_appends(to, epoch, last));
            }
        }
    }

    /// Resumes only one shard that has entries to send, because it may fill the window again.
    fn resume_blocked(&mut self, now: Time) {
        while let Some((to, shard)) = self.windows.take_unblocked() {
            let has_sent = self.step_shard(now, shard, |core, cx, out| {
                core.resume_appends(cx, to, out);
                !out.is_empty()
            });
            if has_sent {
                return;
            }
        }
    }

    fn handle_applied(
        &mut self,
        now: Time,
        control: &ShardControl,
        changed_shards: ChangedShards,
        newest: Epoch,
    ) {
        add_shards(&mut self.shards, control.committed().shard_count());
        let all_shards = 0..self.shards.len() as u32;
        let changed_shards: Vec<ShardId> = match changed_shards {
            ChangedShards::All => all_shards.map(ShardId).collect(),
            ChangedShards::Shards(shards) => shards,
        };
        let me = self.me.node;
        for id in changed_shards {
            let row = control.row(id);
            let is_lost = self.step_shard(now, id, |core, cx, out| {
                core.handle_applied(cx, &row, out);
                core.lost_epoch(&row, me).is_some()
            });
            self.reports.faults.set_lost(id, is_lost);
        }
        self.applied_proposal = self.applied_proposal.max(newest);
        self.stalls.applied(self.applied_proposal);
        // This step's write gets the next sequence number. Seals from earlier steps may still be in flight.
        let last_queued = self.writes.queue.back().map_or(self.writes.durable, |(seq, _)| *seq);
        self.reports.seals.record_queued(last_queued, self.applied_proposal);
        self.reports.seals.handle_durable(self.writes.durable);
        if self.lease.handle_applied(self.applied_proposal) {
            self.outbox.push(NodeCommand::LeaseUntil(self.lease.until()));
        }
    }

    fn handle_leader_change(
        &mut self,
        now: Time,
        control: &ShardControl,
        leader: Option<(NodeId, Term)>,
        commands: &mut Vec<NodeCommand>,
    ) {
        if self.leader == leader {
            return;
        }
        self.leader = leader;
        if leader.is_none() {
            return;
        }
        let sealed_proposals = control.pending_proposals().filter(|(shard, pending)| {
            self.shards.get(shard.index()).is_some_and(|core| core.replica().is_sealed_at(pending.epoch))
        });
        self.reports.seals.leader_changed(sealed_proposals.map(|(shard, _)| shard));
        self.reports.faults.leader_changed();
        self.reports.confirms.values_mut().for_each(|sent_at| *sent_at = None);
        self.lease.leader_changed(now);
        self.stalls.leader_changed();
        self.renew(now, commands);
    }

    fn handle_message(&mut self, now: Time, control: &ShardControl, from: NodeId, message: PeerMessage) {
        match message {
            PeerMessage::ToLeader(_) => {}
            PeerMessage::FromLeader(message) => self.handle_leader_message(now, control, message),
            PeerMessage::Append(appends) => {
                for append in appends {
                    let shard = append.shard.shard;
                    self.step_shard(now, shard, |core, cx, out| core.append(cx, from, append, out));
                }
            }
            PeerMessage::Appended { disk, replies } => {
                self.reports.faults.record_reply(from, now);
                self.windows.record_replies(from, &replies);
                let from = Replica { node: from, disk };
                for reply in replies {
                    let shard = reply.shard.shard;
                    self.step_shard(now, shard, |core, cx, out| {
                        core.handle_append_reply(cx, from, reply, out)
                    });
                }
            }
            PeerMessage::Fetch(fetches) => {
                for fetch in fetches {
                    self.step_shard(now, fetch.shard.shard, |core, cx, out| {
                        core.handle_fetch(cx, from, &fetch, out)
                    });
                }
            }
            PeerMessage::Fetched(parts) => {
                self.reports.faults.record_reply(from, now);
                for part in parts {
                    let row = control.row(part.shard.shard);
                    self.step_shard(now, part.shard.shard, |core, cx, out| {
                        core.handle_fetched(cx, from, part, &row, out)
                    });
                }
            }
        }
    }

    fn handle_leader_message(&mut self, now: Time, control: &ShardControl, message: FromLeader) {
        match message {
            FromLeader::Grant { boot, number, proposal } => {
                self.handle_grant(now, LeaseGrant { boot, number, proposal, lease: None });
            }
            FromLeader::GrantWithLength { boot, number, proposal, lease_ms } => {
                let lease = Some(Duration::from_millis(lease_ms.into()));
                self.handle_grant(now, LeaseGrant { boot, number, proposal, lease });
            }
            FromLeader::SealReply { term, boot, number, verdict: _ } => {
                if boot == self.boot && self.leader.is_some_and(|(_, current)| current == term) {
                    self.reports.seals.handle_reply(number);
                }
            }
            FromLeader::Recover { shards } => {
                for (ShardEpoch { shard, epoch }, source) in shards {
                    let row = control.row(shard);
                    self.step_shard(now, shard, |core, cx, out| core.recover(cx, epoch, source, &row, out));
                }
            }
            FromLeader::Learn { shards } => {
                for (ShardEpoch { shard, epoch }, learners) in shards {
                    self.step_shard(now, shard, |core, cx, out| core.learn(cx, epoch, learners, out));
                }
            }
            FromLeader::Hold { shards } => {
                let served_shards = shards
                    .into_iter()
                    .filter(|shard_epoch| self.serving(shard_epoch.shard) == Some(shard_epoch.epoch));
                let served_shards: Vec<ShardEpoch> = served_shards.collect();
                let shards: Vec<ShardId> = served_shards
                    .into_iter()
                    .filter(|shard_epoch| self.reports.holds.hold(*shard_epoch, now))
                    .map(|shard_epoch| shard_epoch.shard)
                    .collect();
                if !shards.is_empty() {
                    self.outbox.push(NodeCommand::Drain { shards });
                }
            }
        }
    }

    fn handle_durable(&mut self, now: Time, control: &ShardControl, durable_seq: WriteSeq) {
        if durable_seq > self.writes.durable {
            self.writes.durable = durable_seq;
            self.stalls.write_completed(now, durable_seq < self.writes.last);
        }
        while let Some((_, shard)) = self.writes.queue.pop_front_if(|(seq, _)| *seq <= durable_seq) {
            let due = self.step_shard(now, shard, |core, cx, out| core.handle_durable(cx, durable_seq, out));
            if let Some((epoch, source)) = due {
                let row = control.row(shard);
                self.step_shard(now, shard, |core, cx, out| core.recover(cx, epoch, source, &row, out));
            }
        }
        self.reports.seals.handle_durable(self.writes.durable);
    }

    fn tick(&mut self, now: Time, commands: &mut Vec<NodeCommand>) {
        self.renew_if_due(now, commands);
        self.windows.tick(now, &self.timing);
        let busy: Vec<ShardId> = self.reports.busy.iter().copied().collect();
        for shard in busy {
            self.step_shard(now, shard, |core, cx, out| core.tick(cx, out));
        }
        self.reports.seals.tick(now, &self.timing);
        for sent_at in self.reports.confirms.values_mut() {
            *sent_at = sent_at.filter(|sent_at| now.since(*sent_at) < self.timing.resend);
        }
        let (held_shards, expired_holds) = self.reports.holds.tick(now, &self.timing);
        self.report_held(held_shards, commands);
        if !expired_holds.is_empty() {
            self.outbox.push(NodeCommand::Resume { shards: expired_holds });
        }
    }

    fn renew_if_due(&mut self, now: Time, commands: &mut Vec<NodeCommand>) {
        let interval = self.lease.renew_every(now, &self.timing);
        if self.last_renewal.is_none_or(|last| now.since(last) >= interval) {
            self.renew(now, commands);
        }
    }

    /// Returns the reason why this node is not renewing its lease, if it is stalled.
    pub fn stall(&self, now: Time) -> Option<Stall> {
        self.stalls.check(now, &self.timing).filter(|_| self.rules.is_enabled(Rule::RenewWithProgress))
    }

    /// Asks the leader, if one is known, to extend the lease. A stalled node does not renew.
    fn renew(&mut self, now: Time, commands: &mut Vec<NodeCommand>) {
        let Some((leader, _)) = self.leader else { return };
        if self.stall(now).is_some() {
            return;
        }
        self.last_renewal = Some(now);
        let number = self.lease.renew(now);
        let renew = ToLeader::Renew { boot: self.boot, disk: self.me.disk, number };
        send(commands, leader, PeerMessage::ToLeader(renew));
        if self.reports.leaving {
            send(commands, leader, PeerMessage::ToLeader(ToLeader::Leaving { boot: self.boot }));
        }
        self.report_space(leader, number, commands);
    }

    fn handle_grant(&mut self, now: Time, grant: LeaseGrant) {
        if grant.boot == self.boot && grant.proposal > self.applied_proposal {
            self.stalls.grant_blocked(now, grant.proposal);
        }
        if self.lease.handle_grant(self.rules, grant, self.applied_proposal) {
            self.outbox.push(NodeCommand::LeaseUntil(self.lease.until()));
        }
    }

    /// Shortens the lease by the length of a machine pause, because the leader's clock kept running.
    fn handle_pause(&mut self, now: Time, span: Duration, commands: &mut Vec<NodeCommand>) {
        if self.rules.is_enabled(Rule::WallClockEndsLease) {
            self.lease.deduct_pause(span);
            self.outbox.push(NodeCommand::LeaseUntil(self.lease.until()));
        }
        self.renew(now, commands);
    }

    /// Records the disk space status. A change is reported to the leader immediately, with a renewal.
    fn update_space(&mut self, now: Time, space: DiskState, commands: &mut Vec<NodeCommand>) {
        if self.reports.space.unwrap_or_default() != space {
            self.reports.space = Some(space);
            self.renew(now, commands);
        }
    }

    /// Sends the disk space status with a renewal, once the disk has been full in this boot. Until then, no
    /// leader considers it full.
    fn report_space(&self, leader: NodeId, number: u64, commands: &mut Vec<NodeCommand>) {
        if let Some(space) = self.reports.space {
            let space = ToLeader::Space { boot: self.boot, number, space };
            send(commands, leader, PeerMessage::ToLeader(space));
        }
    }

    /// Abandons shards whose calls have made writes that cannot be logged.
    fn abandon(&mut self, now: Time, control: &ShardControl, shards: &[ShardEpoch]) {
        let me = self.me.node;
        for ShardEpoch { shard, epoch } in shards.iter().copied() {
            let row = control.row(shard);
            let is_lost = self.step_shard(now, shard, |core, cx, out| {
                core.abandon(cx, epoch, out);
                core.lost_epoch(&row, me).is_some()
            });
            self.reports.faults.set_lost(shard, is_lost);
        }
    }

    fn handle_damage(&mut self, now: Time, control: &ShardControl, shard: ShardId) {
        let (row, me) = (control.row(shard), self.me.node);
        let is_lost = self.step_shard(now, shard, |core, cx, out| {
            core.handle_damage(cx, &row, out);
            core.lost_epoch(&row, me).is_some()
        });
        self.reports.faults.set_lost(shard, is_lost);
    }

    /// Returns the nodes that have lagging replicas of shards owned by this node.
    pub fn laggards(&self) -> Vec<LaggingNode> {
        let mut laggards: BTreeMap<NodeId, LaggingNode> = BTreeMap::new();
        for (index, shard) in self.shards.iter().enumerate() {
            let Some(owner) = shard.owner() else { continue };
            for (node, entries) in owner.lagging(shard.replica().log()) {
                let laggard = laggards.entry(node).or_insert_with(|| LaggingNode {
                    node,
                    shards: 0,
                    sample: Vec::new(),
                    lag_entries_max: 0,
                });
                laggard.shards += 1;
                laggard.lag_entries_max = laggard.lag_entries_max.max(entries);
                if laggard.sample.len() < LAGGING_SAMPLE_MAX {
                    laggard.sample.push(ShardId(index as u32));
                }
            }
        }
        laggards.into_values().collect()
    }

    fn report_held(&mut self, held_shards: Vec<ShardEpoch>, commands: &mut Vec<NodeCommand>) {
        let Some((leader, _)) = self.leader else { return };
        split(held_shards, |shards| send(commands, leader, PeerMessage::ToLeader(ToLeader::Held { shards })));
    }

    fn flush(&mut self, now: Time, control: &ShardControl, commands: &mut Vec<NodeCommand>) {
        self.resume_blocked(now);
        for shard_epoch in self.outbox.take_confirms() {
            self.reports.confirms.insert(shard_epoch.shard, None);
        }
        let seq = self.context(now).seq;
        let leader = self.leader.map(|(leader, _)| leader);
        if self.outbox.flush(seq, self.me.disk, leader, commands) {
            self.writes.last = seq;
            self.stalls.write_queued(now);
        }
        if let Some(leader) = leader {
            self.report_seals(now, control, leader, commands);
            self.report_confirms(now, leader, commands);
            self.report_faults(now, control, leader, commands);
        }
    }

    fn report_seals(
        &mut self,
        now: Time,
        control: &ShardControl,
        leader: NodeId,
        commands: &mut Vec<NodeCommand>,
    ) {
        while let Some((number, through, shards)) = self.reports.seals.next_report(now) {
            let tails = shards.into_iter().filter_map(|shard| {
                let epoch = control.pending(shard)?.epoch;
                let replica = self.shards.get(shard.index())?.replica();
                let mut committed = control.committed().replicas(shard);
                let counts = match self.rules.is_enabled(Rule::TailsOfSameDisk) {
                    true => committed.any(|committed| committed == self.me),
                    false => committed.any(|committed| committed.node == self.me.node),
                };
                let counts = counts || !self.rules.is_enabled(Rule::TailsOfCommitted);
                let has_tail = || replica.knows_tail() || control.survivors(shard).is_some();
                let counts = counts && replica.is_sealed_at(epoch) && has_tail();
                counts.then(|| (ShardEpoch { shard, epoch }, replica.sealed_tail(self.rules)))
            });
            let (boot, disk) = (self.boot, self.me.disk);
            let ack = ToLeader::SealAck { boot, disk, number, through, tails: tails.collect() };
            send(commands, leader, PeerMessage::ToLeader(ack));
        }
    }

    fn report_confirms(&mut self, now: Time, leader: NodeId, commands: &mut Vec<NodeCommand>) {
        let shards = &self.shards;
        let mut due = Vec::new();
        self.reports.confirms.retain(|shard, sent_at| {
            let owner = shards.get(shard.index()).and_then(|core| core.owner());
            let Some(owner) = owner.filter(|owner| owner.stage() == OwnerStage::Confirmed) else {
                return false;
            };
            if sent_at.is_none() {
                *sent_at = Some(now);
                due.push(ShardEpoch { shard: *shard, epoch: owner.epoch() });
            }
            true
        });
        send_confirms(leader, self.boot, due, commands);
    }

    fn report_faults(
        &mut self,
        now: Time,
        control: &ShardControl,
        leader: NodeId,
        commands: &mut Vec<NodeCommand>,
    ) {
        if !self.reports.faults.take_due(now, &self.timing) {
            return;
        }
        let lost_shards = self.reports.faults.lost().filter_map(|shard| {
            let epoch = self.shards.get(shard.index())?.lost_epoch(&control.row(shard), self.me.node)?;
            Some(ShardEpoch { shard, epoch })
        });
        // A node that lacks a shard's state cannot own it, even after a restart, so another node should.
        let lacks_state = |shard_epoch: &ShardEpoch| {
            !self.shards[shard_epoch.shard.index()].replica().has_state(self.rules)
        };
        let (stateless_shards, lost_shards): (Vec<ShardEpoch>, Vec<ShardEpoch>) =
            lost_shards.partition(lacks_state);
        let stuck = self.reports.busy.iter().filter_map(|shard| {
            let owner = self.shards.get(shard.index())?.owner()?;
            let stuck = self.reports.faults.is_stuck(owner, now, &self.timing);
            stuck.then_some(ShardEpoch { shard: *shard, epoch: owner.epoch() })
        });
        let stuck: Vec<ShardEpoch> = stateless_shards.into_iter().chain(stuck).collect();
        let boot = self.boot;
        split(lost_shards, |lost_shards| {
            let report = ToLeader::CannotServe { boot, lost: lost_shards, stuck: Vec::new() };
            send(commands, leader, PeerMessage::ToLeader(report));
        });
        split(stuck, |stuck| {
            let report = ToLeader::CannotServe { boot, lost: Vec::new(), stuck };
            send(commands, leader, PeerMessage::ToLeader(report));
        });
    }
}
