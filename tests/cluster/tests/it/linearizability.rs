//! Checks the call histories of shared objects while their owner is suspended. The simulator and
//! `cargo xtask faults` check them under other kinds of fault.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::wait_for_more_calls;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::shared::{SharedLoad, SharedReport};

/// Failover timeout on a loaded machine.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Operations that must complete before and after each step.
const OPS_PER_STEP: u64 = 300;

/// Waits until `count` more calls have completed.
fn wait_for_calls(completed_calls: &AtomicU64, count: u64) -> Result<()> {
    wait_for_more_calls(completed_calls, count, FAILOVER_TIMEOUT)
}

/// Runs `action` on the victims while clients call all nodes. Errors include the seed.
fn under_load(
    cluster: &mut Cluster,
    seed: u64,
    victims: &[usize],
    action: impl FnOnce(&mut Cluster, &AtomicU64) -> Result<()>,
) -> Result<SharedReport> {
    // Object scope requires the newest format level.
    SharedLoad::deploy(cluster)?;
    let urls = |is_victim: bool| {
        let nodes = (0..cluster.size()).filter(|index| victims.contains(index) == is_victim);
        nodes.map(|index| cluster.url(index, "")).collect::<Vec<_>>()
    };
    let load = SharedLoad {
        with_gateway: false,
        healthy: urls(false),
        faulty: urls(true),
        clients: 6,
        seed,
        name: format!("s{seed}"),
        completed: AtomicU64::new(0),
    };
    let ((), record) = load
        .run_during(|| {
            wait_for_calls(&load.completed, OPS_PER_STEP)?;
            action(cluster, &load.completed)?;
            cluster.wait_for_members(3, FAILOVER_TIMEOUT)?;
            cluster.wait_until_served(FAILOVER_TIMEOUT)?;
            wait_for_calls(&load.completed, OPS_PER_STEP)
        })
        .with_context(|| format!("seed {seed}"))?;
    Ok(record)
}

fn follower(cluster: &Cluster) -> Result<usize> {
    Ok((cluster.leader()? + 1) % cluster.size())
}

/// Waits until other nodes have taken over the victim's shards.
fn wait_for_failover(cluster: &Cluster, victim: &str, survivor: usize) -> Result<()> {
    cluster.wait("new owners", FAILOVER_TIMEOUT, |cluster| {
        let victim_shard =
            cluster.shards(survivor)?.into_iter().find(|shard| shard.owner.as_deref() == Some(victim));
        ensure!(victim_shard.is_none(), "{victim_shard:?}");
        Ok(())
    })
}

#[test]
fn linearizable_after_owner_suspension() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let (victim, seed) = (follower(cluster)?, 12);
        let id = cluster.id_of(victim)?;
        let record = under_load(cluster, seed, &[victim], |cluster, completed| {
            cluster.pause(victim)?;
            wait_for_failover(cluster, &id, (victim + 1) % 3)?;
            wait_for_calls(completed, OPS_PER_STEP)?;
            cluster.resume(victim)
        })?;
        record.verify().with_context(|| format!("seed {seed}"))
    });
}
