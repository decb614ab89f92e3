//! Replicas that need entries which the logs have already dropped.

use std::time::{Duration, Instant};

use shardloom_cluster::shards::state::{PriorOutcome, ScanLimit, StateError, StateOptions};
use shardloom_control::Setting;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::timing::Timing;

use crate::test_cluster::{TestCluster, WORKLOAD, reply_of, until, until_some};

const SHARDS: u32 = 6;
const ALL: ScanLimit = ScanLimit { rows: 10_000, bytes: usize::MAX };

/// Returns options that flush early, so that logs stay short.
pub(crate) fn eager() -> StateOptions {
    StateOptions { flush_bytes: 4 << 10, flush_every: Duration::from_millis(100), ..StateOptions::default() }
}

/// Writes more to every shard than its log retains.
async fn fill(cluster: &TestCluster, round: u32) {
    for number in 0..120_u32 {
        for shard in 0..SHARDS {
            let value = format!("{round} {number} {}", "x".repeat(600));
            let request = u128::from(round * 1_000_000 + number * 100 + shard);
            let changes = [(&*format!("key {number}"), Some(&*value))];
            cluster.write(ShardId(shard), request, &changes).await;
        }
    }
}

async fn check(cluster: &TestCluster, round: u32) {
    for shard in 0..SHARDS {
        let last = u128::from(round * 1_000_000 + 119 * 100 + shard);
        // Shards may still be moving, even during the read.
        let read = || {
            let (_, state) = cluster.served(ShardId(shard))?;
            let bytes = state.bytes(WORKLOAD);
            match (state.scan(WORKLOAD, b"", None, ALL), state.prior_outcome(last)) {
                (Err(StateError::NotServed), _) | (_, Err(StateError::NotServed)) => None,
                (rows, earlier) => Some((bytes, rows.unwrap(), earlier.unwrap())),
            }
        };
        let (counted_bytes, rows, earlier) = until_some("the shard is read", read).await;
        assert_eq!(rows.len(), 120, "shard {shard}");
        let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert_eq!(counted_bytes, bytes as u64);
        assert!(rows.iter().all(|(_, value)| value.starts_with(format!("{round} ").as_bytes())));
        let done = format!("done {last}");
        assert!(matches!(&earlier, PriorOutcome::Replied(_, reply) if *reply == done), "{earlier:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_replica_gets_snapshot_and_owns() {
    let mut cluster = TestCluster::start_with(3, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&cluster, 1).await;
    cluster.kill(1).await;
    fill(&cluster, 2).await;
    cluster.restart(1).await;
    cluster.move_all_shards_to(1).await;
    check(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_owner_fetches_state_from_source() {
    let mut cluster = TestCluster::start_with(3, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&cluster, 1).await;
    cluster.kill(1).await;
    fill(&cluster, 2).await;
    // The other two are gone before this node can have caught up. One of them comes back.
    cluster.restart(1).await;
    cluster.kill(0).await;
    cluster.wait_until_served().await;
    check(&cluster, 2).await;
    fill(&cluster, 3).await;
    check(&cluster, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_state_is_rebuilt_from_peers() {
    let timing = Timing { replica_grace: Duration::from_millis(300), ..Timing::DEFAULT };
    let mut cluster = TestCluster::start_with(3, SHARDS, timing, eager()).await;
    fill(&cluster, 1).await;
    for damage in 0..2 {
        cluster.kill(2).await;
        let dir = cluster.data(2).join("state");
        match damage {
            0 => std::fs::remove_dir_all(&dir).unwrap(),
            _ => {
                let files = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
                for file in
                    files.filter(|file| file.extension().is_some_and(|extension| extension == "table"))
                {
                    let mut bytes = std::fs::read(&file).unwrap();
                    let file_len = bytes.len();
                    bytes[file_len / 4..file_len / 2].fill(0x5a);
                    std::fs::write(&file, bytes).unwrap();
                }
            }
        }
        cluster.restart(2).await;
        cluster.wait_until_replicated().await;
    }
    cluster.move_all_shards_to(2).await;
    check(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_move_to_new_node() {
    let mut cluster = TestCluster::start_with(3, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&cluster, 1).await;
    cluster.add_node().await;
    until("the newcomer has its share", || {
        cluster.replicas_on(3) >= 4 && (0..3).all(|node| cluster.replicas_on(node) < SHARDS as usize)
    })
    .await;
    fill(&cluster, 2).await;
    cluster.wait_until_replicated().await;
    check(&cluster, 2).await;
    // After a restart, every node recognizes its disk, including the replicas that it dropped and gained.
    for node in 0..4 {
        cluster.kill(node).await;
    }
    cluster.restart_all().await;
    cluster.wait_until_served().await;
    check(&cluster, 2).await;
    for node in 0..4 {
        let moved_path = cluster.data(node).join("state.damaged-1");
        assert!(!moved_path.exists(), "node {node} took its state for damaged");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_state_transfers_during_writes() {
    const SHARD: ShardId = ShardId(0);
    let mut cluster = TestCluster::start_with(3, 1, Timing::DEFAULT, eager()).await;
    let value = "v".repeat(50_000);
    write_to(&cluster, 0, &value).await;
    let absent_node =
        (0..3).find(|node| cluster.served(SHARD).is_some_and(|(owner, _)| owner != *node)).unwrap();
    cluster.kill(absent_node).await;
    for number in 1..200 {
        write_to(&cluster, number, &value).await;
    }
    cluster.restart(absent_node).await;
    for number in 200..600 {
        write_to(&cluster, number, &value).await;
    }
    cluster.move_all_shards_to(absent_node).await;
    let (_, state) = cluster.served(SHARD).unwrap();
    for key in 0..200_u32 {
        let stored_value = state.get(WORKLOAD, format!("key {key:03}").as_bytes()).unwrap().unwrap();
        assert!(stored_value.starts_with(format!("{} ", key + 400).as_bytes()), "key {key}");
    }
    assert_eq!(state.scan(WORKLOAD, b"", None, ALL).unwrap().len(), 200);
}

async fn write_to(cluster: &TestCluster, number: u32, value: &str) {
    let (key, value) = (format!("key {:03}", number % 200), format!("{number} {value}"));
    cluster.write(ShardId(0), u128::from(number), &[(&key, Some(&value))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_stays_bounded_during_slow_copy() {
    const KEPT_BYTES: u64 = 4 << 20;
    const KEYS: u32 = 200;
    let options =
        StateOptions { log_retained_bytes: KEPT_BYTES, log_retained_for_copy_bytes: KEPT_BYTES, ..eager() };
    let mut cluster = TestCluster::start_with(2, 1, Timing::DEFAULT, options).await;
    let value = "x".repeat(40 << 10);
    let write = async |cluster: &TestCluster, number: u32| {
        let changes = [(&*format!("key {}", number % KEYS), Some(&*value))];
        cluster.write(ShardId(0), u128::from(number), &changes).await;
    };
    for number in 0..KEYS {
        write(&cluster, number).await;
    }
    // The eight megabytes are sent in parts, and each part after the first waits for twenty seconds.
    cluster.set(Setting::MoveRate, 128 << 10).await;
    cluster.add_node().await;
    // Any node may be the leader by then.
    let moves = |node: usize| cluster.handle(node).status().read().moves.in_flight;
    until("the state is on its way", || (0..3).any(|node| moves(node) > 0)).await;
    let mut peak_bytes = 0;
    for number in KEYS..2_000 {
        write(&cluster, number).await;
        peak_bytes =
            (0..2).map(|node| cluster.handle(node).stats().wal.live_bytes).max().unwrap().max(peak_bytes);
    }
    println!("{peak_bytes} bytes of logs at most, 80 MB were written");
    assert!(peak_bytes < 8 * KEPT_BYTES, "{peak_bytes} bytes");
    cluster.set(Setting::MoveRate, 32 << 20).await;
    cluster.wait_until_replicated().await;
    cluster.move_all_shards_to(2).await;
    let (_, state) = cluster.served(ShardId(0)).unwrap();
    assert_eq!(state.scan(WORKLOAD, b"", None, ALL).unwrap().len(), KEYS as usize);
    assert_eq!(reply_of(&state, 1_999).1, "done 1999");
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_completes_under_heavy_writes() {
    let options = StateOptions { log_retained_bytes: 1 << 20, ..eager() };
    let mut cluster = TestCluster::start_with(2, 1, Timing::DEFAULT, options).await;
    let value = "x".repeat(20 << 10);
    for number in 0..200 {
        write_to(&cluster, number, &value).await;
    }
    // The four megabytes take about six seconds.
    cluster.set(Setting::MoveRate, 512 << 10).await;
    cluster.add_node().await;
    let writer = async {
        let mut number = 200;
        loop {
            let began = Instant::now();
            write_to(&cluster, number, &value).await;
            number += 1;
            // On a busy machine, a replica can barely catch up with a writer that never pauses.
            tokio::time::sleep(began.elapsed()).await;
        }
    };
    tokio::select! {
        () = writer => {}
        () = cluster.wait_until_replicated() => {}
    }
}
