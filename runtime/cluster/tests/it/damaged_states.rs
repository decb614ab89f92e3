//! Shard states that are damaged on some disks. Each is rebuilt from an intact replica, and no other data is
//! lost.

use std::fs;
use std::path::Path;
use std::time::Duration;

use shardloom_cluster::shards::state::{ScanLimit, StateError, StateOptions};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::timing::Timing;

use crate::test_cluster::{TestCluster, WORKLOAD, until, until_some};

const SHARDS: u32 = 6;
/// The number of writes per shard, which is more than its log retains.
const WRITES: u32 = 120;
const ALL: ScanLimit = ScanLimit { rows: 10_000, bytes: usize::MAX };

/// Returns options that flush early, so that logs stay short.
fn eager() -> StateOptions {
    StateOptions { flush_bytes: 4 << 10, flush_every: Duration::from_millis(100), ..StateOptions::default() }
}

fn value(shard: u32, number: u32) -> String {
    format!("value {number} of shard {shard} {}", "x".repeat(200))
}

async fn write(cluster: &TestCluster, number: u32) {
    for shard in 0..SHARDS {
        let (key, value) = (format!("key {}", number % WRITES), value(shard, number % WRITES));
        cluster.write(ShardId(shard), u128::from(number * 100 + shard), &[(&*key, Some(&*value))]).await;
    }
}

/// Writes until the logs of these nodes have dropped the entries that are in the database.
async fn fill(cluster: &TestCluster, nodes: usize) {
    for number in 0..WRITES {
        write(cluster, number).await;
    }
    let rounds = |node| cluster.handle(node).states().flush_stats().rounds;
    let rounds_before: Vec<u64> = (0..nodes).map(rounds).collect();
    for number in WRITES..20 * WRITES {
        if (0..nodes).all(|node| rounds(node) >= rounds_before[node] + 2) {
            return;
        }
        write(cluster, number).await;
    }
    panic!("there were no flushes");
}

/// Flips a bit in every occurrence of `value` in a node's state database file.
fn damage(data: &Path, value: &str) {
    let file = data.join("state.db/db");
    let mut bytes = fs::read(&file).unwrap();
    let offsets: Vec<usize> = bytes
        .windows(value.len())
        .enumerate()
        .filter(|(_, at)| *at == value.as_bytes())
        .map(|(at, _)| at)
        .collect();
    assert!(!offsets.is_empty(), "{value} is not in {}", file.display());
    offsets.into_iter().for_each(|at| bytes[at + 3] ^= 1);
    fs::write(&file, bytes).unwrap();
}

async fn check(cluster: &TestCluster, shard: u32) {
    // The shard may move while it is read.
    let read = || {
        let (_, state) = cluster.served(ShardId(shard))?;
        let get = |number: u32| state.get(WORKLOAD, format!("key {number}").as_bytes());
        let values: Result<Vec<_>, StateError> = (0..WRITES).map(get).collect();
        match (state.scan(WORKLOAD, b"", None, ALL), values) {
            (Err(StateError::NotServed), _) | (_, Err(StateError::NotServed)) => None,
            (rows, values) => Some((rows.unwrap(), values.unwrap())),
        }
    };
    let (rows, values) = until_some("the shard is read", read).await;
    assert_eq!(rows.len(), WRITES as usize, "shard {shard}");
    for (number, found) in (0..WRITES).zip(values) {
        let found = found.unwrap();
        assert_eq!(found, value(shard, number), "key {number} of shard {shard}");
    }
}

/// Verifies the copy of every shard on one of three nodes.
async fn check_on(cluster: &mut TestCluster, node: usize) {
    cluster.move_all_shards_to(node).await;
    for shard in 0..SHARDS {
        check(cluster, shard).await;
    }
    // A node that has left gets no more shards until it restarts.
    for other in (0..3).filter(|other| *other != node) {
        cluster.close(other).await;
        cluster.restart(other).await;
        cluster.wait_until_served().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_on_every_disk_is_repaired() {
    let mut cluster = TestCluster::start_with(3, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&cluster, 3).await;
    let disks: Vec<_> = (0..3).map(|node| cluster.handle(node).log_ends().disk()).collect();
    for node in 0..3 {
        cluster.close(node).await;
    }
    for node in 0..3 {
        // Damage two shards per disk, different ones on each.
        damage(&cluster.data(node), &value(node as u32, 7));
        damage(&cluster.data(node), &value(node as u32 + 3, 11));
    }
    cluster.restart_all().await;
    cluster.wait_until_served().await;
    for shard in 0..SHARDS {
        check(&cluster, shard).await;
    }
    until("no state is damaged", || (0..3).all(|node| cluster.handle(node).log_ends().damaged().is_empty()))
        .await;
    let same: Vec<_> = (0..3).map(|node| cluster.handle(node).log_ends().disk()).collect();
    assert_eq!(same, disks, "no disk was given up");
    // The rebuilt copies can serve too.
    for node in 0..3 {
        check_on(&mut cluster, node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_databases_rebuild_from_third_replica() {
    let mut cluster = TestCluster::start_with(3, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&cluster, 3).await;
    for node in 0..3 {
        cluster.close(node).await;
    }
    for node in 0..2 {
        fs::remove_dir_all(cluster.data(node).join("state.db")).unwrap();
    }
    cluster.restart_all().await;
    cluster.wait_until_served().await;
    until("no state is damaged", || (0..3).all(|node| cluster.handle(node).log_ends().damaged().is_empty()))
        .await;
    for node in 0..2 {
        check_on(&mut cluster, node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_serves_intact_shards() {
    let mut cluster = TestCluster::start_with(1, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&cluster, 1).await;
    cluster.close(0).await;
    damage(&cluster.data(0), &value(2, 7));
    for _ in 0..2 {
        cluster.restart(0).await;
        until("the sound shards are served", || {
            (0..SHARDS).filter(|shard| *shard != 2).all(|shard| cluster.served(ShardId(shard)).is_some())
        })
        .await;
        for shard in (0..SHARDS).filter(|shard| *shard != 2) {
            check(&cluster, shard).await;
        }
        assert_eq!(cluster.handle(0).log_ends().damaged(), [ShardId(2)]);
        assert!(cluster.served(ShardId(2)).is_none());
        cluster.close(0).await;
    }
    assert!(cluster.data(0).join("state.db.damaged-1").exists(), "what was damaged is kept");
    assert!(!cluster.data(0).join("state.db.damaged-2").exists(), "once");
}
