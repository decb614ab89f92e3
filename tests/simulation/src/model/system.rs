//! The modelled system: how its nodes handle events.

use std::sync::Arc;

use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{Epoch, NodeId, Position, Term};
use shardloom_sharding::protocol::control::ShardRow;
use shardloom_sharding::protocol::effect::{ShardEffect, StepContext};
use shardloom_sharding::protocol::messages::{Append, AppendResult, Appended, Fetch, Fetched, ShardEpoch};
use shardloom_sharding::protocol::owner::OwnerStage;
use shardloom_sharding::protocol::record::SnapshotId;
use shardloom_sharding::protocol::rules::{Rule, Rules};
use shardloom_sharding::protocol::shard::ShardCore;
use shardloom_sharding::protocol::timing::{Time, Timing};

use super::configs::{ModelConfig, SyncMode};
use super::disk::{CompactEntry, ModelDisk, SHARD};
use super::message::{ModelMessage, NodeNumber, replica};
use super::node::ModelNode;
use super::state::{ControlEntry, ModelState, Observations};
use crate::rules::RuleSet;

/// A model configuration and the rules that are enabled.
#[derive(Clone, Debug)]
pub(super) struct Model {
    pub(super) config: ModelConfig,
    pub(super) rules: RuleSet,
    pub(super) active: Vec<NodeNumber>,
}

impl Model {
    pub(super) fn new(config: ModelConfig, rules: RuleSet) -> Model {
        let mut active: Vec<NodeNumber> = config.initial.1.to_vec();
        config.candidates.iter().for_each(|(_, replicas)| active.extend(*replicas));
        active.sort_unstable();
        active.dedup();
        Model { config, rules, active }
    }

    /// Returns the initial state. The first map is committed, and all messages sent for it may still be
    /// delivered again.
    pub(super) fn initial_state(&self) -> ModelState {
        let node = || Arc::new(ModelNode::new(ModelDisk::default()));
        let mut state = ModelState {
            log: vec![ControlEntry::Propose(0, 0)],
            nodes: [node(), node(), node(), node()],
            net: Arc::default(),
            observations: Observations::default(),
            proposals: self.config.proposals,
            writes: 0,
            crashes: self.config.crashes,
        };
        let owner = self.config.initial.0;
        for id in self.active.clone() {
            self.apply(&mut state, id);
            self.sync(&mut state, id);
        }
        self.step(&mut state, owner, |core, cx, row, out| core.recover(cx, Epoch(1), None, row, out));
        self.sync(&mut state, owner);
        for message in state.net.iter().cloned().collect::<Vec<_>>() {
            self.deliver(&mut state, &message, usize::MAX);
        }
        self.active.clone().into_iter().for_each(|id| self.sync(&mut state, id));
        for message in state.net.iter().cloned().collect::<Vec<_>>() {
            self.deliver(&mut state, &message, usize::MAX);
        }
        state.log.push(ControlEntry::Commit(1));
        self.active.clone().into_iter().for_each(|id| self.apply(&mut state, id));
        self.active.clone().into_iter().for_each(|id| self.sync(&mut state, id));
        state
    }

    pub(super) fn proposed_change(&self, entry: ControlEntry) -> Option<Change> {
        let ControlEntry::Propose(choice, base) = entry else { return None };
        let (owner, replicas) = match choice {
            0 => &self.config.initial,
            choice => &self.config.candidates[usize::from(choice) - 1],
        };
        Some(Change {
            shard: SHARD,
            base: Epoch(u64::from(base)),
            owner: NodeId(u64::from(*owner)),
            replicas: replicas.iter().map(|id| replica(*id)).collect(),
        })
    }

    /// Returns the shard's row after the first `last_position` entries of the control log.
    pub(super) fn row(&self, log: &[ControlEntry], last_position: u8) -> ShardRow {
        let mut row = ShardRow::default();
        for index in 0..last_position {
            self.apply_entry(log, index, &mut row);
        }
        row
    }

    pub(super) fn apply_entry(&self, log: &[ControlEntry], index: u8, row: &mut ShardRow) {
        let entry = log[usize::from(index)];
        match (entry, self.proposed_change(entry)) {
            (ControlEntry::Commit(epoch), _) => {
                row.commit(self.rules, Epoch(u64::from(epoch)), Term(1), Term(1));
            }
            (_, Some(change)) => {
                row.propose(self.rules, Epoch(u64::from(index) + 1), &change);
            }
            (ControlEntry::Propose(..), None) => {}
        }
    }

    /// Returns the index of the newest proposal.
    pub(super) fn newest_proposal(log: &[ControlEntry]) -> u8 {
        log.iter()
            .rposition(|entry| matches!(entry, ControlEntry::Propose(..)))
            .map_or(0, |index| index as u8 + 1)
    }

