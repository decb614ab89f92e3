//! Problems that need an operator raise a warning with advice. Automatic recoveries are counted in metrics.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

/// Timeout for the stalled replica warning, which appears after about twenty seconds without contact.
const WARNING_TIMEOUT: Duration = Duration::from_secs(90);

/// Sums all metric series that start with `prefix`, over all running nodes.
fn sum_metric(cluster: &Cluster, prefix: &str) -> Result<f64> {
    let mut sum = 0.0;
    let running_nodes: Vec<usize> = cluster.running().map(|node| node.index).collect();
    for index in running_nodes {
        let text = cluster.admin(index, "GET", "/metrics").send()?.ensure_ok()?.text();
        let values = text.lines().filter(|line| line.starts_with(prefix));
        sum += values.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>();
    }
    Ok(sum)
}

#[test]
fn reports_stalled_replica_and_failovers() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let lost_id = cluster.id_of(2)?;
        let owned_count =
            cluster.shards(0)?.iter().filter(|shard| shard.owner.as_ref() == Some(&lost_id)).count();
        ensure!(owned_count > 0, "the new node owns no shards");
        let (taken_over, served_by_others) = (
            "shardloom_moves_total{outcome=\"done\",reason=\"node-lost\"}",
            "shardloom_handover_seconds_count",
        );
        ensure!(
            sum_metric(cluster, "shardloom_shards_unowned")? == 0.0,
            "some shards are unowned at the start"
        );
        cluster.kill(2)?;
        let before = sum_metric(cluster, served_by_others)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        cluster.wait("the node's shards to be counted", READY_TIMEOUT, |cluster| {
            let takeovers = sum_metric(cluster, taken_over)?;
            ensure!(takeovers >= owned_count as f64, "{takeovers} of {owned_count} were taken over");
            ensure!(sum_metric(cluster, served_by_others)? > before, "no handover duration was recorded");
            ensure!(sum_metric(cluster, "shardloom_shards_unowned")? == 0.0, "some shards are unowned");
            Ok(())
        })?;
        for key in 0..64 {
            cluster.call(0, "counter", &key.to_string(), "add", b"1")?.ensure_ok()?;
        }
        let is_stall_warning = |text: &String| text.contains(&lost_id) && text.contains("is stalled on");
        let warning = cluster.wait("the warning", WARNING_TIMEOUT, |cluster| {
            let warnings = cluster.status(1)?.warnings;
            let warning = warnings.iter().find(|text| is_stall_warning(text)).cloned();
            warning.ok_or_else(|| anyhow::anyhow!("{warnings:?}"))
        })?;
        ensure!(warning.contains("restart it") && warning.contains("10m (replica_grace)"), "{warning}");
        let status: Value = serde_json::from_str(&cluster.cli(&["status", "--json"])?)?;
        ensure!(status["last_election_seconds_ago"].is_u64(), "{status:#}");
        ensure!(
            cluster.cli(&["status"])?.contains("(last election "),
            "the status does not show the last election"
        );
        cluster.restart(2)?;
        cluster.wait("the warning to clear", WARNING_TIMEOUT, |cluster| {
            let warnings = cluster.status(1)?.warnings;
            ensure!(!warnings.iter().any(is_stall_warning), "{warnings:?}");
            Ok(())
        })
    });
}
