//! Planned changes: the new replicas learn, the owner holds, then the change is proposed (rules 21 and 22).
//!
//! A move waits until all nodes that send or receive its data have room. It is given up when a target becomes
//! unreachable or when there is no progress, and is then tried again at growing intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::change::Change;
use crate::ids::{NodeId, Replica, ShardId};
use crate::plan::{Planned, Reason};

use super::super::control::{Assignment, ShardControl};
use super::super::messages::{LearnProgress, Learners, ShardEpoch};
use super::super::timing::{Time, Timing};
use super::move_status::MoveStatus;
use super::one_move::{Move, Step};
use super::outbox::Outbox;
use super::setbacks::{MoveSetback, Setbacks};
use super::tally::{End, Tally};

/// A move without progress for this long is given up; the next plan may find a better one.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// How long an owner may take to answer before it is asked for progress again.
const LEARN_AGAIN: Duration = Duration::from_secs(1);

/// Moves in progress at once, over all nodes: limits how much is held together, and what a survey looks at.
const UNDER_WAY_MAX: usize = 256;

/// Waiting moves that are examined when there is room: limits the leader's time if ten thousand wait.
const LOOKED_AT_MAX: usize = 1_024;

/// The planned moves: those in progress, and those that wait for room.
#[derive(Clone, Debug, Default)]
pub(super) struct Moves {
    moves: BTreeMap<ShardId, Move>,
    waiting: Vec<Planned>,
    /// Something has changed since no further move could begin.
    has_room: bool,
    tally: Tally,
    setbacks: Setbacks,
}

