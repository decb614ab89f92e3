//! Shard states that are damaged on some disks. Each is rebuilt from an intact replica, and no other data is
//! lost.

use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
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

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|found| found == extension)).collect()
}

/// Returns the offsets of `text` in a file. A running node may have deleted the file.
fn find(file: &Path, text: &str) -> Vec<usize> {
    // The unused end of a log segment is all zeros.
    let mut bytes = Vec::new();
    drop(fs::File::open(file).and_then(|file| file.take(1 << 20).read_to_end(&mut bytes)));
    (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes())).collect()
}

/// Overwrites a byte in every occurrence of `value` in a node's tables. Returns whether there was any.
fn damage(data: &Path, value: &str) -> bool {
    let mut is_damaged = false;
    for table in files(&data.join("state"), "table") {
        let Ok(file) = fs::File::options().write(true).open(&table) else { continue };
        for offset in find(&table, value) {
            file.write_all_at(b"#", offset as u64).unwrap();
            is_damaged = true;
        }
    }
    is_damaged
}

fn has_found_damage(cluster: &TestCluster, node: usize) -> bool {
    cluster.handle(node).stats().store.damaged_tables > 0
}

async fn check(cluster: &TestCluster, shard: u32) {
    // The shard may move while it is read.
    let read = || {
        let (_, state) = cluster.served(ShardId(shard))?;
        let get = |number: u32| state.get(WORKLOAD, format!("key {number}").as_bytes());
        let values: Result<Vec<_>, StateError> = (0..WRITES).map(get).collect();
        match (state.scan(WORKLOAD, b"", None, ALL), values) {
            (Err(StateError::NotServed), _) | (_, Err(StateError::NotServed)) => None,
            (Err(error), _) | (_, Err(error)) if error.is_damage() => None,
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
        assert!(damage(&cluster.data(node), &value(node as u32, 7)));
        assert!(damage(&cluster.data(node), &value(node as u32 + 3, 11)));
    }
    cluster.restart_all().await;
    until("the scrub finds the damage", || (0..3).all(|node| has_found_damage(&cluster, node))).await;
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
        fs::remove_dir_all(cluster.data(node).join("state")).unwrap();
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
    assert!(damage(&cluster.data(0), &value(2, 7)));
    for _ in 0..2 {
        cluster.restart(0).await;
        until("the sound shards are served", || {
            (0..SHARDS).filter(|shard| *shard != 2).all(|shard| cluster.served(ShardId(shard)).is_some())
        })
        .await;
        for shard in (0..SHARDS).filter(|shard| *shard != 2) {
            check(&cluster, shard).await;
        }
        until("the damaged shard is unavailable", || {
            cluster.handle(0).log_ends().damaged() == [ShardId(2)] && cluster.served(ShardId(2)).is_none()
        })
        .await;
        cluster.close(0).await;
    }
    let damaged_value = value(2, 7).replacen('v', "#", 1);
    let tables = files(&cluster.data(0).join("state"), "table");
    assert!(tables.iter().any(|table| !find(table, &damaged_value).is_empty()), "the damaged table is kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn start_with_an_older_manifest_can_be_undone() {
    let mut cluster = TestCluster::start_with(1, SHARDS, Timing::DEFAULT, eager()).await;
    let manifest = cluster.data(0).join("state/manifest");
    let older_manifest = fs::read(&manifest).unwrap();
    fill(&cluster, 1).await;
    cluster.close(0).await;
    let newest_manifest = fs::read(&manifest).unwrap();
    fs::write(&manifest, older_manifest).unwrap();
    cluster.restart(0).await;
    assert!(!cluster.handle(0).log_ends().damaged().is_empty());
    cluster.close(0).await;
    fs::write(&manifest, newest_manifest).unwrap();
    cluster.restart(0).await;
    for shard in 0..SHARDS {
        check(&cluster, shard).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_owner_repairs_the_damage_that_a_read_finds() {
    // Nothing stays in this cache.
    let options = StateOptions { cache_bytes: 0, ..eager() };
    let mut cluster = TestCluster::start_with(3, SHARDS, Timing::DEFAULT, options).await;
    fill(&cluster, 3).await;
    let (owner, state) = until_some("the shard is served", || cluster.served(ShardId(1))).await;
    // A merge that has read the table before the damage replaces it with an intact one.
    until("a read finds the damage", || {
        damage(&cluster.data(owner), &value(1, 100));
        drop(state.scan(WORKLOAD, b"", None, ALL));
        has_found_damage(&cluster, owner)
    })
    .await;
    drop(state);
    check(&cluster, 1).await;
    until("the copy is restored", || cluster.handle(owner).log_ends().damaged().is_empty()).await;
    check_on(&mut cluster, owner).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_shard_drops_deleted_values_from_its_log() {
    let options = StateOptions { expire_every: Duration::from_millis(200), ..eager() };
    let mut cluster = TestCluster::start_with(1, 1, Timing::DEFAULT, options).await;
    let wal = cluster.data(0).join("wal");
    let has_secret = |segments: &[PathBuf]| segments.iter().any(|file| !find(file, "the secret").is_empty());
    // On a busy machine, the entries can expire before the scan finds them.
    for attempt in 1.. {
        assert!(attempt <= 20, "the deleted value was never seen in the log");
        cluster
            .write(ShardId(0), 2 * attempt, &[("kept", Some("a value")), ("gone", Some("the secret"))])
            .await;
        cluster.write(ShardId(0), 2 * attempt + 1, &[("gone", None)]).await;
        if has_secret(&files(&wal, "wal")) {
            break;
        }
    }
    until("the log has dropped the value", || {
        // A scan can miss an entry that is being moved out of an expired segment.
        let segments = files(&wal, "wal");
        !has_secret(&segments) && segments == files(&wal, "wal")
    })
    .await;
    cluster.close(0).await;
    cluster.restart(0).await;
    let (_, state) = until_some("the shard is served", || cluster.served(ShardId(0))).await;
    assert_eq!(state.scan(WORKLOAD, b"", None, ALL).unwrap(), [("kept".into(), "a value".into())]);
}
