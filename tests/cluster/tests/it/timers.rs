//! Timers, while nodes die and in a restored cluster: each fires once in effect.

use std::time::Duration;

use anyhow::{Result, ensure};
use shardloom_harness::Options;
use shardloom_harness::cluster::{Cluster, check};

use crate::upgrading::wait_for_newest_level;

/// Keys, each with a timer that sets itself again; several share each shard.
const CHAINS: usize = 40;
/// How often each does.
const LINKS: u32 = 60;
/// How long things may take on a machine that does much else.
const SOON: Duration = Duration::from_secs(120);

fn options() -> Result<Options> {
    Ok(Options { shards: 8, ..Options::of(3)? })
}

fn key(number: usize) -> String {
    format!("chain-{number:02}")
}

fn said(cluster: &Cluster, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.any()?, "w", key, method, body.as_bytes())?.good()?.text())
}

/// What so many keys have counted together.
fn total(cluster: &Cluster, chains: usize) -> Result<u32> {
    let totals = (0..chains).map(|number| Ok(said(cluster, &key(number), "get", "")?.parse::<u32>()?));
    totals.sum()
}

fn counted(cluster: &Cluster, chains: usize, at_least: u32) -> Result<()> {
    cluster.wait(&format!("{at_least} runs"), SOON, |cluster| {
        let total = total(cluster, chains)?;
        ensure!(total >= at_least, "{total} so far");
        Ok(())
    })
}

#[test]
fn each_timer_counts_once_whichever_nodes_die() {
    for scope in ["object", "shard"] {
        check(options(), |cluster| {
            wait_for_newest_level(cluster)?;
            cluster.deploy("timed", "w", &["--state-scope", scope])?;
            // By shard, all keys would count in one place.
            let chains = if scope == "object" { CHAINS } else { 1 };
            for number in 0..chains {
                said(cluster, &key(number), "set", &format!("again +100 again 100 {LINKS}"))?;
            }
            let whole = LINKS * chains as u32;
            for victim in 0..cluster.size() {
                counted(cluster, chains, whole * (victim as u32 + 1) / 5)?;
                cluster.kill(victim)?;
                cluster.restart(victim)?;
                cluster.wait_until_served(SOON)?;
            }
            counted(cluster, chains, whole * 4 / 5)?;
            for victim in 0..cluster.size() {
                cluster.kill(victim)?;
            }
            for victim in 0..cluster.size() {
                cluster.restart(victim)?;
            }
            cluster.wait_until_served(SOON)?;
            counted(cluster, chains, whole)?;
            ensure!(cluster.cli(&["timers", "w"])?.trim() == "no timers", "some are left");
            for number in 0..chains {
                let count = said(cluster, &key(number), "get", "")?;
                ensure!(count == LINKS.to_string(), "{} has counted {count} of {LINKS}", key(number));
            }
            Ok(())
        });
    }
}

#[test]
fn timers_of_a_restored_cluster_stand_still_until_they_are_to_go_on() {
    check(options(), |cluster| {
        wait_for_newest_level(cluster)?;
        cluster.deploy("timed", "w", &["--state-scope", "object"])?;
        cluster.cli(&["pause", "w"])?;
        said(cluster, "a", "set", "late @1 add 1")?;
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.cli(&["backup", &backup])?;
        check(options(), |other| {
            wait_for_newest_level(other)?;
            other.cli(&["restore", &backup])?;
            let timers = other.cli(&["timers", "w"])?;
            ensure!(timers.contains("late") && timers.contains("shardloom resume w"), "{timers}");
            let status = other.cli_output(&["status"])?;
            let status = String::from_utf8_lossy(&status.stdout).into_owned();
            ensure!(status.contains("shardloom resume w"), "{status}");
            ensure!(said(other, "a", "get", "")? == "0", "it has fired");
            ensure!(other.cli(&["resume", "--all"])?.contains("for 1 workload(s)"));
            other.wait("the timer to fire", SOON, |other| {
                ensure!(said(other, "a", "get", "")? == "1", "it has not");
                Ok(())
            })
        });
        Ok(())
    });
}
