//! Rebalancing plans. The cluster makes exactly the planned moves, and no unrequested ones.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use shardloom_api::shards::Shard;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// The time allowed for moves on a busy machine.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
const SHARDS: u32 = 16;
/// The stored data, which is large compared with the background traffic between nodes.
const VALUES: usize = 300;
const VALUE_BYTES: usize = 48 << 10;

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: SHARDS, replicas: 2, ..ClusterOptions::new(nodes)? })
}

fn cli_json(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&[args, &["--json"]].concat())?)?)
}

/// Runs a command that must fail, and returns its error message.
fn expect_rejection(cluster: &Cluster, args: &[&str]) -> Result<String> {
    match cluster.cli(args) {
        Ok(output) => bail!("{args:?} was accepted: {output}"),
        Err(error) => Ok(error.to_string()),
    }
}

/// Returns the bytes that a node has received from its peers.
fn received_bytes(cluster: &Cluster, node: usize) -> Result<f64> {
    cluster.metric(node, "shardloom_peer_received_bytes_total")
}

/// The owner and the replicas of each shard.
type ShardPlacement = Vec<(String, BTreeSet<String>)>;

fn placement(shards: &[Shard]) -> Result<ShardPlacement> {
    let row = |shard: &Shard| {
        let owner = shard.owner.clone().context("a shard without an owner")?;
        Ok((owner, shard.replicas.iter().cloned().collect()))
    };
    shards.iter().map(row).collect()
}

fn names(list: &Value) -> Vec<String> {
    let list = list.as_array().cloned().unwrap_or_default();
    list.iter().filter_map(|name| name.as_str().map(str::to_owned)).collect()
}

/// Returns the placement that results from a plan.
fn apply_plan(mut map: ShardPlacement, plan: &Value) -> Result<ShardPlacement> {
    for shard_move in plan["moves"].as_array().context("no moves")? {
        let shard = shard_move["shard"].as_u64().context("no shard")? as usize;
        let (owner, replicas) = &mut map[shard];
        ensure!(shard_move["from"] == owner.as_str(), "{shard_move} does not move the shard from {owner}");
        *owner = shard_move["to"].as_str().context("no owner")?.to_owned();
        let loses = names(&shard_move["loses"]);
        replicas.retain(|node| !loses.contains(node));
        replicas.extend(names(&shard_move["gains"]));
    }
    Ok(map)
}

