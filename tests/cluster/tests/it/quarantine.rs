//! Quarantine. A node that fails repeatedly owns no shards until an operator releases it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_api::nodes::{Node, NodeState};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

/// The time allowed for a change to become visible.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of outages after which a node must be quarantined. One leader must see four, and the leader may
/// change.
const OUTAGES_MAX: u32 = 12;

/// Returns a member's status as reported by node `ingress`.
fn member_status(cluster: &Cluster, ingress: usize, id: &str) -> Result<Node> {
    cluster.status(ingress)?.nodes.into_iter().find(|node| node.id == id).context("the node is not a member")
}

fn wait_for(
    cluster: &Cluster,
    ingress: usize,
    id: &str,
    description: &str,
    condition: fn(&Node) -> bool,
) -> Result<Node> {
    cluster.wait(description, VISIBLE_TIMEOUT, |cluster| {
        let node = member_status(cluster, ingress, id)?;
        ensure!(condition(&node), "{node:?}");
        Ok(node)
    })
}

/// Returns the number of shards with a replica on node `id`.
fn replica_count(cluster: &Cluster, ingress: usize, id: &str) -> Result<usize> {
    Ok(cluster.shards(ingress)?.iter().filter(|shard| shard.replicas.iter().any(|node| node == id)).count())
}

#[test]
fn flapping_node_is_quarantined_until_released() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let leader = cluster.leader()?;
        let victim = (leader + 1) % 3;
        let other_node = (leader + 2) % 3;
        let id = cluster.id_of(victim)?;
        let mut outages = 0;
        loop {
            cluster.kill(victim)?;
            outages += 1;
            wait_for(cluster, other_node, &id, "the node to be unreachable", |node| {
                node.state == NodeState::Silent
            })?;
            cluster.call(other_node, "counter", "k", "add", b"1")?.ensure_ok()?;
            cluster.restart(victim)?;
            let node = wait_for(cluster, other_node, &id, "the node to return", |node| {
                node.state != NodeState::Silent
            })?;
            if node.state == NodeState::Quarantined {
                break;
            }
            ensure!(outages < OUTAGES_MAX, "the node was never quarantined: {node:?}");
        }
        ensure!(outages >= 4, "the node was quarantined after only {outages} outages");
        wait_for(cluster, other_node, &id, "the node to own no shards", |node| node.shards_owned == 0)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        ensure!(
            member_status(cluster, other_node, &id)?.shards_owned == 0,
            "the quarantined node owns shards again"
        );
        ensure!(replica_count(cluster, other_node, &id)? == 64, "the quarantined node lost replicas");
        let alarm = |text: &String| text.contains(&id) && text.contains("shardloom node release");
        for index in 0..3 {
            let warnings = cluster.status(index)?.warnings;
            ensure!(warnings.iter().any(alarm), "node {index} has no quarantine warning: {warnings:?}");
        }
        let nodes = cluster.cli(&["nodes"])?;
        ensure!(nodes.lines().any(|line| line.contains(&id) && line.contains("quarantined")), "{nodes}");
        let audit = cluster.cli(&["audit"])?;
        ensure!(audit.contains(&format!("quarantine node {id}: became unreachable or restarted")), "{audit}");
        for index in 0..3 {
            for key in 0..16 {
                cluster.call(index, "counter", &format!("k{key}"), "add", b"1")?.ensure_ok()?;
            }
        }
        cluster.cli(&["node", "release", &id])?;
        let node =
            wait_for(cluster, other_node, &id, "the node to own shards again", |node| node.shards_owned > 0)?;
        ensure!(node.state == NodeState::Live, "{node:?}");
        let status = cluster.status(victim)?;
        ensure!(!status.warnings.iter().any(alarm), "{:?}", status.warnings);
        let counter_value = cluster.call(victim, "counter", "k", "get", b"")?.ensure_ok()?.text();
        ensure!(counter_value.trim() == outages.to_string(), "{counter_value} of {outages}");
        Ok(())
    });
}

#[test]
fn manual_quarantine_reports_reason() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let id = cluster.id_of(1)?;
        let shards = cluster.shards(0)?;
        let owned_shard = shards.iter().find(|shard| shard.owner.as_deref() == Some(&id));
        let shard = owned_shard.context("the new node owns no shards")?.shard;
        let output = cluster.cli(&["node", "quarantine", &id, "--reason", "its memory is faulty"])?;
        ensure!(output.contains("quarantined"), "{output}");
        wait_for(cluster, 0, &id, "the node to own no shards", |node| node.shards_owned == 0)?;
        let explanation: Value =
            serde_json::from_str(&cluster.cli(&["why", &shard.to_string(), "--json"])?)?;
        let last = explanation["history"].as_array().and_then(|all| all.last()).context("no history")?;
        ensure!(
            last["reasons"][0]["reason"] == "quarantined" && last["reasons"][0]["node"] == id.as_str(),
            "{explanation:#}"
        );
        let plan: Value = serde_json::from_str(&cluster.cli(&["plan", "--json"])?)?;
        ensure!(
            plan["moves"].as_array().is_some_and(Vec::is_empty),
            "the plan would undo the placement: {plan:#}"
        );
        // Quarantining a second of three nodes would affect a majority.
        let rejection = cluster.cli_output(&["node", "quarantine", &cluster.id_of(2)?])?;
        let stderr = String::from_utf8_lossy(&rejection.stderr).into_owned();
        ensure!(!rejection.status.success() && stderr.contains("fewer than half"), "{stderr}");
        let nodes: Value = serde_json::from_str(&cluster.cli(&["nodes", "--json"])?)?;
        let row = nodes.as_array().and_then(|all| all.iter().find(|node| node["id"] == id.as_str()));
        let row = row.context("the token is not listed")?;
        ensure!(row["quarantine"] == "its memory is faulty" && row["state"] == "quarantined", "{row:#}");
        // The quarantine survives a restart of the whole cluster.
        for index in 0..3 {
            cluster.kill(index)?;
        }
        for index in 0..3 {
            cluster.restart(index)?;
        }
        cluster.wait_until_served(READY_TIMEOUT)?;
        wait_for(cluster, 0, &id, "the node to be back", |node| {
            node.state == NodeState::Quarantined && node.shards_owned == 0
        })?;
        cluster.cli(&["node", "release", &id])?;
        wait_for(cluster, 0, &id, "the node to own shards again", |node| node.shards_owned > 0)?;
        let events = cluster.cli(&["events"])?;
        ensure!(events.contains("node-quarantined") && events.contains("node-released"), "{events}");
        Ok(())
    });
}
