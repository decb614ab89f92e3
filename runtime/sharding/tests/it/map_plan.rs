//! Tests for the planner's behaviour and invariants.

use std::collections::BTreeSet;

use proptest::prelude::*;
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::map::ShardMap;
use shardloom_sharding::plan::MemberStatus;

use crate::planner_fixture::PlannerFixture;

/// A change to a cluster. Indexes select a member, modulo the number of members at that time.
#[derive(Clone, Debug)]
enum ClusterEvent {
    Join { capacity: u32, zone: u32 },
    BecomeUnreachable(usize),
    Recover(usize),
    Drain(usize),
    Lose(usize),
    Quarantine(usize),
    LackLabel(usize),
    Remove(usize),
    Wipe(usize),
    SetWeights(Vec<u32>),
    SetSizes(Option<Vec<u32>>),
    SetThreshold(u32),
}

fn event(zones: u32) -> impl Strategy<Value = ClusterEvent> {
    prop_oneof![
        6 => (0..4u32, 0..zones).prop_map(|(capacity, zone)| ClusterEvent::Join { capacity, zone }),
        2 => any::<usize>().prop_map(ClusterEvent::BecomeUnreachable),
        3 => any::<usize>().prop_map(ClusterEvent::Recover),
        1 => any::<usize>().prop_map(ClusterEvent::Drain),
        1 => any::<usize>().prop_map(ClusterEvent::Lose),
        1 => any::<usize>().prop_map(ClusterEvent::Quarantine),
        1 => any::<usize>().prop_map(ClusterEvent::LackLabel),
        1 => any::<usize>().prop_map(ClusterEvent::Remove),
        1 => any::<usize>().prop_map(ClusterEvent::Wipe),
        1 => prop::collection::vec(0..50u32, 0..80).prop_map(ClusterEvent::SetWeights),
        1 => prop::option::of(prop::collection::vec(0..50u32, 0..80)).prop_map(ClusterEvent::SetSizes),
        1 => (0..30u32).prop_map(ClusterEvent::SetThreshold),
    ]
}

fn apply_event(cluster: &mut PlannerFixture, event: &ClusterEvent) {
    let count = cluster.members.len();
    match event {
        ClusterEvent::Join { capacity, zone } => cluster.join(*capacity, *zone),
        ClusterEvent::SetWeights(weights) => cluster.weights.clone_from(weights),
        ClusterEvent::SetSizes(sizes) => cluster.sizes_mib.clone_from(sizes),
        ClusterEvent::SetThreshold(percent) => cluster.settings.threshold_percent = *percent,
        _ if count == 0 => {}
        ClusterEvent::BecomeUnreachable(index) => {
            cluster.set_status(index % count, MemberStatus::Unreachable)
        }
        ClusterEvent::Recover(index) => cluster.set_status(index % count, MemberStatus::Live),
        ClusterEvent::Drain(index) => cluster.set_status(index % count, MemberStatus::Draining),
        ClusterEvent::Lose(index) => cluster.set_status(index % count, MemberStatus::Lost),
        ClusterEvent::Quarantine(index) => cluster.set_status(index % count, MemberStatus::Quarantined),
        ClusterEvent::LackLabel(index) => cluster.set_status(index % count, MemberStatus::Ineligible),
        ClusterEvent::Remove(index) => drop(cluster.members.remove(index % count)),
        ClusterEvent::Wipe(index) => cluster.wipe(index % count),
    }
}

