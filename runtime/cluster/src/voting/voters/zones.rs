//! Property test of voter selection together with the planner: after any order of joins and drains, a cluster
//! with undrained nodes in three zones survives the loss of any zone.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::Index;
use shardloom_sharding::ids::{DiskId, Epoch, NodeId, Replica, ShardId, Term};
use shardloom_sharding::plan::{Member, MemberStatus, PlanSettings, Zone, plan};
use shardloom_sharding::protocol::control::ShardControl;
use shardloom_sharding::tolerance::{Availability, Candidate, NodeCondition, Topology, VOTERS_MAX};

use super::{GroupView, MembershipStep, NodeHealth, NodeLifecycle, PeerView, Successor};

const SHARDS: u32 = 24;
const REPLICAS: u8 = 3;
/// More steps than any cluster needs to settle.
const STEPS_MAX: usize = 100;

#[derive(Clone, Copy, Debug)]
struct NewNode {
    zone: u32,
    capacity: u32,
}

#[derive(Clone, Debug)]
enum ZoneTestEvent {
    Join(NewNode),
    Drain(Index),
    Undrain(Index),
    Elect(Index),
    /// The leader takes one step with the voters, and finishes at most this many moves.
    Progress(usize),
}

struct ZoneTestCluster {
    members: Vec<Member>,
    group: GroupView,
    control: ShardControl,
    index: u64,
}

impl ZoneTestCluster {
    /// Creates a cluster in which all initial nodes vote, as after `--expect`.
    fn bootstrap(founders: &[NewNode]) -> ZoneTestCluster {
        let nodes: BTreeSet<NodeId> = (0..founders.len() as u64).map(NodeId).collect();
        let (leader, voters, replicas) = (NodeId(0), vec![nodes.clone()], REPLICAS.into());
        let group = GroupView { leader, peers: Vec::new(), voters, nodes, committed: true, replicas };
        let mut cluster =
            ZoneTestCluster { members: Vec::new(), group, control: ShardControl::new(SHARDS), index: 0 };
        founders.iter().for_each(|node| cluster.join(*node));
        cluster.finish_moves(usize::MAX);
        cluster
    }

    fn join(&mut self, NewNode { zone, capacity }: NewNode) {
        let node = NodeId(self.members.len() as u64);
        let replica = Replica { node, disk: DiskId(node.0) };
        self.members.push(Member { replica, capacity, zone: Zone(zone), status: MemberStatus::Live });
        let (zone, lifecycle) = (zone.to_string(), NodeLifecycle::Active);
        self.group.peers.push(PeerView { node, zone, lifecycle, health: NodeHealth::Steady, behind: 0 });
    }

    fn undrained(&self) -> impl Iterator<Item = &PeerView> {
        self.group.peers.iter().filter(|peer| peer.lifecycle == NodeLifecycle::Active)
    }

    fn apply(&mut self, event: &ZoneTestEvent) {
        match event {
            ZoneTestEvent::Join(node) => self.join(*node),
            // The last undrained node cannot be drained.
            ZoneTestEvent::Drain(_) if self.undrained().count() == 1 => {}
            ZoneTestEvent::Drain(node) => {
                self.set_state(node, MemberStatus::Draining, NodeLifecycle::Draining)
            }
            ZoneTestEvent::Undrain(node) => self.set_state(node, MemberStatus::Live, NodeLifecycle::Active),
            ZoneTestEvent::Elect(voter) => {
                self.group.leader = *voter.get(&self.group.voters[0].iter().copied().collect::<Vec<_>>());
            }
            ZoneTestEvent::Progress(moves) => {
                self.step_voters();
                self.finish_moves(*moves);
            }
        }
    }

    fn set_state(&mut self, node: &Index, status: MemberStatus, lifecycle: NodeLifecycle) {
        node.get_mut(&mut self.members).status = status;
        node.get_mut(&mut self.group.peers).lifecycle = lifecycle;
    }

