//! The planner and the map codec with 100,000 shards on 1,000 nodes.
//!
//! `cargo xtask bench planner`

#![allow(clippy::unwrap_used, reason = "a benchmark cannot continue after an error")]

use std::collections::BTreeSet;

use divan::{Bencher, black_box};
use shardloom_sharding::ids::{DiskId, Epoch, NodeId, Replica};
use shardloom_sharding::map::ShardMap;
use shardloom_sharding::map_codec::{decode_map, encode_map};
use shardloom_sharding::plan::{
    Constraints, GroupInputs, Groups, Member, MemberStatus, PlanSettings, PlannedChange, Zone,
    plan_with_reasons,
};

const SHARDS: u32 = 100_000;
const NODES: u64 = 1_000;
const POOLS: u32 = 20;

/// The threshold is the one that applies while a cluster with the default settings is rebalancing.
const SETTINGS: PlanSettings = PlanSettings { replicas: 3, threshold_percent: 5, moves_max: None };

fn main() {
    let map = Cluster::settled(1).map;
    let sets: BTreeSet<BTreeSet<Replica>> = map.shards().map(|shard| map.replicas(shard).collect()).collect();
    println!("a map of {SHARDS} shards on {NODES} nodes, with {} replica sets", sets.len());
    println!("  one epoch                      {:>9} bytes", encode_map(&map).len());
    println!("  random epochs up to a million  {:>9} bytes", encode_map(&aged_map()).len());
    divan::main();
}

/// Returns a pseudorandom number.
fn scatter(number: u64) -> u64 {
    let mixed = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 32)).wrapping_mul(0xff51_afd7_ed55_8ccd) >> 1
}

fn member(number: u64, zones: u64) -> Member {
    let replica = Replica { node: NodeId(scatter(number)), disk: DiskId(scatter(number + NODES)) };
    Member { replica, capacity: 100, zone: Zone((number % zones) as u32), status: MemberStatus::Live }
}

/// The planner's inputs.
struct Cluster {
    map: ShardMap,
    members: Vec<Member>,
    weights: Vec<u32>,
    sizes_mib: Vec<u32>,
    groups: Groups,
}

impl Cluster {
    fn new(zones: u64) -> Cluster {
        let members = (0..NODES).map(|number| member(number, zones)).collect();
        Cluster {
            map: ShardMap::new(SHARDS),
            members,
            weights: Vec::new(),
            sizes_mib: Vec::new(),
            groups: Groups::default(),
        }
    }

    /// Each pool has its own nodes.
    fn with_pools(zones: u64) -> Cluster {
        let pool = |number: u32| {
            let outside = (0..NODES).filter(|node| node % u64::from(POOLS) != u64::from(number));
            let outside = outside.map(|node| member(node, zones).replica.node).collect();
            let size = SHARDS / POOLS;
            (number * size..(number + 1) * size, Constraints { outside, ..Constraints::default() })
        };
        Cluster { groups: Groups::new((0..POOLS).map(pool)), ..Cluster::new(zones) }
    }

    fn settled(zones: u64) -> Cluster {
        Cluster::new(zones).settle()
    }

    fn settle(mut self) -> Cluster {
        for PlannedChange { change, .. } in self.plan() {
            self.map.assign(change.shard, Epoch(1), Some(change.owner), &change.replicas).unwrap();
        }
        self
    }

    fn plan(&self) -> Vec<PlannedChange> {
        let Cluster { map, members, weights, sizes_mib, groups } = black_box(self);
        let (sizes_mib, cooling_down) = (Some(&sizes_mib[..]), &BTreeSet::new());
        let inputs = GroupInputs { map, members, weights, sizes_mib, settings: SETTINGS, cooling_down };
        groups.plan(&inputs, |&GroupInputs { map, members, weights, sizes_mib, settings, cooling_down }| {
            plan_with_reasons(map, members, weights, sizes_mib, &settings, cooling_down)
        })
    }
}

/// Returns the map of a cluster in which each shard has last moved at a different time.
fn aged_map() -> ShardMap {
    let mut map = Cluster::settled(1).map;
    for shard in map.shards() {
        let (owner, replicas): (_, Vec<Replica>) = (map.owner(shard), map.replicas(shard).collect());
        map.assign(shard, Epoch(1 + scatter(shard.0.into()) % 1_000_000), owner, &replicas).unwrap();
    }
    map
}

/// Returns a number from 1 to 100 for each shard.
fn random_percentages() -> Vec<u32> {
    (0..SHARDS).map(|shard| 1 + (scatter(shard.into()) % 100) as u32).collect()
}

/// The argument of each benchmark is the number of zones.
#[divan::bench_group(sample_count = 10)]
mod planning {
    use super::*;

    fn bench_after(bencher: Bencher<'_, '_>, zones: u64, event: impl FnOnce(&mut Cluster)) {
        let mut cluster = Cluster::settled(zones);
        event(&mut cluster);
        bencher.bench_local(|| cluster.plan());
    }

    #[divan::bench(args = [1, 3])]
    fn first_map(bencher: Bencher<'_, '_>, zones: u64) {
        let cluster = Cluster::new(zones);
        bencher.bench_local(|| cluster.plan());
    }

    #[divan::bench(args = [1, 3])]
    fn first_map_in_pools(bencher: Bencher<'_, '_>, zones: u64) {
        let cluster = Cluster::with_pools(zones);
        bencher.bench_local(|| cluster.plan());
    }

    #[divan::bench(args = [1, 3])]
    fn node_lost_in_pools(bencher: Bencher<'_, '_>, zones: u64) {
        let mut cluster = Cluster::with_pools(zones).settle();
        cluster.members[17].status = MemberStatus::Lost;
        bencher.bench_local(|| cluster.plan());
    }

    #[divan::bench(args = [1, 3])]
    fn nothing_to_do(bencher: Bencher<'_, '_>, zones: u64) {
        bench_after(bencher, zones, |_| {});
    }

    #[divan::bench(args = [1, 3])]
    fn node_unreachable(bencher: Bencher<'_, '_>, zones: u64) {
        bench_after(bencher, zones, |cluster| cluster.members[17].status = MemberStatus::Unreachable);
    }

    #[divan::bench(args = [1, 3])]
    fn node_lost(bencher: Bencher<'_, '_>, zones: u64) {
        bench_after(bencher, zones, |cluster| cluster.members[17].status = MemberStatus::Lost);
    }

    #[divan::bench(args = [1, 3])]
    fn node_joins(bencher: Bencher<'_, '_>, zones: u64) {
        bench_after(bencher, zones, |cluster| cluster.members.push(member(2 * NODES, zones)));
    }

    #[divan::bench(args = [1, 3])]
    fn new_weights(bencher: Bencher<'_, '_>, zones: u64) {
        bench_after(bencher, zones, |cluster| cluster.weights = random_percentages());
    }

    #[divan::bench(args = [1, 3])]
    fn new_sizes(bencher: Bencher<'_, '_>, zones: u64) {
        bench_after(bencher, zones, |cluster| cluster.sizes_mib = random_percentages());
    }
}

#[divan::bench_group(sample_count = 10)]
mod codec {
    use super::*;

    #[divan::bench]
    fn encode(bencher: Bencher<'_, '_>) {
        let map = aged_map();
        bencher.bench_local(|| encode_map(black_box(&map)));
    }

    #[divan::bench]
    fn decode(bencher: Bencher<'_, '_>) {
        let bytes = encode_map(&aged_map());
        bencher.bench_local(|| decode_map(black_box(&bytes)).unwrap());
    }
}
