//! Canonicalization. Discards data that can no longer have an effect, so that states with the same futures
//! compare equal.

use std::sync::Arc;

use shardloom_sharding::ids::Epoch;
use shardloom_sharding::protocol::rules::Rule;

use super::message::{ModelMessage, NodeNumber};
use super::state::{ControlEntry, ModelState};
use super::system::Model;

impl Model {
    /// Reduces a state to its canonical form.
    pub(super) fn canonicalize(&self, state: &mut ModelState) {
        for id in self.active.clone() {
            self.apply_idle(state, id);
        }
        self.deliver_acks(state);
        if !self.can_discard_stale() {
            return;
        }
        let floor = |id: NodeNumber| state.node(id).disk.durable.seal;
        let row = self.row(&state.log, state.log.len() as u8);
        let alive = |message: &ModelMessage| match message {
            ModelMessage::Append { to, epoch, .. }
            | ModelMessage::Fetch { to, epoch, .. }
            | ModelMessage::Snapshot { to, epoch, .. } => *epoch >= floor(*to),
            ModelMessage::Matched { to, epoch, position, .. } => {
                let supersedes = |other: &ModelMessage| {
                    matches!((other, message), (
                        ModelMessage::Matched { to: a, from: b, epoch: c, position: d },
                        ModelMessage::Matched { to: e, from: f, epoch: g, .. },
                    ) if (a, b, c) == (e, f, g) && d > position)
                };
                self.may_own(state, *to, *epoch) && !state.net.iter().any(supersedes)
            }
            ModelMessage::Mismatch { to, epoch, .. } | ModelMessage::Fetched { to, epoch, .. } => {
                self.may_own(state, *to, *epoch)
            }
            ModelMessage::SealAck { epoch, .. } => {
                self.owner_of(state, *epoch).is_some_and(|to| self.may_own(state, to, *epoch))
            }
            ModelMessage::Confirm { epoch } => {
                !self.is_rule_enabled(Rule::CommitPendingOnly)
                    || row.pending.as_ref().is_some_and(|p| p.epoch == *epoch)
            }
        };
        if !state.net.iter().all(alive) {
            let net: Vec<ModelMessage> = state.net.iter().filter(|message| alive(message)).cloned().collect();
            state.net = Arc::new(net);
        }
    }

    /// Returns whether stale messages can be discarded. They cannot if a disabled rule lets seals regress or
    /// lets nodes accept messages below their seal.
    fn can_discard_stale(&self) -> bool {
        [
            Rule::SealDurable,
            Rule::SealOutlivesLog,
            Rule::AcceptNothingBelow,
            Rule::EpochOfOneBoot,
            Rule::ReplyUnsealed,
        ]
        .into_iter()
        .all(|rule| self.is_rule_enabled(rule))
    }

    fn is_rule_enabled(&self, rule: Rule) -> bool {
        use shardloom_sharding::protocol::rules::Rules;
        self.rules.is_enabled(rule)
    }

    fn owner_of(&self, state: &ModelState, epoch: Epoch) -> Option<NodeNumber> {
        match state.log.get((epoch.0 as usize).checked_sub(1)?)? {
            ControlEntry::Propose(0, _) => Some(self.config.initial.0),
            ControlEntry::Propose(choice, _) => Some(self.config.candidates[usize::from(*choice) - 1].0),
            ControlEntry::Commit(_) => None,
        }
    }

    /// Returns whether a node owns the shard in an epoch, or may still come to own it.
    fn may_own(&self, state: &ModelState, id: NodeNumber, epoch: Epoch) -> bool {
        let node = state.node(id);
        let is_owner = node.core.owner().is_some_and(|owner| owner.epoch() == epoch);
        is_owner
            || node.core.replica().seal() < epoch
            || node.core.lost_epoch(&node.row, super::message::replica(id).node).is_none()
                && node.core.replica().seal() == epoch
    }

    /// Delivers acknowledgements to the owner immediately, if the model has `prompt_acks`.
    fn deliver_acks(&self, state: &mut ModelState) {
        if !self.config.prompt_acks {
            return;
        }
        loop {
            let ack = |message: &&ModelMessage| matches!(message, ModelMessage::Matched { .. });
            let Some(message) = state.net.iter().find(ack).cloned() else { return };
            Arc::make_mut(&mut state.net).retain(|other| *other != message);
            self.deliver(state, &message, usize::MAX);
        }
    }

    /// Eagerly applies commits that have no effect on the node's core, disk or lease.
    fn apply_idle(&self, state: &mut ModelState, id: NodeNumber) {
        loop {
            let node = state.node(id);
            let Some(ControlEntry::Commit(_)) = state.log.get(usize::from(node.applied)) else { return };
            let mut next = state.clone();
            self.apply(&mut next, id);
            let next_node = next.node(id);
            if next_node.core != node.core
                || next_node.disk != node.disk
                || next_node.lease_expired != node.lease_expired
            {
                return;
            }
            *state = next;
        }
    }
}
