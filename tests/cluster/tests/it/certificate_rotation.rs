//! Rotation of all node certificates to a new certificate authority, under load and across crashes.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_api::nodes::NodeState;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

use crate::join::copy_directory;
use crate::paced_load::{CALLS_BETWEEN, under_load};

/// The time allowed for rotating three nodes on a busy machine.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The time allowed until a node with an old certificate is rejected.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(60);

fn certificates(cluster: &Cluster, node: usize) -> Result<Value> {
    cluster.admin(node, "GET", "/v1/certificates").send()?.ensure_ok()?.json()
}

/// Returns the certificate fingerprints of all nodes. Fails if a node has none.
fn fingerprints(listing: &Value) -> Result<BTreeSet<String>> {
    let nodes = listing["nodes"].as_array().with_context(|| format!("no nodes: {listing}"))?;
    let texts = nodes.iter().map(|node| {
        let text =
            node["fingerprint"].as_str().with_context(|| format!("a node has no certificate: {node}"))?;
        Ok(text.to_owned())
    });
    texts.collect()
}

/// Waits until no rotation is in progress and only this authority is trusted.
fn wait_for_rotation(cluster: &mut Cluster, node: usize, authority: u64) -> Result<()> {
    cluster.wait("the rotation to finish", ROTATION_TIMEOUT, |cluster| {
        let listing = certificates(cluster, node)?;
        ensure!(listing["rotation"].is_null(), "{}", listing["rotation"]);
        let authorities = listing["authorities"].as_array().context("no authorities")?;
        ensure!(authorities.len() == 1 && authorities[0]["number"] == authority, "{listing}");
        Ok(())
    })
}

fn wait_for_phase(cluster: &mut Cluster, node: usize, expected_value: &str) -> Result<()> {
    cluster.wait("a phase of the rotation", ROTATION_TIMEOUT, |cluster| {
        let listing = certificates(cluster, node)?;
        ensure!(listing["rotation"]["phase"] == expected_value, "{}", listing["rotation"]);
        Ok(())
    })
}

#[test]
fn rotation_under_load_revokes_old_certificates() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "w", &[])?;
        // Copy a node's disk, as an attacker might.
        let (stolen, copy) = (cluster.node(2).data_directory(), cluster.directory().join("node-4"));
        cluster.pause(2)?;
        copy_directory(&stolen, &copy)?;
        cluster.resume(2)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        let leader = cluster.leader()?;
        let before = fingerprints(&certificates(cluster, leader)?)?;
        let old_token = cluster.create_token()?;

        let nodes: Vec<String> = (0..3).map(|node| cluster.url(node, "")).collect();
        let ((), report) = under_load(&nodes, |progress| {
            progress.wait_for_calls(CALLS_BETWEEN)?;
            println!("{}", cluster.cli(&["certificates", "rotate"])?);
            progress.wait_for_calls(CALLS_BETWEEN)
        })?;
        report.check_all_answered()?;
        println!("{}", report.format_pauses());

        let listing = certificates(cluster, 0)?;
        ensure!(listing["rotation"].is_null(), "{listing}");
        ensure!(listing["authorities"][0]["number"] == 2, "{listing}");
        let after = fingerprints(&listing)?;
        ensure!(after.len() == 3 && after.is_disjoint(&before), "{before:?}, then {after:?}");
        let events = cluster.cli(&["events"])?;
        for event in ["phase introduce", "phase switch", "phase retire", "certificates-rotated"] {
            ensure!(events.contains(event), "{event} is missing from the events: {events}");
        }
        ensure!(
            cluster.cli(&["audit"])?.contains("rotate the certificates"),
            "the rotation is not in the audit log"
        );

        // Stop the real node, so that any peer that trusts the old certificate would accept the copy.
        cluster.kill(2)?;
        let index = cluster.add(&[])?;
        ensure!(cluster.node(index).data_directory() == copy, "the copy is not in the node's data directory");
        cluster.wait("the stolen identity to be rejected", REJECTION_TIMEOUT, |cluster| {
            let output = cluster.node(0).log_tail() + &cluster.node(1).log_tail();
            ensure!(output.contains("rejected peer connection"), "{output}");
            ensure!(
                cluster.request(index, "GET", "/readyz").send().map_or(true, |reply| reply.status != 200)
            );
            Ok(())
        })?;
        let nodes = cluster.status(0)?.nodes;
        let id = &nodes.iter().find(|node| node.http == cluster.node(2).addresses.http.to_string());
        ensure!(
            id.is_some_and(|node| node.state == NodeState::Silent),
            "the node whose identity was stolen is not unreachable: {nodes:?}"
        );
        if cluster.node_mut(index).check_alive().is_ok() {
            cluster.kill(index)?;
        }
        cluster.restart(2)?;
        cluster.wait_until_served(READY_TIMEOUT)?;

        check_only_new_token_joins(cluster, &old_token)?;
        let all_nodes: Vec<usize> = [0, 1, 2].into_iter().chain([cluster.size() - 1]).collect();
        for index in &all_nodes {
            cluster.kill(*index)?;
        }
        for index in &all_nodes {
            cluster.restart(*index)?;
        }
        cluster.wait_for_members(4, READY_TIMEOUT)?;
        cluster.wait_until_served(READY_TIMEOUT)
    });
}

