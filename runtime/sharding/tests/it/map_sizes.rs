//! Tests that weights move ownership, and that only sizes move replicas.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use crate::planner_fixture::PlannerFixture;

fn settled(shard_count: u32, replicas: u8, nodes: usize) -> PlannerFixture {
    let mut cluster = PlannerFixture::new(shard_count, replicas);
    cluster.settings.threshold_percent = 5;
    cluster.join_many(nodes);
    cluster.settle(1);
    cluster
}

/// Returns the largest value divided by the mean.
fn max_over_mean(values: &[u64]) -> f64 {
    *values.iter().max().unwrap() as f64 * values.len() as f64 / values.iter().sum::<u64>() as f64
}

/// Returns the size of each member's replicas.
fn held_mib(cluster: &PlannerFixture) -> Vec<u64> {
    let sizes = cluster.sizes_mib.as_ref().unwrap();
    let held = |replica| {
        let shards =
            cluster.map.shards().filter(|shard| cluster.map.replicas(*shard).any(|held| held == replica));
        shards.map(|shard| u64::from(sizes[shard.index()])).sum()
    };
    cluster.members.iter().map(|member| held(member.replica)).collect()
}

/// Gives the first member's shards ten times the size of the others.
fn inflate_first_member(cluster: &mut PlannerFixture) {
    let is_large = |shard| cluster.map.replicas(shard).any(|replica| replica == cluster.members[0].replica);
    cluster.sizes_mib =
        Some(cluster.map.shards().map(|shard| if is_large(shard) { 1_000 } else { 100 }).collect());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn weights_never_copy_data(
        replicas in 2..=5u8,
        nodes in 2..20usize,
        shards in prop::collection::vec((0..1_000_000u32, 0..500u32), 1..400),
    ) {
        let mut cluster = settled(shards.len() as u32, replicas, nodes);
        cluster.sizes_mib = Some(shards.iter().map(|(_, size)| *size).collect());
        cluster.settle(1);
        cluster.weights = shards.iter().map(|(weight, _)| *weight).collect();
        prop_assert_eq!(cluster.settle_counting_copies(), 0);
    }

    #[test]
    fn owners_balance_a_zipf_load(nodes in 4..30usize, stride in 0..512u32) {
        let mut cluster = settled(1_024, 3, nodes);
        // The offset keeps the hottest shard below half of a node's share.
        let rank = |shard: u32| shard * (2 * stride + 1) % 1_024;
        cluster.weights = (0..1_024).map(|shard| 1_000_000 / (nodes as u32 / 2 + rank(shard))).collect();
        cluster.settle(1);
        let owned: Vec<u64> = cluster.loads().iter().map(|load| load.0).collect();
        // The heaviest shards may share a replica set, whose three nodes must then own them all.
        let mut set_weights: BTreeMap<BTreeSet<_>, u64> = BTreeMap::new();
        for shard in cluster.map.shards() {
            let weight = u64::from(cluster.weights[shard.index()]);
            *set_weights.entry(cluster.map.replicas(shard).collect()).or_default() += weight;
        }
        let mean = owned.iter().sum::<u64>() / nodes as u64;
        let limit = (mean * 11 / 10).max(set_weights.values().max().unwrap() / 3);
        // A node may also be left with a few heavy shards that fit on none of their other replicas.
        for (member, load) in cluster.members.iter().zip(&owned) {
            let owner = Some(member.replica.node);
            let shards = cluster.map.shards().filter(|shard| cluster.map.owner(*shard) == owner);
            let lightest = shards.map(|shard| cluster.weights[shard.index()]).min().unwrap();
            prop_assert!(load - u64::from(lightest) <= limit, "{owned:?}");
        }
    }

    #[test]
    fn sizes_balance_replicas(shard_count in 500..2_000u32, nodes in 6..20usize) {
        let mut cluster = settled(shard_count, 3, nodes);
        inflate_first_member(&mut cluster);
        prop_assert!(max_over_mean(&held_mib(&cluster)) > 1.5);
        cluster.settle(1);
        // The threshold, and at most a quarter for the fixed weight of each replica.
        prop_assert!(max_over_mean(&held_mib(&cluster)) <= 1.05 * 1.25, "{:?}", held_mib(&cluster));
        let owned: Vec<u64> = cluster.loads().iter().map(|load| load.0).collect();
        // A node with large shards holds few, and cannot own more than those.
        prop_assert!(max_over_mean(&owned) <= 1.25, "{owned:?}");
    }
}

#[test]
fn replicas_wait_for_unknown_sizes() {
    let mut cluster = settled(600, 3, 8);
    inflate_first_member(&mut cluster);
    cluster.settle(1);
    cluster.sizes_mib = None;
    assert_eq!(cluster.settle_counting_copies(), 0);
    cluster.members.pop();
    assert!(cluster.settle_counting_copies() > 0, "lost replicas are replaced regardless");
}

#[test]
fn huge_shard_leaves_room_for_others() {
    let mut cluster = settled(1_000, 3, 10);
    cluster.sizes_mib = Some(vec![1 << 20]);
    cluster.settle(1);
    let held: Vec<u32> = cluster.map.holders().iter().map(|holder| holder.held).collect();
    assert!((150..200).contains(held.iter().min().unwrap()), "{held:?}");
}
