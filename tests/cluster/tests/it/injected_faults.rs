//! Network partitions, disk failures, power loss and clock steps, each under load. A test is skipped if
//! the machine does not support its fault.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::{Cluster, EXIT_TIMEOUT, with_cluster};
use shardloom_harness::failing_sync::FailingSync;
use shardloom_harness::fault::Fault;
use shardloom_harness::load::{CounterLoad, LoadReport};
use shardloom_harness::wrong_clock::WrongClock;
use shardloom_harness::{ClusterOptions, power};

const WORKLOAD: &str = "counter";
/// The number of clients that call the unaffected nodes, and the number that call all nodes.
const CLIENTS: usize = 4;
const CLIENTS_EVERYWHERE: usize = 2;
/// The number of calls per client before a fault, during it, and after it is healed. That is enough for a
/// client to write and read all its counters.
const CALLS: u64 = 25;
/// The time allowed for those calls.
const CALLS_TIMEOUT: Duration = Duration::from_secs(60);
/// The time allowed for a cluster to recover on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// A fixed seed, so that every run damages the same bits and bytes.
const SEED: u64 = 7;

/// The role of the node that a fault is injected into.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VictimRole {
    Leader,
    Follower,
}

/// Injects `faults` into one cluster, one after another.
fn check_faults(victim: VictimRole, faults: &[Fault]) {
    let Some(first) = faults.first().filter(|first| first.is_supported()) else { return };
    with_cluster(ClusterOptions::new(3).and_then(|options| first.configure(options)), |cluster| {
        cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
        // Keep the victim from being quarantined for its repeated failures.
        cluster.cli(&["settings", "set", "flap_limit=0"])?;
        faults
            .iter()
            .try_for_each(|fault| survive(cluster, victim, *fault).with_context(|| format!("{fault:?}")))
    });
}

/// Injects and heals a fault under load. Clients of the unaffected nodes must lose no call. Clients of all
/// nodes may lose calls, but must see no stale read, lost write or duplicated write.
fn survive(cluster: &mut Cluster, victim: VictimRole, fault: Fault) -> Result<()> {
    let leader = cluster.leader()?;
    let victim = if victim == VictimRole::Leader { leader } else { (leader + 1) % cluster.size() };
    fault.prepare(cluster, victim)?;
    wait_for_recovery(cluster)?;
    cluster.wait_until_settled(RECOVERY_TIMEOUT)?;
    let unaffected_nodes = fault.unaffected_nodes(cluster, victim)?;
    let load = |cluster: &Cluster, nodes: &[usize], clients, name: &str| {
        let urls = nodes.iter().map(|index| cluster.url(*index, "")).collect();
        CounterLoad::new(WORKLOAD, urls, clients, &format!("{fault:?}-{victim}-{name}"))
    };
    let all_nodes: Vec<usize> = (0..cluster.size()).collect();
    let everywhere = load(cluster, &all_nodes, CLIENTS_EVERYWHERE, "everywhere");
    let load = load(cluster, &unaffected_nodes, CLIENTS, "spared");
    let mut description = String::new();
    let result = everywhere.run_during(|| {
        load.run_during(|| {
            load.wait_for_calls(CALLS, CALLS_TIMEOUT)?;
            everywhere.wait_for_calls(2, CALLS_TIMEOUT)?;
            if fault == Fault::PowerCut {
                // The kernel writes a file back once it has been dirty for 30 seconds. Restart that period,
                // so that only the nodes' own syncs can save the next writes.
                power::sync_all(cluster)?;
                load.wait_for_calls(CALLS, CALLS_TIMEOUT)?;
            }
            description = fault.inject(cluster, victim, SEED)?;
            if !matches!(fault, Fault::PowerCut) {
                load.wait_for_calls(CALLS, CALLS_TIMEOUT)?;
            }
            fault.heal(cluster, victim)?;
            wait_for_recovery(cluster)?;
            load.wait_for_calls(CALLS, CALLS_TIMEOUT)
        })
    });
    let (((), report), everywhere) = result.with_context(|| description.clone())?;
    println!("{fault:?}: {description}");
    println!("{}", format_report("clients of all nodes", &everywhere));
    println!("{}", format_report("clients of the nodes that are spared", &report));
    everywhere.verify_safety()?;
    report.verify_safety()?;
    ensure!(report.writes > 0, "nothing was written");
    ensure!(fault != Fault::PowerCut || !report.failures.is_empty(), "the power loss interrupted no call");
    if fault.may_fail() { Ok(()) } else { report.verify() }
}

fn format_report(label: &str, report: &LoadReport) -> String {
    let LoadReport { calls, writes, slowest, .. } = report;
    format!(
        "  {label}: {calls} calls, {writes} writes, {} failed, slowest {slowest:.3?}",
        report.failures.len()
    )
}

/// Waits until every node is live and owns shards, so that the following calls exercise each node's data.
fn wait_for_recovery(cluster: &mut Cluster) -> Result<()> {
    cluster.wait_for_members(cluster.size(), RECOVERY_TIMEOUT)?;
    cluster.wait("shards on every node", RECOVERY_TIMEOUT, |cluster| {
        let nodes = cluster.status(cluster.first_running()?)?.nodes;
        ensure!(nodes.iter().all(|node| node.shards_owned > 0), "{nodes:?}");
        Ok(())
    })?;
    cluster.wait_until_served(RECOVERY_TIMEOUT)
}

#[test]
fn isolated_leader_fails_no_call() {
    check_faults(VictimRole::Leader, &[Fault::Isolated]);
}

#[test]
fn degraded_network_fails_no_call() {
    check_faults(VictimRole::Follower, &[Fault::PartialPartition, Fault::Loss]);
}

#[test]
fn fdatasync_failure_only_delays_calls() {
    check_faults(VictimRole::Follower, &[Fault::FailedSync]);
}

#[test]
fn shutdown_with_failing_fdatasync_exits() {
    let fault = Fault::FailedSync;
    if !fault.is_supported() {
        return;
    }
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
        fault.prepare(cluster, 0)?;
        cluster.wait_until_served(RECOVERY_TIMEOUT)?;
        FailingSync::in_directory(cluster.directory()).fail()?;
        let status = cluster.node_mut(0).terminate(EXIT_TIMEOUT)?;
        ensure!(matches!(status.code(), Some(0 | 74)), "{status}");
        Ok(())
    });
}

#[test]
fn clock_steps_warn_without_failing_calls() {
    let fault = Fault::ClockSteps;
    if !fault.is_supported() {
        return;
    }
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
        survive(cluster, VictimRole::Follower, fault)?;
        let victim = (0..cluster.size()).find(|node| !cluster.node(*node).environment.is_empty());
        WrongClock::for_node(cluster.node(victim.context("the victim's clock cannot be changed")?))
            .set_offset(7_200)?;
        cluster.wait("a warning", RECOVERY_TIMEOUT, |cluster| {
            let status = cluster.cli(&["status"])?;
            ensure!(status.contains("the clock of node"), "{status}");
            Ok(())
        })
    });
}

#[test]
fn acknowledged_writes_survive_power_loss() {
    check_faults(VictimRole::Follower, &[Fault::PowerCut]);
}
