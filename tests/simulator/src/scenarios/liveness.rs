//! Injects one fault at a time, as soon as `status` promises to survive it, and requires service during it.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::READY_TIMEOUT;
use shardloom_harness::random::Random;
use shardloom_harness::{Cluster, artefacts, simulation, until};
use shardloom_preload::log;

use crate::faults::sleep_up_to;
use crate::nemesis::Nemesis;
use crate::plan::{FaultKind, Plan};
use crate::probes::{self, FAILOVER_TIMEOUT, KEYS, Probe};
use crate::report::FAULT_SOURCE;

/// The faults of one node or one link.
pub(super) const KINDS: [FaultKind; 10] = [
    FaultKind::Kill,
    FaultKind::Terminate,
    FaultKind::Pause,
    FaultKind::Replace,
    FaultKind::Cut,
    FaultKind::OneWayCut,
    FaultKind::ClockStep,
    FaultKind::HungSync,
    FaultKind::FailedSync,
    FaultKind::PowerCut,
];
/// A node first waits this long for its disk (`DISK_STALL_TIMEOUT`).
const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of calls once the cluster has had the time to adapt to the fault.
const ADAPTED_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for which service must then continue. A broken connection is closed and retried within it.
const ADAPTED_DURATION: Duration = Duration::from_secs(5);
/// The time until `status` reflects a repair, such as a clock that is set back.
const STATUS_DELAY: Duration = Duration::from_secs(1);

pub(super) fn restrict_faults(plan: &Plan, nemesis: &mut Nemesis, random: &mut Random) {
    nemesis.kinds.retain(|kind| KINDS.contains(kind));
    if plan.options.faults.is_empty() {
        nemesis.kinds.push(*random.pick(&[FaultKind::Cut, FaultKind::OneWayCut]));
    }
}

pub(super) fn run(
    cluster: &mut Cluster,
    plan: &Plan,
    nemesis: &mut Nemesis,
    random: &mut Random,
) -> Result<()> {
    let write = |probe: Probe, stop: &AtomicBool| {
        for key in (0..KEYS).cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
            probe.write(key, Duration::from_secs(1))?;
            simulation::think();
        }
        Ok(())
    };
    // Without other traffic, the first call after a fault must discover it.
    let clients = if random.percent(70) { Probe::for_each_node(cluster) } else { Vec::new() };
    let end = Instant::now() + plan.duration();
    run_clients_during(clients, write, || {
        while Instant::now() < end && !nemesis.kinds.is_empty() {
            wait_for_tolerance(cluster, nemesis)?;
            let kind = *random.pick(&nemesis.kinds);
            let were_all_ready = check_fault(cluster, nemesis, kind, random)?;
            if were_all_ready && matches!(kind, FaultKind::Cut | FaultKind::OneWayCut) {
                // Another link breaks while calls are still relayed around the first.
                check_fault(cluster, nemesis, kind, random)?;
            }
        }
        nemesis.check_recovery(cluster)
    })?;
    Ok(())
}

fn wait_for_tolerance(cluster: &mut Cluster, nemesis: &Nemesis) -> Result<()> {
    until("`status` to promise that a failure is survived", READY_TIMEOUT, || {
        thread::sleep(STATUS_DELAY);
        nemesis.restart_stopped(cluster)?;
        let status = cluster.status(cluster.first_running()?)?;
        let is_promised = status.fault_tolerance.is_some_and(|tolerance| tolerance.node_failures > 0);
        ensure!(is_promised, "{:?}", status.warnings);
        Ok(())
    })
}

/// Returns whether all nodes were ready during the fault.
fn check_fault(
    cluster: &mut Cluster,
    nemesis: &mut Nemesis,
    kind: FaultKind,
    random: &mut Random,
) -> Result<bool> {
    let nodes = cluster.running().count();
    nemesis.inject(cluster, kind)?;
    let timeout =
        FAILOVER_TIMEOUT + if kind == FaultKind::HungSync { DISK_STALL_TIMEOUT } else { Duration::ZERO };
    let adapted_at = Instant::now() + timeout;
    let mut deploy = None;
    if random.percent(40) {
        log(FAULT_SOURCE, "a deploy begins");
        let (guest, config) = (artefacts::guest("counter")?, format!("--config=n={}", random.next_u64()));
        let mut command =
            cluster.cli_command(&["deploy", &guest.to_string_lossy(), "--name=other", &config])?;
        deploy = Some(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
    }
    if random.percent(70) {
        probes::check_ready_nodes_serve(cluster, timeout)?;
    }
    thread::sleep(adapted_at.saturating_duration_since(Instant::now()));
    for _ in 0..2 {
        // An idle node has not noticed that its disk has failed.
        let is_disk = matches!(kind, FaultKind::HungSync | FaultKind::FailedSync);
        probes::check_ready_nodes_serve(cluster, if is_disk { timeout } else { ADAPTED_TIMEOUT })?;
        sleep_up_to(random, ADAPTED_DURATION);
    }
    let ready = until("all nodes but one to be ready", ADAPTED_TIMEOUT, || {
        let ready = Probe::for_each_node(cluster).iter().filter(|probe| probe.is_ready()).count();
        ensure!(ready + 1 >= nodes, "{ready} of {nodes} nodes are ready");
        Ok(ready)
    })?;
    if let Some(mut deploy) = deploy {
        deploy.kill()?;
        deploy.wait()?;
    }
    nemesis.heal(cluster)?;
    Ok(ready == nodes)
}
