//! Fault tolerance: which failures a cluster survives, given its voters, replicas and zones.
//!
//! A cluster survives a failure if the voters keep a majority and every shard accepts writes again without
//! an operator. Every report of fault tolerance comes from [`Topology::tolerance`].

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use crate::ids::{DiskId, NodeId, Replica, ShardId};
use crate::map::REPLICAS_MAX;
use crate::protocol::control::ShardControl;
use crate::protocol::quorum::{seal_quorum, write_quorum};

/// The maximum number of voters. Five survive two failures, and more would slow down every commit.
pub const VOTERS_MAX: usize = 5;

/// The contribution of a node to quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// The node votes and stores writes.
    Up,
    /// The node votes, but its replicas reject writes.
    DiskFull,
    /// The node is unreachable or stalled.
    Down,
}

/// The current state of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCondition {
    /// The node's current disk. Replicas on its earlier disks are lost.
    pub disk: DiskId,
    /// The node's failure domain. Nodes without a zone share the empty name.
    pub zone: String,
    pub availability: Availability,
}

/// A node that is up, as input to [`Topology::projected`].
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The node's failure domain.
    pub zone: &'a str,
    /// False for a node with capacity 0, which can only vote.
    pub stores_replicas: bool,
}

/// The consequences of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Impact {
    /// The voters have no majority, so nothing is served.
    pub stops_cluster: bool,
    /// The number of shards without a quorum of replicas.
    pub shards_unavailable: usize,
}

impl Impact {
    /// Whether all shards are served again after the failover.
    pub fn is_survivable(self) -> bool {
        !self.stops_cluster && self.shards_unavailable == 0
    }
}

/// The failures that a cluster survives, in addition to the nodes that are already down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tolerance {
    /// The number of arbitrary nodes that may fail at once.
    pub node_failures: usize,
    /// The number of failures that the voters' majority survives, ignoring shards.
    pub voter_failures: usize,
    /// The number of shards that have a quorum but no spare replica.
    pub shards_at_risk: usize,
    /// The zones whose loss is not survivable.
    pub critical_zones: BTreeMap<String, Impact>,
}

/// The available members of a voter set or replica set, and how many of them are needed.
#[derive(Clone, Debug)]
struct Quorum {
    available: SmallVec<NodeId, REPLICAS_MAX>,
    needed: usize,
}

impl Quorum {
    fn from_voters(voters: &BTreeSet<NodeId>, nodes: &BTreeMap<NodeId, NodeCondition>) -> Quorum {
        let is_up = |id: &NodeId| nodes.get(id).is_some_and(|node| node.availability != Availability::Down);
        Quorum { available: voters.iter().copied().filter(is_up).collect(), needed: voters.len() / 2 + 1 }
    }

    fn from_replicas(
        replicas: impl ExactSizeIterator<Item = Replica>,
        nodes: &BTreeMap<NodeId, NodeCondition>,
    ) -> Quorum {
        let count = replicas.len();
        let (mut available, mut can_shrink) = (SmallVec::new(), count > 0);
        for replica in replicas {
            let Some(node) = nodes.get(&replica.node) else { continue };
            match node.availability {
                Availability::Up if node.disk == replica.disk => available.push(replica.node),
                Availability::Up | Availability::DiskFull => can_shrink = false,
                Availability::Down => {}
            }
        }
        // Half of an even number of replicas continue alone, but only if the other half is down (rule 20).
        Quorum { available, needed: if can_shrink { seal_quorum(count) } else { write_quorum(count) } }
    }

    /// Returns how many more members may fail, or `None` if the quorum is already lost.
    fn spare(&self) -> Option<usize> {
        self.available.len().checked_sub(self.needed)
    }

    fn survives(&self, failed_nodes: &BTreeSet<NodeId>) -> bool {
        self.available.iter().filter(|node| !failed_nodes.contains(node)).count() >= self.needed
    }
}

/// The quorums that a cluster depends on, and the zones of their members.
#[derive(Clone, Debug)]
pub struct Topology {
    zones: BTreeMap<String, BTreeSet<NodeId>>,
    /// One quorum per voter set: there are two during a membership change.
    voters: Vec<Quorum>,
    /// For each shard, its committed replicas and any proposed ones, which may be committed at any moment.
    shards: Vec<SmallVec<Quorum, 1>>,
}

