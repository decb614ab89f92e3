//! Nodes stop, all at once or one at a time, and restart from their disks. Also covers draining and removal.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::call_path;
use shardloom_harness::{ClusterOptions, HttpClient};

/// The time allowed for a cluster to recover on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(40);

#[test]
fn killed_cluster_recovers_from_disk() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        let before = cluster.status(0)?;
        for index in 0..3 {
            cluster.kill(index)?;
        }
        for index in 0..3 {
            cluster.restart(index)?;
        }
        cluster.wait_for_members(3, RECOVERY_TIMEOUT)?;
        cluster.wait_until_served(RECOVERY_TIMEOUT)?;
        // A restarted owner needs a new epoch, even for the same shards.
        let after = cluster.wait("new epochs", RECOVERY_TIMEOUT, |cluster| {
            let after = cluster.status(2)?;
            ensure!(after.epoch > before.epoch && after.shards.all_served(), "epoch {}", after.epoch);
            Ok(after)
        })?;
        ensure!(after.cluster_id == before.cluster_id, "the cluster ID changed");
        let ids = |status: &shardloom_api::status::Status| {
            let mut ids: Vec<String> = status.nodes.iter().map(|node| node.id.clone()).collect();
            ids.sort();
            ids
        };
        ensure!(ids(&before) == ids(&after), "the members changed");
        let workloads: Vec<Value> = cluster.admin(1, "GET", "/v1/workloads").send()?.ensure_ok()?.json()?;
        ensure!(workloads.len() == 1 && workloads[0]["name"] == "words", "{workloads:?}");
        cluster.call(1, "words", "key", "", b"")?.ensure_ok()?;
        Ok(())
    });
}

#[test]
fn rolling_restart_fails_no_call() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        let nodes: Vec<String> = (0..3).map(|index| cluster.url(index, "")).collect();
        let calls = AtomicU64::new(0);
        run_clients_during(
            0..2,
            |seed, done| client(&nodes, seed, done, &calls),
            || rolling_restart(cluster),
        )?;
        let calls = calls.load(Ordering::Relaxed);
        ensure!(calls > 100, "too few calls to prove anything: {calls}");
        Ok(())
    });
}

fn rolling_restart(cluster: &mut Cluster) -> Result<()> {
    for index in 0..3 {
        cluster.terminate(index)?;
        cluster.restart(index)?;
        cluster.wait_for_members(3, RECOVERY_TIMEOUT)?;
        cluster.wait_until_served(RECOVERY_TIMEOUT)?;
    }
    Ok(())
}

/// Calls one key after another. A call that fails on one node is retried on the next.
fn client(nodes: &[String], seed: usize, stop: &AtomicBool, calls: &AtomicU64) -> Result<()> {
    let http = HttpClient::new();
    let mut sequence = seed;
    while !stop.load(Ordering::Relaxed) {
        sequence += 1;
        let path = call_path("words", &format!("k{}", sequence % 50), "get");
        let mut errors = Vec::new();
        let is_answered = (0..nodes.len()).any(|next| {
            let node = &nodes[(sequence + next) % nodes.len()];
            match http.request("POST", format!("{node}{path}")).send() {
                Ok(reply) if reply.status == 200 => true,
                Ok(reply) => {
                    errors.push(format!("{node}: {} {}", reply.status, reply.text()));
                    false
                }
                Err(error) => {
                    errors.push(format!("{node}: {error:#}"));
                    false
                }
            }
        });
        if !is_answered {
            bail!("call {sequence} failed on every node: {}", errors.join("; "));
        }
        calls.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

#[test]
fn drained_node_can_be_removed() {
    with_cluster(ClusterOptions::new(4), |cluster| {
        let id = cluster.id_of(3)?;
        cluster.cli(&["node", "drain", &id, "--wait", "60"])?;
        let state = cluster
            .status(0)?
            .nodes
            .into_iter()
            .find(|node| node.id == id)
            .context("the node is not a member")?;
        ensure!(state.shards_owned == 0, "{state:?}");
        cluster.terminate(3)?;
        cluster.cli(&["node", "remove", &id])?;
        cluster.wait("the removal", RECOVERY_TIMEOUT, |cluster| {
            ensure!(cluster.status(0)?.nodes.iter().all(|node| node.id != id), "the node is still a member");
            Ok(())
        })?;
        cluster.wait_until_served(RECOVERY_TIMEOUT)
    });
}

#[test]
fn removed_node_logs_and_exits() {
    with_cluster(ClusterOptions::new(4), |cluster| {
        let id = cluster.id_of(3)?;
        cluster.cli(&["node", "drain", &id, "--wait", "60"])?;
        cluster.cli(&["node", "remove", &id])?;
        let status = cluster.node_mut(3).wait_for_exit(RECOVERY_TIMEOUT)?;
        ensure!(status.code() == Some(1), "the node exited with {status}");
        let log = cluster.node(3).log_tail();
        ensure!(log.contains("was removed from the cluster"), "unexpected log:\n{log}");
        cluster.wait_until_served(RECOVERY_TIMEOUT)
    });
}

#[test]
fn last_member_cannot_leave() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        let (first, second) = (cluster.id_of(0)?, cluster.id_of(1)?);
        let expect_rejected = |cluster: &Cluster, args: &[&str], reason: &str| match cluster.cli(args) {
            Ok(output) => bail!("{args:?} was accepted: {output}"),
            Err(error) if error.to_string().contains(reason) => Ok(()),
            Err(error) => Err(error),
        };
        cluster.cli(&["node", "drain", &second, "--wait", "60"])?;
        // No node is left to take over, so the drain is rejected immediately.
        expect_rejected(cluster, &["node", "drain", &first], "shardloom node add")?;
        cluster.terminate(1)?;
        cluster.cli(&["node", "remove", &second])?;
        for args in [["node", "remove", &first].as_slice(), &["node", "remove", "--force", &first]] {
            expect_rejected(cluster, args, "is the last member of the cluster")?;
        }
        expect_rejected(cluster, &["node", "drain", &first], "would never finish")?;
        let reply = cluster.admin(0, "POST", &format!("/v1/admin/nodes/{first}/remove?force=true")).send()?;
        ensure!(reply.status == 409 && reply.code() == "refused", "{}", reply.status);
        cluster.wait_until_served(RECOVERY_TIMEOUT)
    });
}
