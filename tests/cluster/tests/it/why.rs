//! `shardloom why` reports which node gained or lost a shard, and the reason.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

/// Timeout for a change to become visible.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(60);

fn why(cluster: &Cluster, shard: u32) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&["why", &shard.to_string(), "--json"])?)?)
}

/// Returns the shards that a node owns.
fn owned(cluster: &Cluster, node: &str) -> Result<Vec<u32>> {
    let shards = cluster.shards(cluster.first_running()?)?;
    Ok(shards.iter().filter(|shard| shard.owner.as_deref() == Some(node)).map(|shard| shard.shard).collect())
}

/// Waits for a change to the shard with this reason and node, and returns it. Rebalancing may add more
/// changes right after it.
fn wait_for_reason(cluster: &Cluster, shard: u32, reason: &str, node: &str) -> Result<Value> {
    cluster.wait(&format!("shard {shard} to have changed because of {reason}"), VISIBLE_TIMEOUT, |cluster| {
        let explanation = why(cluster, shard)?;
        let history = explanation["history"].as_array().context("no history")?;
        let is_for = |change: &&Value| {
            let entry = change["reasons"].as_array().into_iter().flatten();
            entry.into_iter().any(|entry| entry["reason"] == reason && entry["node"] == node)
        };
        history.iter().rev().find(is_for).cloned().with_context(|| format!("{explanation:#}"))
    })
}

#[test]
fn reports_join_drain_shutdown_and_failure() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let first = why(cluster, 0)?;
        ensure!(first["history"][0]["reasons"][0]["reason"] == "first", "{first:#}");
        ensure!(first["history"][0]["from"].is_null() && first["state"] == "served", "{first:#}");
        ensure!(first["not_served"].is_null() && first["pending"].is_null(), "{first:#}");
        ensure!(first["replicas"].as_array().is_some_and(|all| all.len() == 3), "{first:#}");

        let index = cluster.join()?;
        cluster.wait_for_members(4, READY_TIMEOUT)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        let newcomer = cluster.id_of(index)?;
        let gained_shards = owned(cluster, &newcomer)?;
        let shard = *gained_shards.first().context("the newcomer owns nothing")?;
        let report = why(cluster, shard)?;
        let history = report["history"].as_array().context("no history")?;
        let came = |change: &&Value| {
            change["reasons"].as_array().is_some_and(|all| {
                all.iter().any(|entry| entry["reason"] == "newcomer" && entry["node"] == newcomer.as_str())
            })
        };
        ensure!(history.iter().any(|change| came(&change)), "{report:#}");

        let drained_id = cluster.id_of(1)?;
        let shard = *owned(cluster, &drained_id)?.first().context("node 2 owns nothing")?;
        cluster.cli(&["node", "drain", &drained_id])?;
        let change = wait_for_reason(cluster, shard, "draining", &drained_id)?;
        ensure!(change["from"] == drained_id.as_str() && change["to"] != drained_id.as_str(), "{change:#}");
        cluster.wait_until_settled(READY_TIMEOUT)?;

        let leaver = cluster.id_of(index)?;
        let shard = *owned(cluster, &leaver)?.first().context("the newcomer owns nothing")?;
        cluster.terminate(index)?;
        wait_for_reason(cluster, shard, "leaving", &leaver)?;
        cluster.restart(index)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;

        let dead = cluster.id_of(2)?;
        let shard = *owned(cluster, &dead)?.first().context("node 3 owns nothing")?;
        cluster.kill(2)?;
        let change = wait_for_reason(cluster, shard, "silent", &dead)?;
        ensure!(change["from"] == dead.as_str() && change["to"] != dead.as_str(), "{change:#}");
        // The queried node may learn of liveness changes slightly later.
        cluster.wait("the dead node to no longer be live", VISIBLE_TIMEOUT, |cluster| {
            let report = why(cluster, shard)?;
            let live = report["live_nodes"].as_array().context("no nodes")?;
            ensure!(live.len() == 3 && !live.contains(&Value::from(dead.as_str())), "{report:#}");
            Ok(())
        })
    });
}

#[test]
fn suggests_fix_for_unserved_shard() {
    with_cluster(
        ClusterOptions::new(5).map(|options| ClusterOptions { replicas: 3, ..options }),
        |cluster| {
            // Kill two of one shard's replicas at once. A majority of the voters survives.
            let report = why(cluster, 0)?;
            let replicas = report["replicas"].as_array().context("no replicas")?.clone();
            let ids: Vec<&str> =
                replicas.iter().filter_map(|replica| replica["node"].as_str()).take(2).collect();
            for id in &ids {
                let index = cluster.index_of(id)?;
                cluster.kill(index)?;
            }
            cluster.wait("advice for the unavailable shard", VISIBLE_TIMEOUT, |cluster| {
                let report = why(cluster, 0)?;
                let advice = report["not_served"].as_str().context("the shard is served")?;
                ensure!(report["state"] != "served", "{report:#}");
                ensure!(advice.contains("1 of its 3 replicas are reachable"), "{advice}");
                ensure!(ids.iter().all(|id| advice.contains(id)), "{advice}");
                ensure!(advice.contains("shardloom repair shards"), "{advice}");
                Ok(())
            })?;
            let index = (0..cluster.size()).find(|index| !cluster.running().any(|node| node.index == *index));
            cluster.restart(index.context("all nodes are running")?)?;
            cluster.wait("the shard to be served again", READY_TIMEOUT, |cluster| {
                let report = why(cluster, 0)?;
                ensure!(report["state"] == "served" && report["not_served"].is_null(), "{report:#}");
                Ok(())
            })?;
            ensure!(
                cluster.cli_output(&["why", "4000000"]).is_ok_and(|output| !output.status.success()),
                "an unknown shard was accepted"
            );
            Ok(())
        },
    );
}
