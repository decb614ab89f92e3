//! The transitions that are possible from a model state.

use shardloom_sharding::ids::{Epoch, NodeId, Position};
use shardloom_sharding::protocol::messages::Learners;
use shardloom_sharding::protocol::node::RetentionCutoff;
use shardloom_sharding::protocol::quorum::{RecoverySource, Seal, choose_source};
use shardloom_sharding::protocol::rules::{Rule, Rules};
use shardloom_sharding::protocol::shard::ShardCore;

use super::invariants::acknowledge;
use super::message::{ModelMessage, NodeNumber, replica};
use super::state::{ControlEntry, ModelState, Transition};
use super::system::Model;
use crate::rules::RuleSet;

/// A callback that takes a transition and a function that applies it to a state.
type Branch<'a> = &'a mut dyn FnMut(Transition, &mut dyn FnMut(&mut ModelState));

impl Model {
    /// Returns whether a message can have any effect now. This cheap check avoids most of the work.
    pub(super) fn is_relevant(&self, state: &ModelState, message: &ModelMessage) -> bool {
        if self.rules != RuleSet(None) {
            return !matches!(message, ModelMessage::SealAck { .. } | ModelMessage::Confirm { .. });
        }
        match message {
            ModelMessage::Append { to, epoch, .. } | ModelMessage::Snapshot { to, epoch, .. } => {
                let replica = state.node(*to).core.replica();
                replica.seal() < *epoch || replica.seal() == *epoch
            }
            ModelMessage::Fetch { to, epoch, .. } => state.node(*to).core.replica().is_sealed_at(*epoch),
            ModelMessage::Matched { to, epoch, .. }
            | ModelMessage::Mismatch { to, epoch, .. }
            | ModelMessage::Fetched { to, epoch, .. } => {
                state.node(*to).core.owner().is_some_and(|owner| owner.epoch() == *epoch)
            }
            ModelMessage::SealAck { .. } | ModelMessage::Confirm { .. } => false,
        }
    }

    /// Appends all successors of `state` to `out`.
    pub(super) fn successors(&self, state: &ModelState, out: &mut Vec<(Transition, ModelState)>) {
        self.leader_transitions(state, out);
        for id in self.active.iter().copied() {
            self.node_transitions(state, id, out);
        }
        for message in state.net.iter().filter(|message| self.is_relevant(state, message)) {
            let has_many_cells = match message {
                ModelMessage::Append { cells, .. } | ModelMessage::Fetched { cells, .. } => cells.len() > 1,
                _ => false,
            };
            for part in [usize::MAX, 1].into_iter().take(1 + usize::from(has_many_cells)) {
                let mut next = state.clone();
                self.deliver(&mut next, message, part);
                out.push((Transition::Deliver(message.clone()), next));
            }
        }
    }

    pub(super) fn leader_transitions(&self, state: &ModelState, out: &mut Vec<(Transition, ModelState)>) {
        let row = self.row(&state.log, state.log.len() as u8);
        if state.proposals > 0 {
            let proposed = self.config.proposals - state.proposals;
            let choices = 1..=self.config.candidates.len() as u8;
            for choice in choices.filter(|choice| !self.config.in_order || *choice == proposed + 1) {
                let mut next = state.clone();
                next.log.push(ControlEntry::Propose(choice, row.committed.epoch.0 as u8));
                next.proposals -= 1;
                out.push((Transition::Propose(choice), next));
            }
        }
        let allows_late_commit = !self.rules.is_enabled(Rule::CommitPendingOnly);
        for message in state.net.iter() {
            let ModelMessage::Confirm { epoch } = message else { continue };
            let pending = row.pending.as_ref().is_some_and(|pending| pending.epoch == *epoch);
            let proposed = state.log.contains(&ControlEntry::Commit(epoch.0 as u8));
            if proposed || !(pending || allows_late_commit) {
                continue;
            }
            let mut next = state.clone();
            next.log.push(ControlEntry::Commit(epoch.0 as u8));
            if let Some(old_node) = row.committed.owner {
                let old_node = next.node_mut(old_node.0 as NodeNumber);
                let is_sealed = old_node.disk.durable.seal >= *epoch;
                old_node.lease_expired |= !is_sealed && self.rules.is_enabled(Rule::WaitForLease);
            }
            out.push((Transition::Commit(epoch.0 as u8), next));
        }
    }

