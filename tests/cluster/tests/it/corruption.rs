//! Bit flips on a node's disk are either detected or harmless.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::damage::flip_bit;
use shardloom_harness::random::Random;
use shardloom_harness::wait::until;

/// Number of bits to flip, one at a time, each in a fresh copy. `SHARDLOOM_FLIPS` overrides it.
const FLIPS: u64 = 16;
/// Phrases in a log or an error that show that corruption was detected.
const CORRUPTION_PHRASES: [&str; 9] = [
    "damage",
    "checksum",
    "corrupt",
    "failed verification",
    "digest",
    "cannot be read",
    "unsupported format",
    "rebuilding",
    "cannot read the",
];

#[test]
fn bit_flip_is_detected_or_harmless() {
    let flips = std::env::var("SHARDLOOM_FLIPS").ok().and_then(|text| text.parse().ok()).unwrap_or(FLIPS);
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        cluster.call(0, "words", "key", "add", b"1")?.ensure_ok()?;
        let (id, epochs) = (cluster.status(0)?.cluster_id, cluster.shards(0)?.len());
        cluster.kill(0)?;
        let data = cluster.node(0).data_directory();
        let pristine = data.with_extension("whole");
        fs::rename(&data, &pristine)?;
        let mut detected_count = 0;
        for flip in 0..flips {
            copy(&pristine, &data)?;
            let location = flip_bit(&data, &mut Random::new(flip, 0))?;
            cluster.restart(0)?;
            let outcome =
                check_detection(cluster, &id, epochs).with_context(|| format!("flip {flip} {location}"))?;
            detected_count += u64::from(outcome);
            if cluster.node(0).is_started() {
                cluster.kill(0)?;
            }
            fs::remove_dir_all(&data)?;
        }
        println!("{detected_count} of {flips} bits were noticed, the others did no harm");
        copy(&pristine, &data)?;
        cluster.restart(0)?;
        cluster.wait_until_served(READY_TIMEOUT)
    });
}

/// Enough keys to cover most shards.
pub(crate) const KEYS: usize = 60;
/// Enough writes per key that no log holds them all, since a log retains 64 entries.
const ROUNDS_TO_TRUNCATE_LOG: usize = 80;

pub(crate) fn value(key: usize) -> String {
    format!("the value of key {key:03}, which nobody else has")
}

pub(crate) fn put_all(cluster: &Cluster, rounds: usize) -> Result<()> {
    for round in 0..rounds {
        for key in 0..KEYS {
            let value = if round + 1 == rounds { value(key) } else { format!("round {round}") };
            cluster.call(0, "kv", &format!("k{key}"), "put", value.as_bytes())?.ensure_ok()?;
        }
    }
    Ok(())
}

/// Returns the keys that hold their last value. Any other key must return an error, not a wrong value.
pub(crate) fn intact_keys(cluster: &Cluster, node: usize) -> Result<Vec<usize>> {
    let mut intact = Vec::new();
    for key in 0..KEYS {
        let reply = cluster.call(node, "kv", &format!("k{key}"), "get", b"")?;
        match reply.status {
            200 => {
                ensure!(reply.text() == value(key), "k{key} reads {:?}", reply.text());
                intact.push(key);
            }
            404 => bail!("k{key} is missing"),
            _ => println!("k{key}: {} {}", reply.status, reply.text()),
        }
    }
    Ok(intact)
}

/// Waits until every node has flushed its state and truncated its logs as far as it can. Writes as little as
/// possible, because a long log would drop the values.
pub(crate) fn wait_until_flushed(cluster: &Cluster) -> Result<()> {
    let rounds = |node: usize| cluster.metric::<u64>(node, "shardloom_state_flushes_total");
    let nodes: Vec<usize> = cluster.running().map(|node| node.index).collect();
    // The first flush may have started before the last write.
    for flush in ["a flush", "another flush"] {
        let rounds_before: Vec<u64> = nodes.iter().map(|node| rounds(*node)).collect::<Result<_>>()?;
        // Only state that has changed is flushed.
        put_all(cluster, 1)?;
        until(flush, READY_TIMEOUT, || {
            for (node, rounds_before) in nodes.iter().zip(&rounds_before) {
                ensure!(rounds(*node)? > *rounds_before, "node {node} has not completed a round");
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Flips a bit in every copy of `value` in the tables of a node.
pub(crate) fn flip(data: &Path, value: &str) -> Result<()> {
    let mut flips = 0;
    for entry in fs::read_dir(data.join("state"))? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == "table") {
            let bytes = fs::read(&file)?;
            let offsets =
                Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(value.as_bytes())));
            let table = fs::File::options().write(true).open(&file)?;
            for offset in &offsets {
                table.write_all_at(&[bytes[offset + 4] ^ 8], *offset as u64 + 4)?;
            }
            flips += offsets.len();
        }
    }
    ensure!(flips > 0, "{value:?} is in no table of {}", data.display());
    Ok(())
}

/// Waits until a node has verified its tables, which it does in the background.
fn wait_for_scrub(cluster: &Cluster, node: usize) -> Result<()> {
    until("the damage to be found", READY_TIMEOUT, || {
        let tables: u64 = cluster.metric(node, "shardloom_state_damaged_tables_total")?;
        ensure!(tables > 0, "node {node} has found no damaged table");
        Ok(())
    })
}

#[test]
fn corruption_on_every_replica_loses_nothing() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        put_all(cluster, ROUNDS_TO_TRUNCATE_LOG)?;
        wait_until_flushed(cluster)?;
        (0..3).try_for_each(|node| cluster.kill(node))?;
        for node in 0..3 {
            flip(&cluster.node(node).data_directory(), &value(node * 7))?;
        }
        (0..3).try_for_each(|node| cluster.restart(node))?;
        (0..3).try_for_each(|node| wait_for_scrub(cluster, node))?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        for node in 0..3 {
            ensure!(intact_keys(cluster, node)?.len() == KEYS, "values are missing");
        }
        // The rebuilt replicas are durable, so any one disk can be lost.
        cluster.wait_until_settled(READY_TIMEOUT)?;
        cluster.kill(0)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        ensure!(intact_keys(cluster, 1)?.len() == KEYS, "values are missing without the first node");
        Ok(())
    });
}

