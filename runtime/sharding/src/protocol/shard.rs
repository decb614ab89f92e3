//! One shard on one node: its replica, and its owner core if this node is the owner.

mod missing_state;

use std::sync::Arc;

use crate::ids::{Epoch, NodeId, Position, Replica, ShardId, Tail};

use super::control::ShardRow;
use super::effect::{ShardEffect, StepContext};
use super::messages::{Append, Appended, Entry, EntryBody, Fetch, Fetched, Learners, ShardEpoch};
use super::owner::{OwnerCore, OwnerStage};
use super::ranges::{RetentionCutoff, SnapshotTransfer};
use super::record::{SnapshotId, StoredShard, WriteSeq};
use super::replica::{ReplicaCore, disjoint_log};
use super::rules::{Rule, Rules};
use missing_state::MissingStateTracker;

/// Permission to recover once in an epoch, in the boot that sealed it (rules 4 and 5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct RecoveryPermit {
    epoch: Epoch,
    /// The source that the leader sent before this node's own seal was durable. The inner `None` means that
    /// there is no log.
    deferred_source: Option<Option<Replica>>,
}

/// One shard on one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardCore {
    shard: ShardId,
    replica: ReplicaCore,
    owner: Option<Box<OwnerCore>>,
    recovery_permit: Option<RecoveryPermit>,
    missing_state: MissingStateTracker,
}

impl ShardCore {
    /// Creates the shard from its stored form.
    pub fn restore(stored_shard: StoredShard) -> ShardCore {
        let shard = stored_shard.shard;
        ShardCore {
            shard,
            replica: ReplicaCore::restore(stored_shard),
            owner: None,
            recovery_permit: None,
            missing_state: MissingStateTracker::default(),
        }
    }

    /// Returns the replica on this disk.
    pub fn replica(&self) -> &ReplicaCore {
        &self.replica
    }

    /// Returns the owner core, if this node is recovering or serving the shard.
    pub fn owner(&self) -> Option<&OwnerCore> {
        self.owner.as_deref()
    }

    /// Returns the epoch in which calls may run, ignoring the lease.
    pub fn serving<R: Rules>(&self, rules: R) -> Option<Epoch> {
        let owner = self.owner.as_ref().filter(|owner| owner.is_serving())?;
        let is_unsealed = self.replica.seal() == owner.epoch() || !rules.is_enabled(Rule::ReplyUnsealed);
        is_unsealed.then_some(owner.epoch())
    }

    /// Whether `tick` has work to do.
    pub fn is_busy(&self) -> bool {
        self.replica.is_restoring()
            || self.owner.as_ref().is_some_and(|owner| owner.is_busy(self.replica.log()))
    }

    /// Returns the epoch in which this node should own the shard, if this boot cannot.
    pub fn lost_epoch(&self, row: &ShardRow, me: NodeId) -> Option<Epoch> {
        let target = row.target();
        let epoch = target.epoch;
        let started = self.owner.as_ref().is_some_and(|owner| owner.epoch() == epoch)
            || self.recovery_permit.is_some_and(|permit| permit.epoch == epoch);
        (target.is_owned_by(me) && self.replica.seal() == epoch && !started).then_some(epoch)
    }

