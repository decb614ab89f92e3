//! Plans a map that is divided into pools.
//!
//! Pools with equal constraints form a group and are planned together, so that small pools spread out. The
//! planner sees only the group's shards, and treats the members outside the group as draining.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{Member, MemberStatus, PlanSettings, PlannedChange, Reason};
use crate::change::Change;
use crate::ids::{NodeId, ShardId};
use crate::map::ShardMap;

/// The constraints on the nodes of some shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Constraints {
    /// The members that lack the pool's labels. They get neither replicas nor ownership.
    pub outside: BTreeSet<NodeId>,
    /// The members that lack a label which one of the pool's workloads requires of owners.
    pub ineligible: BTreeSet<NodeId>,
    /// `None` follows the cluster's setting.
    pub replicas: Option<u8>,
}

impl Constraints {
    /// Returns whether a change gives nothing new to a node outside the pool. Such a node keeps what it has
    /// until another can take it.
    pub fn permit(&self, map: &ShardMap, change: &Change) -> bool {
        change.additions(map).all(|node| !self.outside.contains(&node))
    }

    /// Puts back the replicas that a change would take from nodes outside the pool without replacing them, so
    /// that a mistyped label costs no redundancy. Returns whether the change still has an effect.
    fn keep_unreplaced(&self, whole: &GroupInputs<'_>, wanted: u8, change: &mut Change) -> bool {
        let is_leaving =
            |member: &Member| matches!(member.status, MemberStatus::Draining | MemberStatus::Lost);
        let count = change.replicas.len();
        for old in whole.map.replicas(change.shard) {
            if change.replicas.len() < usize::from(wanted)
                && self.outside.contains(&old.node)
                && !change.replicas.contains(&old)
                && whole.members.iter().any(|member| member.replica == old && !is_leaving(member))
            {
                change.replicas.push(old);
            }
        }
        change.replicas.len() == count
            || change.replicas.len() != whole.map.replicas(change.shard).count()
            || change.additions(whole.map).next().is_some()
    }

    /// Returns the members as the planner sees them in this group.
    pub(crate) fn apply(&self, members: &[Member]) -> Vec<Member> {
        let adjust = |member: &Member| match member.status {
            MemberStatus::Lost | MemberStatus::Unreachable if self.outside.contains(&member.replica.node) => {
                Member { capacity: 0, ..*member }
            }
            _ if self.outside.contains(&member.replica.node) => {
                Member { capacity: 0, status: MemberStatus::Draining, ..*member }
            }
            MemberStatus::Live if self.ineligible.contains(&member.replica.node) => {
                Member { status: MemberStatus::Ineligible, ..*member }
            }
            _ => *member,
        };
        members.iter().map(adjust).collect()
    }
}

/// Shards with equal constraints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// In ascending order.
    pub ranges: Vec<Range<u32>>,
    pub constraints: Constraints,
}

/// The groups of a map. By default, all shards are in one group without constraints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Groups(Vec<Group>);

impl Default for Groups {
    fn default() -> Groups {
        Groups::new([(0..u32::MAX, Constraints::default())])
    }
}

/// The inputs of a plan for one group. Shards are numbered within the group.
pub struct GroupInputs<'a> {
    pub map: &'a ShardMap,
    pub members: &'a [Member],
    pub weights: &'a [u32],
    pub sizes_mib: Option<&'a [u32]>,
    pub settings: PlanSettings,
    pub cooling_down: &'a BTreeSet<ShardId>,
}

impl Groups {
    pub fn new(ranges: impl IntoIterator<Item = (Range<u32>, Constraints)>) -> Groups {
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_by(|a, b| (&a.1, a.0.start).cmp(&(&b.1, b.0.start)));
        let group = |equal: &[(Range<u32>, Constraints)]| Group {
            ranges: equal.iter().map(|(range, _)| range.clone()).collect(),
            constraints: equal[0].1.clone(),
        };
        Groups(ranges.chunk_by(|a, b| a.1 == b.1).map(group).collect())
    }

    /// Returns the constraints on a shard, or `None` if the map has grown since the groups were made.
    pub fn constraints(&self, shard: ShardId) -> Option<&Constraints> {
        let has_shard = |group: &&Group| group.ranges.iter().any(|range| range.contains(&shard.0));
        self.0.iter().find(has_shard).map(|group| &group.constraints)
    }

    /// Like [`Constraints::permit`], in the group of the change's shard.
    pub fn permit(&self, map: &ShardMap, change: &Change) -> bool {
        self.constraints(change.shard).is_some_and(|constraints| constraints.permit(map, change))
    }

    /// Returns whether `new` belongs to every group that `old` belongs to.
    pub fn can_replace(&self, new: NodeId, old: NodeId) -> bool {
        let mut outsiders = self.0.iter().map(|group| &group.constraints.outside);
        outsiders.all(|outside| outside.contains(&old) || !outside.contains(&new))
    }