impl Topology {
    /// Builds the current topology. Voters and replicas that are not in `nodes` count as down.
    pub fn new(
        nodes: &BTreeMap<NodeId, NodeCondition>,
        voters: &[BTreeSet<NodeId>],
        control: &ShardControl,
    ) -> Topology {
        let mut zones: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
        for (id, node) in nodes {
            zones.entry(node.zone.clone()).or_default().insert(*id);
        }
        let map = control.committed();
        let quorums = |shard| {
            let proposed_replicas = control.pending(shard).map(|pending| pending.replicas.iter().copied());
            let proposed_replicas = proposed_replicas.map(|replicas| Quorum::from_replicas(replicas, nodes));
            std::iter::once(Quorum::from_replicas(map.replicas(shard), nodes))
                .chain(proposed_replicas)
                .collect()
        };
        Topology {
            zones,
            voters: voters.iter().map(|voters| Quorum::from_voters(voters, nodes)).collect(),
            shards: map.shards().map(quorums).collect(),
        }
    }

    /// Builds the topology that these nodes will have once votes and replicas are spread evenly over their
    /// zones.
    ///
    /// There can be several even spreads, so this includes the worst one for each zone. Its shards are only
    /// representatives, and their number differs from the cluster's.
    pub fn projected(nodes: &[Candidate<'_>], replicas: usize) -> Topology {
        let by_zone = |eligible: fn(&Candidate<'_>) -> bool| {
            let mut zones: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
            for (id, node) in (0..).zip(nodes).filter(|(_, node)| eligible(node)) {
                zones.entry(node.zone.to_owned()).or_default().insert(NodeId(id));
            }
            zones
        };
        let (zones, storage) = (by_zone(|_| true), by_zone(|node| node.stores_replicas));
        let voter_count = voter_count(nodes.iter().map(|node| node.zone), replicas);
        let voters = |first: &String| Quorum {
            available: spread(&zones, first, voter_count),
            needed: voter_count / 2 + 1,
        };
        let shard = |first: &String| {
            let available = spread(&storage, first, replicas);
            SmallVec::from([Quorum { needed: seal_quorum(available.len()).max(1), available }])
        };
        Topology {
            voters: zones.keys().map(voters).collect(),
            shards: zones.keys().map(shard).collect(),
            zones,
        }
    }

    /// Counts one replica of a shard as down.
    pub fn exclude_replica(&mut self, shard: ShardId, node: NodeId) {
        for quorum in self.shards.get_mut(shard.0 as usize).into_iter().flatten() {
            quorum.available.retain(|available| *available != node);
        }
    }

    /// Returns the consequences if these nodes fail at once.
    pub fn impact(&self, failed_nodes: &BTreeSet<NodeId>) -> Impact {
        let survive = |quorums: &[Quorum]| quorums.iter().all(|quorum| quorum.survives(failed_nodes));
        Impact {
            stops_cluster: !survive(&self.voters),
            shards_unavailable: self.shards.iter().filter(|shard| !survive(shard)).count(),
        }
    }

    /// Returns the failures that the cluster survives.
    pub fn tolerance(&self) -> Tolerance {
        // `None` is less than any number, so one lost quorum decides.
        let min_spare = |quorums: &[Quorum]| quorums.iter().map(Quorum::spare).min().flatten();
        let shards = || self.shards.iter().map(|shard| min_spare(shard));
        let voter_failures = min_spare(&self.voters).unwrap_or(0);
        let zones = self.zones.iter().map(|(zone, nodes)| (zone.clone(), self.impact(nodes)));
        Tolerance {
            node_failures: shards().min().flatten().unwrap_or(0).min(voter_failures),
            voter_failures,
            shards_at_risk: shards().filter(|min_spare| *min_spare == Some(0)).count(),
            critical_zones: zones.filter(|(_, impact)| !impact.is_survivable()).collect(),
        }
    }
}

/// Returns how many nodes should vote, given the zone of each eligible node and the number of replicas per
/// shard.
///
/// The number is odd, because an even number needs the same majority as one more. Five voters would give a
/// zone the majority if there are only two other zones with one node each, so three vote then. With five
/// replicas that zone has the majority of each shard anyway, and five voters survive more node failures.
pub fn voter_count<'a>(zones: impl Iterator<Item = &'a str>, replicas: usize) -> usize {
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    zones.for_each(|zone| *sizes.entry(zone).or_default() += 1);
    let mut count = sizes.values().sum::<usize>().min(VOTERS_MAX);
    if sizes.len() >= 3 && replicas < VOTERS_MAX {
        count = count.min(sizes.values().map(|size| (*size).min(VOTERS_MAX / 2)).sum());
    }
    if count.is_multiple_of(2) { count.saturating_sub(1) } else { count }
}

