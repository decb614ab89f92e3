//! Runs planned moves: the new replicas catch up, the owner holds calls, and then the change is proposed
//! (rules 21 and 22).
//!
//! A move is queued until every node that sends or receives its data has a free slot. It is aborted if a
//! target becomes unreachable or it makes no progress, and is then retried with backoff.
//!
//! Moves that copy little or nothing share slots, and wait for each other before their calls are held.
//! Hundreds of them then need only one proposal.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::change::Change;
use crate::ids::{NodeId, Replica, ShardId};
use crate::plan::{PlannedChange, Reason};

use super::super::control::{Assignment, ShardControl};
use super::super::messages::{LearnProgress, Learners, ShardEpoch};
use super::super::timing::{Time, Timing};
use super::backoff::{MoveBackoffs, StalledMove};
use super::move_counters::{MoveCounters, MoveOutcome};
use super::move_status::MoveStatus;
use super::outbox::LeaderOutbox;
use super::progress::{CopyMeter, TotalProgress};
use super::running_move::{MovePhase, RunningMove, SMALL_SHARDS_PER_SLOT, new_replicas};
use super::sizes;

/// A move is aborted after this long without progress. The next plan may find a better one.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for an owner's reply before asking for progress again.
const LEARN_RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum wait of a caught-up small move for the rest of its batch. Its shard is served meanwhile.
const BATCH_WAIT: Duration = Duration::from_millis(200);

/// Maximum number of concurrent moves across all nodes. This limits how many shards are held at once, and how
/// much a scan has to examine.
const RUNNING_MOVES_MAX: usize = 1_024;

/// Maximum number of queued moves examined when a slot frees up. This limits the leader's time when thousands
/// are queued.
const EXAMINED_MOVES_MAX: usize = 4_096;

/// The running and queued planned moves.
#[derive(Clone, Debug, Default)]
pub(super) struct MoveScheduler {
    running: BTreeMap<ShardId, RunningMove>,
    waiting: Vec<PlannedChange>,
    /// Something has changed since the last attempt to start queued moves.
    should_refill: bool,
    counters: MoveCounters,
    backoffs: MoveBackoffs,
    meter: CopyMeter,
}