    /// Calls `plan` for each group, and returns all changes in shard order.
    pub fn plan(
        &self,
        whole: &GroupInputs<'_>,
        plan: impl Fn(&GroupInputs<'_>) -> Vec<PlannedChange>,
    ) -> Vec<PlannedChange> {
        let mut all_changes = Vec::new();
        for Group { ranges, constraints } in &self.0 {
            let shard_count = whole.map.shard_count();
            let shards = ranges.iter().flat_map(|range| range.start..range.end.min(shard_count));
            let shards = Vec::from_iter(shards.map(ShardId));
            let replicas = constraints.replicas.unwrap_or(whole.settings.replicas);
            let settings = PlanSettings { replicas, ..whole.settings };
            let members = constraints.apply(whole.members);
            let inputs = GroupInputs { members: &members, settings, ..*whole };
            let mut changes = match shards.len() == shard_count as usize {
                true => plan(&inputs),
                false => plan_part(&inputs, &shards, &plan),
            };
            if !constraints.outside.is_empty() {
                changes.retain_mut(|planned| {
                    constraints.keep_unreplaced(whole, replicas, &mut planned.change)
                        && constraints.permit(whole.map, &planned.change)
                });
                for planned in &mut changes {
                    if let Reason::NodeDrains(node) = planned.reason
                        && constraints.outside.contains(&node)
                    {
                        planned.reason = Reason::LabelMissing(node);
                    }
                }
            }
            all_changes.append(&mut changes);
        }
        // The stable sort merges the sorted runs.
        all_changes.sort_by_key(|planned| planned.change.shard);
        all_changes
    }
}

/// Plans only `shards`, which are in ascending order.
fn plan_part(
    whole: &GroupInputs<'_>,
    shards: &[ShardId],
    plan: impl Fn(&GroupInputs<'_>) -> Vec<PlannedChange>,
) -> Vec<PlannedChange> {
    // Missing entries stay missing, because they come last.
    let select =
        |values: &[u32]| Vec::from_iter(shards.iter().map_while(|shard| values.get(shard.index()).copied()));
    let (weights, sizes_mib) = (select(whole.weights), whole.sizes_mib.map(select));
    let cooling_down = whole.cooling_down.iter().filter_map(|shard| shards.binary_search(shard).ok());
    let map = whole.map.select(shards);
    let holders = map.holders();
    let is_involved = |member: &&Member| {
        member.capacity > 0 || holders.binary_search_by_key(&member.replica, |holder| holder.replica).is_ok()
    };
    let mut changes = plan(&GroupInputs {
        map: &map,
        members: &Vec::from_iter(whole.members.iter().filter(is_involved).copied()),
        weights: &weights,
        sizes_mib: sizes_mib.as_deref(),
        settings: whole.settings,
        cooling_down: &cooling_down.map(|index| ShardId(index as u32)).collect(),
    });
    for planned in &mut changes {
        planned.change.shard = shards[planned.change.shard.index()];
    }
    changes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ids::{DiskId, Epoch, Replica};
    use crate::plan::{Zone, plan_with_reasons};

    const POOL_SHARDS: u32 = 12;
    const POOLS: u32 = 2;
    /// More rounds than any of these maps needs to settle.
    const ROUNDS_MAX: usize = 20;

    fn member(node: u64) -> Member {
        let replica = Replica { node: NodeId(node), disk: DiskId(node) };
        Member { replica, capacity: 100, zone: Zone(0), status: MemberStatus::Live }
    }

    /// Each bit of a node's label admits it to one pool.
    fn groups(labels: &[u8]) -> Groups {
        Groups::new((0..POOLS).map(|pool| {
            let outside = (0..).zip(labels).filter(|(_, label)| *label & (1 << pool) == 0);
            let outside = outside.map(|(node, _)| NodeId(node)).collect();
            (pool * POOL_SHARDS..(pool + 1) * POOL_SHARDS, Constraints { outside, ..Constraints::default() })
        }))
    }

    /// Applies plans until one is empty, and checks each change.
    fn settle(map: &mut ShardMap, labels: &[u8], replicas: u8) {
        let (groups, members) = (groups(labels), Vec::from_iter((0..labels.len() as u64).map(member)));
        let settings = PlanSettings { replicas, threshold_percent: 5, moves_max: None };
        for _ in 0..ROUNDS_MAX {
            let cooling_down = &BTreeSet::new();
            let inputs =
                GroupInputs { map, members: &members, weights: &[], sizes_mib: None, settings, cooling_down };
            let changes = groups.plan(&inputs, |group| {
                plan_with_reasons(group.map, group.members, &[], None, &group.settings, cooling_down)
            });
            if changes.is_empty() {
                return;
            }
            for PlannedChange { change, .. } in changes {
                assert!(groups.permit(map, &change), "{change:?} leaves its pool");
                assert!(
                    change.replicas.len() >= map.replicas(change.shard).count(),
                    "{change:?} loses a replica"
                );
                map.assign(change.shard, Epoch(change.base.0 + 1), Some(change.owner), &change.replicas)
                    .unwrap();
            }
        }
        panic!("the plans do not settle");
    }

    proptest! {
        #[test]
        fn relabelling_loses_no_replica_and_leaves_no_pool(
            labellings in prop::collection::vec(prop::array::uniform6(0_u8..4), 1..4),
            replicas in 1_u8..4,
        ) {
            let mut map = ShardMap::new(POOLS * POOL_SHARDS);
            for labels in labellings {
                settle(&mut map, &labels, replicas);
                let groups = groups(&labels);
                for shard in map.shards() {
                    let outside = &groups.constraints(shard).unwrap().outside;
                    let inside = map.replicas(shard).filter(|replica| !outside.contains(&replica.node)).count();
                    prop_assert_eq!(inside, usize::from(replicas).min(labels.len() - outside.len()));
                }
            }
        }
    }
}