fn check_only_new_token_joins(cluster: &mut Cluster, old_token: &str) -> Result<()> {
    let flags = cluster.join_flags(old_token)?;
    let late_node = cluster.add(&flags)?;
    cluster.wait("the old token to be rejected", REJECTION_TIMEOUT, |cluster| {
        let output = cluster.node(late_node).log_tail();
        ensure!(output.contains("create a new token"), "{output}");
        Ok(())
    })?;
    cluster.kill(late_node)?;
    ensure!(cluster.status(0)?.nodes.len() == 3, "the node joined with the old token");
    cluster.join()?;
    cluster.wait_for_members(4, READY_TIMEOUT)?;
    cluster.wait_until_served(READY_TIMEOUT)
}

#[test]
fn rotation_survives_crashes_and_elections() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "w", &[])?;
        let id = cluster.id_of(2)?;
        cluster.kill(2)?;
        cluster.cli(&["certificates", "rotate", "--wait", "0"])?;
        let second_rotation = cluster.cli_output(&["certificates", "rotate"])?;
        ensure!(!second_rotation.status.success(), "a second rotation was started");
        // The rotation waits for the stopped node, and reports that.
        cluster.wait("the other nodes to be ready", ROTATION_TIMEOUT, |cluster| {
            let rotation = &certificates(cluster, 0)?["rotation"];
            ensure!(rotation["phase"] == "introduce" && rotation["confirmed"] == 2, "{rotation}");
            ensure!(rotation["waits_for"][0]["id"] == id.as_str(), "{rotation}");
            Ok(())
        })?;
        let status = cluster.cli(&["status"])?;
        ensure!(status.contains(&format!("waiting for {id}")), "{status}");

        // Kill all nodes mid-rotation, which also ends the leader's term.
        for index in [0, 1] {
            cluster.kill(index)?;
        }
        for index in 0..3 {
            cluster.restart(index)?;
        }
        wait_for_phase(cluster, 0, "switch")?;
        let leader = cluster.leader()?;
        let ingress = (leader + 1) % 3;
        cluster.kill(leader)?;
        cluster.restart(leader)?;
        wait_for_rotation(cluster, ingress, 2)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        let total = cluster.call(ingress, "w", "key", "add", b"3")?.ensure_ok()?.text();
        ensure!(total == "3", "{total}");

        // Rotate again, this time from an authority other than the one created at bootstrap.
        cluster.cli(&["certificates", "rotate"])?;
        wait_for_rotation(cluster, leader, 3)
    });
}

#[test]
fn lost_node_blocks_rotation_until_removed() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "w", &[])?;
        let id = cluster.id_of(2)?;
        cluster.kill(2)?;
        let timeout_output = cluster.cli_output(&["certificates", "rotate", "--wait", "2"])?;
        let output = String::from_utf8_lossy(&timeout_output.stderr).into_owned();
        ensure!(!timeout_output.status.success() && output.contains(&id), "{output}");
        cluster.cli(&["node", "remove", "--force", &id])?;
        wait_for_rotation(cluster, 0, 2)?;
        cluster.call(0, "w", "key", "add", b"3")?.ensure_ok()?;
        Ok(())
    });
}
