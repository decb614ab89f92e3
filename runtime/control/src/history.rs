//! The placement history of shards: the most recent changes of each shard, with the reasons known to the
//! control log.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::{Epoch, NodeId, Replica, ShardId};
use shardloom_sharding::map::ShardMap;
use shardloom_sharding::plan::Constraints;
use shardloom_sharding::protocol::control::Assignment;

use crate::exclusions::Exclusions;
use crate::level::FormatLevel;
use crate::member::{Member, MembershipState};

/// Maximum number of changes retained per shard. This is enough for an operator to review, and each change
/// adds about 40 bytes to every snapshot.
pub const CHANGES_PER_SHARD_MAX: usize = 8;

/// The reason why the leader treated a node as unavailable when it planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AbsenceReason {
    /// The node's lease had expired.
    Silent,
    /// The node was shutting down.
    Leaving,
    /// The node's disk was full.
    Full,
    /// The node could not run a deployed workload.
    ComponentMissing,
}

impl AbsenceReason {
    /// Returns the format level that this variant requires.
    pub(crate) fn level(self) -> FormatLevel {
        match self {
            AbsenceReason::Silent | AbsenceReason::Leaving | AbsenceReason::Full => FormatLevel(1),
            AbsenceReason::ComponentMissing => crate::legacy::MISSING_COMPONENTS,
        }
    }
}

/// The reason for a shard change. Variants are encoded by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChangeReason {
    /// The shard had no owner yet.
    First,
    /// An operator accepted data loss.
    Repaired,
    /// The node had been removed from the cluster.
    Removed(NodeId),
    /// An operator is draining the node.
    Draining(NodeId),
    /// The node's lease had expired.
    Silent(NodeId),
    /// The node was shutting down.
    Leaving(NodeId),
    /// The node's disk was full.
    Full(NodeId),
    /// The node came back with a different disk.
    NewDisk(NodeId),
    /// The node was new, and held no shards yet.
    Newcomer(NodeId),
    /// The shard had fewer replicas than configured.
    TooFew,
    /// The shard had more replicas than configured.
    TooMany,
    /// The change balanced the load of nodes, or the spread of replicas across zones.
    Levelled,
    /// Only the epoch changed, because the owner had restarted or the previous change was stuck.
    Anew,
    /// The node is quarantined.
    Quarantined(NodeId),
    /// The node lacks a label that the shard's pool or a workload requires.
    LabelMissing(NodeId),
    /// The node could not run a deployed workload.
    ComponentMissing(NodeId),
}

/// A committed change of one shard's assignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochChange {
    /// The index at which the change was committed.
    pub index: u64,
    /// The shard's new epoch, which is the index at which the change was proposed.
    pub epoch: Epoch,
    /// The previous owner, or `None` for the first assignment.
    pub from: Option<NodeId>,
    /// The new owner.
    pub to: Option<NodeId>,
    /// The nodes that gained a replica.
    pub gained: Vec<NodeId>,
    /// The nodes that lost their replica.
    pub lost: Vec<NodeId>,
    /// The reasons, as known to the control log when the change was proposed.
    pub reasons: Vec<ChangeReason>,
}

/// The most recent changes of all shards, and the reasons for pending changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardHistory {
    /// The lists are shared, because the control state is cloned to measure it and to check commands.
    changes: BTreeMap<ShardId, Arc<VecDeque<EpochChange>>>,
    pending: BTreeMap<ShardId, Vec<ChangeReason>>,
}

/// The state of the cluster when a proposal was made.
pub(crate) struct ProposalContext<'a> {
    pub(crate) members: &'a BTreeMap<NodeId, Member>,
    /// The members that hold no replicas yet.
    pub(crate) newcomers: &'a BTreeSet<NodeId>,
    /// The nodes that the leader treated as unavailable.
    pub(crate) absent: &'a BTreeMap<NodeId, AbsenceReason>,
    /// The members that must not own shards.
    pub(crate) exclusions: &'a Exclusions,
    /// The members that lack labels for the shard.
    pub(crate) constraints: &'a Constraints,
    /// Whether the proposal is an operator's repair.
    pub(crate) repair: bool,
}

