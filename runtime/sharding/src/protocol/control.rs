//! The shard assignments that result from the control log: the committed map and the pending proposals.
//!
//! This code runs in the replicated state machine on every node and must be deterministic, so it depends only
//! on the log entries.

use std::collections::BTreeMap;

use super::rules::{AllRules, Rule, Rules};
use crate::change::{Change, Replicas};
use crate::ids::{Epoch, NodeId, Replica, ShardId, Term};
use crate::map::{REPLICAS_MAX, ShardMap};

/// A shard's owner and replicas in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, serde::Serialize, serde::Deserialize)]
pub struct Assignment {
    /// The control log index of the proposal, or 0 if there was none.
    pub epoch: Epoch,
    /// `None` only in epoch 0.
    pub owner: Option<NodeId>,
    pub replicas: Replicas,
}

impl Assignment {
    /// Whether `replica`, a node and its disk, is one of the replicas.
    pub fn has_replica(&self, replica: Replica) -> bool {
        self.replicas.contains(&replica)
    }

    /// Whether `me` is the owner and is on the assigned disk. On a different disk the node has no replica, so
    /// it cannot own the shard.
    pub fn is_mine(&self, me: Replica) -> bool {
        self.is_owned_by(me.node) && self.has_replica(me)
    }

    pub fn is_owned_by(&self, node: NodeId) -> bool {
        self.owner == Some(node)
    }
}

/// The control state of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct ShardRow {
    /// The last commit that took effect.
    pub committed: Assignment,
    /// The newest valid proposal, until it is committed.
    pub pending: Option<Assignment>,
    /// The epoch of the last committed repair, or 0 if there was none. A log that ends before this epoch may
    /// hold entries that the repair discarded.
    pub repair_epoch: Epoch,
    /// Whether the pending proposal is a repair, in which an operator has accepted data loss.
    pub is_repair_pending: bool,
}

impl ShardRow {
    /// Returns the assignment that nodes converge on: the pending proposal if there is one, or else the
    /// committed assignment.
    pub fn target(&self) -> &Assignment {
        self.pending.as_ref().unwrap_or(&self.committed)
    }

    /// Applies a proposal. Returns false if it is void.
    pub fn propose<R: Rules>(&mut self, rules: R, epoch: Epoch, change: &Change) -> bool {
        if change.base != self.committed.epoch || !is_valid(change) {
            return false;
        }
        if !rules.is_enabled(Rule::BuildOnCommitted)
            && let Some(proposed) = self.pending.take()
        {
            self.committed.replicas = proposed.replicas;
        }
        self.pending =
            Some(Assignment { epoch, owner: Some(change.owner), replicas: change.replicas.clone() });
        true
    }

    /// Applies a commit that was decided in term `decided_term` and written in term `written_term`. Returns
    /// false if it has no effect.
    pub fn commit<R: Rules>(
        &mut self,
        rules: R,
        epoch: Epoch,
        decided_term: Term,
        written_term: Term,
    ) -> bool {
        if rules.is_enabled(Rule::CommitInItsTerm) && decided_term != written_term {
            return false;
        }
        let matches_epoch =
            |pending: &Assignment| pending.epoch == epoch || !rules.is_enabled(Rule::CommitPendingOnly);
        let Some(pending) = self.pending.take_if(|pending| matches_epoch(pending)) else { return false };
        self.committed = pending;
        true
    }
}

/// Whether a shard map can hold the change.
fn is_valid(change: &Change) -> bool {
    let replicas = &change.replicas;
    let distinct = replicas.iter().enumerate().all(|(i, a)| replicas[..i].iter().all(|b| a.node != b.node));
    distinct && replicas.len() <= REPLICAS_MAX && replicas.iter().any(|replica| replica.node == change.owner)
}

/// The control state of all shards.
///
/// State machine snapshots store it as the encoded map plus the few pending proposals.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ShardControl {
    #[serde(with = "map_bytes")]
    committed: ShardMap,
    pending: BTreeMap<ShardId, Assignment>,
    /// The index of the newest proposal, or of a later entry that leases wait for in the same way.
    newest_proposal: Epoch,
    /// Pending repairs: proposals in which an operator has abandoned all replicas that are not listed.
    repairs: BTreeMap<ShardId, Epoch>,
    /// The last committed repair of each shard.
    repaired: BTreeMap<ShardId, Epoch>,
}

/// Whether a repair may restart a shard empty if none of its replicas survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum EmptyShardPolicy {
    /// The change is void.
    Reject,
    /// The shard restarts empty.
    StartEmpty,
}