    pub(super) fn node_transitions(
        &self,
        state: &ModelState,
        id: NodeNumber,
        out: &mut Vec<(Transition, ModelState)>,
    ) {
        let node = state.node(id);
        let mut branch = |step: Transition, action: &mut dyn FnMut(&mut ModelState)| {
            let mut next = state.clone();
            action(&mut next);
            out.push((step, next));
        };
        if usize::from(node.applied) < state.log.len() {
            branch(Transition::Apply(id), &mut |next| self.apply(next, id));
        }
        if node.lease_expired && !self.rules.is_enabled(Rule::GrantAfterApply) {
            branch(Transition::Renew(id), &mut |next| next.node_mut(id).lease_expired = false);
        }
        if !node.disk.queue.is_empty() {
            branch(Transition::Sync(id), &mut |next| self.sync(next, id));
        }
        if state.crashes > 0 {
            for persisted_count in 0..=node.disk.queue.len() {
                for old in [false, true].into_iter().take(1 + usize::from(self.config.regress)) {
                    branch(Transition::Crash(id, persisted_count, old), &mut |next| {
                        self.crash(next, id, persisted_count, old)
                    });
                }
            }
        }
        if self.config.acknowledge_again {
            branch(Transition::AcknowledgeSeal(id), &mut |next| self.acknowledge_seal(next, id));
        }
        self.recover(state, id, &mut branch);
        let Some(epoch) = node.core.serving(self.rules) else { return };
        if state.writes < self.config.writes {
            let write = state.writes + 1;
            branch(Transition::Write(id, write), &mut |next| {
                next.writes = write;
                self.step(next, id, |core, cx, _, out| {
                    core.append_batches(cx, epoch, vec![[write].as_slice().into()], out)
                });
            });
        }
        if !node.lease_expired || !self.rules.is_enabled(Rule::ReplyWithLease) {
            branch(Transition::Acknowledge(id), &mut |next| acknowledge(next, id, epoch));
        }
        if self.config.probe {
            self.probe(state, id, epoch, out);
        }
        let node = state.node(id);
        let mut branch = |step: Transition, action: &mut dyn FnMut(&mut ModelState)| {
            let mut next = state.clone();
            action(&mut next);
            out.push((step, next));
        };
        if self.config.truncate && node.core.replica().applied() > node.core.replica().log().base().position {
            let last_applied = node.core.replica().applied();
            branch(Transition::Truncate(id), &mut |next| {
                self.step(next, id, |core, _, _, out| {
                    core.compact(last_applied, RetentionCutoff::default(), out)
                });
            });
        }
        for (choice, (owner, replicas)) in
            self.config.candidates.iter().enumerate().filter(|_| self.config.learn)
        {
            let replicas = replicas.iter().map(|id| replica(*id)).collect();
            let learners = Learners { owner: NodeId(u64::from(*owner)), replicas };
            branch(Transition::Learn(id, choice as u8), &mut |next| {
                let learners = learners.clone();
                self.step(next, id, |core, cx, _, out| core.learn(cx, epoch, learners, out));
            });
        }
    }

    /// Adds the probes that an owner may send: empty appends that test whether an entry matches.
    pub(super) fn probe(
        &self,
        state: &ModelState,
        id: NodeNumber,
        epoch: Epoch,
        out: &mut Vec<(Transition, ModelState)>,
    ) {
        let log = state.node(id).core.replica().log();
        for to in self.active.iter().copied().filter(|to| *to != id) {
            for position in 1..=log.tail().position.0 {
                let Some(previous) = log.tail_at(Position(position)) else { continue };
                let mut next = state.clone();
                let commit = Position(0);
                next.send(ModelMessage::Append { to, from: id, epoch, previous, cells: Vec::new(), commit });
                out.push((Transition::Probe(id, to, position), next));
            }
        }
    }

    /// Adds the recovery transitions. The leader may have received any subset of the seals, so any log that
    /// wins in some quorum of them may be chosen as the source.
    pub(super) fn recover(&self, state: &ModelState, id: NodeNumber, branch: Branch<'_>) {
        let node = state.node(id);
        let Some(pending) = node.row.pending.as_ref().filter(|pending| pending.is_mine(replica(id))) else {
            return;
        };
        let epoch = pending.epoch;
        let seals: Vec<Seal> = state
            .net
            .iter()
            .filter_map(|message| match message {
                ModelMessage::SealAck { from, epoch: ack_epoch, tail } if *ack_epoch == epoch => {
                    Some(Seal { replica: replica(*from), tail: *tail })
                }
                _ => None,
            })
            .collect();
        let mut sources = Vec::new();
        for subset in 1..1_u32 << seals.len() {
            let received_seals: Vec<Seal> = seals
                .iter()
                .enumerate()
                .filter(|(index, _)| subset >> index & 1 == 1)
                .map(|(_, seal)| *seal)
                .collect();
            let source = match choose_source(
                self.rules,
                &node.row.committed.replicas,
                &received_seals,
                replica(id).node,
            ) {
                RecoverySource::NotYet => continue,
                RecoverySource::Empty => None,
                RecoverySource::Copy(source) => Some(source),
            };
            if !sources.contains(&source) {
                sources.push(source);
                branch(Transition::Recover(id), &mut |next| {
                    self.step(next, id, |core, cx, row, out| core.recover(cx, epoch, source, row, out));
                });
            }
        }
    }

    pub(super) fn crash(
        &self,
        state: &mut ModelState,
        id: NodeNumber,
        persisted_count: usize,
        forgets_applied: bool,
    ) {
        state.crashes -= 1;
        let log = state.log.clone();
        let node = state.node_mut(id);
        node.disk.crash(persisted_count);
        let applied = if forgets_applied { 0 } else { node.applied };
        let row = self.row(&log, applied);
        let base = node.disk.durable.base.position.0 as usize;
        node.state = node.disk.durable.cells.iter().take(base).copied().collect();
        node.core = ShardCore::restore(node.disk.stored());
        node.applied = applied;
        node.row = row;
        self.step(state, id, |core, cx, row, out| core.handle_applied(cx, row, out));
    }
}