/// Checks the invariants of any plan, regardless of history.
fn check_plan(cluster: &PlannerFixture, before: &ShardMap, changes: &[Change]) {
    let shards: Vec<ShardId> = changes.iter().map(|change| change.shard).collect();
    assert!(shards.is_sorted_by(|a, b| a < b), "one change for each shard, in ascending order");
    for change in changes {
        let old_replicas: Vec<_> = before.replicas(change.shard).collect();
        let unreachable =
            old_replicas.iter().filter(|replica| cluster.status(**replica) == MemberStatus::Unreachable);
        for replica in unreachable {
            assert!(change.replicas.contains(replica), "silence takes ownership, never a replica");
        }
        if !cluster.can_recover(before, change.shard) {
            assert!(
                old_replicas.iter().all(|replica| change.replicas.contains(replica)),
                "the last copies stay"
            );
            assert_eq!(old_replicas.len(), change.replicas.len(), "nobody joins what cannot be recovered");
        }
        let owner = cluster.map.owner_replica(change.shard).unwrap();
        let dead = before.owner_replica(change.shard).is_some_and(|owner| {
            matches!(cluster.status(owner), MemberStatus::Unreachable | MemberStatus::Lost)
        });
        let with_log = old_replicas.iter().any(|replica| cluster.status(*replica) == MemberStatus::Live);
        if dead && with_log {
            assert!(old_replicas.contains(&owner), "a dead owner's shard goes to one that has its log");
        }
        assert_ne!(cluster.status(owner), MemberStatus::Lost);
        let quarantined_replicas =
            change.replicas.iter().filter(|r| cluster.status(**r) == MemberStatus::Quarantined);
        quarantined_replicas.for_each(|replica| {
            assert!(old_replicas.contains(replica), "a node in quarantine takes nothing on")
        });
    }
    let target_replicas = usize::from(cluster.settings.replicas);
    for shard in cluster.map.shards() {
        check_shard(cluster, before, shard, target_replicas);
    }
}

