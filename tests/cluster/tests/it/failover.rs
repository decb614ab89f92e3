//! When nodes are killed or suspended, the others serve their shards.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_api::nodes::NodeState;
use shardloom_api::shards::ShardState;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::load::CounterLoad;
use shardloom_harness::{ClusterOptions, EpochChecker};

/// Failover timeout on a loaded machine. The benchmarks measure the actual time.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Enough keys to cover every node.
const KEYS: usize = 40;

/// Returns a running node that is not the leader.
fn follower(cluster: &Cluster) -> Result<usize> {
    let leader = cluster.leader()?;
    let non_leader = cluster.running().map(|node| node.index).find(|index| *index != leader);
    non_leader.context("no follower")
}

/// Calls every key through every running node, retrying until all succeed.
fn call_all_keys(cluster: &Cluster, witness: &mut EpochChecker) -> Result<()> {
    for key in 0..KEYS {
        for node in cluster.running().map(|node| node.index).collect::<Vec<_>>() {
            cluster.wait("a reply", FAILOVER_TIMEOUT, |cluster| {
                let reply = cluster.call(node, "words", &format!("k{key}"), "", b"")?.ensure_ok()?;
                witness.record(&reply)
            })?;
        }
    }
    Ok(())
}

/// Waits until every survivor reports all shards as served by a node other than `victim`.
fn wait_for_failover(cluster: &Cluster, victim: &str) -> Result<()> {
    cluster.wait("new owners", FAILOVER_TIMEOUT, |cluster| {
        for node in cluster.running() {
            for shard in cluster.shards(node.index)? {
                let has_moved = shard.owner.as_deref().is_some_and(|owner| owner != victim);
                ensure!(has_moved && shard.state == ShardState::Served, "{shard:?}");
            }
        }
        Ok(())
    })
}

#[test]
fn killed_owner_fails_over() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        let mut witness = EpochChecker::default();
        call_all_keys(cluster, &mut witness)?;
        let victim = follower(cluster)?;
        let id = cluster.id_of(victim)?;
        cluster.kill(victim)?;
        wait_for_failover(cluster, &id)?;
        call_all_keys(cluster, &mut witness)?;
        cluster.wait("the victim to be unreachable", FAILOVER_TIMEOUT, |cluster| {
            let state =
                cluster.status(cluster.first_running()?)?.nodes.into_iter().find(|node| node.id == id);
            let state = state.context("the victim is no longer a member")?.state;
            ensure!(state == NodeState::Silent, "the victim is {state}");
            Ok(())
        })?;

        cluster.restart(victim)?;
        cluster.wait_for_members(3, FAILOVER_TIMEOUT)?;
        cluster.wait_until_served(FAILOVER_TIMEOUT)?;
        call_all_keys(cluster, &mut witness)?;
        witness.verify()
    });
}

#[test]
fn quorum_loss_rejects_calls() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        let survivor = cluster.leader()?;
        for victim in (0..3).filter(|index| *index != survivor) {
            cluster.kill(victim)?;
        }
        cluster.wait("a call to be rejected", FAILOVER_TIMEOUT, |cluster| {
            let reply = cluster.call(survivor, "words", "key", "", b"")?;
            ensure!(matches!(reply.status, 503 | 504), "{}: {}", reply.status, reply.text());
            Ok(())
        })?;
        cluster.wait("the survivor to report that it is not ready", FAILOVER_TIMEOUT, |cluster| {
            let ready = cluster.request(survivor, "GET", "/readyz").send()?;
            ensure!(ready.status == 503, "the survivor reports that it is ready");
            Ok(())
        })?;
        for victim in (0..3).filter(|index| *index != survivor) {
            cluster.restart(victim)?;
        }
        cluster.wait_until_served(FAILOVER_TIMEOUT)?;
        call_all_keys(cluster, &mut EpochChecker::default())
    });
}

/// Kills a node while counters are written and read through the others. No call may fail, be lost or count
/// twice.
fn kill_under_load(cluster: &mut Cluster, victim: usize) -> Result<()> {
    cluster.deploy("counter", "counter", &[])?;
    let id = cluster.id_of(victim)?;
    let nodes = (0..3).filter(|index| *index != victim).map(|index| cluster.url(index, "")).collect();
    let load = CounterLoad::new("counter", nodes, 4, "late");
    let wait_for_calls = || load.wait_for_calls(50, FAILOVER_TIMEOUT);
    let ((), report) = load.run_during(|| {
        wait_for_calls()?;
        cluster.kill(victim)?;
        wait_for_failover(cluster, &id)?;
        wait_for_calls()?;
        cluster.restart(victim)?;
        cluster.wait_for_members(3, FAILOVER_TIMEOUT)?;
        cluster.wait_until_settled(FAILOVER_TIMEOUT)?;
        wait_for_calls()
    })?;
    report.verify()
}

#[test]
fn owner_crash_keeps_calls_exactly_once() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let victim = follower(cluster)?;
        kill_under_load(cluster, victim)
    });
}
