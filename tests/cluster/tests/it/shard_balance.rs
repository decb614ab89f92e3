//! Balancing: weights move owners, sizes move replicas, and small shards move in batches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

/// The time allowed for moves on a busy machine. It is less than the default cooldown.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
const VALUE_BYTES: usize = 48 << 10;

/// Deploys `kv` with one shard per tenant, and returns a tenant for each of `shards`.
fn deploy_tenants(cluster: &Cluster, shards: &BTreeSet<u32>) -> Result<Vec<String>> {
    let function = artefacts::guest("by-tenant")?.display().to_string();
    cluster.deploy("kv", "kv", &["--shard-function", &function])?;
    let mut tenants = BTreeMap::new();
    for number in 0..1_000 {
        let reply = cluster.call(0, "kv", &format!("tenant-{number}:0"), "delete", b"")?.ensure_ok()?;
        let shard = reply.owner_and_epoch().context("no owner stamp")?.shard;
        if shards.contains(&shard) {
            tenants.insert(shard, format!("tenant-{number}"));
        }
        if tenants.len() == shards.len() {
            break;
        }
    }
    ensure!(tenants.len() == shards.len(), "found only {tenants:?} for {shards:?}");
    Ok(tenants.into_values().collect())
}

fn fill(cluster: &Cluster, tenants: &[String], values: usize) -> Result<()> {
    for tenant in tenants {
        for key in 0..values {
            cluster.call(0, "kv", &format!("{tenant}:{key}"), "put", &[b'v'; VALUE_BYTES])?.ensure_ok()?;
        }
    }
    Ok(())
}

fn owned_by(cluster: &Cluster, node: &str) -> Result<BTreeSet<u32>> {
    let shards = cluster.shards(0)?.into_iter().filter(|shard| shard.owner.as_deref() == Some(node));
    Ok(shards.map(|shard| shard.shard).collect())
}

fn replicas(cluster: &Cluster) -> Result<Vec<BTreeSet<String>>> {
    Ok(cluster.shards(0)?.into_iter().map(|shard| shard.replicas.into_iter().collect()).collect())
}

#[test]
fn weigher_changes_move_only_owners_without_cooldown() {
    let options = ClusterOptions::new(4).map(|options| ClusterOptions { shards: 16, ..options });
    with_cluster(options, |cluster| {
        let node = cluster.id_of(1)?;
        let heavy_shards = owned_by(cluster, &node)?;
        fill(cluster, &deploy_tenants(cluster, &heavy_shards)?, 4)?;
        let before = replicas(cluster)?;

        // The joins have just moved most shards, so these would be cooling down.
        cluster.cli(&["weigher", "set", &artefacts::guest("by-state-size")?.display().to_string()])?;
        cluster.wait("the heavy shards to spread", MOVE_TIMEOUT, |cluster| {
            let remaining = owned_by(cluster, &node)?.intersection(&heavy_shards).count();
            ensure!(remaining <= 2, "the node still owns {remaining} heavy shards");
            Ok(())
        })?;
        cluster.wait_until_settled(MOVE_TIMEOUT)?;

        cluster.cli(&["weigher", "unset"])?;
        cluster.wait("equal shard counts", MOVE_TIMEOUT, |cluster| {
            let owned: Vec<u32> = cluster.status(0)?.nodes.iter().map(|node| node.shards_owned).collect();
            ensure!(owned == [4; 4], "{owned:?}");
            Ok(())
        })?;
        ensure!(replicas(cluster)? == before, "replicas have moved");
        Ok(())
    });
}

#[test]
fn large_shards_move_replicas() {
    let options = ClusterOptions::new(4).map(|options| ClusterOptions { shards: 8, replicas: 2, ..options });
    with_cluster(options, |cluster| {
        cluster.cli(&["settings", "set", "cool_down=0"])?;
        let node = cluster.id_of(1)?;
        let held_shards = |cluster: &Cluster| -> Result<BTreeSet<u32>> {
            let rows = (0..).zip(replicas(cluster)?);
            Ok(rows.filter(|(_, replicas)| replicas.contains(&node)).map(|(shard, _)| shard).collect())
        };
        let large_shards = held_shards(cluster)?;
        // A little more than 4 MiB each.
        fill(cluster, &deploy_tenants(cluster, &large_shards)?, 90)?;
        cluster.wait("a large shard to move", MOVE_TIMEOUT, |cluster| {
            ensure!(!held_shards(cluster)?.is_superset(&large_shards), "the node holds all large shards");
            Ok(())
        })
    });
}

#[test]
fn empty_shards_move_in_batches() {
    let options = ClusterOptions::new(3).map(|options| ClusterOptions { shards: 2_048, ..options });
    with_cluster(options, |cluster| {
        let shards = cluster.wait("three replicas of each shard", MOVE_TIMEOUT, |cluster| {
            let shards = cluster.shards(0)?;
            ensure!(shards.iter().all(|shard| shard.replicas.len() == 3), "replicas are missing");
            Ok(shards)
        })?;
        let epochs: BTreeSet<u64> = shards.iter().map(|shard| shard.epoch).collect();
        ensure!(epochs.len() < 128, "{} epochs", epochs.len());
        Ok(())
    });
}
