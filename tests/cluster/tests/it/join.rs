//! Admission of new nodes: join tokens and join policies.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use shardloom_api::nodes::NodeState;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::network::Network;
use shardloom_harness::{ClusterOptions, wait};

/// Timeout for a rejected node to exit.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Time to wait for a token to expire, with a margin for the two commands.
const TOKEN_EXPIRY_WAIT: Duration = Duration::from_secs(3);

/// Starts a node that must be rejected, and returns its log.
fn start_rejected_node(cluster: &mut Cluster, flags: &[String]) -> Result<String> {
    let members = cluster.status(0)?.nodes.len();
    let index = cluster.add(flags)?;
    let status = cluster.node_mut(index).wait_for_exit(REJECTION_TIMEOUT)?;
    ensure!(!status.success(), "the node exited successfully despite the corruption");
    ensure!(cluster.status(0)?.nodes.len() == members, "the node joined with the old token");
    Ok(cluster.node(index).log_tail())
}

#[test]
fn join_token_is_single_use() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let token = cluster.create_token()?;
        let flags = cluster.join_flags(&token)?;
        cluster.add(&flags)?;
        cluster.wait_for_members(2, READY_TIMEOUT)?;
        let log = start_rejected_node(cluster, &flags)?;
        ensure!(log.contains("token"), "a used token: {log}");

        let members = cluster.join_flags("no-token-at-all")?;
        let log = start_rejected_node(cluster, &members)?;
        ensure!(log.contains("token"), "garbage for a token: {log}");
        cluster.wait_until_served(READY_TIMEOUT)
    });
}

#[test]
fn expired_token_is_rejected() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let created_at = Instant::now();
        let token = cluster.cli(&["token", "create", "--expires-in", "1"])?.trim().to_owned();
        let flags = cluster.join_flags(&token)?;
        wait::until("the token to expire", READY_TIMEOUT, || {
            ensure!(created_at.elapsed() > TOKEN_EXPIRY_WAIT, "the token has not expired yet");
            Ok(())
        })?;
        let log = start_rejected_node(cluster, &flags)?;
        ensure!(log.contains("token") && log.contains("expired"), "an expired token: {log}");
        let output = cluster.cli_output(&["token", "create", "--expires-in", "0"])?;
        ensure!(!output.status.success(), "a token that can never be valid was created");
        Ok(())
    });
}

#[test]
fn foreign_token_is_rejected() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let other_cluster = Cluster::start(1)?;
        let flags = cluster.join_flags(&other_cluster.create_token()?)?;
        // The node may exit or retry, but it must log the reason and join neither cluster.
        let index = cluster.add(&flags)?;
        cluster.wait("the reason in the node's log", REJECTION_TIMEOUT, |cluster| {
            let log = cluster.node(index).log_tail();
            ensure!(log.contains("cluster") || log.contains("certificate"), "{log}");
            Ok(())
        })?;
        ensure!(cluster.status(0)?.nodes.len() == 1, "the node joined with the old token");
        ensure!(other_cluster.status(0)?.nodes.len() == 1, "the node joined the other cluster");
        Ok(())
    });
}

#[test]
fn data_directory_cannot_switch_clusters() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let mut other_cluster = Cluster::start(1)?;
        let foreign_node = other_cluster.join()?;
        other_cluster.wait_for_members(2, READY_TIMEOUT)?;
        other_cluster.kill(foreign_node)?;
        let flags = cluster.join_flags(&cluster.create_token()?)?;
        other_cluster.node_mut(foreign_node).start(&flags)?;
        let status = other_cluster.node_mut(foreign_node).wait_for_exit(REJECTION_TIMEOUT)?;
        ensure!(!status.success(), "the node exited successfully despite the corruption");
        let log = other_cluster.node(foreign_node).log_tail();
        ensure!(log.contains("cluster"), "{log}");
        ensure!(cluster.status(0)?.nodes.len() == 1, "the node joined with the old token");
        Ok(())
    });
}

