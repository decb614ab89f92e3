//! Timers during node failures and in a restored cluster. Each fires exactly once.

use std::time::Duration;

use anyhow::{Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

use crate::upgrades::wait_for_latest_format_level;

/// The number of keys, each with a timer that reschedules itself. Several share each shard.
const CHAINS: usize = 40;
/// The number of runs of each timer.
const RUNS_PER_CHAIN: u32 = 60;
/// The deadline of each wait, generous for a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

fn options() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 8, ..ClusterOptions::new(3)? })
}

fn key(number: usize) -> String {
    format!("chain-{number:02}")
}

fn call(cluster: &Cluster, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.first_running()?, "w", key, method, body.as_bytes())?.ensure_ok()?.text())
}

/// Returns the sum of the counters of the first `chains` keys.
fn total(cluster: &Cluster, chains: usize) -> Result<u32> {
    let totals = (0..chains).map(|number| Ok(call(cluster, &key(number), "get", "")?.parse::<u32>()?));
    totals.sum()
}

fn wait_for_runs(cluster: &Cluster, chains: usize, at_least: u32) -> Result<()> {
    cluster.wait(&format!("{at_least} runs"), WAIT_TIMEOUT, |cluster| {
        let total = total(cluster, chains)?;
        ensure!(total >= at_least, "{total} so far");
        Ok(())
    })
}

#[test]
fn timers_fire_once_despite_crashes() {
    for scope in ["object", "shard"] {
        with_cluster(options(), |cluster| {
            wait_for_latest_format_level(cluster)?;
            cluster.deploy("timed", "w", &["--state-scope", scope])?;
            // In shard scope, the keys of a shard would share one counter.
            let chains = if scope == "object" { CHAINS } else { 1 };
            for number in 0..chains {
                call(cluster, &key(number), "set", &format!("again +100 again 100 {RUNS_PER_CHAIN}"))?;
            }
            let total_runs = RUNS_PER_CHAIN * chains as u32;
            for victim in 0..cluster.size() {
                wait_for_runs(cluster, chains, total_runs * (victim as u32 + 1) / 5)?;
                cluster.kill(victim)?;
                cluster.restart(victim)?;
                cluster.wait_until_served(WAIT_TIMEOUT)?;
            }
            wait_for_runs(cluster, chains, total_runs * 4 / 5)?;
            for victim in 0..cluster.size() {
                cluster.kill(victim)?;
            }
            for victim in 0..cluster.size() {
                cluster.restart(victim)?;
            }
            cluster.wait_until_served(WAIT_TIMEOUT)?;
            wait_for_runs(cluster, chains, total_runs)?;
            ensure!(cluster.cli(&["timers", "w"])?.trim() == "no timers", "timers remain");
            for number in 0..chains {
                let count = call(cluster, &key(number), "get", "")?;
                ensure!(
                    count == RUNS_PER_CHAIN.to_string(),
                    "{} has counted {count} of {RUNS_PER_CHAIN}",
                    key(number)
                );
            }
            Ok(())
        });
    }
}

#[test]
fn restored_timers_stay_paused_until_resumed() {
    with_cluster(options(), |cluster| {
        wait_for_latest_format_level(cluster)?;
        cluster.deploy("timed", "w", &["--state-scope", "object"])?;
        cluster.cli(&["pause", "w"])?;
        call(cluster, "a", "set", "late @1 add 1")?;
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.cli(&["backup", &backup])?;
        with_cluster(options(), |other| {
            wait_for_latest_format_level(other)?;
            other.cli(&["restore", &backup])?;
            let timers = other.cli(&["timers", "w"])?;
            ensure!(timers.contains("late") && timers.contains("shardloom resume w"), "{timers}");
            let status = other.cli_output(&["status"])?;
            let status = String::from_utf8_lossy(&status.stdout).into_owned();
            ensure!(status.contains("shardloom resume w"), "{status}");
            ensure!(call(other, "a", "get", "")? == "0", "the timer has already fired");
            ensure!(other.cli(&["resume", "--all"])?.contains("for 1 workload(s)"));
            other.wait("the timer to fire", WAIT_TIMEOUT, |other| {
                ensure!(call(other, "a", "get", "")? == "1", "the timer has not fired");
                Ok(())
            })
        });
        Ok(())
    });
}
