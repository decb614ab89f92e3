//! The kinds beyond signals: the network, the disks, the power, the clock, the files of a node. The harness knows how each is done and healed.

use std::thread;
use std::time::Duration;

use anyhow::Result;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::fault::Fault;
use shardloom_harness::sites::Sites;

/// How long a fault lasts before it is healed.
const LASTS: Duration = Duration::from_secs(6);
/// How long two sites are apart: the leader of the smaller one has changed its voters long before.
const SITES_APART: Duration = Duration::from_secs(60);

/// Strikes, and heals after a while; says what was done.
pub(super) fn inflict(fault: Fault, cluster: &mut Cluster, victims: &[usize], seed: u64) -> Result<String> {
    // Where no node is hurt more than others, none is asked for.
    let victim = victims.first().copied().unwrap_or_default();
    let sites = (fault == Fault::TwoSites).then(|| Sites::of(cluster)).transpose()?;
    let done = fault.strike(cluster, victim, seed)?;
    match sites {
        Some(sites) => sites.watch(cluster, SITES_APART)?,
        None if fault == Fault::PowerCut => {}
        None => thread::sleep(LASTS),
    }
    fault.heal(cluster, victim)?;
    Ok(done)
}