    /// Updates the shard from the applied control state. Called at boot and on every change.
    pub fn handle_applied<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        row: &ShardRow,
        out: &mut Vec<ShardEffect>,
    ) {
        let target_epoch = row.target().epoch;
        if self.replica.seal() < target_epoch {
            self.stop(cx, out);
            // The replicas that survived a repair have its barrier. This log lacks it, so it was abandoned in
            // the repair and may hold entries that no other log has.
            if self.replica.log().tail().stamp < row.repair_epoch {
                self.replica.delete_log(cx, out);
            }
            self.replica.seal_at(cx, target_epoch, out);
            let mine = row.pending.as_ref().is_some_and(|pending| pending.is_mine(cx.me));
            let can_own = self.replica.has_state(cx.rules) || row.is_repair_pending;
            self.recovery_permit =
                (mine && can_own).then_some(RecoveryPermit { epoch: target_epoch, deferred_source: None });
        }
        if !cx.rules.is_enabled(Rule::EpochOfOneBoot)
            && row.pending.is_none()
            && self.lost_epoch(row, cx.me.node).is_some()
        {
            let shard = ShardEpoch { shard: self.shard, epoch: target_epoch };
            let tail = self.replica.log().tail().position;
            let replicas = &row.committed.replicas;
            self.owner =
                Some(Box::new(OwnerCore::recovered(cx, shard, tail, replicas, self.replica.log(), out)));
        }
        if !cx.rules.is_enabled(Rule::RecoverOnce) && self.recovery_permit.is_none() {
            let mine = row.pending.as_ref().filter(|pending| pending.is_mine(cx.me));
            self.recovery_permit =
                mine.map(|pending| RecoveryPermit { epoch: pending.epoch, deferred_source: None });
        }
        self.serve_if_committed(cx, row, out);
        // After a restart, the control state may be older than the disk, and must then not be used to judge
        // this log.
        let newest =
            self.replica.seal() == row.committed.epoch || !cx.rules.is_enabled(Rule::LogOutlivesRestart);
        let current = row.pending.is_none() && newest;
        if current && !row.committed.has_replica(cx.me) {
            self.replica.delete_log(cx, out);
        }
        self.replica.update_state_source(cx, row, out);
    }

    /// Stops owning the shard. The seal follows immediately and never waits for running calls (rule 8).
    fn stop<R: Rules>(&mut self, cx: &StepContext<R>, out: &mut Vec<ShardEffect>) {
        let serving_epoch = self.serving(cx.rules);
        if serving_epoch.is_some() && !cx.rules.is_enabled(Rule::ReplyUnsealed) {
            return;
        }
        self.owner = None;
        if let Some(epoch) = serving_epoch {
            out.push(ShardEffect::NotServing(epoch));
        }
    }

    /// Abandons ownership in `epoch`, because writes from calls cannot be logged. This boot can own the shard
    /// again only after a new proposal (rule 4).
    pub fn abandon<R: Rules>(&mut self, cx: &StepContext<R>, epoch: Epoch, out: &mut Vec<ShardEffect>) {
        if self.owner.as_ref().is_some_and(|owner| owner.epoch() == epoch && owner.is_serving()) {
            self.stop(cx, out);
        }
    }

    /// Gives up ownership at any stage, because the state has lost rows (rule 15).
    pub fn handle_damage<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        row: &ShardRow,
        out: &mut Vec<ShardEffect>,
    ) {
        if self.replica.lose_state() {
            self.stop(cx, out);
            self.recovery_permit = None;
            self.replica.update_state_source(cx, row, out);
        }
    }

    fn serve_if_committed<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        row: &ShardRow,
        out: &mut Vec<ShardEffect>,
    ) {
        let Some(owner) = &mut self.owner else { return };
        let is_copied = !matches!(owner.stage(), OwnerStage::Copying { .. });
        let committed = &row.committed;
        if is_copied && committed.epoch == owner.epoch() && committed.is_owned_by(cx.me.node) && owner.serve()
        {
            out.push(ShardEffect::Serving(owner.epoch()));
            self.advance_owner(cx, out);
        }
    }

    /// Advances the owner core with the progress of this disk and the other replicas.
    fn advance_owner<R: Rules>(&mut self, cx: &StepContext<R>, out: &mut Vec<ShardEffect>) {
        let Some(owner) = &mut self.owner else { return };
        owner.advance(cx, self.replica.log(), self.replica.durable(), out);
        if owner.is_serving() {
            self.replica.apply_upto(owner.commit(), out);
        }
    }

    /// Records that all writes up to `durable_seq` are durable. If the leader requested a recovery before the
    /// seal was durable, it can start now, and the caller must call `recover` with the returned epoch and
    /// source.
    pub fn handle_durable<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        durable_seq: WriteSeq,
        out: &mut Vec<ShardEffect>,
    ) -> Option<(Epoch, Option<Replica>)> {
        let is_newly_sealed = self.replica.handle_durable(cx, durable_seq, out);
        if is_newly_sealed {
            self.replica.request_state(cx, out);
        }
        self.advance_owner(cx, out);
        let permit = self.recovery_permit.filter(|_| is_newly_sealed)?;
        permit.deferred_source.map(|source| (permit.epoch, source))
    }

    /// Starts recovery from the source that the leader has chosen. `source` is `None` if there is no log yet.
    pub fn recover<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        epoch: Epoch,
        source: Option<Replica>,
        row: &ShardRow,
        out: &mut Vec<ShardEffect>,
    ) {
        let Some(permit) = self.recovery_permit.as_mut().filter(|permit| permit.epoch == epoch) else {
            return;
        };
        if !self.replica.is_sealed_at(epoch) {
            permit.deferred_source = Some(source);
            return;
        }
        match source {
            None => self.write_barrier(cx, Tail::default(), row, out),
            Some(source) if source == cx.me => {
                // A node without the shard's state may recover only if no other node has that state.
                self.replica.accept_loss();
                self.write_barrier(cx, self.replica.log().tail(), row, out);
            }
            Some(source) => {
                let is_copying_epoch = |owner: &&mut Box<OwnerCore>| {
                    owner.epoch() == epoch && matches!(owner.stage(), OwnerStage::Copying { .. })
                };
                match self.owner.as_mut().filter(is_copying_epoch) {
                    Some(owner) if matches!(owner.stage(), OwnerStage::Copying { source: old, .. } if old == source) =>
                    {
                        return;
                    }
                    Some(owner) => owner.copy_from(source, cx.now),
                    None => {
                        self.owner = Some(Box::new(OwnerCore::copying(self.shard, epoch, source, cx.now)))
                    }
                }
                self.fetch(source, epoch, out);
            }
        }
    }

    fn fetch(&self, source: Replica, epoch: Epoch, out: &mut Vec<ShardEffect>) {
        let fetch = Fetch {
            shard: ShardEpoch { shard: self.shard, epoch },
            disk: source.disk,
            log: if self.replica.is_restoring() { disjoint_log() } else { self.replica.log().clone() },
        };
        out.push(ShardEffect::Fetch(source.node, fetch));
    }

    /// Appends the barrier and sends the log to the replicas (rule 12), once the source's log has been copied
    /// up to `tail`.
    fn write_barrier<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        tail: Tail,
        row: &ShardRow,
        out: &mut Vec<ShardEffect>,
    ) {
        let Some(permit) = self.recovery_permit else { return };
        let Some(pending) = row.pending.as_ref().filter(|pending| pending.epoch == permit.epoch) else {
            return;
        };
        if cx.rules.is_enabled(Rule::RecoverOnce) {
            self.recovery_permit = None;
        }
        let shard = ShardEpoch { shard: self.shard, epoch: permit.epoch };
        let barrier = match cx.rules.is_enabled(Rule::Barrier) {
            true => {
                let entry = Entry { stamp: permit.epoch, body: EntryBody::Barrier };
                self.replica.write(cx, tail, vec![entry], out)
            }
            false => {
                self.replica.end_at(cx, tail, out);
                tail.position
            }
        };
        let owner = OwnerCore::recovered(cx, shard, barrier, &pending.replicas, self.replica.log(), out);
        self.owner = Some(Box::new(owner));
        self.advance_owner(cx, out);
        self.serve_if_committed(cx, row, out);
    }

    /// Handles a part of the source's log.
    pub fn handle_fetched<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: NodeId,
        fetched: Fetched,
        row: &ShardRow,
        out: &mut Vec<ShardEffect>,
    ) {
        let epoch = fetched.shard.epoch;
        let Some(owner) = self.owner.as_mut().filter(|owner| owner.epoch() == epoch) else { return };
        let OwnerStage::Copying { source, .. } = owner.stage() else { return };
        if source.node != from || !self.replica.is_sealed_at(epoch) {
            return;
        }
        owner.record_copy_progress(cx.now);
        let Fetched { previous, entries, tail, .. } = fetched;
        if self.replica.log().contains(previous) {
            self.replica.write(cx, previous, entries, out);
        }
        if self.replica.log().contains(tail) {
            self.write_barrier(cx, tail, row, out);
        } else {
            self.fetch(source, epoch, out);
        }
    }

    /// Sends a part of the log to a new owner.
    pub fn handle_fetch<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: NodeId,
        fetch: &Fetch,
        out: &mut Vec<ShardEffect>,
    ) {
        self.missing_state.record_fetch(cx.now, from, fetch);
        self.replica.handle_fetch(cx, from, fetch, out);
    }

    /// Handles an append from the owner.
    pub fn append<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: NodeId,
        append: Append,
        out: &mut Vec<ShardEffect>,
    ) {
        // An epoch has one owner, which writes its own log directly.
        if from != cx.me.node {
            self.replica.append(cx, from, append, out);
        }
    }

    /// Handles a replica's reply to an append.
    pub fn handle_append_reply<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: Replica,
        reply: Appended,
        out: &mut Vec<ShardEffect>,
    ) {
        let current = |owner: &&mut Box<OwnerCore>| {
            owner.epoch() == reply.shard.epoch && !matches!(owner.stage(), OwnerStage::Copying { .. })
        };
        if let Some(owner) = self.owner.as_mut().filter(current) {
            owner.handle_append_reply(cx, from, reply.outcome, self.replica.log(), out);
            self.advance_owner(cx, out);
        }
    }

    /// Assigns the next log positions to the batches of calls, or rejects the batches.
    pub fn append_batches<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        epoch: Epoch,
        batches: impl IntoIterator<Item = Arc<[u8]>>,
        out: &mut Vec<ShardEffect>,
    ) {
        if self.serving(cx.rules) != Some(epoch) {
            out.extend(batches.into_iter().map(|_| ShardEffect::Rejected(epoch)));
            return;
        }
        let entry = |batch| Entry { stamp: epoch, body: EntryBody::Batch(batch) };
        let entries: Vec<Entry> = batches.into_iter().map(entry).collect();
        let tail = self.replica.log().tail();
        let positions = (1..=entries.len() as u64).map(|nth| Position(tail.position.0 + nth));
        self.replica.write(cx, tail, entries, out);
        out.extend(positions.map(|position| ShardEffect::Sequenced(epoch, position)));
        if let Some(owner) = &mut self.owner {
            owner.replicate(cx, self.replica.log(), out);
        }
        self.advance_owner(cx, out);
    }

    /// Records that a follower was sent the log only up to `last_sent`. It waits for
    /// [`Self::resume_appends`].
    pub fn block_appends(&mut self, to: NodeId, epoch: Epoch, last_sent: Position) {
        if let Some(owner) = self.owner.as_mut().filter(|owner| owner.epoch() == epoch) {
            owner.block(to, last_sent);
        }
    }

    /// Sends a follower the entries that did not fit into the send window.
    pub fn resume_appends<R: Rules>(&mut self, cx: &StepContext<R>, to: NodeId, out: &mut Vec<ShardEffect>) {
        if let Some(owner) = &mut self.owner {
            owner.unblock(to);
            owner.replicate(cx, self.replica.log(), out);
        }
    }

    /// Catches up these learners, at the leader's request.
    pub fn learn<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        epoch: Epoch,
        learners: Learners,
        out: &mut Vec<ShardEffect>,
    ) {
        // Proposing an owner that lacks the state would be futile, and would invalidate the state that it is
        // receiving.
        if self.serving(cx.rules) != Some(epoch) || self.missing_state.lacks_state(cx.now, learners.owner) {
            return;
        }
        if let Some(owner) = &mut self.owner {
            owner.learn(cx, learners, self.replica.log(), self.replica.durable(), out);
        }
    }

    /// Installs a complete snapshot.
    pub fn install<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: NodeId,
        epoch: Epoch,
        base: Tail,
        snapshot: SnapshotId,
        out: &mut Vec<ShardEffect>,
    ) {
        let mut copying = None;
        if let Some(owner) = &mut self.owner {
            copying = match owner.stage() {
                OwnerStage::Copying { source, .. } if source.node == from && owner.epoch() == epoch => {
                    Some(source)
                }
                _ => None,
            };
            if copying.is_none() {
                out.push(ShardEffect::Discard(snapshot));
                return;
            }
            owner.record_copy_progress(cx.now);
        }
        let installed = self.replica.install(cx, from, epoch, base, snapshot, out);
        if installed && let Some(source) = copying {
            out.retain(|effect| !matches!(effect, ShardEffect::AppendReply(to, _) if *to == from));
            self.fetch(source, epoch, out);
        }
    }

    /// Records the progress of an outgoing snapshot.
    pub fn snapshot_sent<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        to: NodeId,
        epoch: Epoch,
        transfer: SnapshotTransfer,
    ) {
        if let Some(owner) = self.owner.as_mut().filter(|owner| owner.epoch() == epoch) {
            owner.snapshot_sent(cx.now, to, transfer);
        }
    }

    /// Drops log entries that the durable state contains, except for entries that a replica will soon be
    /// sent. Entries up to the cutoff in `retention` are dropped regardless.
    pub fn compact(
        &mut self,
        last_position: Position,
        retention: RetentionCutoff,
        out: &mut Vec<ShardEffect>,
    ) {
        let retain_after =
            self.owner.as_ref().and_then(|owner| owner.retain_after(self.replica.log(), retention));
        self.replica
            .compact(retain_after.map_or(last_position, |retain_after| last_position.min(retain_after)), out);
    }

    /// Resends requests that have not been answered in time.
    pub fn tick<R: Rules>(&mut self, cx: &StepContext<R>, out: &mut Vec<ShardEffect>) {
        self.replica.request_state(cx, out);
        let Some(owner) = &mut self.owner else { return };
        match owner.stage() {
            OwnerStage::Copying { source, requested_at }
                if cx.now.since(requested_at) >= cx.timing.resend =>
            {
                let epoch = owner.epoch();
                owner.copy_from(source, cx.now);
                self.fetch(source, epoch, out);
            }
            OwnerStage::Copying { .. } => {}
            OwnerStage::Recovered | OwnerStage::Confirmed | OwnerStage::Serving => {
                owner.tick(cx, self.replica.log(), out)
            }
        }
    }

    /// Asserts the invariants of the shard, its replica and its owner. Call this after each step.
    ///
    /// Only debug builds check them, so that no message from a peer can stop a production node.
    pub fn check_invariants<R: Rules>(&self, rules: R) {
        self.replica.check_invariants();
        let seal = self.replica.seal();
        debug_assert!(
            self.recovery_permit.is_none_or(|permit| permit.epoch == seal) || rules.any_disabled(),
            "a recovery permit outlived its epoch: {self:?}"
        );
        let Some(owner) = &self.owner else { return };
        owner.check_invariants(rules, self.replica.log());
        debug_assert!(
            self.replica.is_sealed_at(owner.epoch()) || rules.any_disabled(),
            "the owner's epoch is not the durable seal: {self:?}"
        );
        debug_assert!(
            matches!(owner.stage(), OwnerStage::Copying { .. }) == self.recovery_permit.is_some()
                || rules.any_disabled(),
            "an owner must hold its recovery permit exactly until it writes the barrier: {self:?}"
        );
    }
}
