//! Injects a long sequence of random faults while an operator drains nodes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use shardloom_api::shards::ShardState;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::random::Random;
use shardloom_harness::until;

use super::kinds::FaultKind;
use super::operator::Operator;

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
pub(super) const SERVED_TIMEOUT: Duration = Duration::from_secs(90);
/// The random stream for faults. Clients use the streams from 0, and the operator uses the one after this.
const FAULT_STREAM: u64 = 1_000;

/// A sequence of faults under a load.
pub(super) struct FaultSequence<'a> {
    pub(super) faults: usize,
    pub(super) seed: u64,
    /// The number of operations that the load has completed. It must grow after each fault.
    pub(super) completed: &'a AtomicU64,
}

impl FaultSequence<'_> {
    /// Injects the faults, and runs `between` after each. Returns the number of drains.
    pub(super) fn run(
        &self,
        cluster: &mut Cluster,
        between: impl FnMut(&Cluster) -> Result<()>,
    ) -> Result<usize> {
        let (operator, stop) = (Operator::new(cluster, self.seed), AtomicBool::new(false));
        thread::scope(|scope| {
            let moves = scope.spawn(|| operator.drain_until(&stop));
            let inject_result = self.inject(cluster, between);
            stop.store(true, Ordering::Relaxed);
            let drains = moves.join().map_err(|_| anyhow!("the operator panicked"))?;
            inject_result?;
            let drains = drains?.drains;
            ensure!(drains > 0 || self.faults < 5, "no shard was moved");
            Ok(drains)
        })
    }

    fn inject(&self, cluster: &mut Cluster, mut between: impl FnMut(&Cluster) -> Result<()>) -> Result<()> {
        let (mut random, faults) = (Random::new(self.seed, FAULT_STREAM), self.faults);
        for fault in 1..=faults {
            let kind = *random.pick(&KINDS);
            let victims = kind.victims(cluster, random.below(NODES))?;
            let calls_before = self.completed.load(Ordering::Relaxed);
            eprintln!(
                "fault {fault} of {faults}: {kind:?} of node {}, {calls_before} calls so far",
                victims[0]
            );
            kind.signal(cluster, &victims).with_context(|| format!("fault {fault}, {kind:?}"))?;
            wait_until_each_served(cluster).with_context(|| format!("after fault {fault}, {kind:?}"))?;
            until("calls to be answered", SERVED_TIMEOUT, || {
                ensure!(self.completed.load(Ordering::Relaxed) > calls_before, "no call has completed");
                Ok(())
            })?;
            between(cluster)?;
        }
        Ok(())
    }
}

/// Waits until every node has reported each shard as served. The drains never pause, so on a slow machine
/// there is no moment at which none of the shards is moving.
fn wait_until_each_served(cluster: &mut Cluster) -> Result<()> {
    for node in 0..cluster.size() {
        let mut served = BTreeSet::new();
        until("each shard to be served", SERVED_TIMEOUT, || {
            cluster.node_mut(node).check_alive()?;
            let shards = cluster.shards(node)?;
            served.extend((0..shards.len()).filter(|index| shards[*index].state == ShardState::Served));
            ensure!(served.len() == shards.len(), "node {node} has reported {} shards", served.len());
            Ok(())
        })?;
    }
    Ok(())
}