#[test]
fn call_that_meets_damage_is_retried() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        let mut attempt = 0;
        // An attempt reads no damaged block if the shard moves, or if the value is still in memory.
        until("a call to meet the damage", 2 * READY_TIMEOUT, || {
            attempt += 1;
            // The size triggers a flush, which moves the start of the value from memory to a table.
            let large_value = value(attempt) + &"x".repeat(3 << 19);
            let reply = cluster.call(0, "kv", "large", "put", large_value.as_bytes())?.ensure_ok()?;
            let owner = cluster.index_of(reply.header("shardloom-node"))?;
            until("the value to be in a table", READY_TIMEOUT, || {
                ensure!(cluster.metric::<u64>(owner, "shardloom_state_disk_bytes")? > 1 << 19, "not flushed");
                flip(&cluster.node(owner).data_directory(), &value(attempt))
            })?;
            let reply = cluster.call(0, "kv", "large", "get", b"")?;
            assert_ne!(reply.status, 500, "{}", reply.text());
            assert!(reply.ensure_ok()?.text() == large_value, "the value has changed");
            ensure!(cluster.metric::<u64>(owner, "shardloom_state_damaged_tables_total")? > 0, "no damage");
            Ok(())
        })
    });
}

#[test]
fn status_reports_a_rebuild_until_it_is_complete() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        // At the rate below, this value takes longer to copy than any wait of the test.
        let mut random = Random::new(1, 0);
        let large_value = Vec::from_iter((0..8 << 20).map(|_| random.below(256) as u8));
        cluster.call(0, "kv", "large", "put", &large_value)?.ensure_ok()?;
        put_all(cluster, ROUNDS_TO_TRUNCATE_LOG)?;
        wait_until_flushed(cluster)?;
        cluster.cli(&["settings", "set", "move_rate=64KiB/s"])?;
        cluster.kill(2)?;
        fs::remove_dir_all(cluster.node(2).data_directory().join("state"))?;
        cluster.restart(2)?;
        let is_rebuilding = |node| {
            let status = cluster.status(node)?;
            let has_warning = status.warnings.iter().any(|text| text.contains("is rebuilding damaged"));
            anyhow::Ok(has_warning && status.shards.under_replicated > 0)
        };
        for node in [0, 2] {
            until("the rebuild to be reported", READY_TIMEOUT, || {
                ensure!(is_rebuilding(node)?, "{:?}", cluster.status(node)?);
                Ok(())
            })?;
        }
        ensure!(cluster.metric::<u64>(2, "shardloom_state_damaged_shards")? > 0);
        ensure!(cluster.cli(&["status", "--wait", "1", "--all-nodes"]).is_err(), "the wait must not end");
        cluster.cli(&["settings", "set", "move_rate=64MiB/s"])?;
        cluster.cli(&["status", "--wait", "120", "--all-nodes"])?;
        until("the warning to end", READY_TIMEOUT, || {
            ensure!(!is_rebuilding(2)?, "{:?}", cluster.status(2)?);
            Ok(())
        })
    });
}

