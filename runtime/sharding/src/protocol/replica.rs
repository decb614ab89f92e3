//! One replica of a shard log: its seal, the stamps of its entries, and how much of it is durable.
//!
//! Every durable change is a record in the node's single write-ahead log, which reaches the disk in order.
//! Later steps can therefore build on queued records immediately, and no record from an older epoch follows a
//! durable seal.

mod state_restore;

use smallvec::SmallVec;

use crate::ids::{Epoch, NodeId, Position, ShardId, Tail};

use super::effect::{ShardEffect, StepContext};
use super::log::LogIndex;
use super::messages::{Append, AppendResult, Appended, Entry, Fetch, RANGE_ENTRIES_MAX, ShardEpoch};
use super::ranges::FetchedRange;
use super::record::{Record, SnapshotId, StoredShard, StoredState, WriteSeq};
use super::rules::{Rule, Rules};
use state_restore::StateRequest;
pub(crate) use state_restore::{STATE_REQUEST_INTERVAL, disjoint_log};

/// The effect that a queued write has once it is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum QueuedWrite {
    Seal(Epoch),
    Log(Position),
}

/// The owner that appends in an epoch, and the position up to which this log is known to match the owner's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct OwnerLink {
    epoch: Epoch,
    node: NodeId,
    matched: Position,
    /// The last position acknowledged to the owner.
    acked: Position,
    /// An append has not been answered yet, because it is waiting for the disk or for the seal.
    reply_pending: bool,
}

/// One replica of a shard log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaCore {
    shard: ShardId,
    /// The newest seal, which may not be durable yet.
    seal: Epoch,
    durable_seal: Epoch,
    /// The log, including entries that are not durable yet.
    log: LogIndex,
    /// The position up to which the current log is durable.
    durable: Position,
    queued: SmallVec<(WriteSeq, QueuedWrite), 1>,
    owner: Option<OwnerLink>,
    /// The commit position, as reported by the owner.
    commit: Position,
    /// The position of the last `Apply` effect.
    applied: Position,
    /// Set while the state that precedes the log is damaged.
    restoring: Option<Box<StateRequest>>,
}

impl ReplicaCore {
    /// Creates the replica from its stored form.
    pub fn restore(stored_shard: StoredShard) -> ReplicaCore {
        let StoredShard { shard, seal, log, applied, state } = stored_shard;
        let applied = applied.max(log.base().position);
        let durable = log.tail().position;
        ReplicaCore {
            shard,
            seal,
            durable_seal: seal,
            log,
            durable,
            queued: SmallVec::new(),
            owner: None,
            commit: Position(0),
            applied,
            restoring: (state == StoredState::Damaged).then(Box::default),
        }
    }

    /// Returns the newest seal, durable or not. Nothing from an older epoch is accepted or served.
    pub fn seal(&self) -> Epoch {
        self.seal
    }

    /// Whether `epoch` is durably sealed and no newer epoch is sealed.
    pub fn is_sealed_at(&self, epoch: Epoch) -> bool {
        self.seal == epoch && self.durable_seal == epoch
    }

    pub fn log(&self) -> &LogIndex {
        &self.log
    }

    /// Returns the position up to which the log is durable.
    pub fn durable(&self) -> Position {
        self.durable
    }

    /// Returns the position of the last `Apply` effect.
    pub fn applied(&self) -> Position {
        self.applied
    }

    /// Returns the tail to include in a seal report.
    pub fn sealed_tail<R: Rules>(&self, rules: R) -> Tail {
        if rules.is_enabled(Rule::SealInQueue) {
            return self.log.tail();
        }
        self.log.tail_at(self.durable).unwrap_or(self.log.base())
    }

    /// Seals the shard (rule 7). The record is queued behind all pending writes.
    pub fn seal_at<R: Rules>(&mut self, cx: &StepContext<R>, epoch: Epoch, out: &mut Vec<ShardEffect>) {
        debug_assert!(epoch > self.seal, "seal {epoch:?} is not newer than {:?}", self.seal);
        self.seal = epoch;
        self.commit = Position(0);
        if !cx.rules.is_enabled(Rule::SealInQueue) {
            self.durable_seal = epoch;
            out.extend([ShardEffect::Seal(epoch), ShardEffect::Sealed(epoch)]);
            return;
        }
        self.owner = self.owner.filter(|owner| owner.epoch >= epoch);
        if !cx.rules.is_enabled(Rule::SealDurable) {
            self.durable_seal = epoch;
            out.push(ShardEffect::Sealed(epoch));
            return;
        }
        self.queued.push((cx.seq, QueuedWrite::Seal(epoch)));
        out.push(ShardEffect::Seal(epoch));
    }

