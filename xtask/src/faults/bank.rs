//! Transfers money during a long sequence of faults, while shards move between nodes and clients subscribe to
//! feeds.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use shardloom_harness::bank::{BankLoad, WORKLOAD};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::live::LiveLoad;
use shardloom_harness::random::Random;
use shardloom_harness::until;

use super::kinds::{FaultKind, wait_until_healthy};
use super::operator::Operator;
use super::report::FaultReport;

/// One more than the number of replicas, so that a drained node's replicas can move.
pub(super) const NODES: usize = 4;
/// The faults that are picked at random.
const KINDS: [FaultKind; 5] = [
    FaultKind::KillOwner,
    FaultKind::KillLeader,
    FaultKind::HaltOwner,
    FaultKind::HaltLeader,
    FaultKind::Terminate,
];
/// The timeout for all shards to be served after a fault.
const SERVED_TIMEOUT: Duration = Duration::from_secs(90);
/// The random stream for faults. Clients use the streams from 0, and the operator uses the one after this.
const FAULT_STREAM: u64 = 1_000;

/// Transfers money during `faults` faults.
pub(super) fn run(mut cluster: Cluster, faults: usize, clients: usize, seed: u64) -> Result<FaultReport> {
    // This many outages within a few minutes would quarantine every node.
    cluster.cli(&["settings", "set", "flap_limit=0"])?;
    cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
    cluster.wait("the feed workload to deploy", SERVED_TIMEOUT, LiveLoad::deploy)?;
    let results = run_with_load(&mut cluster, faults, clients, seed);
    results.map_err(|error| {
        eprintln!("{}", cluster.logs());
        error.context(format!("bank, seed {seed}"))
    })
}

fn run_with_load(cluster: &mut Cluster, faults: usize, clients: usize, seed: u64) -> Result<FaultReport> {
    let nodes = cluster.urls();
    let load = BankLoad { nodes, clients, seed, name: format!("bank-{seed}"), completed: AtomicU64::new(0) };
    let operator = Operator::new(cluster, seed);
    let live = LiveLoad::new(cluster, &load.name, seed)?;
    let action = || {
        let stop = AtomicBool::new(false);
        let drains = thread::scope(|scope| {
            let moves = scope.spawn(|| operator.drain_until(&stop));
            let inject_result = inject_faults(cluster, faults, &load, seed);
            live.mark_healed();
            stop.store(true, Ordering::Relaxed);
            let drains = moves.join().map_err(|_| anyhow!("the operator panicked"))?;
            inject_result.and(Ok(drains?.drains))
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
    ensure!(drains > 0 || faults < 5, "no shard was moved");
    let mut outcome = FaultReport::new(FaultKind::Bank);
    outcome.calls = totals.transfers + totals.checks;
    outcome.writes = totals.transfers;
    outcome.feed_stats = Some(feed_stats);
    outcome.gaps.push(totals.longest_gap());
    outcome.slowest.push(totals.slowest);
    Ok(outcome)
}

/// Injects faults one after another, and waits for transfers to succeed between them.
fn inject_faults(cluster: &mut Cluster, faults: usize, load: &BankLoad, seed: u64) -> Result<()> {
    let mut random = Random::new(seed, FAULT_STREAM);
    for fault in 1..=faults {
        let kind = *random.pick(&KINDS);
        let victims = kind.victims(cluster, random.below(NODES))?;
        let calls_before = load.completed.load(Ordering::Relaxed);
        eprintln!(
            "bank, fault {fault} of {faults}: {kind:?} of node {}, {calls_before} calls so far",
            victims[0]
        );
        kind.signal(cluster, &victims).with_context(|| format!("fault {fault}, {kind:?}"))?;
        cluster
            .wait_until_served(SERVED_TIMEOUT)
            .with_context(|| format!("after fault {fault}, {kind:?}"))?;
        until("calls to be answered", SERVED_TIMEOUT, || {
            ensure!(load.completed.load(Ordering::Relaxed) > calls_before, "no call has completed");
            Ok(())
        })?;
    }
    Ok(())
}
