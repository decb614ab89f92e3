//! Repair of shards that have permanently lost too many replicas, after an operator accepts the data loss.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_api::nodes::NodeRole;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// The time allowed for recovery on a busy machine.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Enough keys to reach every shard.
const KEYS: usize = 80;

fn options(replicas: u32) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 24, replicas, ..ClusterOptions::new(5)? })
}

/// Returns two nodes other than the leader.
fn victims(cluster: &Cluster) -> Result<[usize; 2]> {
    let leader = cluster.leader()?;
    let mut non_leaders = (0..5).filter(|node| *node != leader);
    let pair = [non_leaders.next(), non_leaders.next()];
    Ok([pair[0].context("no follower")?, pair[1].context("no follower")?])
}

/// Returns two nodes other than the leader that hold all replicas of some shard.
fn holders(cluster: &Cluster) -> Result<[usize; 2]> {
    let leader = cluster.id_of(cluster.leader()?)?;
    let shards = cluster.shards(cluster.first_running()?)?;
    let apart = shards.into_iter().find(|shard| !shard.replicas.contains(&leader));
    let replicas = apart.context("the leader holds every shard")?.replicas;
    ensure!(replicas.len() == 2, "{replicas:?}");
    Ok([cluster.index_of(&replicas[0])?, cluster.index_of(&replicas[1])?])
}

fn call_counter(cluster: &Cluster, node: usize, method: &str, key: usize) -> Result<(u32, String)> {
    cluster.wait("a reply", HEAL_TIMEOUT, |cluster| {
        let reply = cluster.call(node, "counter", &format!("k{key}"), method, b"1")?.ensure_ok()?;
        Ok((reply.owner_and_epoch().context("no owner stamp")?.shard, reply.text()))
    })
}

/// Returns the shards that have fewer than `replicas_min` replicas outside the `lost_ids` nodes.
fn under_replicated(cluster: &Cluster, lost_ids: &[String], replicas_min: usize) -> Result<BTreeSet<u64>> {
    let count_surviving =
        |replicas: &[String]| replicas.iter().filter(|node| !lost_ids.contains(node)).count();
    let shards = cluster.shards(cluster.first_running()?)?;
    Ok(shards
        .iter()
        .filter(|shard| count_surviving(&shard.replicas) < replicas_min)
        .map(|shard| u64::from(shard.shard))
        .collect())
}

fn shard_numbers(rows: &Value) -> BTreeSet<u64> {
    rows.as_array().into_iter().flatten().filter_map(|row| row["shard"].as_u64()).collect()
}

/// Waits until `repair shards` lists the `expected` shards, and returns its rows.
fn wait_for_damage(cluster: &Cluster, expected: &BTreeSet<u64>) -> Result<Value> {
    cluster.wait("the damage to be listed", HEAL_TIMEOUT, |cluster| {
        let rows: Value = serde_json::from_str(&cluster.cli(&["repair", "shards", "--json"])?)?;
        ensure!(shard_numbers(&rows) == *expected, "got {rows}, expected {expected:?}");
        Ok(rows)
    })
}

fn expect_rejection(cluster: &Cluster, args: &[&str], reason: &str) -> Result<()> {
    let output = cluster.cli_output(args)?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(
        !output.status.success() && text.contains(reason),
        "{args:?} was not rejected with {reason:?}: {text}"
    );
    Ok(())
}

#[test]
fn shard_recovers_from_last_replica() {
    with_cluster(options(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        for key in 0..KEYS {
            call_counter(cluster, key % 5, "add", key)?;
        }
        cluster.wait_until_settled(HEAL_TIMEOUT)?;
        let [returning_node, lost_node] = victims(cluster)?;
        let ids = [cluster.id_of(returning_node)?, cluster.id_of(lost_node)?];
        let expected = under_replicated(cluster, &ids, 2)?;
        ensure!(!expected.is_empty() && expected.len() < 24, "{expected:?} lose their quorum");
        cluster.kill(returning_node)?;
        cluster.kill(lost_node)?;
        std::fs::remove_dir_all(cluster.node(lost_node).data_directory())?;

        let rows = wait_for_damage(cluster, &expected)?;
        let one_each = rows
            .as_array()
            .into_iter()
            .flatten()
            .all(|row| row["survivors"].as_array().is_some_and(|left| left.len() == 1));
        ensure!(one_each, "{rows}");
        let advice = cluster.cli(&["repair", "shards"])?;
        let start_offset =
            advice.find("Start them first").context("the advice does not mention nodes that are down")?;
        ensure!(advice.find("--accept-data-loss").is_some_and(|loss| start_offset < loss), "{advice}");
        ensure!(ids.iter().all(|id| advice.contains(id.as_str())), "{ids:?}: {advice}");
        expect_rejection(cluster, &["repair", "shards", "--accept-data-loss"], "no shards selected")?;
        let healthy =
            (0..24).find(|shard| !expected.contains(shard)).context("all shards are damaged")?.to_string();
        let args = ["repair", "shards", "--shard", &healthy, "--accept-data-loss"];
        expect_rejection(cluster, &args, "will recover automatically")?;
        wait_for_damage(cluster, &expected)?;

        let text = cluster.cli(&["repair", "shards", "--unavailable", "--accept-data-loss"])?;
        ensure!(text.contains("from the remaining replicas"), "{text}");
        cluster.wait_until_served(HEAL_TIMEOUT)?;
        let survivors: Vec<usize> = cluster.running().map(|node| node.index).collect();
        // No writes were in flight when the nodes died, so each shard's third replica had all the data.
        for key in 0..KEYS {
            let (shard, total) = call_counter(cluster, survivors[key % 3], "add", key)?;
            ensure!(total == "2", "k{key} on shard {shard} has {total}");
        }
        wait_for_damage(cluster, &BTreeSet::new())?;

        // One of the two nodes comes back after all. Its data is from an old epoch.
        cluster.restart(returning_node)?;
        cluster.wait_for_members(4, HEAL_TIMEOUT)?;
        cluster.wait_until_settled(HEAL_TIMEOUT)?;
        for key in 0..KEYS {
            let (shard, total) = call_counter(cluster, returning_node, "get", key)?;
            ensure!(total == "2", "k{key} on shard {shard} has {total}");
        }
        let degraded_shards = under_replicated(cluster, &ids[1..], 2)?;
        ensure!(degraded_shards.is_empty(), "{degraded_shards:?} still have too few replicas");
        Ok(())
    });
}

