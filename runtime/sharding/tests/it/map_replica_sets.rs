//! Tests that the planner keeps the number of distinct replica sets low, without copying more data.

use std::collections::BTreeSet;

use proptest::prelude::*;
use shardloom_sharding::ids::{Epoch, NodeId};
use shardloom_sharding::plan::{MemberStatus, SETS_PER_NODE};

use crate::planner_fixture::PlannerFixture;

/// The threshold that applies while a cluster with the default settings is rebalancing.
const THRESHOLD_PERCENT: u32 = 5;

fn cluster(shard_count: u32) -> PlannerFixture {
    let mut cluster = PlannerFixture::new(shard_count, 3);
    cluster.settings.threshold_percent = THRESHOLD_PERCENT;
    cluster
}

fn replica_sets(cluster: &PlannerFixture) -> BTreeSet<BTreeSet<NodeId>> {
    let map = &cluster.map;
    map.shards().map(|shard| map.replicas(shard).map(|replica| replica.node).collect()).collect()
}

/// Asserts that the number of sets is within a constant factor of the planner's aim.
fn assert_few_sets(cluster: &PlannerFixture) {
    let (sets, nodes) = (replica_sets(cluster).len(), cluster.live_count());
    assert!(sets <= 2 * SETS_PER_NODE * nodes, "{sets} sets on {nodes} nodes");
}

/// Asserts that each node's owned shards and replicas are within the threshold of its share by capacity.
fn assert_balanced(cluster: &PlannerFixture) {
    let live = cluster.members.iter().filter(|member| member.status == MemberStatus::Live);
    let capacities: Vec<f64> = live.map(|member| f64::from(member.capacity)).collect();
    let shards_per_capacity = f64::from(cluster.map.shard_count()) / capacities.iter().sum::<f64>();
    for ((owned, held), capacity) in cluster.loads().into_iter().zip(capacities) {
        for (count, share) in
            [(owned, capacity * shards_per_capacity), (held, 3.0 * capacity * shards_per_capacity)]
        {
            let slack = (share * f64::from(THRESHOLD_PERCENT) / 100.0).max(1.0);
            assert!((count as f64 - share).abs() <= slack + 1e-6, "{count} shards, with a share of {share}");
        }
    }
}

#[test]
fn most_triples_share_no_shard() {
    for (nodes, shard_count, triples, percent_max) in
        [(15, 1_024, 455, 22), (15, 10_000, 455, 22), (50, 10_000, 19_600, 2)]
    {
        // All nodes start together, join the first one together, or join one by one.
        for group_sizes in [vec![nodes], vec![1, nodes - 1], vec![3, nodes - 3], vec![1; nodes]] {
            let mut cluster = cluster(shard_count);
            for size in &group_sizes {
                cluster.join_many(*size);
                cluster.settle(1);
            }
            let sets = replica_sets(&cluster);
            let peer_count = |node: NodeId| {
                sets.iter().filter(|set| set.contains(&node)).flatten().collect::<BTreeSet<_>>().len() - 1
            };
            let peers_min =
                cluster.members.iter().map(|member| peer_count(member.replica.node)).min().unwrap();
            let summary = format!(
                "{nodes} nodes in {} groups: {} sets, {peers_min} peers",
                group_sizes.len(),
                sets.len()
            );
            println!("{summary}");
            assert!(sets.len() * 100 <= triples * percent_max, "{summary}");
            assert!(peers_min >= 7, "a failed node's load must be spread: {summary}");
            assert_balanced(&cluster);
        }
    }
}

#[test]
fn scattered_cluster_is_not_regrouped() {
    let mut cluster = cluster(4_550);
    cluster.join_many(15);
    // Earlier builds placed each shard on its own, so every triple has some.
    let triples = (0..15).flat_map(|a| (0..a).flat_map(move |b| (0..b).map(move |c| [a, b, c])));
    for (shard, triple) in cluster.map.shards().zip(triples.cycle()) {
        let replicas = triple.map(|member: usize| cluster.members[member].replica);
        cluster.map.assign(shard, Epoch(0), Some(replicas[shard.index() % 3].node), &replicas).unwrap();
    }
    assert_eq!(cluster.settle_counting_copies(), 0);
    assert_eq!(replica_sets(&cluster).len(), 455);

    // Replacing nodes copies their data anyway, and merges sets in the process.
    for member in 0..15 {
        cluster.join_many(1);
        cluster.settle(1);
        cluster.set_status(member, MemberStatus::Draining);
        cluster.settle(1);
    }
    assert_few_sets(&cluster);
}

#[derive(Clone, Debug)]
enum MemberEvent {
    Join { capacity: u32 },
    Drain(usize),
    Lose(usize),
}

fn member_event() -> impl Strategy<Value = MemberEvent> {
    prop_oneof![
        4 => (2..4u32).prop_map(|capacity| MemberEvent::Join { capacity }),
        1 => any::<usize>().prop_map(MemberEvent::Drain),
        1 => any::<usize>().prop_map(MemberEvent::Lose),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn sets_stay_few_and_copies_near_minimal(
        shard_count in 1_000..4_000u32,
        nodes in 12..30usize,
        events in prop::collection::vec(member_event(), 1..25),
    ) {
        let mut cluster = cluster(shard_count);
        (0..nodes).for_each(|_| cluster.join(2, 0));
        cluster.settle(1);
        for event in events {
            let (member, status) = match event {
                MemberEvent::Join { capacity } => {
                    cluster.join(capacity, 0);
                    (cluster.members.len() - 1, MemberStatus::Live)
                }
                _ if cluster.members.len() <= 10 => continue,
                MemberEvent::Drain(index) => (index % cluster.members.len(), MemberStatus::Draining),
                MemberEvent::Lose(index) => (index % cluster.members.len(), MemberStatus::Lost),
            };
            let node = cluster.members[member].replica.node;
            let held_before = cluster.map.replica_count(node);
            let loads_before = cluster.loads();
            cluster.set_status(member, status);
            let copies = cluster.settle_counting_copies();
            let needed = held_before.max(cluster.map.replica_count(node)) as usize;
            // A join lowers every share. More nodes can then exceed the threshold than the new one can
            // relieve, so nodes below their share take the rest.
            let earlier_members = if status == MemberStatus::Live { member } else { 0 };
            let loads = loads_before.into_iter().zip(cluster.loads()).take(earlier_members);
            let rebalanced: u64 = loads.map(|((_, before), (_, after))| after.saturating_sub(before)).sum();
            prop_assert!(
                copies <= needed * 3 / 2 + rebalanced as usize,
                "{copies} copies for {needed} replicas after {event:?}"
            );
            cluster.members.retain(|member| member.status == MemberStatus::Live);
            assert_few_sets(&cluster);
            assert_balanced(&cluster);
        }
    }

    #[test]
    fn sets_stay_few_across_zones(zones in 2..5u32, nodes in 15..40u32, late_zone_nodes in 0..6usize) {
        let mut cluster = cluster(3_000);
        for node in 0..nodes {
            cluster.join(1, node % zones);
            cluster.settle(1);
        }
        (0..late_zone_nodes).for_each(|_| cluster.join(1, zones));
        cluster.settle(1);
        assert_few_sets(&cluster);
        let zone = |node: &NodeId| cluster.members.iter().find(|member| member.replica.node == *node).unwrap().zone;
        let zones_possible = (zones as usize + usize::from(late_zone_nodes > 0)).min(3);
        for set in replica_sets(&cluster) {
            prop_assert_eq!(set.iter().map(zone).collect::<BTreeSet<_>>().len(), zones_possible);
        }
    }
}
