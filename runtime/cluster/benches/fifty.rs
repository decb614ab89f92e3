//! Benchmarks 50 nodes and 10,000 shards in one process, with real QUIC, logs and Raft on this machine's
//! cores and disk.
//!
//! Reports:
//! - the time to the first shard map after all nodes restart from disk (an epoch is tied to one boot of its
//!   owner, so the whole map is proposed, sealed, recovered and committed again)
//! - the time from a node failure until every shard is served again
//! - the size of the map in the control log
//! - the memory per node

#![allow(clippy::unwrap_used, reason = "a measurement that cannot go on has failed")]

#[path = "../tests/it/many.rs"]
#[allow(dead_code, reason = "the tests use more of it")]
mod many;
#[path = "../tests/it/ports.rs"]
mod ports;

use std::time::Instant;

use many::SharedRuntimeCluster;
use shardloom_sharding::change::{Change, Replicas};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::map_codec::{encode_changes, encode_map};

const REPLICAS: u32 = 3;

fn env_or(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn main() {
    // `cargo test --benches` passes this flag, and there is nothing to test here.
    if std::env::args().any(|argument| argument == "--test") {
        return;
    }
    let nodes = env_or("SHARDLOOM_NODES", 50);
    let shards = env_or("SHARDLOOM_SHARDS", 10_000);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    runtime.block_on(measure(nodes, u32::try_from(shards).expect("a shard count")));
}

async fn measure(nodes: usize, shards: u32) {
    let all_nodes: Vec<usize> = (0..nodes).collect();
    let resident_kib_before = resident_kib();
    let mut cluster = SharedRuntimeCluster::new(shards, REPLICAS);
    let start_time = Instant::now();
    for index in 0..nodes {
        cluster.add_node().await;
        eprintln!("node {} of {nodes} joined after {:.1?}", index + 1, start_time.elapsed());
    }
    cluster.until_balanced(&all_nodes).await;
    println!("{nodes} nodes joined one after another, shares level: {:>8.2?}", start_time.elapsed());
    let memory = (resident_kib() - resident_kib_before) / nodes as u64;

    cluster.stop_all().await;
    let start_time = Instant::now();
    cluster.start_all().await;
    let started = start_time.elapsed();
    let leader =
        cluster.until("a leader", || cluster.leader(0).map(|_| ()).ok_or_else(|| "none".to_owned())).await;
    let time_to_serve = cluster.until_served(&all_nodes).await;
    println!("all started from disk (with the search for a leader): {:>8.2?}", started);
    println!(
        "first map after that: leader {leader:>8.2?}, every shard served {:>8.2?}",
        leader + time_to_serve
    );
    print_map_sizes(&cluster);
    println!("memory of a node (resident, its part of the process): {memory} KiB");

    cluster.until_balanced(&all_nodes).await;
    let mut deaths = Vec::new();
    for run in 0..3 {
        let leader = cluster.leader(0).expect("a leader");
        let victim = (leader + 1 + run) % nodes;
        let other_nodes: Vec<usize> = all_nodes.iter().copied().filter(|index| *index != victim).collect();
        cluster.cut(victim);
        deaths.push(cluster.until_served(&other_nodes).await);
        cluster.heal(victim);
        cluster.until_balanced(&all_nodes).await;
    }
    deaths.sort_unstable();
    println!("a node cut off until every shard is served again: {deaths:.2?}");
    cluster.stop_all().await;
}

/// Prints the encoded size of a proposal for every shard, and of the whole map.
fn print_map_sizes(cluster: &SharedRuntimeCluster) {
    let handle = cluster.handle(0);
    let applied = handle.applied().read();
    let map = applied.control.as_ref().expect("a control state").shards.committed();
    let change = |shard: ShardId| Change {
        shard,
        base: map.epoch(shard),
        owner: map.owner(shard).expect("an owner"),
        replicas: map.replicas(shard).collect::<Replicas>(),
    };
    let changes: Vec<Change> = map.shards().map(change).collect();
    let proposal = encode_changes(&changes).expect("changes in order");
    println!(
        "a proposal of all {} shards: {} bytes; the committed map: {} bytes",
        map.shard_count(),
        proposal.len(),
        encode_map(map).len()
    );
}

/// Returns the resident memory of this process.
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap_or_default();
    line.split_whitespace().nth(1).and_then(|text| text.parse().ok()).unwrap_or_default()
}
