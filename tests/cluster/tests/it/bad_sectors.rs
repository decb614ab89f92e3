//! An unreadable sector is damage like a bad checksum.

use std::fs;

use anyhow::{Context, Result, ensure};
use shardloom_harness::bad_sector::BadSector;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, tool, until};

use crate::corruption::{KEYS, intact_keys, put_all, wait_until_flushed};

fn with_flushed_state(nodes: usize, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(
        ClusterOptions::new(nodes).map(|options| ClusterOptions { shards: 2, ..options }),
        |cluster| {
            cluster.deploy("kv", "kv", &[])?;
            put_all(cluster, 6)?;
            wait_until_flushed(cluster)?;
            test(cluster)
        },
    );
}

/// Restarts the first node with a bad sector in its largest file whose path matches `pattern`, and waits
/// until a read has failed.
fn restart_with_bad_sector(cluster: &mut Cluster, pattern: &str, percent: u64) -> Result<BadSector> {
    cluster.kill(0)?;
    let data = cluster.node(0).data_directory().display().to_string();
    let listing = tool::run("find", &[&data, "-type", "f", "-path", &format!("{data}/{pattern}")])?;
    let files = listing.lines().filter_map(|path| Some((fs::metadata(path).ok()?.len(), path)));
    let (bytes, path) = files.max().with_context(|| format!("no file {pattern}"))?;
    let sector = BadSector::install(cluster.node_mut(0), path.as_ref(), bytes * percent / 100)?;
    cluster.restart(0)?;
    until(&format!("a failed read of {path}"), READY_TIMEOUT, || {
        ensure!(sector.has_failed_a_read());
        Ok(())
    })?;
    Ok(sector)
}

fn wait_for_all_keys(cluster: &mut Cluster) -> Result<()> {
    cluster.wait_until_served(READY_TIMEOUT)?;
    cluster.wait("all keys and replicas", READY_TIMEOUT, |cluster| {
        ensure!(intact_keys(cluster, 0)?.len() == KEYS);
        ensure!(cluster.size() == 1 || cluster.status(0)?.shards.under_replicated == 0);
        Ok(())
    })
}

#[test]
fn three_nodes_lose_nothing() {
    with_flushed_state(3, |cluster| {
        for pattern in ["state/*.table", "raft.db/db", "wal/0*"] {
            let _sector = restart_with_bad_sector(cluster, pattern, 0)?;
            wait_for_all_keys(cluster).context(pattern)?;
        }
        Ok(())
    });
}

#[test]
fn single_node_loses_nothing_in_redundant_or_unused_bytes() {
    with_flushed_state(1, |cluster| {
        for (pattern, percent) in
            [("state/manifest", 0), ("state/manifest.copy", 0), ("formats", 0), ("wal/0*", 99)]
        {
            let _sector = restart_with_bad_sector(cluster, pattern, percent)?;
            wait_for_all_keys(cluster).context(pattern)?;
        }
        Ok(())
    });
}
