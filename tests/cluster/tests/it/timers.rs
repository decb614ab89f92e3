//! Timers during node failures and in a restored cluster. Each fires exactly once.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// The number of keys, each with a timer that reschedules itself. Several share each shard.
const CHAINS: usize = 40;
/// The initial countdown of each timer. It never runs out, so every crash interrupts active timers.
const COUNTDOWN: u32 = 1_000_000;
/// The number of runs of each timer between two crashes.
const RUNS_PER_STEP: u32 = 3;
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

fn runs(cluster: &Cluster, chain: usize) -> Result<u32> {
    Ok(call(cluster, &key(chain), "get", "")?.parse()?)
}

/// Returns the countdown in the body of a chain's timer.
fn countdown(cluster: &Cluster, chain: usize) -> Result<u32> {
    let timer = call(cluster, &key(chain), "timers", "")?;
    Ok(timer.rsplit_once(' ').context("the timer is lost")?.1.parse()?)
}

/// Waits until each of the first `chains` timers has run `RUNS_PER_STEP` more times.
fn wait_for_runs(cluster: &Cluster, chains: usize) -> Result<()> {
    let initial: Vec<u32> = cluster.wait("the counters", WAIT_TIMEOUT, |cluster| {
        (0..chains).map(|chain| runs(cluster, chain)).collect()
    })?;
    initial.iter().enumerate().try_for_each(|(chain, initial)| {
        cluster.wait("a timer to run", WAIT_TIMEOUT, |cluster| {
            let count = runs(cluster, chain)?;
            ensure!(count >= initial + RUNS_PER_STEP, "{} is stalled at {count}", key(chain));
            Ok(())
        })
    })
}

/// Checks that a chain has counted one run per step of its countdown.
fn check_chain(cluster: &Cluster, chain: usize) -> Result<()> {
    let (count, steps) = cluster.wait("the timer to pause", WAIT_TIMEOUT, |cluster| {
        let remaining = countdown(cluster, chain)?;
        let count = runs(cluster, chain)?;
        ensure!(countdown(cluster, chain)? == remaining, "the timer ran between the reads");
        Ok((count, COUNTDOWN - remaining))
    })?;
    ensure!(count == steps, "{} counted {count} runs of {steps} timers", key(chain));
    Ok(())
}

#[test]
fn timers_fire_once_despite_crashes() {
    check_crashes("object");
}

#[test]
fn timers_fire_once_despite_crashes_in_shard_scope() {
    check_crashes("shard");
}

fn check_crashes(scope: &str) {
    with_cluster(options(), |cluster| {
        cluster.deploy("timed", "w", &["--state-scope", scope])?;
        // The same node may crash repeatedly, and must not be quarantined for it.
        cluster.cli(&["settings", "set", "flap_limit=0"])?;
        // In shard scope, the keys of a shard would share one counter.
        let chains = if scope == "object" { CHAINS } else { 1 };
        for number in 0..chains {
            call(cluster, &key(number), "set", &format!("again +100 again 200 {COUNTDOWN}"))?;
        }
        for waits_for_failover in [true, false, true] {
            wait_for_runs(cluster, chains)?;
            let victim = cluster.owner_of(&cluster.call(0, "w", &key(0), "get", b"")?.ensure_ok()?)?;
            cluster.kill(victim)?;
            if waits_for_failover {
                cluster.wait_until_served(WAIT_TIMEOUT)?;
                wait_for_runs(cluster, chains)?;
            }
            cluster.restart(victim)?;
            cluster.wait_for_members(cluster.size(), WAIT_TIMEOUT)?;
            cluster.wait_until_served(WAIT_TIMEOUT)?;
        }
        wait_for_runs(cluster, chains)?;
        for victim in 0..cluster.size() {
            cluster.kill(victim)?;
        }
        for victim in 0..cluster.size() {
            cluster.restart(victim)?;
        }
        cluster.wait_until_served(WAIT_TIMEOUT)?;
        wait_for_runs(cluster, chains)?;
        cluster.cli(&["pause", "w"])?;
        for chain in 0..chains {
            check_chain(cluster, chain)?;
            // Let the chain end with its next run.
            call(cluster, &key(chain), "set", "again +100 again 100 1")?;
        }
        cluster.cli(&["resume", "w"])?;
        cluster.wait("the chains to end", WAIT_TIMEOUT, |cluster| {
            let listing = cluster.cli(&["timers", "w"])?;
            ensure!(listing.trim() == "no timers", "{listing}");
            Ok(())
        })
    });
}

#[test]
fn restored_timers_stay_paused_until_resumed() {
    with_cluster(options(), |cluster| {
        cluster.deploy("timed", "w", &["--state-scope", "object"])?;
        cluster.cli(&["pause", "w"])?;
        call(cluster, "a", "set", "late @1 add 1")?;
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.cli(&["backup", &backup])?;
        with_cluster(options(), |other| {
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
