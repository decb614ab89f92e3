//! Adds the SQL load to a run.

use anyhow::Result;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::sql::{SqlLoad, SqlStats};

use super::sequence::SERVED_TIMEOUT;

/// Runs the load during `action`, which must leave the cluster healthy. Each seed has its own objects.
pub(super) fn run_during<T>(
    cluster: &mut Cluster,
    seed: u64,
    action: impl FnOnce(&mut Cluster) -> Result<T>,
) -> Result<(T, SqlStats)> {
    cluster.wait("the SQL workloads to deploy", SERVED_TIMEOUT, SqlLoad::deploy)?;
    SqlLoad { nodes: cluster.urls(), seed, name: format!("sql-{seed}") }.run_during(|| action(cluster))
}
