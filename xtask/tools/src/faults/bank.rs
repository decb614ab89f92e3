//! Transfers money during a long sequence of faults, while shards move between nodes and clients subscribe to
//! feeds.

use std::sync::atomic::AtomicU64;

use anyhow::Result;
use shardloom_harness::bank::{BankLoad, WORKLOAD};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::live::LiveLoad;

use super::kinds::{FaultKind, wait_until_healthy};
use super::report::FaultReport;
use super::sequence::{FaultSequence, SERVED_TIMEOUT};

/// Transfers money during `faults` faults.
pub(super) fn run(cluster: &mut Cluster, faults: usize, clients: usize, seed: u64) -> Result<FaultReport> {
    // This many outages within a few minutes would quarantine every node.
    cluster.cli(&["settings", "set", "flap_limit=0"])?;
    cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
    cluster.wait("the feed workload to deploy", SERVED_TIMEOUT, LiveLoad::deploy)?;
    let nodes = cluster.urls();
    let load = BankLoad { nodes, clients, seed, name: format!("bank-{seed}"), completed: AtomicU64::new(0) };
    let live = LiveLoad::new(cluster, &load.name, seed)?;
    let action = || {
        let mut remaining = faults;
        let drains = FaultSequence { faults, seed, completed: &load.completed }.run(cluster, |_| {
            remaining -= 1;
            if remaining == 0 {
                live.mark_healed();
            }
            Ok(())
        })?;
        wait_until_healthy(cluster)?;
        Ok(drains)
    };
    let ((drains, totals), feed_stats) = live.run_during(|| load.run_during(action))?;
    eprintln!(
        "bank: {faults} faults, {drains} drains; {} transfers, {} of them answered from an earlier attempt; {} attempts made again; \
         accounts added up {} times",
        totals.transfers, totals.replayed, totals.retries, totals.checks
    );
    let mut outcome = FaultReport::new(FaultKind::Bank);
    outcome.calls = totals.transfers + totals.checks;
    outcome.writes = totals.transfers;
    outcome.feed_stats = Some(feed_stats);
    outcome.gaps.push(totals.longest_gap());
    outcome.slowest.push(totals.slowest);
    Ok(outcome)
}
