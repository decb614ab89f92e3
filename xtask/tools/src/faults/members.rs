//! Membership changes during the load and the commands. A node restarts with different flags, or is drained,
//! removed and rejoined with an empty disk.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::wait::FatalError;

/// The timeout for a step, which allows for concurrent admin operations.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Applies one of the changes to a node, or none, depending on the seed.
pub(super) fn change(cluster: &mut Cluster, node: usize, seed: u64) -> Result<String> {
    match seed % 4 {
        1 => restart_with_new_flags(cluster, node, seed)
            .map(|()| format!("; node {node} has started with other flags")),
        3 => remove_and_rejoin(cluster, node)
            .map(|()| format!("; node {node} was removed, and has joined anew")),
        _ => Ok(String::new()),
    }
}

fn restart_with_new_flags(cluster: &mut Cluster, node: usize, seed: u64) -> Result<()> {
    cluster.terminate(node)?;
    let label = format!("run={seed}");
    let flags = ["--label", &label, "--zone", "moved", "--capacity", "90"].map(str::to_owned);
    cluster.restart_with(node, &flags)
}

fn remove_and_rejoin(cluster: &mut Cluster, node: usize) -> Result<()> {
    let id = cluster.id_of(node)?;
    for args in [&["node", "drain", &id, "--wait", "60"][..], &["node", "remove", &id]] {
        // The operator also drains nodes and adds them back.
        cluster.wait("a node to be drained and removed", STEP_TIMEOUT, |cluster| {
            match cluster.cli(args) {
                Err(error) if error.to_string().contains("no node") => Ok(()),
                result => result.map(drop),
            }
        })?;
    }
    let status = cluster.node_mut(node).wait_for_exit(STEP_TIMEOUT)?;
    ensure!(status.code() == Some(1), "a removed node exited with {status}");
    clear(&cluster.node(node).data_directory())?;
    let end = Instant::now() + STEP_TIMEOUT;
    loop {
        let token = cluster.create_token()?;
        let flags = cluster.join_flags(&token)?;
        cluster.restart_with(node, &flags)?;
        let join_result = cluster.wait("the node to be admitted", STEP_TIMEOUT, |cluster| {
            match cluster.node(node).is_running() {
                true => cluster.status(node).map(drop),
                false => Err(FatalError("it has ended".into()).into()),
            }
        });
        // A token is valid only while the leader is a node that saw its creation, and the fault may occur
        // now. The node then exits and asks for a new token.
        if join_result.is_ok() || cluster.node(node).is_running() || Instant::now() >= end {
            return join_result;
        }
        // Wait for the exit, so that the node can be restarted.
        cluster.node_mut(node).wait_for_exit(STEP_TIMEOUT)?;
    }
}

/// Empties a directory without removing it, because it may be a mount point.
fn clear(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        let remove_result = match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path()),
            false => fs::remove_file(entry.path()),
        };
        remove_result.with_context(|| entry.path().display().to_string())?;
    }
    Ok(())
}