#[test]
fn moves_and_bytes_match_plan() {
    with_cluster(options(3), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        let value = vec![b'v'; VALUE_BYTES];
        for key in 0..VALUES {
            cluster.call(key % 3, "kv", &format!("key-{key}"), "put", &value)?.ensure_ok()?;
        }
        cluster.cli(&["rebalance", "pause"])?;
        let status = cluster.cli(&["status"])?;
        ensure!(status.contains("rebalance  paused"), "{status}");
        let new_node = cluster.join()?;
        cluster.wait_for_members(4, MOVE_TIMEOUT)?;
        cluster.wait_until_settled(MOVE_TIMEOUT)?;
        let new_id = cluster.id_of(new_node)?;

        let before = placement(&cluster.shards(0)?)?;
        ensure!(before.iter().all(|(_, held)| !held.contains(&new_id)), "shards have moved: {before:?}");
        let hypothetical = cli_json(cluster, &["plan", "--with-nodes", "1"])?;
        let id = hypothetical["plan"].as_str().context("no id")?;
        let output = expect_rejection(cluster, &["rebalance", "now", "--plan", id])?;
        ensure!(output.contains("assumes nodes that have not joined"), "{output}");
        let output = expect_rejection(cluster, &["rebalance", "now", "--plan", "00000000000000aa"])?;
        ensure!(output.contains("plan 00000000000000aa not found"), "{output}");

        let plan_text = cluster.cli(&["plan"])?;
        ensure!(
            plan_text.contains("has no shards yet") && plan_text.contains("rebalance now --plan"),
            "{plan_text}"
        );
        // A node owns no shards while it compiles the deployed workloads. Until then, a plan gives it only
        // replicas.
        let plan = cluster.wait("a plan that gives shards to the new node", MOVE_TIMEOUT, |cluster| {
            let plan = cli_json(cluster, &["plan"])?;
            let moves = plan["moves"].as_array().context("no moves")?;
            ensure!(moves.iter().any(|shard_move| shard_move["to"] == new_id.as_str()), "{plan}");
            Ok(plan)
        })?;
        ensure!(plan["levelling"] == "paused" && plan["unknown_sizes"] == 0, "{plan}");
        let gaining_nodes: Vec<String> = plan["moves"]
            .as_array()
            .context("no moves")?
            .iter()
            .flat_map(|shard_move| names(&shard_move["gains"]))
            .collect();
        ensure!(!gaining_nodes.is_empty() && gaining_nodes.iter().all(|node| *node == new_id), "{plan}");
        let copy_bytes = plan["copy_bytes"].as_f64().context("no bytes")?;
        ensure!(copy_bytes >= (VALUES * VALUE_BYTES / 4) as f64, "the plan copies only {copy_bytes} bytes");

        let initial_bytes = received_bytes(cluster, new_node)?;
        let id = plan["plan"].as_str().context("no id")?.to_owned();
        let output = cluster.cli(&["rebalance", "now", "--plan", &id])?;
        ensure!(output.contains("to see progress"), "{output}");
        let expected = apply_plan(before, &plan)?;
        cluster.wait("the planned placement", MOVE_TIMEOUT, |cluster| {
            let now = placement(&cluster.shards(0)?)?;
            ensure!(now == expected, "{now:?}");
            Ok(())
        })?;
        let actual = received_bytes(cluster, new_node)? - initial_bytes;
        println!("planned {copy_bytes} bytes, the newcomer received {actual}");
        // On a busy machine, requests that are not answered within 200 ms are sent again.
        ensure!((0.8..2.0).contains(&(actual / copy_bytes)), "planned {copy_bytes} bytes, received {actual}");
        cluster.wait_until_settled(MOVE_TIMEOUT)?;
        ensure!(placement(&cluster.shards(0)?)? == expected, "the placement differs from the plan");
        let rest = cli_json(cluster, &["plan"])?;
        ensure!(rest["moves"].as_array().is_some_and(Vec::is_empty), "moves remain: {rest}");

        let output = expect_rejection(cluster, &["rebalance", "now", "--plan", &id])?;
        ensure!(output.contains("has changed since plan") && output.contains("shardloom plan"), "{output}");
        let output = cluster.cli(&["rebalance", "now"])?;
        ensure!(output.contains("no shards need to move") || output.contains("to see progress"), "{output}");
        Ok(())
    });
}

#[test]
fn failover_and_drain_work_while_paused() {
    let options = options(4).map(|options| ClusterOptions { replicas: 3, ..options });
    with_cluster(options, |cluster| {
        cluster.cli(&["rebalance", "pause"])?;
        let count_owned = |cluster: &Cluster, id: &str| -> Result<usize> {
            let shards = cluster.shards(cluster.first_running()?)?;
            Ok(shards.iter().filter(|shard| shard.owner.as_deref() == Some(id)).count())
        };
        let victim = (cluster.leader()? + 1) % 4;
        let id = cluster.id_of(victim)?;
        ensure!(count_owned(cluster, &id)? > 0, "the node owns no shards at the start");
        cluster.kill(victim)?;
        cluster.wait("other nodes to take over the shards", MOVE_TIMEOUT, |cluster| {
            ensure!(count_owned(cluster, &id)? == 0, "the node still owns shards");
            Ok(())
        })?;
        cluster.restart(victim)?;
        cluster.wait_for_members(4, MOVE_TIMEOUT)?;
        cluster.wait_until_settled(MOVE_TIMEOUT)?;
        ensure!(count_owned(cluster, &id)? == 0, "the node got shards although rebalancing is paused");
        // A restarted node counts as compiling for a few seconds, and plans give it no shards.
        cluster.wait("a rebalancing plan", MOVE_TIMEOUT, |cluster| {
            let plan = cli_json(cluster, &["plan"])?;
            let reason = &plan["moves"][0]["reason"];
            ensure!(reason == "levels-owners" || reason == "levels-replicas", "{plan}");
            Ok(())
        })?;

        let drained_id = cluster.id_of((victim + 1) % 4)?;
        cluster.cli(&["node", "drain", &drained_id, "--wait", "120"])?;
        let current_shards = cluster.shards(cluster.first_running()?)?;
        ensure!(
            current_shards.iter().all(|shard| !shard.replicas.contains(&drained_id)),
            "the drained node still holds replicas: {current_shards:?}"
        );

        cluster.cli(&["rebalance", "resume"])?;
        cluster.wait("the re-added node to own its share", MOVE_TIMEOUT, |cluster| {
            let owned_count = count_owned(cluster, &id)?;
            ensure!(owned_count >= SHARDS as usize / 3 - 1, "the node owns {owned_count} shards");
            Ok(())
        })
    });
}