impl ShardHistory {
    /// Returns the retained changes of a shard, oldest first.
    pub fn changes(&self, shard: ShardId) -> impl Iterator<Item = &EpochChange> {
        self.changes.get(&shard).into_iter().flat_map(|changes| changes.iter())
    }

    /// Returns the reasons for a shard's pending change.
    pub fn pending(&self, shard: ShardId) -> &[ChangeReason] {
        self.pending.get(&shard).map_or(&[], Vec::as_slice)
    }

    /// Records the reasons for a proposed change.
    pub(crate) fn record_proposal(&mut self, shard: ShardId, reasons: Vec<ChangeReason>) {
        self.pending.insert(shard, reasons);
    }

    /// Records that the proposed change was committed at `index`.
    pub(crate) fn record_commit(
        &mut self,
        index: u64,
        shard: ShardId,
        before: &Assignment,
        after: &Assignment,
    ) {
        let reasons = self.pending.remove(&shard).unwrap_or_default();
        let changes = Arc::make_mut(self.changes.entry(shard).or_default());
        if changes.len() == CHANGES_PER_SHARD_MAX {
            changes.pop_front();
        }
        changes.push_back(EpochChange {
            index,
            epoch: after.epoch,
            from: before.owner,
            to: after.owner,
            gained: replica_difference(after, before),
            lost: replica_difference(before, after),
            reasons,
        });
    }
}

/// Returns the nodes that have a replica in `assignment` but not in `other`.
fn replica_difference(assignment: &Assignment, other: &Assignment) -> Vec<NodeId> {
    let other_nodes: BTreeSet<NodeId> = other.replicas.iter().map(|replica| replica.node).collect();
    assignment
        .replicas
        .iter()
        .map(|replica| replica.node)
        .filter(|node| !other_nodes.contains(node))
        .collect()
}

/// Returns the reasons for changing a shard from one assignment to another.
pub(crate) fn reasons(
    before: &Assignment,
    after: &Assignment,
    context: &ProposalContext<'_>,
) -> Vec<ChangeReason> {
    if before.owner.is_none() {
        return vec![ChangeReason::First];
    }
    if context.repair {
        return vec![ChangeReason::Repaired];
    }
    let departing_replicas = before.replicas.iter().filter(|replica| !after.has_replica(**replica));
    let mut departing_replicas: Vec<Replica> = departing_replicas.copied().collect();
    let departing_owner = before.owner.filter(|_| before.owner != after.owner);
    let owner_replicas = before.replicas.iter().filter(|replica| Some(replica.node) == departing_owner);
    departing_replicas.extend(owner_replicas);
    let mut reasons: BTreeSet<ChangeReason> =
        departing_replicas.iter().filter_map(|replica| departure_reason(*replica, context)).collect();
    if !reasons.is_empty() {
        return reasons.into_iter().collect();
    }
    let gained_replicas = replica_difference(after, before);
    let receivers = gained_replicas.iter().copied().chain(after.owner.filter(|_| departing_owner.is_some()));
    // A newcomer neither owns a shard nor holds a replica.
    reasons.extend(receivers.filter(|node| context.newcomers.contains(node)).map(ChangeReason::Newcomer));
    let (count_after, count_before) = (after.replicas.len(), before.replicas.len());
    let extra = match count_after.cmp(&count_before) {
        Ordering::Greater => Some(ChangeReason::TooFew),
        Ordering::Less => Some(ChangeReason::TooMany),
        Ordering::Equal if departing_owner.is_none() && gained_replicas.is_empty() => {
            Some(ChangeReason::Anew)
        }
        Ordering::Equal => reasons.is_empty().then_some(ChangeReason::Levelled),
    };
    reasons.extend(extra);
    reasons.into_iter().collect()
}

