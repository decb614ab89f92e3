//! The faults that are not signals. They affect a node's network, disk, power, clock or files. The harness
//! injects and heals them.

use std::thread;
use std::time::Duration;

use anyhow::Result;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::fault::Fault;
use shardloom_harness::sites::Sites;

/// How long a fault lasts before it is healed.
const FAULT_DURATION: Duration = Duration::from_secs(6);
/// How long two sites stay partitioned. The leader of the smaller site changes its voters well within this
/// time.
const PARTITION_DURATION: Duration = Duration::from_secs(60);

/// Injects a fault and heals it after a delay. Returns a description of the fault.
pub(super) fn inject(fault: Fault, cluster: &mut Cluster, victims: &[usize], seed: u64) -> Result<String> {
    // Faults that affect all nodes equally ignore the victim.
    let victim = victims.first().copied().unwrap_or_default();
    let sites = (fault == Fault::TwoSites).then(|| Sites::split(cluster)).transpose()?;
    let details = fault.inject(cluster, victim, seed)?;
    match sites {
        Some(sites) => sites.watch(cluster, PARTITION_DURATION)?,
        None if fault == Fault::PowerCut => {}
        None => thread::sleep(FAULT_DURATION),
    }
    fault.heal(cluster, victim)?;
    Ok(details)
}
