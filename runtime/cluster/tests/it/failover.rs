//! Owners that crash under load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use shardloom_cluster::shards::state::{PriorOutcome, StateOptions};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::timing::Timing;
use tokio::task::JoinSet;

use crate::test_cluster::{ClusterAccess, TIMEOUT, TestCluster, WORKLOAD, batch, until};

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_owner_crash() {
    let mut cluster = TestCluster::start(3, 8).await;
    let mut written_rows: BTreeMap<(u32, String), String> = BTreeMap::new();
    let mut request = 0;
    for round in 0..3 {
        for number in 0..120_u32 {
            let (shard, key) = (number % 8, format!("k{}", number % 50));
            let value = format!("{round} {number}");
            request += 1;
            cluster.write(ShardId(shard), request, &[(&key, Some(&value))]).await;
            written_rows.insert((shard, key), value);
        }
        let (owner, _) = cluster.owner(ShardId(round)).await;
        cluster.kill(owner).await;
        for ((shard, key), value) in &written_rows {
            assert_eq!(
                cluster.read(ShardId(*shard), key).await.unwrap(),
                value.as_str(),
                "round {round}, {key}"
            );
        }
        cluster.restart(owner).await;
    }
}

/// The state that a test's callers share.
#[derive(Default)]
struct Load {
    stop: AtomicBool,
    /// The number of acknowledged writes.
    calls: AtomicU64,
}

impl Load {
    /// Waits until more writes have been acknowledged.
    async fn wait_for_progress(&self) {
        let calls_before = self.calls.load(Ordering::SeqCst);
        until("writes to be acknowledged", || self.calls.load(Ordering::SeqCst) >= calls_before + 200).await;
    }
}

/// Increments the counter in one key with read-modify-write until stopped. Returns the last acknowledged
/// value.
async fn increment_until_stopped(access: ClusterAccess, shard: ShardId, caller: u32, load: Arc<Load>) -> u64 {
    let (key, mut acknowledged_count) = (format!("counter {caller}"), 0);
    while !load.stop.load(Ordering::SeqCst) {
        let (_, state) = access.owner(shard).await;
        let Ok(stored_value) = state.get(WORKLOAD, key.as_bytes()) else { continue };
        let stored_value = stored_value
            .map_or(0, |value| std::str::from_utf8(&value).unwrap().trim().parse::<u64>().unwrap());
        // The value can exceed the acknowledged one, because of unacknowledged calls, but can never be lower.
        assert!(
            stored_value >= acknowledged_count,
            "shard {shard}: {stored_value} is read after {acknowledged_count} was acknowledged"
        );
        let next = format!("{:<300}", stored_value + 1);
        let request = u128::from(caller) << 64 | u128::from(stored_value + 1);
        let Ok(position) = state.write(&batch(request, &[(&key, Some(&next))])).await else { continue };
        let mut committed = state.committed();
        let commit_reached = committed.wait_for(|commit_reached| *commit_reached >= position);
        let commit_reached = tokio::time::timeout(TIMEOUT, commit_reached).await.unwrap().is_ok();
        // A state keeps its node's database open, so it must be dropped before that node restarts.
        drop(state);
        if commit_reached {
            acknowledged_count = stored_value + 1;
            load.calls.fetch_add(1, Ordering::SeqCst);
            let (_, state) = access.owner(shard).await;
            if let Ok(PriorOutcome::Replied(_, reply)) = state.prior_outcome(request) {
                assert_eq!(reply, format!("done {request}"));
            }
        }
    }
    acknowledged_count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn counters_stay_monotonic_across_crashes() {
    const SHARDS: u32 = 8;
    let eager = StateOptions {
        flush_bytes: 16 << 10,
        flush_every: Duration::from_millis(300),
        ..StateOptions::default()
    };
    let mut cluster = TestCluster::start_with(3, SHARDS, Timing::DEFAULT, eager).await;
    let (load, mut callers) = (Arc::new(Load::default()), JoinSet::new());
    for caller in 0..16 {
        callers.spawn(increment_until_stopped(
            cluster.access(),
            ShardId(caller % SHARDS),
            caller,
            load.clone(),
        ));
    }
    for round in 0..6_usize {
        let node = round % 3;
        load.wait_for_progress().await;
        match round {
            // Kill all nodes at once.
            5 => {
                for node in 0..3 {
                    cluster.kill(node).await;
                }
                cluster.restart_all().await;
            }
            _ => {
                cluster.kill(node).await;
                cluster.wait_until_served().await;
                load.wait_for_progress().await;
                cluster.restart(node).await;
                cluster.wait_until_replicated().await;
            }
        }
    }
    cluster.wait_until_served().await;
    load.wait_for_progress().await;
    load.stop.store(true, Ordering::SeqCst);
    let counts = callers.join_all().await;
    assert!(counts.iter().all(|acknowledged| *acknowledged > 0));
    println!("{} calls", load.calls.load(Ordering::SeqCst));
}