    /// Returns whether the group changed.
    fn step_voters(&mut self) -> bool {
        match self.group.next_step() {
            MembershipStep::Idle => return false,
            MembershipStep::AddLearner(node) => self.group.nodes.extend([node]),
            MembershipStep::SetVoters(voters) => self.group.voters = vec![voters],
            MembershipStep::StepDown => match self.group.successor() {
                Some(Successor::Voter(node)) => self.group.leader = node,
                other => panic!("no voter can succeed the leader: {other:?}"),
            },
            MembershipStep::RemoveNodes(nodes) => panic!("{nodes:?} were not removed"),
        }
        true
    }

    /// Returns whether the map changed.
    fn finish_moves(&mut self, max: usize) -> bool {
        let settings = PlanSettings { replicas: REPLICAS, threshold_percent: 10, moves_max: None };
        let mut changes = plan(self.control.committed(), &self.members, &[], &settings);
        changes.truncate(max);
        let shards: Vec<ShardId> = changes.iter().map(|change| change.shard).collect();
        self.index += 1;
        self.control.apply_propose(self.index, &changes);
        self.control.apply_commit(Term(1), Term(1), Epoch(self.index), &shards);
        !changes.is_empty()
    }

    fn settle(&mut self) {
        let is_settled = (0..STEPS_MAX).any(|_| !self.step_voters() && !self.finish_moves(usize::MAX));
        assert!(is_settled, "voters or replicas keep changing");
    }

    fn topology(&self) -> Topology {
        let condition = |peer: &PeerView| {
            let (disk, zone) = (DiskId(peer.node.0), peer.zone.clone());
            (peer.node, NodeCondition { disk, zone, availability: Availability::Up })
        };
        let nodes: BTreeMap<NodeId, NodeCondition> = self.group.peers.iter().map(condition).collect();
        Topology::new(&nodes, &self.group.voters, &self.control)
    }
}

fn new_node() -> impl Strategy<Value = NewNode> {
    let zone = prop_oneof![4 => Just(0), 2 => Just(1), 2 => Just(2), 1 => Just(3)];
    (zone, prop_oneof![Just(100), 1..400u32]).prop_map(|(zone, capacity)| NewNode { zone, capacity })
}

fn event() -> impl Strategy<Value = ZoneTestEvent> {
    prop_oneof![
        3 => new_node().prop_map(ZoneTestEvent::Join),
        3 => any::<Index>().prop_map(ZoneTestEvent::Drain),
        1 => any::<Index>().prop_map(ZoneTestEvent::Undrain),
        1 => any::<Index>().prop_map(ZoneTestEvent::Elect),
        8 => (0..=SHARDS as usize).prop_map(ZoneTestEvent::Progress),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn settled_cluster_survives_any_zone(
        founders in prop::collection::vec(new_node(), 1..8),
        events in prop::collection::vec(event(), 0..40),
    ) {
        let mut cluster = ZoneTestCluster::bootstrap(&founders);
        events.iter().for_each(|event| cluster.apply(event));
        cluster.settle();
        prop_assert!(cluster.group.voters[0].len() <= VOTERS_MAX);

        let tolerance = cluster.topology().tolerance();
        let zones: BTreeSet<&String> = cluster.undrained().map(|peer| &peer.zone).collect();
        prop_assert_eq!(tolerance.critical_zones.is_empty(), zones.len() >= 3, "{:?}", tolerance);

        // The prompt before a drain predicts this state.
        let candidates: Vec<Candidate<'_>> =
            cluster.undrained().map(|peer| Candidate { zone: &peer.zone, stores_replicas: true }).collect();
        let projected = Topology::projected(&candidates, REPLICAS.into()).tolerance();
        prop_assert_eq!(projected.node_failures, tolerance.node_failures);
        prop_assert_eq!(projected.critical_zones.is_empty(), tolerance.critical_zones.is_empty());
        prop_assert!(tolerance.critical_zones.keys().all(|zone| projected.critical_zones.contains_key(zone)));
    }
}