impl ShardControl {
    /// Creates the state of a new cluster, in which no shard is assigned.
    pub fn new(shard_count: u32) -> ShardControl {
        ShardControl {
            committed: ShardMap::new(shard_count),
            pending: BTreeMap::new(),
            newest_proposal: Epoch(0),
            repairs: BTreeMap::new(),
            repaired: BTreeMap::new(),
        }
    }

    /// Appends `count` unassigned shards, and returns them.
    pub fn add_shards(&mut self, count: u32) -> Vec<ShardId> {
        let start = self.committed.shard_count();
        self.committed.add_shards(count);
        (start..start + count).map(ShardId).collect()
    }

    pub fn committed(&self) -> &ShardMap {
        &self.committed
    }

    /// Returns the shard's newest valid proposal, unless it has been committed.
    pub fn pending(&self, shard: ShardId) -> Option<&Assignment> {
        self.pending.get(&shard)
    }

    /// Returns all pending proposals, in shard order.
    pub fn pending_proposals(&self) -> impl ExactSizeIterator<Item = (ShardId, &Assignment)> {
        self.pending.iter().map(|(shard, assignment)| (*shard, assignment))
    }

    /// Returns the control log index of the newest proposal, even a void one, or of a later entry that leases
    /// wait for.
    pub fn newest_proposal(&self) -> Epoch {
        self.newest_proposal
    }

    /// Returns the surviving committed replicas if the pending proposal is a repair, in which an operator has
    /// accepted the loss of all others.
    pub fn survivors(&self, shard: ShardId) -> Option<Replicas> {
        let pending =
            self.pending(shard).filter(|shard_epoch| self.repairs.get(&shard) == Some(&shard_epoch.epoch))?;
        Some(self.committed.replicas(shard).filter(|replica| pending.has_replica(*replica)).collect())
    }

    /// Returns the control state of one shard.
    pub fn row(&self, shard: ShardId) -> ShardRow {
        let map = &self.committed;
        let committed = Assignment {
            epoch: map.epoch(shard),
            owner: map.owner(shard),
            replicas: map.replicas(shard).collect(),
        };
        let repaired = self.repaired.get(&shard).copied().unwrap_or_default();
        let pending = self.pending.get(&shard).cloned();
        let repairs =
            pending.as_ref().is_some_and(|shard_epoch| self.repairs.get(&shard) == Some(&shard_epoch.epoch));
        ShardRow { committed, pending, repair_epoch: repaired, is_repair_pending: repairs }
    }

    /// Like [`ShardControl::apply_commit`], but enforces only `rules`.
    pub fn apply_commit_with_rules<R: Rules>(
        &mut self,
        rules: R,
        written_term: Term,
        decided_term: Term,
        epoch: Epoch,
        shards: &[ShardId],
    ) -> Vec<ShardId> {
        let mut changed_shards = Vec::with_capacity(shards.len());
        for shard in shards {
            let mut row = self.row(*shard);
            if !row.commit(rules, epoch, decided_term, written_term) {
                continue;
            }
            let Assignment { epoch, owner, replicas } = row.committed;
            // Proposals were validated, so this fails only if the replica table is full. The shard then stays
            // pending on every node.
            if self.committed.assign(*shard, epoch, owner, &replicas).is_ok() {
                self.pending.remove(shard);
                self.repaired.extend(self.repairs.remove(shard).map(|epoch| (*shard, epoch)));
                changed_shards.push(*shard);
            }
        }
        changed_shards
    }

    /// Makes new leases valid only on nodes that have applied the entry at `index` (rule 16), as if it were a
    /// proposal that changes no shard.
    pub fn gate_leases_on(&mut self, index: u64) {
        self.newest_proposal = self.newest_proposal.max(Epoch(index));
    }

    /// Applies the `Propose` entry at control log index `index`. Returns the shards that changed.
    pub fn apply_propose(&mut self, index: u64, changes: &[Change]) -> Vec<ShardId> {
        let epoch = Epoch(index);
        self.newest_proposal = self.newest_proposal.max(epoch);
        let mut changed_shards = Vec::with_capacity(changes.len());
        for change in changes.iter().filter(|change| change.shard.0 < self.committed.shard_count()) {
            let mut row = self.row(change.shard);
            if row.propose(AllRules, epoch, change)
                && let Some(pending) = row.pending
            {
                self.pending.insert(change.shard, pending);
                self.repairs.remove(&change.shard);
                changed_shards.push(change.shard);
            }
        }
        changed_shards
    }