#[test]
fn recreating_lost_shard_requires_consent() {
    with_cluster(options(2), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        for key in 0..KEYS {
            call_counter(cluster, key % 5, "add", key)?;
        }
        cluster.wait_until_settled(HEAL_TIMEOUT)?;
        let lost_nodes = holders(cluster)?;
        let ids = [cluster.id_of(lost_nodes[0])?, cluster.id_of(lost_nodes[1])?];
        let expected = under_replicated(cluster, &ids, 1)?;
        ensure!(!expected.is_empty(), "every shard has a replica left");
        // Shards with one of two replicas left recover automatically once the other is considered lost.
        cluster.cli(&["settings", "set", "replica_grace=3s"])?;
        for node in lost_nodes {
            cluster.kill(node)?;
            std::fs::remove_dir_all(cluster.node(node).data_directory())?;
        }
        let rows = wait_for_damage(cluster, &expected)?;
        ensure!(rows[0]["may_be_lost"].as_str().is_some_and(|text| text.contains("everything")), "{rows}");
        let args = ["repair", "shards", "--unavailable", "--accept-data-loss"];
        expect_rejection(cluster, &args, "--accept-empty")?;
        let output = cluster.cli(&[&args[..], &["--accept-empty"]].concat())?;
        ensure!(output.contains(&format!("Recreated {} shard(s) with no data", expected.len())), "{output}");
        cluster.wait_until_served(HEAL_TIMEOUT)?;
        let survivor = cluster.first_running()?;
        for key in 0..KEYS {
            let (shard, total) = call_counter(cluster, survivor, "add", key)?;
            let expected_total = if expected.contains(&u64::from(shard)) { "1" } else { "2" };
            ensure!(total == expected_total, "k{key} on shard {shard} has {total}");
        }
        Ok(())
    });
}

#[test]
fn raft_group_recovers_from_lost_majority() {
    with_cluster(options(5).map(|options| ClusterOptions { shards: 16, ..options }), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        for key in 0..KEYS {
            call_counter(cluster, key % 5, "add", key)?;
        }
        cluster.wait_until_settled(HEAL_TIMEOUT)?;
        let lost_ids = [2, 3, 4].map(|node| cluster.id_of(node));
        let epoch = cluster.status(0)?.epoch;
        (0..5).try_for_each(|node| cluster.kill(node))?;
        for node in 2..5 {
            std::fs::remove_dir_all(cluster.node(node).data_directory())?;
        }
        let log_end = |node: usize, args: &[&str]| {
            let data = cluster.node(node).data_directory().display().to_string();
            let args = [&["repair", "control", "--json", "--data", &data], args].concat();
            let reply: Value = serde_json::from_str(&cluster.cli(&args)?)?;
            let part = |name: &str| reply[name].as_u64().with_context(|| reply.to_string());
            Ok::<_, anyhow::Error>((part("last_term")?, part("last_index")?))
        };
        let (first, second) = if log_end(0, &[])? >= log_end(1, &[])? { (0, 1) } else { (1, 0) };
        log_end(first, &["--accept-data-loss"])?;

        cluster.restart(first)?;
        cluster.wait("the node to be running", HEAL_TIMEOUT, |cluster| {
            cluster.request(first, "GET", "/healthz").send()?.ensure_ok()
        })?;
        let live_output = cluster.cli_output(&[
            "repair",
            "control",
            "--data",
            &cluster.node(first).data_directory().display().to_string(),
            "--accept-data-loss",
        ])?;
        ensure!(!live_output.status.success(), "a running node was repaired");
        cluster.restart(second)?;
        cluster.wait_for_members(2, HEAL_TIMEOUT)?;
        wait_for_damage(cluster, &(0..16).collect())?;
        cluster.cli(&["repair", "shards", "--unavailable", "--accept-data-loss"])?;
        cluster.wait_until_served(HEAL_TIMEOUT)?;
        ensure!(cluster.status(first)?.epoch > epoch, "the epoch did not increase");
        for key in 0..KEYS {
            let (shard, total) = call_counter(cluster, key % 2, "add", key)?;
            ensure!(total == "2", "k{key} on shard {shard} has {total}");
        }
        for id in lost_ids {
            cluster.cli(&["node", "remove", &id?, "--force"])?;
        }
        cluster.join()?;
        cluster.wait_for_members(3, HEAL_TIMEOUT)?;
        cluster.wait_until_settled(HEAL_TIMEOUT)?;
        let voters =
            cluster.status(first)?.nodes.iter().filter(|node| node.role != NodeRole::Learner).count();
        ensure!(voters == 3, "{voters} of three nodes vote");
        Ok(())
    });
}