#[test]
fn clone_of_live_node_is_rejected() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let source_directory = cluster.node(2).data_directory();
        cluster.pause(2)?;
        let copy = cluster.directory().join("node-4");
        copy_directory(&source_directory, &copy)?;
        cluster.resume(2)?;
        cluster.wait_until_served(READY_TIMEOUT)?;

        let index = cluster.add(&[])?;
        ensure!(cluster.node(index).data_directory() == copy, "the copy is not in the node's data directory");
        let original = cluster.id_of(2)?;
        // The clone may exit or wait, but it must not replace the original while that is alive.
        cluster.wait("three members, including the first node", READY_TIMEOUT, |cluster| {
            let nodes = cluster.status(0)?.nodes;
            let http = cluster.node(2).addresses.http.to_string();
            ensure!(nodes.len() == 3, "{nodes:?}");
            ensure!(nodes.iter().any(|node| node.id == original && node.http == http), "{nodes:?}");
            Ok(())
        })?;
        if cluster.node_mut(index).check_alive().is_ok() {
            cluster.kill(index)?;
        }
        Ok(())
    });
}

pub(crate) fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

#[test]
fn joins_by_hostname() {
    let options =
        ClusterOptions::new(1).map(|options| ClusterOptions { network: Network::localhost(), ..options });
    with_cluster(options, |cluster| {
        let token = cluster.create_token()?;
        let port = cluster.node(0).addresses.peer.port();
        cluster.add(&["--join", &format!("localhost:{port}"), "--token", &token].map(str::to_owned))?;
        cluster.wait_for_members(2, READY_TIMEOUT)
    });
}

#[test]
fn manual_policy_waits_for_operator() {
    let flags = ["--join-policy", "manual"].map(str::to_owned).into();
    let options = ClusterOptions::new(1).map(|options| ClusterOptions { bootstrap_flags: flags, ..options });
    with_cluster(options, |cluster| {
        let newcomer = cluster.join()?;
        let pending = wait_for_pending(cluster)?;
        ensure!(cluster.status(0)?.nodes.iter().all(|node| node.id != pending || node.shards_owned == 0));
        // The pending node reports healthy, so that a supervisor does not kill it.
        for (path, status) in [("/healthz", 200), ("/readyz", 503)] {
            let reply = cluster.admin(newcomer, "GET", path).send()?;
            ensure!(reply.status == status, "{path}: {} {}", reply.status, reply.text());
        }
        cluster.cli(&["node", "add", &pending])?;
        cluster.wait_for_members(2, READY_TIMEOUT)?;
        wait::until("both nodes to own shards", READY_TIMEOUT, || {
            let nodes = cluster.status(0)?.nodes;
            ensure!(nodes.iter().all(|node| node.shards_owned > 0), "{nodes:?}");
            Ok(())
        })
    });
}

#[test]
fn removed_pending_node_exits_with_reason() {
    let flags = ["--join-policy", "manual"].map(str::to_owned).into();
    let options = ClusterOptions::new(1).map(|options| ClusterOptions { bootstrap_flags: flags, ..options });
    with_cluster(options, |cluster| {
        let newcomer = cluster.join()?;
        let pending = wait_for_pending(cluster)?;
        cluster.cli(&["node", "remove", &pending])?;
        let status = cluster.node_mut(newcomer).wait_for_exit(REJECTION_TIMEOUT)?;
        ensure!(status.code() == Some(1), "the node exited with {status}");
        let log = cluster.node(newcomer).log_tail();
        ensure!(log.contains("was removed from the cluster"), "unexpected log:\n{log}");
        Ok(())
    });
}

/// Waits until a node is pending, and returns its ID.
fn wait_for_pending(cluster: &mut Cluster) -> Result<String> {
    cluster.wait("the node to be pending", READY_TIMEOUT, |cluster| {
        let nodes = cluster.status(0)?.nodes;
        Ok(nodes.into_iter().find(|node| node.state == NodeState::Pending).context("no node is pending")?.id)
    })
}