    /// Applies the operator's repair at control log index `index`. A repair is a proposal that recovers from
    /// the committed replicas that it lists, however few they are. Returns the shards that changed.
    pub fn apply_repair(
        &mut self,
        index: u64,
        changes: &[Change],
        empty_policy: EmptyShardPolicy,
    ) -> Vec<ShardId> {
        let is_allowed = |change: &&Change| {
            let survives = |replica| change.replicas.contains(&replica);
            empty_policy == EmptyShardPolicy::StartEmpty
                || self.row(change.shard).committed.replicas.into_iter().any(survives)
        };
        let valid_changes = changes.iter().filter(|change| change.shard.0 < self.committed.shard_count());
        let allowed_changes: Vec<Change> = valid_changes.filter(is_allowed).cloned().collect();
        let changed_shards = self.apply_propose(index, &allowed_changes);
        self.repairs.extend(changed_shards.iter().map(|shard| (*shard, Epoch(index))));
        changed_shards
    }

    /// Applies a `Commit` entry that was decided in term `decided_term` and written to the control log in
    /// term `written_term`. Returns the shards that changed.
    pub fn apply_commit(
        &mut self,
        written_term: Term,
        decided_term: Term,
        epoch: Epoch,
        shards: &[ShardId],
    ) -> Vec<ShardId> {
        self.apply_commit_with_rules(AllRules, written_term, decided_term, epoch, shards)
    }
}

/// Serializes the map with its own codec.
mod map_bytes {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::map::ShardMap;
    use crate::map_codec::{decode_map, encode_map};

    pub(super) fn serialize<S: Serializer>(map: &ShardMap, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&encode_map(map))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ShardMap, D::Error> {
        decode_map(&Vec::<u8>::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::ids::DiskId;

    fn change(base: u64, owner: u64) -> Change {
        let replica = Replica { node: NodeId(owner), disk: DiskId(owner) };
        Change { shard: ShardId(0), base: Epoch(base), owner: NodeId(owner), replicas: [replica].into() }
    }

    #[test]
    fn proposal_on_stale_base_is_void() {
        let mut control = ShardControl::new(1);
        assert_eq!(control.apply_propose(5, &[change(0, 1)]), [ShardId(0)]);
        assert_eq!(control.apply_commit(Term(1), Term(1), Epoch(5), &[ShardId(0)]), [ShardId(0)]);
        assert_eq!(control.apply_propose(7, &[change(0, 2)]), []);
        assert_eq!(control.pending(ShardId(0)), None);
        assert_eq!(control.newest_proposal(), Epoch(7));
    }

    #[test]
    fn repair_tracks_survivors_while_pending() {
        let mut control = ShardControl::new(1);
        let replica = |node| Replica { node: NodeId(node), disk: DiskId(node) };
        let three_replica_change = Change { replicas: [1, 2, 3].map(replica).into(), ..change(0, 1) };
        control.apply_propose(5, &[three_replica_change]);
        control.apply_commit(Term(1), Term(1), Epoch(5), &[ShardId(0)]);
        assert_eq!(control.survivors(ShardId(0)), None);
        assert_eq!(
            control.apply_repair(6, &[change(4, 3)], EmptyShardPolicy::Reject),
            [],
            "the base epoch is stale"
        );
        assert_eq!(
            control.apply_repair(7, &[change(5, 9)], EmptyShardPolicy::Reject),
            [],
            "no replica survives"
        );
        assert_eq!(control.apply_repair(8, &[change(5, 3)], EmptyShardPolicy::Reject), [ShardId(0)]);
        assert_eq!(control.survivors(ShardId(0)).unwrap()[..], [replica(3)]);
        control.apply_propose(9, &[change(5, 2)]);
        assert_eq!(control.survivors(ShardId(0)), None, "an ordinary proposal needs its quorum");
        assert_eq!(control.apply_repair(10, &[change(5, 9)], EmptyShardPolicy::StartEmpty), [ShardId(0)]);
        assert_eq!(control.survivors(ShardId(0)).unwrap()[..], []);
        control.apply_commit(Term(1), Term(1), Epoch(10), &[ShardId(0)]);
        assert_eq!(control.survivors(ShardId(0)), None);
        assert_eq!(control.committed().owner(ShardId(0)), Some(NodeId(9)));
        assert_eq!(control.row(ShardId(0)).repair_epoch, Epoch(10));
    }

    #[test]
    fn commit_needs_pending_epoch_and_term() {
        let mut control = ShardControl::new(1);
        control.apply_propose(5, &[change(0, 1)]);
        control.apply_propose(6, &[change(0, 2)]);
        assert_eq!(control.apply_commit(Term(1), Term(1), Epoch(5), &[ShardId(0)]), []);
        assert_eq!(control.apply_commit(Term(2), Term(1), Epoch(6), &[ShardId(0)]), []);
        assert_eq!(control.apply_commit(Term(2), Term(2), Epoch(6), &[ShardId(0)]), [ShardId(0)]);
        assert_eq!(control.committed().owner(ShardId(0)), Some(NodeId(2)));
        assert_eq!(control.pending_proposals().len(), 0);
    }
}