    /// Records that all writes up to `durable_seq` are durable. Returns whether this made the newest seal
    /// durable.
    pub fn handle_durable<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        durable_seq: WriteSeq,
        out: &mut Vec<ShardEffect>,
    ) -> bool {
        let completed_count = self.queued.iter().take_while(|(seq, _)| *seq <= durable_seq).count();
        let old_seal = self.durable_seal;
        for (_, write) in self.queued.drain(..completed_count) {
            match write {
                QueuedWrite::Seal(epoch) => self.durable_seal = self.durable_seal.max(epoch),
                QueuedWrite::Log(position) => self.durable = self.durable.max(position),
            }
        }
        if completed_count == 0 {
            return false;
        }
        let is_newly_sealed = self.durable_seal > old_seal && self.durable_seal == self.seal;
        if is_newly_sealed {
            out.push(ShardEffect::Sealed(self.seal));
            self.request_resend(out);
        }
        self.acknowledge(cx, out);
        self.apply_committed(out);
        is_newly_sealed
    }

    /// Asks an owner whose append arrived before the seal to resend it.
    fn request_resend(&mut self, out: &mut Vec<ShardEffect>) {
        let early = |owner: &OwnerLink| owner.reply_pending && owner.matched == Position(0);
        if let Some(owner) = self.owner.as_mut().filter(|owner| owner.epoch == self.seal && early(owner)) {
            owner.reply_pending = false;
            let shard = ShardEpoch { shard: self.shard, epoch: self.seal };
            out.push(ShardEffect::AppendReply(
                owner.node,
                Appended { shard, outcome: AppendResult::Mismatch(self.log.clone()) },
            ));
        }
    }

    /// Whether a message from `epoch` is accepted (rule 6).
    fn accepts<R: Rules>(&self, rules: R, epoch: Epoch) -> bool {
        self.is_sealed_at(epoch)
            || (!rules.is_enabled(Rule::AcceptNothingAbove) && epoch > self.seal)
            || (!rules.is_enabled(Rule::AcceptNothingBelow) && epoch < self.seal)
            || (!rules.is_enabled(Rule::SealOutlivesLog) && self.seal == Epoch(0))
    }

    /// Returns whether an owner's message is accepted. If its epoch is not sealed here yet, remembers the
    /// owner until it is.
    fn admit<R: Rules>(&mut self, cx: &StepContext<R>, from: NodeId, epoch: Epoch) -> bool {
        let is_accepted = self.accepts(cx.rules, epoch);
        if is_accepted || epoch >= self.seal {
            let known_owner = self.owner.filter(|owner| owner.epoch == epoch && owner.node == from);
            if known_owner.is_none() && self.owner.is_none_or(|owner| is_accepted || owner.epoch <= epoch) {
                self.owner = Some(OwnerLink {
                    epoch,
                    node: from,
                    matched: Position(0),
                    acked: Position(0),
                    reply_pending: false,
                });
            }
            if let Some(owner) = self.owner.as_mut().filter(|owner| owner.epoch == epoch) {
                owner.reply_pending = true;
            }
        }
        is_accepted
    }

    /// Handles an append from the owner of an epoch.
    pub fn append<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: NodeId,
        append: Append,
        out: &mut Vec<ShardEffect>,
    ) {
        let Append { shard, previous, entries, commit } = append;
        if !self.admit(cx, from, shard.epoch) {
            return;
        }
        if !self.log.contains(previous) {
            out.push(ShardEffect::AppendReply(
                from,
                Appended { shard, outcome: AppendResult::Mismatch(self.log.clone()) },
            ));
            return;
        }
        let verified = self.write(cx, previous, entries, out);
        self.advance_matched(verified);
        self.commit = self.commit.max(commit);
        self.acknowledge(cx, out);
        self.apply_committed(out);
    }

    fn advance_matched(&mut self, position: Position) {
        if let Some(owner) = &mut self.owner {
            owner.matched = owner.matched.max(position);
        }
    }

    /// Appends entries after `previous`, which must be in the log. Skips entries that are already present,
    /// and truncates the log at the first conflict (rule 9). Returns the position of the last entry.
    pub fn write<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        previous: Tail,
        mut entries: Vec<Entry>,
        out: &mut Vec<ShardEffect>,
    ) -> Position {
        let mut last_position = previous.position;
        let existing = entries.iter().take_while(|entry| {
            let is_same = self.log.stamp(last_position.next()) == Some(entry.stamp);
            last_position = if is_same { last_position.next() } else { last_position };
            is_same
        });
        let existing = existing.count();
        let last = Position(previous.position.0 + entries.len() as u64);
        let cuts_short = !cx.rules.is_enabled(Rule::CutAtConflict)
            && last < self.log.tail().position
            && !entries.is_empty();
        if existing == entries.len() && !cuts_short {
            return last;
        }
        self.truncate_after(last_position);
        entries.drain(..existing);
        let previous = self.log.tail();
        for entry in &entries {
            self.log.push(entry.stamp);
        }
        self.queued.push((cx.seq, QueuedWrite::Log(last)));
        out.push(ShardEffect::Write(Record::Append { shard: self.shard, previous, entries }));
        last
    }

    /// Truncates the log after `tail`, which must be in the log.
    pub fn end_at<R: Rules>(&mut self, cx: &StepContext<R>, tail: Tail, out: &mut Vec<ShardEffect>) {
        if self.log.tail() != tail {
            self.truncate_after(tail.position);
            self.queued.push((cx.seq, QueuedWrite::Log(tail.position)));
            out.push(ShardEffect::Write(Record::Append {
                shard: self.shard,
                previous: tail,
                entries: Vec::new(),
            }));
        }
    }

    fn truncate_after(&mut self, position: Position) {
        self.log.truncate_after(position);
        self.durable = self.durable.min(position);
        for (_, write) in &mut self.queued {
            if let QueuedWrite::Log(end_position) = write {
                *end_position = position.min(*end_position);
            }
        }
    }

    /// Acknowledges the entries that match and are durable (rule 9).
    fn acknowledge<R: Rules>(&mut self, cx: &StepContext<R>, out: &mut Vec<ShardEffect>) {
        let Some(owner) =
            self.owner.as_mut().filter(|owner| owner.reply_pending && owner.matched > Position(0))
        else {
            return;
        };
        let (reached_position, matched_position) = match cx.rules.is_enabled(Rule::AckMatched) {
            true => (owner.matched.min(self.durable), owner.matched),
            false => (self.durable, self.log.tail().position),
        };
        let reached_position =
            if cx.rules.is_enabled(Rule::AckDurable) { reached_position } else { matched_position };
        if reached_position < matched_position && reached_position <= owner.acked {
            return;
        }
        owner.reply_pending = reached_position < matched_position;
        owner.acked = owner.acked.max(reached_position);
        let shard = ShardEpoch { shard: self.shard, epoch: owner.epoch };
        out.push(ShardEffect::AppendReply(
            owner.node,
            Appended { shard, outcome: AppendResult::Matched(reached_position) },
        ));
    }

    /// Applies the entries that are committed, matched and durable (rule 14).
    fn apply_committed(&mut self, out: &mut Vec<ShardEffect>) {
        let matched_position = self.owner.map_or(Position(0), |owner| owner.matched);
        self.apply_upto(self.commit.min(matched_position), out);
    }

    /// Applies entries up to `position`, as far as the log is durable.
    pub fn apply_upto(&mut self, position: Position, out: &mut Vec<ShardEffect>) {
        let apply_limit = position.min(self.durable);
        if apply_limit > self.applied && self.restoring.is_none() {
            self.applied = apply_limit;
            out.push(ShardEffect::Apply(apply_limit));
        }
    }

    /// Installs a complete snapshot (rule 10). Returns whether the log now reaches the snapshot's base.
    pub fn install<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: NodeId,
        epoch: Epoch,
        base: Tail,
        snapshot: SnapshotId,
        out: &mut Vec<ShardEffect>,
    ) -> bool {
        let is_admitted = self.admit(cx, from, epoch);
        if is_admitted && self.restoring.is_some() {
            return self.restore_state(cx, base, snapshot, out);
        }
        let has_base = self.log.contains(base) && cx.rules.is_enabled(Rule::SnapshotKeepsSuffix);
        let is_stale = base.position <= self.applied && cx.rules.is_enabled(Rule::SnapshotKeepsSuffix);
        if !is_admitted || has_base || is_stale {
            out.push(ShardEffect::Discard(snapshot));
            if is_admitted {
                // Applied entries are committed, so the owner's log has them too.
                self.advance_matched(if has_base { base.position } else { self.applied });
                self.acknowledge(cx, out);
            }
            return is_admitted;
        }
        self.replace(cx, base, snapshot, out);
        true
    }

    /// Replaces the state and the log with a snapshot.
    fn replace<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        base: Tail,
        snapshot: SnapshotId,
        out: &mut Vec<ShardEffect>,
    ) {
        if !cx.rules.is_enabled(Rule::SnapshotAtomic) {
            out.push(ShardEffect::Write(Record::Truncate { shard: self.shard, base }));
        }
        out.push(ShardEffect::Write(Record::Snapshot { shard: self.shard, base, snapshot }));
        self.clear_log();
        self.log = LogIndex::starting_after(base);
        self.applied = base.position;
        self.queued.push((cx.seq, QueuedWrite::Log(base.position)));
        self.advance_matched(base.position);
        self.acknowledge(cx, out);
    }

    fn clear_log(&mut self) {
        self.restoring = None;
        self.log = LogIndex::default();
        self.durable = Position(0);
        self.applied = Position(0);
        self.queued.retain(|(_, write)| matches!(write, QueuedWrite::Seal(_)));
    }

    /// Deletes the log because this disk is no longer a replica, which happens only after a commit (rule 7).
    /// The seal remains.
    pub fn delete_log<R: Rules>(&mut self, cx: &StepContext<R>, out: &mut Vec<ShardEffect>) {
        if self.log == LogIndex::default() {
            return;
        }
        self.clear_log();
        self.owner = None;
        out.push(ShardEffect::Write(Record::Drop { shard: self.shard }));
        if !cx.rules.is_enabled(Rule::SealOutlivesLog) {
            self.seal = Epoch(0);
            self.durable_seal = Epoch(0);
            self.queued.clear();
            out.push(ShardEffect::Write(Record::Seal { epoch: Epoch(0), shards: vec![self.shard] }));
        }
    }

    /// Sends a part of the log to a new owner, provided that it is recovering in exactly the sealed epoch and
    /// has requested this disk's log.
    pub fn handle_fetch<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: NodeId,
        fetch: &Fetch,
        out: &mut Vec<ShardEffect>,
    ) {
        let same_disk = fetch.disk == cx.me.disk || !cx.rules.is_enabled(Rule::CopyFromSameDisk);
        if !self.is_sealed_at(fetch.shard.epoch) || !same_disk {
            return;
        }
        let Some(previous) = self.log.last_common(&fetch.log) else {
            if self.has_state(cx.rules) {
                out.push(ShardEffect::SendSnapshot(from, fetch.shard.epoch));
            }
            return;
        };
        let tail = self.log.tail();
        let last = tail.position.min(Position(previous.position.0 + RANGE_ENTRIES_MAX));
        out.push(ShardEffect::FetchReply(from, FetchedRange { shard: fetch.shard, previous, last, tail }));
    }

    /// Drops entries that the durable state contains.
    pub fn compact(&mut self, last_position: Position, out: &mut Vec<ShardEffect>) {
        let last_position = last_position.min(self.applied).min(self.durable);
        if last_position <= self.log.base().position {
            return;
        }
        self.log.truncate(last_position);
        out.push(ShardEffect::Write(Record::Truncate { shard: self.shard, base: self.log.base() }));
    }

    /// Asserts the replica's invariants in debug builds. They hold even if a rule is disabled.
    pub(super) fn check_invariants(&self) {
        self.log.check_invariants();
        let tail = self.log.tail().position;
        debug_assert!(self.durable_seal <= self.seal, "the durable seal is ahead of the seal: {self:?}");
        debug_assert!(self.durable <= tail, "the durable position is after the tail: {self:?}");
        debug_assert!(self.log.base().position <= self.applied, "unapplied entries were dropped: {self:?}");
        debug_assert!(self.queued.is_sorted_by_key(|(seq, _)| *seq), "writes are out of order: {self:?}");
        debug_assert!(
            self.queued.last().is_none_or(|(_, write)| match *write {
                QueuedWrite::Seal(epoch) => epoch <= self.seal,
                QueuedWrite::Log(position) => position <= tail,
            }),
            "a queued write is ahead of the seal or the tail: {self:?}"
        );
    }
}