#[test]
fn sole_replica_corruption_affects_one_shard() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        put_all(cluster, ROUNDS_TO_TRUNCATE_LOG)?;
        wait_until_flushed(cluster)?;
        cluster.kill(0)?;
        flip(&cluster.node(0).data_directory(), &value(7))?;
        cluster.restart(0)?;
        wait_for_scrub(cluster, 0)?;
        cluster.wait("the intact shards to be served", READY_TIMEOUT, |cluster| {
            let served_count = cluster.status(0)?.shards.served;
            ensure!(served_count == 63, "{served_count} shards are served");
            Ok(())
        })?;
        let remaining_keys = intact_keys(cluster, 0)?;
        ensure!(
            remaining_keys.len() >= KEYS - 8 && !remaining_keys.contains(&7),
            "intact keys: {remaining_keys:?}"
        );
        let warnings = cluster.status(0)?.warnings;
        ensure!(warnings.iter().any(|text| text.contains("is damaged on this node's disk")), "{warnings:?}");
        let output = cluster.cli(&["repair", "shards", "--unavailable", "--accept-data-loss"])?;
        ensure!(output.contains("from the remaining replicas"), "{output}");
        let reply = cluster.call(0, "kv", "k7", "get", b"")?;
        // The log may still have held the value.
        let is_valid = reply.status == 404 || (reply.status == 200 && reply.text() == value(7));
        ensure!(is_valid, "the damaged value reads {:?}", reply.text());
        ensure!(count_intact_except(cluster, 7)? == KEYS - 1, "undamaged values were lost");
        cluster.call(0, "kv", "k7", "put", value(7).as_bytes())?.ensure_ok()?;
        cluster.kill(0)?;
        cluster.restart(0)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        ensure!(intact_keys(cluster, 0)?.len() == KEYS, "values are missing after another restart");
        Ok(())
    });
}

#[test]
fn every_node_reports_shards_without_an_intact_replica() {
    let options = ClusterOptions::new(2).map(|options| ClusterOptions { shards: 2, replicas: 1, ..options });
    with_cluster(options, |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        put_all(cluster, 6)?;
        wait_until_flushed(cluster)?;
        cluster.terminate(1)?;
        for file in ["state/manifest", "state/manifest.copy"] {
            fs::remove_file(cluster.node(1).data_directory().join(file))?;
        }
        cluster.restart(1)?;
        until("the outage to be reported", READY_TIMEOUT, || {
            let status = cluster.status(0)?;
            let has_cause = status.warnings.iter().any(|text| text.contains("damaged or missing on node"));
            ensure!(has_cause && status.shards.unavailable == 1, "{status:?}");
            Ok(())
        })
    });
}

/// Checks that every key except `lost_key` holds its last value, and returns their number.
fn count_intact_except(cluster: &Cluster, lost_key: usize) -> Result<usize> {
    let mut count = 0;
    for key in (0..KEYS).filter(|key| *key != lost_key) {
        let reply = cluster.call(0, "kv", &format!("k{key}"), "get", b"")?.ensure_ok()?;
        ensure!(reply.text() == value(key), "k{key} reads {:?}", reply.text());
        count += 1;
    }
    Ok(count)
}

#[test]
fn complete_log_repairs_sole_replica() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        put_all(cluster, 1)?;
        wait_until_flushed(cluster)?;
        cluster.kill(0)?;
        flip(&cluster.node(0).data_directory(), &value(7))?;
        cluster.restart(0)?;
        wait_for_scrub(cluster, 0)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        ensure!(intact_keys(cluster, 0)?.len() == KEYS, "values are missing");
        Ok(())
    });
}

/// Returns true if the corruption was detected. Fails if it went undetected and caused harm.
fn check_detection(cluster: &mut Cluster, id: &str, shards: usize) -> Result<bool> {
    let mut exit_success = None;
    let ready = wait_for_ready_or_exit(cluster, &mut exit_success);
    if let Some(success) = exit_success {
        let log = cluster.node(0).log_tail();
        ensure!(!success, "the node exited successfully despite the corruption");
        ensure!(mentions_corruption(&log), "the node exited without reporting the corruption:\n{log}");
        return Ok(true);
    }
    ready?;
    let status = cluster.status(0)?;
    ensure!(
        status.cluster_id == id && status.shards.total as usize == shards,
        "the cluster ID or the shard count changed: {status:?}"
    );
    let reply = cluster.call(0, "words", "key", "add", b"1")?;
    if reply.status == 200 {
        return Ok(false);
    }
    // Without a peer to rebuild from, the node serves nothing rather than stale data, and logs the reason.
    let log = cluster.node(0).log_tail();
    ensure!(
        mentions_corruption(&reply.text()) || mentions_corruption(&log),
        "the call failed without reporting the corruption: {}",
        reply.text()
    );
    Ok(true)
}

/// Waits until the node is ready or has exited.
fn wait_for_ready_or_exit(cluster: &mut Cluster, exit_success: &mut Option<bool>) -> Result<()> {
    let deadline = std::time::Instant::now() + READY_TIMEOUT;
    loop {
        if let Ok(status) = cluster.node_mut(0).wait_for_exit(Duration::from_millis(20)) {
            *exit_success = Some(status.success());
            return Ok(());
        }
        if cluster.request(0, "GET", "/readyz").send().is_ok_and(|reply| reply.status == 200) {
            return Ok(());
        }
        if std::time::Instant::now() > deadline {
            bail!("the node is not ready and has not exited: {}", cluster.node(0).log_tail());
        }
    }
}

fn mentions_corruption(text: &str) -> bool {
    let text = text.to_lowercase();
    CORRUPTION_PHRASES.iter().any(|word| text.contains(word))
}

/// Makes a sparse copy of a directory.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").args(["-a", "--sparse=always"]).arg(from).arg(to).status()?;
    ensure!(status.success(), "cp exited with {status}");
    Ok(())
}
