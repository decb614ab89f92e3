//! Tests for plans with members that may not own shards, because they are full, are quarantined or lack a
//! required label.

use std::collections::BTreeSet;

use shardloom_sharding::change::Change;
use shardloom_sharding::plan::{Member, MemberStatus, Reason, plan_with_reasons};

use crate::planner_fixture::PlannerFixture;

/// Returns the number of shards that the member owns, and the number that it has a replica of.
fn owned_and_held(cluster: &PlannerFixture, member: usize) -> (usize, usize) {
    let replica = cluster.members[member].replica;
    let owned_count =
        cluster.map.shards().filter(|shard| cluster.map.owner_replica(*shard) == Some(replica)).count();
    let held_count = cluster
        .map
        .shards()
        .filter(|shard| cluster.map.replicas(*shard).any(|held_count| held_count == replica))
        .count();
    (owned_count, held_count)
}

#[test]
fn full_node_keeps_only_its_replicas() {
    let mut cluster = PlannerFixture::new(60, 3);
    cluster.join_many(4);
    cluster.settle(1);
    let (owned_count, held_count) = owned_and_held(&cluster, 0);
    assert!(owned_count > 0 && held_count > 0);
    cluster.set_status(0, MemberStatus::Full);
    cluster.settle(2);
    assert_eq!(owned_and_held(&cluster, 0), (0, held_count), "it stays a replica");
    // Another node's replicas go to the nodes that have free space.
    cluster.set_status(1, MemberStatus::Lost);
    cluster.settle(3);
    assert_eq!(owned_and_held(&cluster, 0), (0, held_count), "it takes no other");
    cluster.set_status(0, MemberStatus::Live);
    cluster.settle(3);
    assert!(owned_and_held(&cluster, 0).0 > 0, "with room it owns again");
}

#[test]
fn drain_waits_for_a_full_node() {
    for (node_count, full_member) in (3..=5).flat_map(|count| (1..count).map(move |member| (count, member))) {
        let mut cluster = PlannerFixture::new(60, 3);
        cluster.join_many(node_count);
        cluster.settle(1);
        cluster.set_status(full_member, MemberStatus::Full);
        cluster.set_status(0, MemberStatus::Draining);
        cluster.settle(3);
        assert!(
            cluster.map.shards().all(|shard| cluster.map.replicas(shard).len() == 3),
            "{node_count} nodes"
        );
        cluster.set_status(full_member, MemberStatus::Live);
        cluster.settle(3);
        assert_eq!(owned_and_held(&cluster, 0), (0, 0));
    }
}

#[test]
fn quarantined_node_keeps_only_its_replicas() {
    let mut cluster = PlannerFixture::new(60, 3);
    cluster.join_many(4);
    cluster.settle(1);
    let (owned_count, held_count) = owned_and_held(&cluster, 0);
    assert!(owned_count > 0 && held_count > 0);
    cluster.set_status(0, MemberStatus::Quarantined);
    let node = cluster.members[0].replica.node;
    let planned_changes = plan_with_reasons(
        &cluster.map,
        &cluster.members,
        &cluster.weights,
        Some(&[]),
        &cluster.settings,
        &BTreeSet::new(),
    );
    let with_reason = planned_changes
        .iter()
        .filter(|planned_move| planned_move.reason == Reason::NodeQuarantined(node))
        .count();
    assert_eq!(with_reason, owned_count, "each that it owns goes for that reason");
    let adds_replica = |change: &Change| {
        change.replicas.iter().any(|new| cluster.map.replicas(change.shard).all(|old| old != *new))
    };
    assert!(
        !planned_changes.iter().any(|planned_move| adds_replica(&planned_move.change)),
        "no data is copied"
    );
    cluster.settle(2);
    assert_eq!(owned_and_held(&cluster, 0), (0, held_count), "it stays a replica");
    cluster.set_status(1, MemberStatus::Lost);
    cluster.settle(3);
    assert_eq!(owned_and_held(&cluster, 0), (0, held_count), "it takes no other");
    // The node crashes once more and comes back.
    cluster.set_status(0, MemberStatus::Unreachable);
    cluster.settle(2);
    cluster.set_status(0, MemberStatus::Quarantined);
    assert_eq!(cluster.plan(), []);
    cluster.set_status(0, MemberStatus::Live);
    cluster.settle(3);
    assert!(owned_and_held(&cluster, 0).0 > 0, "released, it owns again");
}

