//! Nodes form a cluster and agree on one shard map.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use shardloom_api::shards::Shard;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::{Cluster, ClusterOptions};

/// Timeout for a shard map to reach all nodes.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn three_nodes_agree_on_owners() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let shards = cluster.wait("all nodes to have the same view", AGREEMENT_TIMEOUT, |cluster| {
            let views: Vec<Vec<Shard>> = (0..3).map(|index| cluster.shards(index)).collect::<Result<_>>()?;
            ensure!(views.windows(2).all(|pair| pair[0] == pair[1]), "the views differ");
            Ok(views.into_iter().next().unwrap_or_default())
        })?;
        ensure!(shards.len() == 64, "{} shards", shards.len());
        let mut shard_counts: BTreeMap<String, u32> = BTreeMap::new();
        for (number, shard) in shards.iter().enumerate() {
            ensure!(shard.shard as usize == number && shard.epoch > 0, "{shard:?}");
            let owner = shard.owner.clone().unwrap_or_default();
            ensure!(shard.replicas.contains(&owner), "the owner holds no replica: {shard:?}");
            ensure!(shard.replicas.iter().collect::<BTreeSet<_>>().len() == 3, "{shard:?}");
            *shard_counts.entry(owner).or_default() += 1;
        }
        ensure!(shard_counts.len() == 3, "only {shard_counts:?} own shards");
        ensure!(shard_counts.values().all(|count| (15..=27).contains(count)), "uneven: {shard_counts:?}");
        Ok(())
    });
}

#[test]
fn single_node_serves_with_warning() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let status = cluster.status(0)?;
        ensure!(status.shards.all_served(), "{:?}", status.shards);
        ensure!(!status.warnings.is_empty(), "no warning about the missing replicas");
        cluster.deploy("word-count", "words", &[])?;
        let reply = cluster.call(0, "words", "alone", "add", b"7")?.ensure_ok()?;
        ensure!(reply.text().trim() == "7", "{}", reply.text());
        Ok(())
    });
}

#[test]
fn two_nodes_form_a_cluster() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        let owners: BTreeSet<_> = cluster.shards(1)?.into_iter().filter_map(|shard| shard.owner).collect();
        ensure!(owners.len() == 2, "{owners:?}");
        Ok(())
    });
}

#[test]
fn cli_output_has_stable_fields() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let status: Value = serde_json::from_str(&cluster.cli(&["status", "--json"])?)?;
        for field in ["cluster_id", "epoch", "leader", "nodes", "shards"] {
            ensure!(!status[field].is_null(), "status has no {field}: {status}");
        }
        for node in status["nodes"].as_array().into_iter().flatten() {
            for field in ["id", "state", "role", "http", "shards_owned"] {
                ensure!(!node[field].is_null(), "a node has no {field}: {node}");
            }
        }
        for field in ["total", "served", "unavailable"] {
            ensure!(status["shards"][field].is_u64(), "shards has no {field}: {status}");
        }
        let shards: Vec<Shard> = serde_json::from_str(&cluster.cli(&["shards", "--json"])?)?;
        ensure!(shards.len() == 64);
        let nodes = cluster.cli(&["nodes"])?;
        ensure!(nodes.lines().count() == 4, "{nodes}");
        let endpoints: Vec<Value> = serde_json::from_str(&cluster.cli(&["endpoints", "--json"])?)?;
        ensure!(endpoints.iter().filter(|endpoint| endpoint["name"] == "http").count() == 3, "{endpoints:?}");
        check_token_output(cluster)
    });
}

fn check_token_output(cluster: &Cluster) -> Result<()> {
    let token = cluster.cli(&["token", "create"])?;
    ensure!(token.lines().count() == 1 && !token.trim().contains(char::is_whitespace), "{token:?}");
    Ok(())
}

#[test]
fn shard_filters_reject_unknown_values() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let node = cluster.id_of(0)?;
        let of_node = cluster.cli(&["shards", "--state", "served", "--node", &node])?;
        ensure!(of_node.lines().count() == 65, "{of_node}");
        for (args, expected) in [
            (["--state", "bogus"], "served, resharding, unavailable"),
            (["--node", "00000000000000aa"], "`shardloom nodes` to list nodes"),
            (["--busiest", "0"], "1.."),
        ] {
            match cluster.cli(&[["shards"].as_slice(), &args].concat()) {
                Ok(output) => bail!("{args:?} was accepted: {output}"),
                Err(error) => ensure!(error.to_string().contains(expected), "{error}"),
            }
        }
        Ok(())
    });
}

#[test]
fn step_down_elects_another_leader() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let old_leader = cluster.leader()?;
        cluster.cli(&["step-down"])?;
        cluster.wait("another leader", AGREEMENT_TIMEOUT, |cluster| {
            let new_leader = cluster.leader()?;
            ensure!(new_leader != old_leader, "node {old_leader} is still the leader");
            Ok(())
        })?;
        cluster.wait_until_served(AGREEMENT_TIMEOUT)
    });
}
