//! Tests for the leader's quarantine of nodes that crash repeatedly.

use shardloom_sharding::ids::{Boot, NodeId};
use shardloom_sharding::protocol::leader::{LeaderCommand, LeaderEvent};
use shardloom_sharding::protocol::messages::ToLeader;

use crate::leader_space::{TestLeader, members, proposed, requested_handovers};

/// Returns the nodes whose quarantine is requested, with their outage counts.
fn quarantined(commands: &[LeaderCommand]) -> Vec<(u64, u32)> {
    let requests = commands.iter().filter_map(|command| match command {
        LeaderCommand::Quarantine { node, outages, .. } => Some((node.0, *outages)),
        _ => None,
    });
    requests.collect()
}

/// Restarts the node once for each of `boots`, and returns the quarantine requests.
fn restart(leader: &mut TestLeader, node: u64, boots: impl Iterator<Item = u64>) -> Vec<(u64, u32)> {
    let mut requests = Vec::new();
    for boot in boots {
        leader.renew_with_boot(node, Boot(boot));
        requests.extend(quarantined(&leader.step(LeaderEvent::Tick)));
    }
    requests
}

#[test]
fn flapping_node_loses_ownership() {
    let mut leader = TestLeader::new();
    assert_eq!(restart(&mut leader, 1, 2..5), []);
    assert_eq!(restart(&mut leader, 1, 5..6), [(1, 4)]);
    let mut commands = leader.step(LeaderEvent::Members(members(&[1])));
    commands.extend(leader.step(LeaderEvent::Tick));
    let requests = requested_handovers(&commands);
    assert_eq!(requests.iter().map(|(_, shard, _)| shard.0).collect::<Vec<_>>(), [0, 3], "{requests:?}");
    assert!(requests.iter().all(|(from, _, to)| *from == NodeId(1) && *to != NodeId(1)), "{requests:?}");
    assert_eq!(restart(&mut leader, 1, 6..20), [], "it is in quarantine already");
    // After its release, the node's outages are counted from zero.
    leader.step(LeaderEvent::Members(members(&[])));
    assert_eq!(restart(&mut leader, 1, 20..23), []);
}

#[test]
fn announced_restarts_cause_no_quarantine() {
    let mut leader = TestLeader::new();
    for boot in 1..20 {
        leader.receive(1, ToLeader::Leaving { boot: Boot(boot) });
        assert_eq!(restart(&mut leader, 1, boot + 1..boot + 2), []);
    }
}

#[test]
fn only_minority_is_quarantined() {
    let mut leader = TestLeader::new();
    leader.step(LeaderEvent::Members(members(&[2])));
    assert_eq!(restart(&mut leader, 1, 2..20), [], "one of three is in quarantine");
    let requests = quarantined(&leader.step(LeaderEvent::Members(members(&[]))));
    assert_eq!(requests, [(1, 18)], "there is room for it now");
}

#[test]
fn failover_avoids_quarantined_node() {
    let mut leader = TestLeader::new();
    leader.step(LeaderEvent::Members(members(&[2])));
    let mut changes = Vec::new();
    for _ in 0..8 {
        changes.extend(proposed(&leader.renew(&[2, 3])));
    }
    let new_owners: Vec<u64> =
        changes.iter().filter(|(shard, _)| shard.0 % 3 == 0).map(|(_, owner)| owner.0).collect();
    assert_eq!(new_owners, [3, 3], "{changes:?}");
}