#[test]
fn unlabeled_node_only_holds_replicas() {
    let mut cluster = PlannerFixture::new(60, 2);
    cluster.join_many(5);
    cluster.settle(1);
    let unfit = |cluster: &PlannerFixture, status| {
        let has_status = |member: &&Member| member.status == status;
        cluster.members.iter().filter(has_status).map(|member| member.replica).collect::<Vec<_>>()
    };
    [0, 1, 2].into_iter().for_each(|member| cluster.set_status(member, MemberStatus::Ineligible));
    let node = cluster.members[0].replica.node;
    let planned_changes = plan_with_reasons(
        &cluster.map,
        &cluster.members,
        &cluster.weights,
        Some(&[]),
        &cluster.settings,
        &BTreeSet::new(),
    );
    assert!(planned_changes.iter().any(|planned_move| planned_move.reason == Reason::LabelMissing(node)));
    cluster.settle(2);
    let ineligible = unfit(&cluster, MemberStatus::Ineligible);
    for shard in cluster.map.shards() {
        assert!(
            !ineligible.contains(&cluster.map.owner_replica(shard).unwrap()),
            "shard {shard} has another owner"
        );
        assert_eq!(cluster.map.replicas(shard).count(), 2);
    }
    for member in 0..3 {
        assert!(owned_and_held(&cluster, member).1 > 0, "it holds replicas");
    }
    // One of the two eligible owners dies. Its shards go to the other, and the ineligible nodes take the lost
    // replicas.
    cluster.set_status(3, MemberStatus::Lost);
    cluster.settle(3);
    assert_eq!(owned_and_held(&cluster, 4), (60, 60));
    let held_count: usize = (0..3).map(|member| owned_and_held(&cluster, member).1).sum();
    assert_eq!(held_count, 60);
    // No eligible owner is left, and an ineligible owner is better than none.
    cluster.set_status(4, MemberStatus::Lost);
    cluster.settle(3);
    let owned_count: usize = (0..3).map(|member| owned_and_held(&cluster, member).0).sum();
    assert_eq!(owned_count, 60);
}

#[test]
fn sole_replica_leaves_quarantined_node() {
    let mut cluster = PlannerFixture::new(12, 1);
    cluster.join_many(3);
    cluster.settle(1);
    cluster.set_status(0, MemberStatus::Quarantined);
    cluster.settle(2);
    assert_eq!(owned_and_held(&cluster, 0), (0, 0), "with one copy of each, it goes with the ownership");
}

#[test]
fn quarantined_node_owns_as_last_resort() {
    let mut cluster = PlannerFixture::new(12, 3);
    cluster.join(1, 0);
    cluster.settle(1);
    cluster.set_status(0, MemberStatus::Quarantined);
    assert_eq!(cluster.plan(), [], "a cluster of one");
    cluster.join_many(2);
    cluster.settle(3);
    assert_eq!(owned_and_held(&cluster, 0), (0, 12));
    // The other nodes leave, and a quarantined owner is better than none.
    cluster.set_status(1, MemberStatus::Draining);
    cluster.set_status(2, MemberStatus::Draining);
    cluster.settle(3);
    assert_eq!(owned_and_held(&cluster, 0), (12, 12));
}

#[test]
fn nothing_moves_when_all_are_full() {
    let mut cluster = PlannerFixture::new(60, 3);
    cluster.join_many(4);
    cluster.settle(1);
    (0..4).for_each(|member| cluster.set_status(member, MemberStatus::Full));
    assert_eq!(cluster.plan(), []);
    // A dead owner is still replaced, because the other nodes can serve reads.
    cluster.set_status(2, MemberStatus::Unreachable);
    cluster.settle(2);
    assert_eq!(owned_and_held(&cluster, 2).0, 0);
    let owned_count: usize = [0, 1, 3].map(|member| owned_and_held(&cluster, member).0).into_iter().sum();
    assert_eq!(owned_count, 60);
}
