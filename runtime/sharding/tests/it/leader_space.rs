//! Tests for the leader's handling of nodes with full disks.

use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{Boot, DiskId, Epoch, NodeId, Replica, ShardId, Term};
use shardloom_sharding::plan::{Member, MemberStatus, PlanSettings, Zone};
use shardloom_sharding::protocol::control::ShardControl;
use shardloom_sharding::protocol::leader::{LeaderCommand, LeaderCore, LeaderEvent, LeaderSettings};
use shardloom_sharding::protocol::messages::{DiskState, FromLeader, ToLeader};
use shardloom_sharding::protocol::timing::{Time, Timing};

const SHARDS: u32 = 6;
const NODES: [u64; 3] = [1, 2, 3];
const TERM: Term = Term(1);

fn replica(node: u64) -> Replica {
    Replica { node: NodeId(node), disk: DiskId(node) }
}

/// Returns the members, with the given nodes in quarantine.
pub(crate) fn members(quarantined_nodes: &[u64]) -> Vec<Member> {
    let status = |node| match quarantined_nodes.contains(&node) {
        true => MemberStatus::Quarantined,
        false => MemberStatus::Live,
    };
    let member = |node| Member { replica: replica(node), capacity: 1, zone: Zone(0), status: status(node) };
    NODES.map(member).to_vec()
}

/// A leader and its clock, with shards spread evenly over three nodes.
pub(crate) struct TestLeader {
    pub(crate) core: LeaderCore,
    control: ShardControl,
    now: Time,
    renewals: u64,
}

impl TestLeader {
    pub(crate) fn new() -> TestLeader {
        let mut control = ShardControl::new(SHARDS);
        let owner = |shard: u32| NODES[shard as usize % NODES.len()];
        let changes: Vec<Change> = (0..SHARDS)
            .map(|shard| Change {
                shard: ShardId(shard),
                base: Epoch(0),
                owner: NodeId(owner(shard)),
                replicas: NODES.map(replica).into_iter().collect(),
            })
            .collect();
        control.apply_propose(5, &changes);
        let shards: Vec<ShardId> = (0..SHARDS).map(ShardId).collect();
        control.apply_commit(TERM, TERM, Epoch(5), &shards);
        let plan = PlanSettings { replicas: 3, threshold_percent: 10, moves_max: None };
        let settings = LeaderSettings { timing: Timing::DEFAULT, plan, moves_in_flight: 64 };
        let mut leader =
            TestLeader { core: LeaderCore::new(settings), control, now: Time(1_000_000_000), renewals: 0 };
        let members = members(&[]);
        let election = LeaderEvent::Elected { term: TERM, at: leader.now };
        assert_eq!(requested_handovers(&leader.step(LeaderEvent::Members(members))), []);
        assert_eq!(requested_handovers(&leader.step(election)), []);
        assert_eq!(requested_handovers(&leader.renew(&NODES)), [], "all is level");
        leader
    }

    pub(crate) fn step(&mut self, event: LeaderEvent) -> Vec<LeaderCommand> {
        let mut commands = Vec::new();
        self.core.step(self.now, &self.control, event, &mut commands);
        commands
    }

    pub(crate) fn receive(&mut self, node: u64, message: ToLeader) -> Vec<LeaderCommand> {
        self.step(LeaderEvent::Message { from: NodeId(node), message })
    }

    pub(crate) fn renew(&mut self, nodes: &[u64]) -> Vec<LeaderCommand> {
        self.now = self.now + Timing::DEFAULT.renew_every;
        self.renewals += 1;
        let mut commands = Vec::new();
        for node in nodes {
            commands.extend(self.renew_with_boot(*node, Boot(1)));
        }
        commands.extend(self.step(LeaderEvent::Tick));
        commands
    }

    /// Renews one node's lease in the given boot.
    pub(crate) fn renew_with_boot(&mut self, node: u64, boot: Boot) -> Vec<LeaderCommand> {
        self.receive(node, ToLeader::Renew { boot, disk: DiskId(node), number: self.renewals })
    }

    fn report_space(&mut self, node: u64, number: u64, space: DiskState) -> Vec<LeaderCommand> {
        let mut commands = self.receive(node, ToLeader::Space { boot: Boot(1), number, space });
        commands.extend(self.step(LeaderEvent::Tick));
        commands
    }
}

/// Returns the requested handovers as (current owner, shard, future owner).
pub(crate) fn requested_handovers(commands: &[LeaderCommand]) -> Vec<(NodeId, ShardId, NodeId)> {
    let mut requests = Vec::new();
    for command in commands {
        if let LeaderCommand::Send { to, message: FromLeader::Learn { shards } } = command {
            requests.extend(
                shards.iter().map(|(shard_epoch, learners)| (*to, shard_epoch.shard, learners.owner)),
            );
        }
    }
    requests
}

/// Returns the owners that are proposed immediately.
pub(crate) fn proposed(commands: &[LeaderCommand]) -> Vec<(ShardId, NodeId)> {
    let changes = commands.iter().filter_map(|command| match command {
        LeaderCommand::Propose { changes, .. } => Some(changes),
        _ => None,
    });
    changes.flatten().map(|change| (change.shard, change.owner)).collect()
}

#[test]
fn full_node_hands_over_all_shards() {
    let mut leader = TestLeader::new();
    let requests = requested_handovers(&leader.report_space(1, 1, DiskState::Full));
    assert_eq!(requests.iter().map(|(_, shard, _)| shard.0).collect::<Vec<_>>(), [0, 3], "{requests:?}");
    assert!(requests.iter().all(|(from, _, to)| *from == NodeId(1) && *to != NodeId(1)), "{requests:?}");
    assert!(leader.core.is_full(NodeId(1)) && !leader.core.is_full(NodeId(2)));
}

#[test]
fn stale_space_report_is_ignored() {
    let mut leader = TestLeader::new();
    leader.report_space(1, 9, DiskState::Available);
    assert_eq!(requested_handovers(&leader.report_space(1, 8, DiskState::Full)), []);
    assert!(!leader.core.is_full(NodeId(1)));
    // A new boot has not reported its disk space yet.
    leader.report_space(1, 10, DiskState::Full);
    leader.receive(1, ToLeader::Renew { boot: Boot(2), disk: DiskId(1), number: 1 });
    assert!(!leader.core.is_full(NodeId(1)));
}

#[test]
fn full_node_is_last_failover_choice() {
    for (full_nodes, successors) in [(&[2][..], &[3][..]), (&[2, 3], &[2, 3])] {
        let mut leader = TestLeader::new();
        for node in full_nodes {
            leader.report_space(*node, 1, DiskState::Full);
        }
        let mut changes = Vec::new();
        for _ in 0..8 {
            changes.extend(proposed(&leader.renew(&[2, 3])));
        }
        let new_owners: Vec<NodeId> =
            changes.iter().filter(|(shard, _)| shard.0 % 3 == 0).map(|(_, owner)| *owner).collect();
        assert_eq!(new_owners.len(), 2, "{full_nodes:?} {changes:?}");
        assert!(new_owners.iter().all(|owner| successors.contains(&owner.0)), "{full_nodes:?} {changes:?}");
    }
}