    pub(super) fn context(&self, node: &ModelNode, id: NodeNumber) -> StepContext<RuleSet> {
        StepContext {
            me: replica(id),
            rules: self.rules,
            now: Time(0),
            seq: node.disk.next_seq(),
            timing: Timing::DEFAULT,
        }
    }

    /// Runs one step of a node's core and executes the resulting effects.
    pub(super) fn step(
        &self,
        state: &mut ModelState,
        id: NodeNumber,
        step: impl FnOnce(&mut ShardCore, &StepContext<RuleSet>, &ShardRow, &mut Vec<ShardEffect>),
    ) {
        self.step_with(state, id, Vec::new(), step);
    }

    pub(super) fn step_with(
        &self,
        state: &mut ModelState,
        id: NodeNumber,
        snapshot: Vec<CompactEntry>,
        step: impl FnOnce(&mut ShardCore, &StepContext<RuleSet>, &ShardRow, &mut Vec<ShardEffect>),
    ) {
        let mut effects = Vec::new();
        let node = state.node_mut(id);
        let cx = self.context(node, id);
        step(&mut node.core, &cx, &node.row, &mut effects);
        node.core.check_invariants(self.rules);
        let writes = |effect: &ShardEffect| matches!(effect, ShardEffect::Seal(_) | ShardEffect::Write(_));
        if effects.iter().any(writes) {
            node.disk.seq += 1;
        }
        for effect in effects {
            self.execute(state, id, effect, &snapshot);
        }
        self.sync_if_due(state, id);
    }

    pub(super) fn execute(
        &self,
        state: &mut ModelState,
        id: NodeNumber,
        effect: ShardEffect,
        snapshot: &[CompactEntry],
    ) {
        let entries = |node: &ModelNode, previous: Position, last: Position| -> Vec<CompactEntry> {
            let entries = &node.disk.including_unsynced.cells;
            entries
                .get(previous.0 as usize..last.0 as usize)
                .map(<[CompactEntry]>::to_vec)
                .unwrap_or_default()
        };
        match effect {
            ShardEffect::Seal(epoch) => {
                let record =
                    shardloom_sharding::protocol::record::Record::Seal { epoch, shards: vec![SHARD] };
                state.node_mut(id).disk.write(&record, |_| Vec::new());
            }
            ShardEffect::Write(record) => {
                let node = state.node_mut(id);
                node.disk.write(&record, |_| snapshot.to_vec());
                use shardloom_sharding::protocol::record::Record;
                match record {
                    Record::Snapshot { .. } | Record::Restore { .. } => node.state = snapshot.to_vec(),
                    Record::Drop { .. } => node.state.clear(),
                    Record::Seal { .. } | Record::Append { .. } | Record::Truncate { .. } => {}
                }
            }
            ShardEffect::Sealed(_) => self.acknowledge_seal(state, id),
            ShardEffect::Append(to, range) => {
                let entries = entries(state.node(id), range.previous.position, range.last);
                let (previous, commit, epoch) = (range.previous, range.commit, range.shard.epoch);
                state.send(ModelMessage::Append {
                    to: to.0 as NodeNumber,
                    from: id,
                    epoch,
                    previous,
                    cells: entries,
                    commit,
                });
            }
            ShardEffect::AppendReply(to, answer) => {
                let (to, epoch) = (to.0 as NodeNumber, answer.shard.epoch);
                state.send(match answer.outcome {
                    AppendResult::Matched(position) => {
                        ModelMessage::Matched { to, from: id, epoch, position }
                    }
                    AppendResult::Mismatch(log) => ModelMessage::Mismatch { to, from: id, epoch, log },
                });
            }
            ShardEffect::Fetch(to, Fetch { shard, disk, log }) => {
                state.send(ModelMessage::Fetch {
                    to: to.0 as NodeNumber,
                    from: id,
                    epoch: shard.epoch,
                    disk,
                    log,
                });
            }
            ShardEffect::FetchReply(to, range) => {
                let entries = entries(state.node(id), range.previous.position, range.last);
                let (to, epoch) = (to.0 as NodeNumber, range.shard.epoch);
                state.send(ModelMessage::Fetched {
                    to,
                    from: id,
                    epoch,
                    previous: range.previous,
                    cells: entries,
                    tail: range.tail,
                });
            }
            ShardEffect::SendSnapshot(to, epoch) => {
                let entries = state.node(id).state.clone();
                let stamp = entries.last().map_or(0, |entry| entry.stamp);
                let base = shardloom_sharding::ids::Tail {
                    stamp: Epoch(u64::from(stamp)),
                    position: Position(entries.len() as u64),
                };
                state.send(ModelMessage::Snapshot {
                    to: to.0 as NodeNumber,
                    from: id,
                    epoch,
                    base,
                    cells: entries,
                });
            }
            ShardEffect::Confirm(epoch) => state.send(ModelMessage::Confirm { epoch }),
            ShardEffect::Apply(end_position) => {
                let node = state.node_mut(id);
                let have = node.state.len();
                let new_cells = node
                    .disk
                    .including_unsynced
                    .cells
                    .get(have..end_position.0 as usize)
                    .map(<[CompactEntry]>::to_vec);
                node.state.extend(new_cells.unwrap_or_default());
            }
            ShardEffect::Discard(_)
            | ShardEffect::Serving(_)
            | ShardEffect::NotServing(_)
            | ShardEffect::Sequenced(..)
            | ShardEffect::Rejected(_)
            | ShardEffect::Committed(..)
            | ShardEffect::CaughtUp(_)
            | ShardEffect::CatchingUp(..) => {}
        }
    }

