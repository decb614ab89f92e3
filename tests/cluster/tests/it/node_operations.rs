//! Operator actions on nodes and shards under load fail no call, and no key sees an older version.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

use crate::paced_load::{CALLS_BETWEEN, WORKLOAD, run_timed, under_load};

/// Timeout for shards to move on a loaded machine.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);

fn json(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&[args, &["--json"]].concat())?)?)
}

/// Returns the current owner of each shard.
fn owners(cluster: &Cluster) -> Result<Vec<Option<String>>> {
    Ok(cluster.shards(cluster.first_running()?)?.into_iter().map(|shard| shard.owner).collect())
}

/// Executes the leader's plan and waits for it to finish. Returns the number of moves.
fn rebalance(cluster: &Cluster) -> Result<usize> {
    let plan = json(cluster, &["plan"])?;
    let moves = plan["moves"].as_array().context("no moves")?.clone();
    let id = plan["plan"].as_str().context("no plan")?;
    run_timed(cluster, &["rebalance", "now", "--plan", id])?;
    cluster.wait("the plan to be executed", MOVE_TIMEOUT, |cluster| {
        let owners = owners(cluster)?;
        for planned_move in &moves {
            let shard = planned_move["shard"].as_u64().context("no shard")? as usize;
            ensure!(
                owners[shard].as_deref() == planned_move["to"].as_str(),
                "shard {shard} is at {:?}",
                owners[shard]
            );
        }
        Ok(())
    })?;
    Ok(moves.len())
}

#[test]
fn membership_changes_fail_no_calls() {
    let options = ClusterOptions::new(3).map(|options| ClusterOptions { replicas: 2, ..options });
    with_cluster(options, |cluster| {
        cluster.deploy("counter", WORKLOAD, &["--config", "word=one"])?;
        let nodes: Vec<String> = (0..3).map(|node| cluster.url(node, "")).collect();
        let (moved_count, report) = under_load(&nodes, |progress| {
            progress.wait_for_calls(CALLS_BETWEEN)?;
            let last = cluster.id_of(2)?;
            run_timed(cluster, &["node", "drain", &last])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            ensure!(!owners(cluster)?.contains(&Some(last.clone())), "the drained node owns shards");
            cluster.deploy("counter", WORKLOAD, &["--config", "word=two"])?;

            // Pause automatic rebalancing, so that only the plan moves shards. The re-added node owns
            // nothing, so the plan has moves under any load.
            run_timed(cluster, &["rebalance", "pause"])?;
            run_timed(cluster, &["node", "add", &last])?;
            let moved_count = rebalance(cluster)?;
            ensure!(owners(cluster)?.contains(&Some(last)), "the drained node got no shards back");
            run_timed(cluster, &["rebalance", "resume"])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;

            run_timed(cluster, &["weigher", "set", "--built-in", "by-load"])?;
            let fourth = cluster.join()?;
            cluster.wait_for_members(4, MOVE_TIMEOUT)?;
            cluster.wait_until_settled(MOVE_TIMEOUT)?;
            let fourth = cluster.id_of(fourth)?;
            // The node gets shards once it has compiled the deployed components.
            cluster.wait("the new node to own shards", MOVE_TIMEOUT, |cluster| {
                ensure!(owners(cluster)?.contains(&Some(fourth.clone())), "the new node owns no shards");
                Ok(())
            })?;
            progress.wait_for_calls(CALLS_BETWEEN)?;

            run_timed(cluster, &["node", "drain", &fourth])?;
            run_timed(cluster, &["node", "remove", &fourth])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            Ok(moved_count)
        })?;
        println!("{moved_count} shards moved by the plan; {}", report.format_pauses());
        ensure!(moved_count > 0, "the plan had no moves");
        report.check_all_answered()?;
        report.check_versions(&[])
    });
}

#[test]
fn any_unique_identifier_selects_node() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        let flags = cluster.join_flags(&cluster.create_token()?)?;
        let third = cluster.add(&[flags, ["--name", "third"].map(str::to_owned).into()].concat())?;
        cluster.wait_for_members(3, READY_TIMEOUT)?;
        let id = cluster.id_of(third)?;
        let address = cluster.node(third).addresses.http.to_string();
        for (action, identifier) in
            [("quarantine", "third"), ("release", &id[..8]), ("quarantine", &address), ("release", "Third")]
        {
            let output = cluster.cli(&["node", action, identifier])?;
            ensure!(output.contains(&id), "{action} {identifier}: {output}");
        }
        ensure!(cluster.cli(&["nodes"])?.contains(" third "), "the name is not shown");
        cluster.kill(third)?;
        cluster.wait("the warning to name the node", READY_TIMEOUT, |cluster| {
            let output = String::from_utf8_lossy(&cluster.cli_output(&["status"])?.stdout).into_owned();
            ensure!(output.contains(&format!("node {id} (third, {address})")), "{output}");
            Ok(())
        })
    });
}