/// Picks up to `count` nodes round-robin over the zones, starting with the zone `first`.
fn spread(
    zones: &BTreeMap<String, BTreeSet<NodeId>>,
    first: &str,
    count: usize,
) -> SmallVec<NodeId, REPLICAS_MAX> {
    let other_zones = zones.iter().filter(|(zone, _)| *zone != first).map(|(_, nodes)| nodes);
    let order = zones.get(first).into_iter().chain(other_zones);
    let round = |round: usize| order.clone().filter_map(move |nodes| nodes.iter().nth(round).copied());
    (0..count).flat_map(round).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::Change;
    use crate::ids::{Epoch, ShardId, Term};

    /// Creates one node per letter, which names its zone. Node IDs start at 0.
    fn nodes(zones: &str) -> BTreeMap<NodeId, NodeCondition> {
        let node = |(id, zone): (u64, char)| {
            (
                NodeId(id),
                NodeCondition { disk: DiskId(id), zone: zone.into(), availability: Availability::Up },
            )
        };
        (0..).zip(zones.chars()).map(node).collect()
    }

    fn set(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn change(base: u64, ids: &[u64]) -> Change {
        let replicas = ids.iter().map(|id| Replica { node: NodeId(*id), disk: DiskId(*id) }).collect();
        Change { shard: ShardId(0), base: Epoch(base), owner: NodeId(ids[0]), replicas }
    }

    fn one_shard(replicas: &[u64]) -> ShardControl {
        let mut control = ShardControl::new(1);
        control.apply_propose(1, &[change(0, replicas)]);
        control.apply_commit(Term(1), Term(1), Epoch(1), &[ShardId(0)]);
        control
    }

    fn critical(tolerance: &Tolerance) -> String {
        tolerance.critical_zones.keys().cloned().collect()
    }

    #[test]
    fn unusable_replicas_do_not_count() {
        let (voters, control) = ([set(&[0, 1, 2, 3, 4])], one_shard(&[0, 1, 2]));
        let healthy = Topology::new(&nodes("aaaaa"), &voters, &control).tolerance();
        assert_eq!((healthy.node_failures, healthy.voter_failures, healthy.shards_at_risk), (1, 2, 0));
        for (disk, availability, voter_failures) in
            [(2, Availability::Down, 1), (2, Availability::DiskFull, 2), (9, Availability::Up, 2)]
        {
            let mut nodes = nodes("aaaaa");
            nodes.insert(NodeId(2), NodeCondition { disk: DiskId(disk), zone: "a".into(), availability });
            let tolerance = Topology::new(&nodes, &voters, &control).tolerance();
            assert_eq!((tolerance.node_failures, tolerance.shards_at_risk), (0, 1), "{availability:?}");
            assert_eq!(tolerance.voter_failures, voter_failures, "{availability:?}");
        }
    }

    #[test]
    fn full_disk_prevents_shrinking() {
        let (mut nodes, voters, control) =
            (nodes("aaaaa"), [set(&[0, 1, 2, 3, 4])], one_shard(&[0, 1, 2, 3]));
        assert_eq!(Topology::new(&nodes, &voters, &control).tolerance().node_failures, 2);
        nodes.get_mut(&NodeId(3)).unwrap().availability = Availability::DiskFull;
        assert_eq!(Topology::new(&nodes, &voters, &control).tolerance().node_failures, 0);
    }

    #[test]
    fn changes_in_progress_count() {
        let (nodes, mut control) = (nodes("abcab"), one_shard(&[0, 1, 2]));
        assert_eq!(critical(&Topology::new(&nodes, &[set(&[0, 1, 2])], &control).tolerance()), "");
        control.apply_propose(3, &[change(1, &[0, 1, 4])]);
        let tolerance = Topology::new(&nodes, &[set(&[0, 1, 2]), set(&[0, 1, 3])], &control).tolerance();
        assert_eq!(tolerance.critical_zones["a"], Impact { stops_cluster: true, shards_unavailable: 0 });
        assert_eq!(tolerance.critical_zones["b"], Impact { stops_cluster: false, shards_unavailable: 1 });
    }

    #[test]
    fn projection_assumes_the_worst_even_spread() {
        for (zones, replicas, failures, expected) in [
            ("a", 3, 0, "a"),
            ("aab", 3, 1, "a"),
            ("aabb", 3, 1, "ab"),
            ("aaabc", 3, 1, ""),
            ("aaabc", 5, 2, "a"),
            ("aabbc", 5, 2, ""),
            ("abc", 1, 0, "abc"),
        ] {
            let candidate = |index| Candidate { zone: &zones[index..=index], stores_replicas: true };
            let nodes: Vec<Candidate<'_>> = (0..zones.len()).map(candidate).collect();
            let tolerance = Topology::projected(&nodes, replicas).tolerance();
            assert_eq!(
                (tolerance.node_failures, critical(&tolerance).as_str()),
                (failures, expected),
                "{zones}"
            );
        }
    }
}
