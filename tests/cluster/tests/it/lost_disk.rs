//! A node loses part of its data, or all but its identity. It recovers automatically by rebuilding from the
//! other nodes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_api::nodes::NodeRole;
use shardloom_api::shards::ShardState;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, EXIT_TIMEOUT, READY_TIMEOUT, with_cluster};
use shardloom_harness::load::CounterLoad;
use shardloom_harness::wait::until;

/// Timeout for a node to rebuild on a loaded machine.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(90);
/// The file that holds a node's identity and its known peers.
const IDENTITY: &str = "gossip.db";

#[test]
fn wiped_leader_rebuilds_under_load() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let victim = cluster.leader()?;
        check_rebuild(cluster, victim, LostData::Log, lose_all_but_identity)
    });
}

#[test]
fn missing_state_database_is_rebuilt() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let victim = (cluster.leader()? + 1) % 3;
        check_rebuild(cluster, victim, LostData::States, |data| Ok(fs::remove_dir_all(data.join("state"))?))
    });
}

#[test]
fn corrupt_log_is_renamed_and_rebuilt() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let victim = (cluster.leader()? + 1) % 3;
        check_rebuild(cluster, victim, LostData::Log, damage_log)?;
        let renamed_log = cluster.node(victim).data_directory().join("wal.damaged-1");
        ensure!(renamed_log.is_dir(), "{} does not exist", renamed_log.display());
        Ok(())
    });
}

#[test]
fn sole_voter_without_log_exits() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        let voter = cluster.leader()?;
        cluster.kill(voter)?;
        lose_all_but_identity(&cluster.node(voter).data_directory())?;
        cluster.restart(voter)?;
        let status = cluster.node_mut(voter).wait_for_exit(EXIT_TIMEOUT)?;
        let log = cluster.node(voter).log_tail();
        ensure!(status.code() == Some(65), "the node exited with {status}:\n{log}");
        ensure!(log.contains("the only voter") && log.contains("put it back"), "unexpected log:\n{log}");
        Ok(())
    });
}

/// The data that a node loses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LostData {
    /// The log, and with it every write that the node acknowledged. Its replicas start from scratch.
    Log,
    /// The state database. The node's acknowledgements remain valid, and its replicas need a snapshot.
    States,
}

/// Makes a node lose data while clients call the others. Checks that no call fails, and that the node counts
/// towards quorums again afterwards.
fn check_rebuild(
    cluster: &mut Cluster,
    victim: usize,
    lost_data: LostData,
    lose: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    cluster.deploy("counter", "counter", &[])?;
    let other_nodes: Vec<usize> = (0..3).filter(|index| *index != victim).collect();
    let nodes = other_nodes.iter().map(|index| cluster.url(*index, "")).collect();
    let load = CounterLoad::new("counter", nodes, 4, "rebuilt");
    let wait_for_calls = || load.wait_for_calls(50, REBUILD_TIMEOUT);
    let ((), report) = load.run_during(|| {
        wait_for_calls()?;
        // Before the first flush, the logs hold everything, so deleting the database would lose nothing.
        until("a flush", REBUILD_TIMEOUT, || {
            let metrics = cluster.admin(victim, "GET", "/metrics").send()?.ensure_ok()?.text();
            ensure!(!metrics.contains("shardloom_state_flushes_total 0"), "no flush yet");
            Ok(())
        })?;
        cluster.kill(victim)?;
        lose(&cluster.node(victim).data_directory())?;
        wait_for_calls()?;
        cluster.wait_until_served(REBUILD_TIMEOUT)?;
        let old_epochs: Vec<u64> = cluster.shards(other_nodes[0])?.iter().map(|shard| shard.epoch).collect();
        cluster.restart(victim)?;
        cluster.wait_for_members(3, REBUILD_TIMEOUT)?;
        until("new replicas of all shards", REBUILD_TIMEOUT, || {
            let shards = cluster.shards(other_nodes[0])?;
            let stale_count = shards
                .iter()
                .zip(&old_epochs)
                .filter(|(shard, old_epochs)| shard.epoch <= **old_epochs)
                .count();
            ensure!(stale_count == 0 || lost_data == LostData::States, "{stale_count} shards are unchanged");
            ensure!(
                shards.iter().all(|shard| shard.state == ShardState::Served),
                "not all shards are served"
            );
            Ok(())
        })?;
        until("three voters", REBUILD_TIMEOUT, || {
            let nodes = cluster.status(other_nodes[0])?.nodes;
            ensure!(nodes.iter().all(|node| node.role != NodeRole::Learner), "{nodes:?}");
            Ok(())
        })?;
        cluster.wait_until_settled(REBUILD_TIMEOUT)?;
        wait_for_calls()
    })?;
    println!(
        "{} calls, {} of them writes; the slowest took {:?}",
        report.calls, report.writes, report.slowest
    );
    report.verify()?;
    // With another node down, the cluster depends on the rebuilt node's vote, components and acknowledged
    // writes.
    let read_counter = |cluster: &Cluster, key: &str| -> Result<u64> {
        let output = cluster.call(victim, "counter", key, "get", b"")?.ensure_ok()?.text();
        output.trim().parse().with_context(|| format!("{key} reads {output:?}"))
    };
    let keys: Vec<String> =
        (0..4).flat_map(|client| (0..8).map(move |key| format!("rebuilt-{client}-{key}"))).collect();
    let values: Vec<u64> = keys.iter().map(|key| read_counter(cluster, key)).collect::<Result<_>>()?;
    ensure!(
        values.iter().sum::<u64>() >= report.writes,
        "the counters sum to {}, but {} writes were acknowledged",
        values.iter().sum::<u64>(),
        report.writes
    );
    cluster.kill(other_nodes[0])?;
    cluster.wait_until_served(READY_TIMEOUT)?;
    for (key, value) in keys.iter().zip(values) {
        let now = read_counter(cluster, key)?;
        ensure!(now == value, "{key} reads {now}, expected {value}");
    }
    cluster.call(victim, "counter", &keys[0], "add", b"1")?.ensure_ok()?;
    Ok(())
}

pub(crate) fn lose_all_but_identity(data: &Path) -> Result<()> {
    for entry in fs::read_dir(data)? {
        let path = entry?.path();
        if path.ends_with(IDENTITY) {
            continue;
        }
        if path.is_dir() { fs::remove_dir_all(&path)? } else { fs::remove_file(&path)? }
    }
    Ok(())
}

/// Corrupts a byte in the first batch of the oldest segment. The data after it shows that this is not a torn
/// tail.
fn damage_log(data: &Path) -> Result<()> {
    let wal = data.join("wal");
    let mut segments: Vec<_> = fs::read_dir(&wal)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    segments.retain(|path| fs::read(path).is_ok_and(|bytes| bytes.iter().any(|byte| *byte != 0)));
    segments.sort();
    let oldest = segments.first().context("the log has no segment")?;
    let mut bytes = fs::read(oldest)?;
    let used = bytes.iter().rposition(|byte| *byte != 0).context("the segment is empty")?;
    bytes[used / 4] ^= 0x10;
    Ok(fs::write(oldest, bytes)?)
}
