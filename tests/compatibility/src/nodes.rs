//! Configures and archives the nodes of a recorded cluster.

use std::path::Path;

use anyhow::{Context, Result};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::Cluster;

use crate::tarball::pack;

pub(crate) const NODES: usize = 3;
/// Node flags that allow a debug build on a busy machine to compile Python.
pub const COMPILE_FLAGS: [&str; 2] =
    ["--set=timings.compile_ms=900000", "--set=timings.deploy_confirm_ms=900000"];

/// Returns the options for one node with the shard count of the recordings. It compiles each component once,
/// and has no replica that could hide lost rows.
pub fn single_node() -> Result<ClusterOptions> {
    Ok(ClusterOptions {
        shards: 16,
        flags: COMPILE_FLAGS.map(str::to_owned).into(),
        ..ClusterOptions::new(1)?
    })
}

/// Starts a cluster to record. One of 0.2.0 reaches its format level a few seconds after startup.
pub(crate) fn start_cluster(options: ClusterOptions) -> Result<Cluster> {
    let cluster = Cluster::start_with(options)?;
    cluster.wait_for_format_level()?;
    Ok(cluster)
}

/// Stops the nodes and archives their data directories.
pub(crate) fn pack_nodes(cluster: &mut Cluster, destination: &Path) -> Result<()> {
    for node in (0..cluster.size()).rev() {
        cluster.terminate(node)?;
    }
    let name = |path: &std::path::PathBuf| {
        path.file_name().and_then(|name| name.to_str()).map(str::to_owned).context("a data directory")
    };
    let nodes: Vec<String> = cluster.data_directories().iter().map(name).collect::<Result<_>>()?;
    pack(cluster.directory(), &nodes, &destination.join("nodes.tar.gz"))
}
