//! Benchmarks replicated writes on three nodes in one process, with real disks and QUIC over loopback.
//!
//! `cargo bench -p shardloom-cluster --bench writes -- [SECONDS]` prints write throughput and latency for
//! several numbers of callers, then the failover time after a node is killed.

#![allow(clippy::unwrap_used, reason = "a measurement that cannot go on has failed")]

#[path = "../tests/it/ports.rs"]
mod ports;
#[allow(dead_code, reason = "the tests use more of it")]
#[path = "../tests/it/test_cluster.rs"]
mod test_cluster;

use std::sync::Arc;
use std::time::{Duration, Instant};

use shardloom_cluster::shards::state::ServedState;
use shardloom_sharding::ids::ShardId;
use test_cluster::TestCluster;
use tokio::task::JoinSet;

const SHARDS: u32 = 1024;
/// Entries written to each shard before the failover.
const ENTRIES: u32 = 100;

/// Writes values sequentially, waiting for each to commit. Returns the latencies.
async fn run_caller(state: Arc<ServedState>, caller: u32, deadline: Instant) -> Vec<Duration> {
    let (mut latencies, mut committed) = (Vec::new(), state.committed());
    let value = "v".repeat(128);
    let mut number = 0_u32;
    while Instant::now() < deadline {
        let started = Instant::now();
        number += 1;
        let key = format!("key {caller} {}", number % 100);
        let batch = test_cluster::batch(u128::from(number), &[(&key, Some(&value))]);
        let position = state.write(&batch).await.unwrap();
        committed.wait_for(|commit_position| *commit_position >= position).await.unwrap();
        latencies.push(started.elapsed());
    }
    latencies
}

async fn measure(cluster: &TestCluster, callers: u32, shards: u32, span: Duration) {
    let mut tasks = JoinSet::new();
    let started = Instant::now();
    for caller in 0..callers {
        let (_, state) = cluster.owner(ShardId(caller % shards)).await;
        tasks.spawn(run_caller(state, caller, started + span));
    }
    let mut latencies: Vec<Duration> = tasks.join_all().await.into_iter().flatten().collect();
    let rate = latencies.len() as f64 / started.elapsed().as_secs_f64();
    latencies.sort();
    let percentile = |percent: usize| latencies[(latencies.len() - 1) * percent / 100];
    println!(
        "{callers:>4} callers over {shards:>4} shards: {rate:>8.0} writes/s, p50 {:>8.2?}, p99 {:>8.2?}",
        percentile(50),
        percentile(99)
    );
}

/// Appends entries to every shard's log.
async fn fill(cluster: &TestCluster) {
    let mut tasks = JoinSet::new();
    for shard in (0..SHARDS).map(ShardId) {
        let (_, state) = cluster.owner(shard).await;
        tasks.spawn(async move {
            let value = "v".repeat(128);
            for number in 0..ENTRIES {
                let batch =
                    test_cluster::batch(u128::from(number), &[(&format!("key {number}"), Some(&value))]);
                state.write(&batch).await.unwrap();
            }
            let (last, mut committed) = (state.last(), state.committed());
            committed.wait_for(|commit_position| *commit_position >= last).await.unwrap();
        });
    }
    tasks.join_all().await;
}

/// Kills a node that owns shards, and waits until all shards are served again.
async fn failover(cluster: &mut TestCluster) {
    fill(cluster).await;
    let owned_shards = (0..SHARDS)
        .filter(|shard| cluster.served(ShardId(*shard)).is_some_and(|(node, _)| node == 2))
        .count();
    let started = Instant::now();
    cluster.kill(2).await;
    println!("killed after {:.2?}", started.elapsed());
    cluster.wait_until_served().await;
    println!(
        "{owned_shards} of {SHARDS} shards are served elsewhere {:.2?} after their owner was killed",
        started.elapsed()
    );
}

fn main() {
    // Cargo adds `--bench`. A numeric argument sets the duration of each run.
    let seconds = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(5);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mut cluster = TestCluster::start(3, SHARDS).await;
        // With a duration of zero, only the failover is measured.
        for (callers, shards) in [(1, 1), (16, SHARDS), (64, SHARDS), (256, SHARDS), (64, 1), (256, 1)]
            .into_iter()
            .filter(|_| seconds > 0)
        {
            measure(&cluster, callers, shards, Duration::from_secs(seconds)).await;
        }
        failover(&mut cluster).await;
    });
}