impl Moves {
    /// The changes in progress.
    pub(super) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.moves.values().map(|planned| &planned.change)
    }

    /// Whether the shard's move is in progress.
    pub(super) fn has(&self, shard: ShardId) -> bool {
        self.moves.contains_key(&shard)
    }

    /// Replaces the moves that wait.
    pub(super) fn plan(&mut self, planned: Vec<Planned>) {
        self.waiting = planned;
        self.has_room = true;
    }

    /// Begins waiting moves as far as there is room: each node takes part in a limited number at once.
    pub(super) fn fill(&mut self, now: Time, control: &ShardControl, per_node: usize, out: &mut Outbox) {
        if !std::mem::take(&mut self.has_room) {
            return;
        }
        let mut burdens: BTreeMap<NodeId, usize> = BTreeMap::new();
        for node in self.moves.values().flat_map(Move::burdened) {
            *burdens.entry(node).or_default() += 1;
        }
        let looked_at = self.waiting.len().min(LOOKED_AT_MAX);
        let rest = self.waiting.split_off(looked_at);
        for waiting in std::mem::take(&mut self.waiting) {
            let change = &waiting.change;
            let base = control.committed().epoch(change.shard);
            let current = change.base == base && control.pending(change.shard).is_none();
            if !current || self.moves.contains_key(&change.shard) {
                continue;
            }
            let Some(planned) = Move::new(now, control, &waiting) else { continue };
            let has_room = |node: NodeId| burdens.get(&node).is_none_or(|count| *count < per_node);
            let may_begin = self.setbacks.may_begin(now, change.shard);
            if may_begin && self.moves.len() < UNDER_WAY_MAX && planned.burdened().all(has_room) {
                planned.burdened().for_each(|node| *burdens.entry(node).or_default() += 1);
                ask_to_learn(control, change, out);
                self.moves.insert(change.shard, planned);
            } else {
                self.waiting.push(waiting);
            }
        }
        self.waiting.extend(rest);
    }

    /// Follows the applied control state: ends moves that are committed or no longer match the map. Returns
    /// why a shard was moved whose move is committed.
    pub(super) fn follow(&mut self, control: &ShardControl, shard: ShardId) -> Option<Reason> {
        let planned = self.moves.get(&shard)?;
        let (change, reason) = (&planned.change, planned.reason);
        let is_it =
            |now: &Assignment| now.owner == Some(change.owner) && same(&now.replicas, &change.replicas);
        let row = control.row(shard);
        let (still_base, done) = (row.committed.epoch == change.base, is_it(&row.committed));
        let pending = row.pending.as_ref().map(is_it);
        match (still_base, pending) {
            // There is no proposal for the shard, or it is this move's.
            (true, None | Some(true)) => None,
            (false, _) if done => {
                self.end(shard, End::Done);
                self.setbacks.forget(shard);
                Some(reason)
            }
            _ => {
                self.end(shard, End::Replaced);
                self.setbacks.forget(shard);
                None
            }
        }
    }

    fn end(&mut self, shard: ShardId, how: End) {
        if let Some(planned) = self.moves.remove(&shard) {
            self.tally.count(how, planned.reason);
            self.has_room = true;
        }
    }

    /// Gives up the move of a shard, because of another change.
    pub(super) fn drop_move(&mut self, shard: ShardId) {
        self.end(shard, End::Replaced);
    }

    /// Gives up moves that would give a node anything new.
    pub(super) fn drop_towards(&mut self, node: NodeId) {
        self.end_all(|planned| planned.is_towards(node), End::Lost);
    }

    /// Gives up moves to nodes that are unreachable.
    pub(super) fn prune(&mut self, is_live: impl Fn(Replica) -> bool) {
        let lost = |planned: &Move| {
            let owner = planned.change.replicas.iter().find(|replica| replica.node == planned.change.owner);
            let mut needed = planned.gains.iter().chain(owner);
            !matches!(planned.step, Step::Proposed { .. }) && needed.any(|replica| !is_live(*replica))
        };
        self.end_all(lost, End::Lost);
    }

    fn end_all(&mut self, which: impl Fn(&Move) -> bool, how: End) {
        let which: Vec<ShardId> =
            self.moves.iter().filter(|(_, planned)| which(planned)).map(|(shard, _)| *shard).collect();
        which.into_iter().for_each(|shard| self.end(shard, how));
    }

    /// The new replicas are near the tail: asks the owner to hold.
    pub(super) fn learnt(&mut self, now: Time, control: &ShardControl, at: ShardEpoch, out: &mut Outbox) {
        if let Some(planned) = self.learning(at)
            && let Some(owner) = control.committed().owner(at.shard)
        {
            planned.step = Step::Holding { since: now };
            self.has_room = true;
            out.hold(owner, at);
        }
    }

    /// The owner reports the progress of the learners.
    pub(super) fn advanced(&mut self, now: Time, at: ShardEpoch, progress: LearnProgress) {
        let Some(planned) = self.learning(at) else { return };
        let before = (planned.progress.sent_bytes, planned.progress.reached);
        if (progress.sent_bytes, progress.reached) != before {
            planned.advanced = now;
        }
        // The rate of a transfer that starts over is measured from there.
        if progress.sent_bytes < before.0 || planned.first.is_none() && progress.sent_bytes > 0 {
            planned.first = Some((now, progress.sent_bytes));
        }
        planned.progress = progress;
        if progress.sent_bytes > before.0 {
            let sender = planned.from;
            self.extend_queued(now, sender);
        }
    }

    /// A node sends only a few snapshots at a time. Its queued moves are not stalled while it is sending.
    fn extend_queued(&mut self, now: Time, sender: NodeId) {
        for queued in self.moves.values_mut().filter(|planned| planned.from == sender && planned.is_queued())
        {
            queued.advanced = now;
        }
    }

    fn learning(&mut self, at: ShardEpoch) -> Option<&mut Move> {
        let planned = self.moves.get_mut(&at.shard)?;
        let learning = planned.change.base == at.epoch && matches!(planned.step, Step::Learning { .. });
        learning.then_some(planned)
    }

    /// The owner holds.
    pub(super) fn held(&mut self, now: Time, at: ShardEpoch) {
        let holding = |planned: &&mut Move| {
            planned.change.base == at.epoch && matches!(planned.step, Step::Holding { .. })
        };
        if let Some(planned) = self.moves.get_mut(&at.shard).filter(holding) {
            planned.step = Step::Due { since: now };
        }
    }

    /// Repeats requests, gives up moves, and ends the wait for holds.
    pub(super) fn tick(&mut self, now: Time, timing: &Timing, control: &ShardControl, out: &mut Outbox) {
        let mut stalled = Vec::new();
        for (shard, planned) in &mut self.moves {
            match planned.step {
                Step::Learning { .. } if now.since(planned.advanced) >= STALLED_AFTER => stalled.push(*shard),
                Step::Learning { asked } if now.since(asked) >= LEARN_AGAIN => {
                    planned.step = Step::Learning { asked: now };
                    ask_to_learn(control, &planned.change, out);
                }
                Step::Holding { since } if now.since(since) >= timing.hold * 2 => {
                    planned.step = Step::Due { since: now };
                }
                // The proposal was not written.
                Step::Proposed { since }
                    if now.since(since) >= timing.retry * 2 && control.pending(*shard).is_none() =>
                {
                    stalled.push(*shard);
                }
                _ => {}
            }
        }
        for shard in stalled {
            if let Some(planned) = self.moves.get(&shard) {
                self.setbacks.note(now, planned);
            }
            self.end(shard, End::Stalled);
        }
        self.setbacks.tick(now);
    }

    /// Takes the moves that are due, once no other is about to be, so that one proposal has them all.
    pub(super) fn due(&mut self, now: Time, timing: &Timing) -> Vec<Change> {
        let steps = || self.moves.values().map(|planned| planned.step);
        let patience = steps().any(|step| matches!(step, Step::Holding { .. }));
        let oldest =
            steps().filter_map(|step| if let Step::Due { since } = step { Some(since) } else { None }).min();
        if oldest.is_none_or(|since| patience && now.since(since) < timing.hold) {
            return Vec::new();
        }
        let due = self.moves.values_mut().filter(|planned| matches!(planned.step, Step::Due { .. }));
        due.map(|planned| {
            planned.step = Step::Proposed { since: now };
            planned.change.clone()
        })
        .collect()
    }

    /// The progress of the moves.
    pub(super) fn status(&self, now: Time) -> Vec<MoveStatus> {
        self.moves.values().map(|planned| planned.status(now)).collect()
    }

    /// How many moves wait for room.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Lets a shard's move begin at once, even if it waits after a failed attempt.
    pub(super) fn try_again(&mut self, shard: ShardId) {
        self.setbacks.forget(shard);
    }

    /// Counts a change that was made at once.
    pub(super) fn count_urgent(&mut self, reason: &'static str) {
        self.tally.count_urgent(reason);
    }

    /// The outcomes of the moves so far.
    pub(super) fn tally(&self) -> &Tally {
        &self.tally
    }

    /// The moves that were given up repeatedly and are still wanted.
    pub(super) fn setbacks(&self, now: Time) -> Vec<MoveSetback> {
        let wanted = |shard: ShardId| {
            self.moves.contains_key(&shard)
                || self.waiting.iter().any(|planned| planned.change.shard == shard)
        };
        self.setbacks.told(now, wanted)
    }
}

fn same(a: &[Replica], b: &[Replica]) -> bool {
    a.len() == b.len() && a.iter().all(|replica| b.contains(replica))
}

fn ask_to_learn(control: &ShardControl, change: &Change, out: &mut Outbox) {
    if let Some(owner) = control.committed().owner(change.shard) {
        let learners = Learners { owner: change.owner, replicas: change.replicas.clone() };
        out.learn(owner, ShardEpoch { shard: change.shard, epoch: change.base }, learners);
    }
}

#[cfg(test)]
mod tests;