fn check_shard(cluster: &PlannerFixture, before: &ShardMap, shard: ShardId, target_replicas: usize) {
    let replicas: Vec<_> = cluster.map.replicas(shard).collect();
    if !cluster.can_recover(before, shard) || cluster.live_count() == 0 {
        return;
    }
    let owner = cluster.map.owner_replica(shard).unwrap();
    assert!(
        replicas.len() >= target_replicas.min(cluster.eligible_count()),
        "shard {shard} has {} replicas",
        replicas.len()
    );
    assert!(replicas.len() <= target_replicas);
    assert!(replicas.iter().all(|replica| cluster.status(*replica) != MemberStatus::Lost));
    let has_eligible_owner = replicas.iter().any(|replica| cluster.status(*replica) == MemberStatus::Live);
    assert!(has_eligible_owner, "shard {shard} has a replica that may own it");
    assert!(cluster.status(owner) == MemberStatus::Live, "shard {shard} has an owner that may");
    if cluster.eligible_count() >= target_replicas {
        let draining_replicas =
            replicas.iter().filter(|replica| cluster.status(**replica) == MemberStatus::Draining);
        assert_eq!(draining_replicas.count(), 0, "draining replicas must be replaced where possible");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    #[test]
    fn invariants_hold_for_any_history(
        shard_count in 1..70u32,
        replicas in 1..=4u8,
        zones in 1..4u32,
        events in prop::collection::vec(event(3), 1..30),
    ) {
        let mut world = PlannerFixture::new(shard_count, replicas);
        for event in &events {
            let event = match event {
                ClusterEvent::Join { capacity, zone } => ClusterEvent::Join { capacity: *capacity, zone: zone % zones },
                other => other.clone(),
            };
            apply_event(&mut world, &event);
            let before = world.map.clone();
            let changes = world.plan();
            prop_assert_eq!(&changes, &world.plan(), "the same arguments give the same plan");
            world.apply(&changes);
            check_plan(&world, &before, &changes);
            // Dead owners may need one more round, but no more than that.
            world.settle(2);
        }
    }

    #[test]
    fn planning_converges_without_dead_owners(
        shard_count in 1..200u32,
        replicas in 1..=5u8,
        nodes in prop::collection::vec((0..5u32, 0..4u32), 1..12),
        more in prop::collection::vec((0..5u32, 0..4u32), 0..6),
        drained in prop::collection::vec(any::<usize>(), 0..3),
        weights in prop::collection::vec(0..100u32, 0..200),
        threshold in 0..20u32,
    ) {
        let mut world = PlannerFixture::new(shard_count, replicas);
        world.settings.threshold_percent = threshold;
        nodes.iter().for_each(|(capacity, zone)| world.join(*capacity, *zone));
        world.settle(1);
        more.iter().for_each(|(capacity, zone)| world.join(*capacity, *zone));
        world.settle(1);
        drained.iter().for_each(|at| apply_event(&mut world, &ClusterEvent::Drain(*at)));
        world.settle(1);
        world.weights = weights;
        world.settle(1);
    }

    #[test]
    fn member_order_does_not_matter(nodes in prop::collection::vec((1..5u32, 0..3u32), 1..10), cut in any::<usize>()) {
        let mut world = PlannerFixture::new(64, 3);
        nodes.iter().for_each(|(capacity, zone)| world.join(*capacity, *zone));
        let first = world.plan();
        let cut = cut % world.members.len();
        world.members.rotate_left(cut);
        world.members.reverse();
        prop_assert_eq!(world.plan(), first);
    }

    #[test]
    fn equal_nodes_get_equal_shares(shard_count in 1..500u32, replicas in 1..=3u8, nodes in 3..20usize) {
        let mut world = PlannerFixture::new(shard_count, replicas);
        world.join_many(nodes);
        world.settle(1);
        assert_balanced(&world);
    }

    #[test]
    fn single_replica_moves_are_minimal(
        shard_count in 1..400u32,
        nodes in 1..20usize,
        joining in 0..4usize,
        leaving in 0..4usize,
    ) {
        let mut world = PlannerFixture::new(shard_count, 1);
        world.join_many(nodes);
        world.settle(1);
        let before: Vec<u64> = world.loads().iter().map(|load| load.0).collect();
        let leaving = leaving.min(nodes - 1);
        (0..leaving).for_each(|member| world.set_status(member, MemberStatus::Draining));
        world.join_many(joining);
        let moved = world.settle(1).len() as u64;
        let after = nodes - leaving + joining;
        let staying = before[leaving..].to_vec();
        prop_assert_eq!(moved, minimum_moves(u64::from(shard_count), &staying, after));
        assert_balanced(&world);
    }

    #[test]
    fn three_replica_moves_are_near_minimal(
        shard_count in 1..400u32,
        nodes in 4..20usize,
        joining in 0..3usize,
        leaving in 0..2usize,
    ) {
        let mut world = PlannerFixture::new(shard_count, 3);
        world.join_many(nodes);
        world.settle(1);
        let before = world.map.clone();
        let held: Vec<u64> = world.loads().iter().map(|load| load.1).collect();
        (0..leaving).for_each(|member| world.set_status(member, MemberStatus::Draining));
        world.join_many(joining);
        world.settle(1);
        let new = |shard: &ShardId| {
            world.map.replicas(*shard).filter(|replica| before.replicas(*shard).all(|old| old != *replica)).count()
        };
        let moved: usize = world.map.shards().map(|shard| new(&shard)).sum();
        let total = 3 * u64::from(shard_count);
        let least = minimum_moves(total, &held[leaving..], nodes - leaving + joining);
        prop_assert!(moved as u64 <= least + slack(least), "{} moved, {} would do", moved, least);
    }

    #[test]
    fn weight_is_proportional_to_capacity(
        nodes in prop::collection::vec(1..8u32, 1..10),
        weights in prop::collection::vec(1..100u32, 50..300),
        threshold in 0..20u32,
    ) {
        let mut world = PlannerFixture::new(weights.len() as u32, 1);
        let heaviest = u64::from(*weights.iter().max().unwrap());
        world.weights = weights;
        world.settings.threshold_percent = threshold;
        nodes.iter().for_each(|capacity| world.join(*capacity, 0));
        world.settle(1);
        let total: u64 = world.map.shards().map(|shard| world.weight(shard)).sum();
        let capacities: u64 = nodes.iter().map(|capacity| u64::from(*capacity)).sum();
        for (load, capacity) in world.loads().iter().zip(&nodes) {
            let share = (total * u64::from(*capacity)).div_ceil(capacities);
            let most = share + share * u64::from(threshold) / 100 + heaviest;
            prop_assert!(load.0 <= most, "{} owned, with a share of {share}", load.0);
        }
    }

    #[test]
    fn replicas_span_all_possible_zones(
        shard_count in 1..100u32,
        replicas in 1..=4u8,
        nodes in prop::collection::vec(0..5u32, 1..12),
        more in prop::collection::vec(0..5u32, 0..6),
    ) {
        let mut world = PlannerFixture::new(shard_count, replicas);
        nodes.iter().for_each(|zone| world.join(1, *zone));
        world.settle(1);
        more.iter().for_each(|zone| world.join(1, *zone));
        world.settle(1);
        let zone = |replica| world.members.iter().find(|member| member.replica == replica).unwrap().zone;
        let zones: BTreeSet<_> = world.members.iter().map(|member| member.zone).collect();
        for shard in world.map.shards() {
            let there: BTreeSet<_> = world.map.replicas(shard).map(zone).collect();
            prop_assert_eq!(there.len(), zones.len().min(world.map.replicas(shard).len()));
        }
    }

    #[test]
    fn plan_respects_moves_max(shard_count in 20..200u32, moves_max in 0..20u32) {
        let mut world = PlannerFixture::new(shard_count, 3);
        world.join_many(5);
        world.settle(1);
        world.join_many(2);
        world.settings.moves_max = Some(moves_max);
        let changes = world.plan();
        prop_assert!(changes.len() <= moves_max as usize);
        prop_assert_eq!(changes.is_empty(), moves_max == 0);
        world.apply(&changes);
        world.settings.moves_max = None;
        world.settle(1);
        assert_balanced(&world);
    }
}

/// Returns the allowance for extra moves. If the only node with spare capacity already has the shard, another
/// shard must move too, which is one move more than the theoretical minimum.
fn slack(minimum: u64) -> u64 {
    2 + minimum / 32
}

/// Asserts that all live nodes own and hold the same number of shards, give or take one.
fn assert_balanced(cluster: &PlannerFixture) {
    let loads = cluster.loads();
    let spread = |metric: fn(&(u64, u64)) -> u64| {
        loads.iter().map(metric).max().unwrap_or(0) - loads.iter().map(metric).min().unwrap_or(0)
    };
    assert!(spread(|load| load.0) <= 1, "owned and held: {loads:?}");
    assert!(spread(|load| load.1) <= 1, "owned and held: {loads:?}");
}

/// Returns the fewest moves that bring the `staying_loads` nodes and the new, empty nodes to equal shares,
/// give or take one.
fn minimum_moves(total: u64, staying_loads: &[u64], nodes: usize) -> u64 {
    let base_share = total / nodes as u64;
    let mut remainder = total % nodes as u64;
    // A node above the base share keeps one extra, until the remainder is used up.
    let mut staying_loads = staying_loads.to_vec();
    staying_loads.sort_by_key(|load| std::cmp::Reverse(*load));
    let retained_loads = staying_loads.iter().map(|load| {
        if *load > base_share && remainder > 0 {
            remainder -= 1;
            base_share + 1
        } else {
            (*load).min(base_share)
        }
    });
    total - retained_loads.sum::<u64>()
}

#[test]
fn unreachable_owner_fails_over_to_replicas() {
    let mut cluster = PlannerFixture::new(300, 3);
    cluster.join_many(10);
    cluster.settle(1);
    let before = cluster.map.clone();
    cluster.set_status(4, MemberStatus::Unreachable);
    let changes = cluster.plan();
    let dead = cluster.members[4].replica.node;
    let owned_count = before.shards().filter(|shard| before.owner(*shard) == Some(dead)).count();
    assert!(changes.len() >= owned_count);
    cluster.apply(&changes);
    assert_eq!(cluster.map.owned(dead), 0);
    for shard in before.shards() {
        let has_same_replicas =
            before.replicas(shard).all(|replica| cluster.map.replicas(shard).any(|now| now == replica));
        assert!(has_same_replicas, "replicas stay where they are");
    }
    assert_ownership_balanced(&cluster);
}

#[test]
fn recovered_node_regains_its_share() {
    let mut cluster = PlannerFixture::new(300, 3);
    cluster.join_many(10);
    cluster.settle(1);
    cluster.set_status(4, MemberStatus::Unreachable);
    cluster.settle(2);
    cluster.set_status(4, MemberStatus::Live);
    cluster.settle(1);
    assert_eq!(cluster.map.owned(cluster.members[4].replica.node), 30);
}

#[test]
fn failover_spreads_load_widely() {
    let mut cluster = PlannerFixture::new(10_000, 3);
    cluster.join_many(50);
    cluster.settle(1);
    cluster.settings.threshold_percent = 10;
    cluster.set_status(17, MemberStatus::Unreachable);
    let changes = cluster.plan();
    let successors: BTreeSet<_> = changes.iter().map(|change| change.owner).collect();
    // The node is in about 15 replica sets, with two other nodes each.
    assert!(successors.len() >= 15, "{} heirs", successors.len());
    assert!((200..=210).contains(&changes.len()), "few other shards change: {}", changes.len());
}

#[test]
fn drain_completes_with_too_few_nodes() {
    let mut cluster = PlannerFixture::new(64, 3);
    cluster.join_many(3);
    cluster.settle(1);
    cluster.set_status(0, MemberStatus::Draining);
    cluster.settle(1);
    let draining_replica = cluster.members[0].replica;
    assert!(cluster.map.holders().iter().all(|holder| holder.replica != draining_replica));
    assert!(cluster.map.shards().all(|shard| cluster.map.replicas(shard).len() == 2));
    cluster.join_many(1);
    cluster.settle(1);
    assert!(cluster.map.shards().all(|shard| cluster.map.replicas(shard).len() == 3));
}

#[test]
fn drain_waits_for_unreachable_replica() {
    let mut cluster = PlannerFixture::new(64, 3);
    cluster.join_many(3);
    cluster.settle(1);
    cluster.set_status(1, MemberStatus::Unreachable);
    cluster.set_status(0, MemberStatus::Draining);
    cluster.settle(2);
    let draining_replica = cluster.members[0].replica;
    assert_eq!(cluster.map.owned(draining_replica.node), 0);
    assert!(cluster.map.shards().all(|shard| cluster.map.replicas(shard).len() == 3));
}

#[test]
fn drain_waits_for_unreachable_replacement() {
    let mut cluster = PlannerFixture::new(64, 3);
    cluster.join_many(3);
    cluster.settle(1);
    cluster.join_many(1);
    cluster.set_status(3, MemberStatus::Unreachable);
    cluster.set_status(0, MemberStatus::Draining);
    cluster.settle(2);
    let draining_replica = cluster.members[0].replica;
    assert_eq!(cluster.map.owned(draining_replica.node), 0);
    assert!(
        cluster.map.shards().all(|shard| cluster.map.replicas(shard).len() == 3),
        "every shard must keep three replicas"
    );
    cluster.set_status(3, MemberStatus::Lost);
    cluster.settle(1);
    assert!(cluster.map.shards().all(|shard| cluster.map.replicas(shard).len() == 2), "nobody is waited for");
}

#[test]
fn last_node_is_not_drained() {
    let mut cluster = PlannerFixture::new(64, 3);
    cluster.join_many(1);
    cluster.settle(1);
    cluster.set_status(0, MemberStatus::Draining);
    cluster.settle(1);
    let last = cluster.members[0].replica;
    assert!(cluster.map.shards().all(|shard| cluster.map.replicas(shard).eq([last])));
}

#[test]
fn empty_cluster_has_empty_plan() {
    let cluster = PlannerFixture::new(64, 3);
    assert!(cluster.plan().is_empty());
}

fn assert_ownership_balanced(cluster: &PlannerFixture) {
    let owner_loads: Vec<u64> = cluster.loads().iter().map(|load| load.0).collect();
    let spread = owner_loads.iter().max().unwrap() - owner_loads.iter().min().unwrap();
    assert!(spread <= 1, "{owner_loads:?}");
}

#[test]
fn handover_chains_ignore_replica_order() {
    let mut cluster = PlannerFixture::new(9, 3);
    cluster.settings.threshold_percent = 15;
    for (capacity, zone) in [(2, 2), (4, 1), (4, 2), (1, 0), (1, 0), (3, 1), (3, 0), (3, 0), (1, 2), (1, 0)] {
        cluster.join(capacity, zone);
    }
    cluster.settle(1);
    cluster.join(0, 0);
    cluster.weights = vec![2, 44, 83, 98, 94, 52, 69, 17, 11];
    assert!(!cluster.settle(1).is_empty());
}
