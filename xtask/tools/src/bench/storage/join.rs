//! The rate at which a joining node receives shards.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Result, ensure};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT};

use super::{Column, TIMEOUT, cpu_seconds, pid};
use crate::bench::process_stats;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Joins a node, lets it copy for at most `duration`, and removes it again.
pub(super) fn measure(cluster: &mut Cluster, duration: Duration, column: &mut Column) -> Result<()> {
    let sent_bytes = |cluster: &Cluster| cluster.metric::<f64>(0, "shardloom_peer_sent_bytes_total");
    let node = cluster.join()?;
    let pid = pid(cluster, node)?;
    // The time to start the node and compile the workload is not part of the rate.
    cluster.wait("the first copy", READY_TIMEOUT, |cluster| {
        ensure!(
            cluster.metric::<f64>(0, "shardloom_moves_in_flight")? > 0.0 || is_copied(cluster)?,
            "no move"
        );
        Ok(())
    })?;
    let (started, sent_before, cpu_before) = (Instant::now(), sent_bytes(cluster)?, cpu_seconds(pid)?);
    while started.elapsed() < duration && !is_copied(cluster)? {
        thread::sleep(POLL_INTERVAL);
    }
    let (seconds, bytes) = (started.elapsed().as_secs_f64(), sent_bytes(cluster)? - sent_before);
    let rate = bytes / seconds / f64::from(1 << 20);
    column.add("Join: rate", format_args!("{rate:.1} MiB/s for {seconds:.0} s"));
    let cpu_per_gb = (cpu_seconds(pid)? - cpu_before) / (bytes / 1e9);
    column.add("Join: receiver's CPU per GB", format_args!("{cpu_per_gb:.0} s"));
    column.add_memory("Join: receiver's peak memory", process_stats::peak_resident_kib(pid)?);
    remove(cluster, node)
}

fn is_copied(cluster: &Cluster) -> Result<bool> {
    Ok(cluster.shards(0)?.iter().all(|shard| shard.replicas.len() == 2))
}

fn remove(cluster: &mut Cluster, node: usize) -> Result<()> {
    let id = cluster.id_of(node)?;
    cluster.cli(&["node", "drain", &id, "--wait", &TIMEOUT.as_secs().to_string(), "--yes"])?;
    cluster.cli(&["node", "remove", &id, "--yes"])?;
    cluster.kill(node)?;
    fs::remove_dir_all(cluster.node(node).data_directory())?;
    cluster.wait_until_settled(TIMEOUT)
}