    pub(super) fn acknowledge_seal(&self, state: &mut ModelState, id: NodeNumber) {
        let node = state.node(id);
        let Some(pending) = &node.row.pending else { return };
        let counts =
            node.row.committed.has_replica(replica(id)) || !self.rules.is_enabled(Rule::TailsOfCommitted);
        if counts && node.core.replica().is_sealed_at(pending.epoch) {
            let (epoch, tail) = (pending.epoch, node.core.replica().sealed_tail(self.rules));
            state.send(ModelMessage::SealAck { from: id, epoch, tail });
        }
    }

    pub(super) fn sync_if_due(&self, state: &mut ModelState, id: NodeNumber) {
        let node = state.node(id);
        let is_owner =
            node.core.owner().is_some_and(|owner| !matches!(owner.stage(), OwnerStage::Copying { .. }));
        if self.config.sync == SyncMode::AllButOwners && !is_owner && !node.disk.queue.is_empty() {
            self.sync(state, id);
        }
    }

    pub(super) fn sync(&self, state: &mut ModelState, id: NodeNumber) {
        if state.node(id).disk.queue.is_empty() {
            return;
        }
        let last_write = state.node_mut(id).disk.sync();
        let mut due = None;
        self.step(state, id, |core, cx, _, out| due = core.handle_durable(cx, last_write, out));
        if let Some((epoch, source)) = due {
            self.step(state, id, |core, cx, row, out| core.recover(cx, epoch, source, row, out));
        }
    }

    pub(super) fn apply(&self, state: &mut ModelState, id: NodeNumber) {
        let log = state.log.clone();
        let node = state.node_mut(id);
        self.apply_entry(&log, node.applied, &mut node.row);
        node.applied += 1;
        node.lease_expired &= node.applied < Model::newest_proposal(&log);
        self.step(state, id, |core, cx, row, out| core.handle_applied(cx, row, out));
    }

    /// Delivers a message, or the first `part` of its entries.
    pub(super) fn deliver(&self, state: &mut ModelState, message: &ModelMessage, part: usize) {
        let shard_at = |epoch: &Epoch| ShardEpoch { shard: SHARD, epoch: *epoch };
        let node = |id: &NodeNumber| NodeId(u64::from(*id));
        let entries =
            |cells: &[CompactEntry]| cells.iter().take(part).map(|entry| entry.to_entry()).collect();
        match message {
            ModelMessage::Append { to, from, epoch, previous, cells, commit } => {
                let append = Append {
                    shard: shard_at(epoch),
                    previous: *previous,
                    entries: entries(cells),
                    commit: *commit,
                };
                self.step(state, *to, |core, cx, _, out| core.append(cx, node(from), append, out));
            }
            ModelMessage::Matched { to, from, epoch, position } => {
                let answer = Appended { shard: shard_at(epoch), outcome: AppendResult::Matched(*position) };
                self.step(state, *to, |core, cx, _, out| {
                    core.handle_append_reply(cx, replica(*from), answer, out)
                });
            }
            ModelMessage::Mismatch { to, from, epoch, log } => {
                let answer =
                    Appended { shard: shard_at(epoch), outcome: AppendResult::Mismatch(log.clone()) };
                self.step(state, *to, |core, cx, _, out| {
                    core.handle_append_reply(cx, replica(*from), answer, out)
                });
            }
            ModelMessage::Fetch { to, from, epoch, disk, log } => {
                let fetch = Fetch { shard: shard_at(epoch), disk: *disk, log: log.clone() };
                self.step(state, *to, |core, cx, _, out| core.handle_fetch(cx, node(from), &fetch, out));
            }
            ModelMessage::Fetched { to, from, epoch, previous, cells, tail } => {
                let fetched = Fetched {
                    shard: shard_at(epoch),
                    previous: *previous,
                    entries: entries(cells),
                    tail: *tail,
                };
                self.step(state, *to, |core, cx, row, out| {
                    core.handle_fetched(cx, node(from), fetched, row, out)
                });
            }
            ModelMessage::Snapshot { to, from, epoch, base, cells } => {
                self.step_with(state, *to, cells.clone(), |core, cx, _, out| {
                    core.install(cx, node(from), *epoch, *base, SnapshotId(0), out);
                });
            }
            ModelMessage::SealAck { .. } | ModelMessage::Confirm { .. } => {}
        }
    }
}