/// Returns the reason why a node loses a replica or ownership, unless that is only to balance other nodes.
fn departure_reason(replica: Replica, context: &ProposalContext<'_>) -> Option<ChangeReason> {
    let node = replica.node;
    let Some(member) = context.members.get(&node) else { return Some(ChangeReason::Removed(node)) };
    if member.standing == MembershipState::Draining {
        return Some(ChangeReason::Draining(node));
    }
    match context.absent.get(&node) {
        Some(AbsenceReason::Silent) => Some(ChangeReason::Silent(node)),
        Some(AbsenceReason::Leaving) => Some(ChangeReason::Leaving(node)),
        Some(AbsenceReason::Full) => Some(ChangeReason::Full(node)),
        _ if context.exclusions.quarantine(node).is_some() => Some(ChangeReason::Quarantined(node)),
        _ if context.constraints.outside.contains(&node)
            || context.constraints.ineligible.contains(&node) =>
        {
            Some(ChangeReason::LabelMissing(node))
        }
        _ if member.disk != replica.disk => Some(ChangeReason::NewDisk(node)),
        Some(AbsenceReason::ComponentMissing) => Some(ChangeReason::ComponentMissing(node)),
        None => None,
    }
}

/// Returns the members that hold no replica of any shard.
pub(crate) fn newcomers(members: &BTreeMap<NodeId, Member>, map: &ShardMap) -> BTreeSet<NodeId> {
    let mut newcomers: BTreeSet<NodeId> = members.keys().copied().collect();
    for holder in map.holders() {
        newcomers.remove(&holder.replica.node);
    }
    newcomers
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::DiskId;

    use super::*;
    use crate::BootstrapConfig;

    fn assignment(owner: u64, nodes: &[u64]) -> Assignment {
        let replica = |node: &u64| Replica { node: NodeId(*node), disk: DiskId(100 + node) };
        Assignment {
            epoch: Epoch(7),
            owner: Some(NodeId(owner)),
            replicas: nodes.iter().map(replica).collect(),
        }
    }

    /// Returns the reasons for an assignment change in a four-member cluster that `change` has modified.
    fn reasons_for_change(
        assignments: [Assignment; 2],
        absent: &[(u64, AbsenceReason)],
        change: impl FnOnce(&mut BTreeMap<NodeId, Member>),
    ) -> Vec<ChangeReason> {
        let founder = BootstrapConfig::example().founder;
        let member = |node: u64| Member { node: NodeId(node), disk: DiskId(100 + node), ..founder.clone() };
        let mut members: BTreeMap<NodeId, Member> =
            (1..=4).map(|node| (NodeId(node), member(node))).collect();
        change(&mut members);
        let absent = absent.iter().map(|(node, absence)| (NodeId(*node), *absence)).collect();
        let newcomers = BTreeSet::from([NodeId(4)]);
        let mut exclusions = Exclusions::default();
        exclusions.start_quarantine(9, NodeId(2), "it ends again and again".into(), &members).unwrap();
        let (exclusions, repair) = (&exclusions, false);
        let context = ProposalContext {
            members: &members,
            newcomers: &newcomers,
            absent: &absent,
            exclusions,
            constraints: &Constraints::default(),
            repair,
        };
        let [before, after] = assignments;
        reasons(&before, &after, &context)
    }

    #[test]
    fn departing_node_is_primary_reason() {
        let change = || [assignment(1, &[1, 2, 3]), assignment(2, &[2, 3, 4])];
        let no_change = |_: &mut BTreeMap<NodeId, Member>| {};
        assert_eq!(
            reasons_for_change(change(), &[(1, AbsenceReason::Silent)], no_change),
            [ChangeReason::Silent(NodeId(1))]
        );
        assert_eq!(
            reasons_for_change(change(), &[(1, AbsenceReason::Leaving)], no_change),
            [ChangeReason::Leaving(NodeId(1))]
        );
        assert_eq!(
            reasons_for_change(change(), &[(1, AbsenceReason::Full)], no_change),
            [ChangeReason::Full(NodeId(1))]
        );
        let remove_member = |members: &mut BTreeMap<NodeId, Member>| drop(members.remove(&NodeId(1)));
        assert_eq!(
            reasons_for_change(change(), &[(1, AbsenceReason::Silent)], remove_member),
            [ChangeReason::Removed(NodeId(1))]
        );
        let drain_member = |members: &mut BTreeMap<NodeId, Member>| {
            members.get_mut(&NodeId(1)).unwrap().standing = MembershipState::Draining;
        };
        assert_eq!(reasons_for_change(change(), &[], drain_member), [ChangeReason::Draining(NodeId(1))]);
        let replace_disk = |members: &mut BTreeMap<NodeId, Member>| {
            members.get_mut(&NodeId(1)).unwrap().disk = DiskId(900);
        };
        assert_eq!(reasons_for_change(change(), &[], replace_disk), [ChangeReason::NewDisk(NodeId(1))]);
        // Only the ownership moves. The log stays where it is.
        let owner = [assignment(1, &[1, 2, 3]), assignment(2, &[1, 2, 3])];
        assert_eq!(
            reasons_for_change(owner, &[(1, AbsenceReason::Silent), (3, AbsenceReason::Silent)], no_change),
            [ChangeReason::Silent(NodeId(1))]
        );
    }

    #[test]
    fn quarantine_explains_owner_change() {
        let change = || [assignment(2, &[1, 2, 3]), assignment(1, &[1, 2, 3])];
        assert_eq!(reasons_for_change(change(), &[], |_| {}), [ChangeReason::Quarantined(NodeId(2))]);
        assert_eq!(
            reasons_for_change(change(), &[(2, AbsenceReason::Silent)], |_| {}),
            [ChangeReason::Silent(NodeId(2))]
        );
    }

    #[test]
    fn other_changes_cite_newcomer_or_balance() {
        let reasons_for = |before, after| reasons_for_change([before, after], &[], |_| {});
        let three_replicas = || assignment(1, &[1, 2, 3]);
        assert_eq!(
            reasons_for(three_replicas(), assignment(4, &[2, 3, 4])),
            [ChangeReason::Newcomer(NodeId(4))]
        );
        assert_eq!(reasons_for(three_replicas(), assignment(2, &[1, 2, 3])), [ChangeReason::Levelled]);
        assert_eq!(reasons_for(assignment(1, &[1, 2]), three_replicas()), [ChangeReason::TooFew]);
        assert_eq!(reasons_for(three_replicas(), assignment(1, &[1, 2])), [ChangeReason::TooMany]);
        assert_eq!(reasons_for(three_replicas(), three_replicas()), [ChangeReason::Anew]);
        assert_eq!(reasons_for(Assignment::default(), three_replicas()), [ChangeReason::First]);
    }

    #[test]
    fn retains_only_recent_changes() {
        let mut history = ShardHistory::default();
        let shard = ShardId(3);
        for index in 0..CHANGES_PER_SHARD_MAX as u64 + 2 {
            history.record_proposal(shard, vec![ChangeReason::Levelled]);
            let [before, after] = [assignment(1, &[1, 2]), assignment(2, &[2, 3])];
            history.record_commit(index, shard, &before, &after);
        }
        assert_eq!(history.changes(shard).count(), CHANGES_PER_SHARD_MAX);
        let last = history.changes(shard).last().unwrap();
        assert_eq!((last.from, last.to), (Some(NodeId(1)), Some(NodeId(2))));
        assert_eq!((last.gained.as_slice(), last.lost.as_slice()), (&[NodeId(3)][..], &[NodeId(1)][..]));
        assert_eq!(last.reasons, [ChangeReason::Levelled]);
        assert!(history.pending(shard).is_empty() && history.changes(ShardId(0)).next().is_none());
    }
}