impl MoveScheduler {
    /// Returns the changes of the running moves.
    pub(super) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.running.values().map(|planned| &planned.change)
    }

    /// Whether the shard has a running move.
    pub(super) fn is_running(&self, shard: ShardId) -> bool {
        self.running.contains_key(&shard)
    }

    /// Replaces the queued moves.
    pub(super) fn set_queue(&mut self, planned_changes: Vec<PlannedChange>) {
        self.waiting = planned_changes;
        self.should_refill = true;
    }

    /// Makes the next [`Self::start_queued`] examine the queue.
    pub(super) fn request_refill(&mut self) {
        self.should_refill = true;
    }

    /// Starts as many queued moves as possible. Each node has `per_node` slots, and each slot copies one
    /// shard or several small ones.
    pub(super) fn start_queued(
        &mut self,
        now: Time,
        control: &ShardControl,
        per_node: usize,
        shard_bytes: impl Fn(ShardId) -> Option<u64>,
        out: &mut LeaderOutbox,
    ) {
        if !std::mem::take(&mut self.should_refill) {
            return;
        }
        let mut busy: BTreeMap<NodeId, usize> = BTreeMap::new();
        for running_move in self.running.values() {
            running_move.busy_nodes().for_each(|node| *busy.entry(node).or_default() += running_move.cost());
        }
        let examine_count = self.waiting.len().min(EXAMINED_MOVES_MAX);
        let rest = self.waiting.split_off(examine_count);
        for waiting_move in std::mem::take(&mut self.waiting) {
            let change = &waiting_move.change;
            let base = control.committed().epoch(change.shard);
            let current = change.base == base && control.pending(change.shard).is_none();
            if !current || self.running.contains_key(&change.shard) {
                continue;
            }
            let Some(running_move) = RunningMove::new(now, control, &waiting_move, shard_bytes(change.shard))
            else {
                continue;
            };
            let cost = running_move.cost();
            let has_slot = |node: NodeId| {
                busy.get(&node).is_none_or(|used| used + cost <= per_node * SMALL_SHARDS_PER_SLOT)
            };
            let may_start = self.backoffs.may_start(now, change.shard);
            if may_start && self.running.len() < RUNNING_MOVES_MAX && running_move.busy_nodes().all(has_slot)
            {
                running_move.busy_nodes().for_each(|node| *busy.entry(node).or_default() += cost);
                send_learn(control, change, out);
                self.running.insert(change.shard, running_move);
            } else {
                self.waiting.push(waiting_move);
            }
        }
        self.waiting.extend(rest);
    }

    /// Updates a shard's move from the applied control state, ending it if it is committed or no longer
    /// matches the map. Returns the move's reason if it was committed.
    pub(super) fn handle_applied(&mut self, control: &ShardControl, shard: ShardId) -> Option<Reason> {
        let running_move = self.running.get(&shard)?;
        let (change, reason) = (&running_move.change, running_move.reason);
        let is_this_move = |assignment: &Assignment| {
            assignment.owner == Some(change.owner) && same_replicas(&assignment.replicas, &change.replicas)
        };
        let row = control.row(shard);
        let (still_base, is_done) = (row.committed.epoch == change.base, is_this_move(&row.committed));
        let pending = row.pending.as_ref().map(is_this_move);
        match (still_base, pending) {
            // The shard has no pending proposal, or the proposal belongs to this move.
            (true, None | Some(true)) => None,
            (false, _) if is_done => {
                self.finish(shard, MoveOutcome::Done);
                self.backoffs.reset(shard);
                Some(reason)
            }
            _ => {
                self.finish(shard, MoveOutcome::Replaced);
                self.backoffs.reset(shard);
                None
            }
        }
    }

    fn finish(&mut self, shard: ShardId, outcome: MoveOutcome) {
        if let Some(running_move) = self.running.remove(&shard) {
            self.counters.count(outcome, running_move.reason);
            if outcome == MoveOutcome::Done {
                self.meter.add_finished(running_move.total_bytes());
            }
            self.should_refill = true;
        }
    }

    /// Aborts a shard's move because another change supersedes it.
    pub(super) fn supersede(&mut self, shard: ShardId) {
        self.finish(shard, MoveOutcome::Replaced);
    }

    /// Aborts the moves that would give `node` a new replica or ownership.
    pub(super) fn abort_moves_to(&mut self, node: NodeId) {
        self.finish_all(|running_move| running_move.targets(node), MoveOutcome::Lost);
    }

    /// Drops the moves that would make `node` a shard's new owner, unless calls are already being held. Their
    /// copies continue if the next plan adds the same replicas.
    pub(super) fn supersede_handovers_to(&mut self, node: NodeId) {
        let is_handover = |running_move: &RunningMove| {
            running_move.change.owner == node
                && running_move.from != node
                && matches!(running_move.phase, MovePhase::Learning { .. } | MovePhase::CaughtUp { .. })
        };
        self.finish_all(is_handover, MoveOutcome::Replaced);
        self.waiting.retain(|planned| planned.change.owner != node);
    }

    /// Aborts moves to unreachable nodes.
    pub(super) fn prune(&mut self, is_live: impl Fn(Replica) -> bool) {
        let is_lost = |running_move: &RunningMove| {
            let owner =
                running_move.change.replicas.iter().find(|replica| replica.node == running_move.change.owner);
            let mut needed_replicas = running_move.gains.iter().chain(owner);
            !matches!(running_move.phase, MovePhase::Proposed { .. })
                && needed_replicas.any(|replica| !is_live(*replica))
        };
        self.finish_all(is_lost, MoveOutcome::Lost);
    }

    fn finish_all(&mut self, selected: impl Fn(&RunningMove) -> bool, outcome: MoveOutcome) {
        let selected: Vec<ShardId> = self
            .running
            .iter()
            .filter(|(_, running_move)| selected(running_move))
            .map(|(shard, _)| *shard)
            .collect();
        selected.into_iter().for_each(|shard| self.finish(shard, outcome));
    }

    /// Records that the new replicas have nearly caught up. Asks the owner to hold calls, unless the move
    /// waits for its batch.
    pub(super) fn handle_caught_up(&mut self, now: Time, shard_epoch: ShardEpoch, out: &mut LeaderOutbox) {
        let Some(running_move) = self.learning_move(shard_epoch) else { return };
        let owner = running_move.from;
        let has_copied = !running_move.gains.is_empty();
        if running_move.is_small {
            running_move.phase = MovePhase::CaughtUp { since: now };
        } else {
            running_move.phase = MovePhase::Holding { since: now };
            self.should_refill = true;
            out.hold(owner, shard_epoch);
        }
        // A snapshot may be sent entirely between two progress reports.
        if has_copied {
            self.extend_queued(now, owner);
        }
    }

    /// Records that the owner waits for long calls. The move has not stalled, and needs no slot.
    pub(super) fn handle_waiting_for_calls(&mut self, now: Time, shard_epoch: ShardEpoch) {
        let Some(running_move) = self.learning_move(shard_epoch) else { return };
        running_move.last_progress = now;
        let was_waiting = std::mem::replace(&mut running_move.waits_for_calls, true);
        self.should_refill |= !was_waiting;
    }

    /// Asks the owners to hold the calls of the small moves that have caught up, once all have or the first
    /// has waited long enough.
    pub(super) fn hold_batch(&mut self, now: Time, out: &mut LeaderOutbox) {
        let phases = || self.running.values().filter(|running| running.is_small).map(|running| running.phase);
        let oldest = phases()
            .filter_map(|phase| if let MovePhase::CaughtUp { since } = phase { Some(since) } else { None })
            .min();
        let any_learning = || phases().any(|phase| matches!(phase, MovePhase::Learning { .. }));
        if oldest.is_none_or(|since| now.since(since) < BATCH_WAIT && any_learning()) {
            return;
        }
        for (shard, running_move) in &mut self.running {
            if let MovePhase::CaughtUp { .. } = running_move.phase {
                running_move.phase = MovePhase::Holding { since: now };
                out.hold(running_move.from, ShardEpoch { shard: *shard, epoch: running_move.change.base });
            }
        }
        self.should_refill = true;
    }

    /// Records the learners' progress, as reported by the owner.
    pub(super) fn handle_progress(&mut self, now: Time, shard_epoch: ShardEpoch, progress: LearnProgress) {
        let Some(running_move) = self.learning_move(shard_epoch) else { return };
        let old_progress = (running_move.progress.sent_bytes, running_move.progress.reached);
        if (progress.sent_bytes, progress.reached) != old_progress {
            running_move.last_progress = now;
        }
        // If a transfer restarts, measure its rate from the restart.
        if progress.sent_bytes < old_progress.0
            || running_move.first_report.is_none() && progress.sent_bytes > 0
        {
            running_move.first_report = Some((now, progress.sent_bytes));
        }
        running_move.progress = progress;
        // The shard may have grown since its size was reported.
        running_move.is_small &=
            sizes::is_small(progress.total_bytes / running_move.gains.len().max(1) as u64);
        if progress.sent_bytes > old_progress.0 {
            let sender = running_move.from;
            self.extend_queued(now, sender);
        }
    }

    /// A node sends only a few snapshots at a time. Its queued moves are not stalled while it is sending.
    fn extend_queued(&mut self, now: Time, sender: NodeId) {
        for queued_move in self
            .running
            .values_mut()
            .filter(|running_move| running_move.from == sender && running_move.is_queued())
        {
            queued_move.last_progress = now;
        }
    }

    fn learning_move(&mut self, shard_epoch: ShardEpoch) -> Option<&mut RunningMove> {
        let running_move = self.running.get_mut(&shard_epoch.shard)?;
        let is_learning = running_move.change.base == shard_epoch.epoch
            && matches!(running_move.phase, MovePhase::Learning { .. });
        is_learning.then_some(running_move)
    }

    /// Records that the owner is holding calls.
    pub(super) fn handle_calls_held(&mut self, now: Time, shard_epoch: ShardEpoch) {
        let is_holding = |running_move: &&mut RunningMove| {
            running_move.change.base == shard_epoch.epoch
                && matches!(running_move.phase, MovePhase::Holding { .. })
        };
        if let Some(running_move) = self.running.get_mut(&shard_epoch.shard).filter(is_holding) {
            running_move.phase = MovePhase::Due { since: now };
        }
    }

    /// Resends requests, aborts stalled moves, and times out the wait for holds.
    pub(super) fn tick(
        &mut self,
        now: Time,
        timing: &Timing,
        control: &ShardControl,
        out: &mut LeaderOutbox,
    ) {
        let mut stalled_shards = Vec::new();
        for (shard, running_move) in &mut self.running {
            match running_move.phase {
                MovePhase::Learning { .. } if now.since(running_move.last_progress) >= STALL_TIMEOUT => {
                    stalled_shards.push(*shard)
                }
                MovePhase::Learning { requested_at } if now.since(requested_at) >= LEARN_RESEND_INTERVAL => {
                    running_move.phase = MovePhase::Learning { requested_at: now };
                    send_learn(control, &running_move.change, out);
                }
                MovePhase::Holding { since } if now.since(since) >= timing.hold * 2 => {
                    running_move.phase = MovePhase::Due { since: now };
                }
                // The proposal was not written.
                MovePhase::Proposed { since }
                    if now.since(since) >= timing.retry * 2 && control.pending(*shard).is_none() =>
                {
                    stalled_shards.push(*shard);
                }
                _ => {}
            }
        }
        for shard in stalled_shards {
            if let Some(running_move) = self.running.get(&shard) {
                self.backoffs.record_stall(now, running_move);
            }
            self.finish(shard, MoveOutcome::Stalled);
        }
        self.backoffs.tick(now);
        match self.running.is_empty() && self.waiting.is_empty() {
            true => self.meter.tick_idle(now),
            false => self.meter.tick_active(now, self.running_bytes_copied()),
        }
    }

    fn running_bytes_copied(&self) -> u64 {
        self.running.values().map(RunningMove::copied_bytes).sum()
    }

    /// Returns the progress of all running and queued moves together, or `None` if there are none.
    pub(super) fn total_progress(
        &self,
        control: &ShardControl,
        shard_bytes: impl Fn(ShardId) -> Option<u64>,
    ) -> Option<TotalProgress> {
        let queued_bytes = self.waiting.iter().map(|PlannedChange { change, .. }| {
            shard_bytes(change.shard).unwrap_or(0) * new_replicas(control, change).count() as u64
        });
        let running_bytes =
            self.running.values().map(|running| running.total_bytes() - running.copied_bytes());
        let (bytes_left, shards_left) =
            (queued_bytes.chain(running_bytes).sum(), self.running.len() + self.waiting.len());
        (shards_left > 0).then(|| TotalProgress {
            bytes_copied: self.meter.bytes_copied(self.running_bytes_copied()),
            bytes_left,
            shards_left: u32::try_from(shards_left).unwrap_or(u32::MAX),
            bytes_per_second: self.meter.bytes_per_second(),
        })
    }

    /// Takes the moves that are ready to be proposed. Waits briefly for moves that are almost ready, so that
    /// one proposal covers them all.
    pub(super) fn take_due(&mut self, now: Time, timing: &Timing) -> Vec<Change> {
        let steps = || self.running.values().map(|running_move| running_move.phase);
        let any_holding = steps().any(|step| matches!(step, MovePhase::Holding { .. }));
        let oldest = steps()
            .filter_map(|step| if let MovePhase::Due { since } = step { Some(since) } else { None })
            .min();
        if oldest.is_none_or(|since| any_holding && now.since(since) < timing.hold) {
            return Vec::new();
        }
        let due = self
            .running
            .values_mut()
            .filter(|running_move| matches!(running_move.phase, MovePhase::Due { .. }));
        due.map(|running_move| {
            running_move.phase = MovePhase::Proposed { since: now };
            running_move.change.clone()
        })
        .collect()
    }

    /// Returns the progress of the running moves.
    pub(super) fn status(&self, now: Time) -> Vec<MoveStatus> {
        self.running.values().map(|running_move| running_move.status(now)).collect()
    }

    /// Returns the number of queued moves.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Clears a shard's backoff, so that its move can start immediately.
    pub(super) fn clear_backoff(&mut self, shard: ShardId) {
        self.backoffs.reset(shard);
    }

    /// Counts an urgent change.
    pub(super) fn count_urgent(&mut self, reason: &'static str) {
        self.counters.count_urgent(reason);
    }

    /// Returns the outcomes of the moves so far.
    pub(super) fn counters(&self) -> &MoveCounters {
        &self.counters
    }

    /// Returns the moves that have stalled repeatedly and are still needed.
    pub(super) fn stalled_moves(&self, now: Time) -> Vec<StalledMove> {
        let is_needed = |shard: ShardId| {
            self.running.contains_key(&shard)
                || self.waiting.iter().any(|planned| planned.change.shard == shard)
        };
        self.backoffs.report(now, is_needed)
    }
}

fn same_replicas(a: &[Replica], b: &[Replica]) -> bool {
    a.len() == b.len() && a.iter().all(|replica| b.contains(replica))
}

fn send_learn(control: &ShardControl, change: &Change, out: &mut LeaderOutbox) {
    if let Some(owner) = control.committed().owner(change.shard) {
        let learners = Learners { owner: change.owner, replicas: change.replicas.clone() };
        out.learn(owner, ShardEpoch { shard: change.shard, epoch: change.base }, learners);
    }
}

#[cfg(test)]
mod tests;
