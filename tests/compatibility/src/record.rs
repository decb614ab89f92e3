//! Creates a recording.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::Cluster;

use crate::exchange::collect_exchanges;
use crate::tarball::pack;

/// The workload whose state is checked key by key.
pub const WORKLOAD: &str = "counter";
/// The number of its keys that have a value. The value of `key-N` is N.
pub const KEYS: u64 = 40;
pub(crate) const NODES: usize = 3;

/// Creates and populates a cluster with the binary under test, and saves its data, a backup and its replies
/// in `destination`.
pub fn record(destination: &Path) -> Result<()> {
    fs::create_dir_all(destination)?;
    let mut cluster = Cluster::start_with(ClusterOptions { shards: 16, ..ClusterOptions::new(NODES)? })?;
    cluster.deploy("counter", WORKLOAD, &["--config", "tone=calm", "--limit", "deadline_ms=5000"])?;
    cluster.deploy("kv", "kv", &[])?;
    cluster.deploy("counter", "gone", &[])?;
    cluster.deploy("web-kv", "web-kv", &["--key-from", "path:1"])?;
    let account_flags = ["--state-scope", "object", "--callers", "token", "--key-limit", "*=1000/s"];
    cluster.deploy("posted", "accounts", &account_flags)?;
    for key in 0..KEYS {
        cluster.call(0, WORKLOAD, &format!("key-{key}"), "add", key.to_string().as_bytes())?.ensure_ok()?;
    }
    cluster.call(1, "kv", "key-1", "put", b"a value")?.ensure_ok()?;
    cluster.call(1, "gone", "key-1", "add", b"1")?.ensure_ok()?;
    cluster.request(2, "PUT", "/w/web-kv/tea").body(b"two cups").send()?.ensure_ok()?;
    cluster.cli(&["call", "accounts", "ada", "--method", "add", "--body", "5"])?;
    cluster.cli(&["send", "accounts", "bob", "--method", "add", "--body", "7", "--wait"])?;
    cluster.cli(&["undeploy", "gone"])?;
    cluster.cli(&["settings", "set", "move_rate=16MiB/s"])?;
    cluster.cli(&["token", "create", "--role", "reader", "--name", "dashboard"])?;
    cluster.wait_until_settled(shardloom_harness::cluster::READY_TIMEOUT)?;
    pack_backup(&cluster, destination)?;
    let exchanges = collect_exchanges(&cluster.url(0, ""), cluster.token())?;
    fs::write(destination.join("exchanges.json"), serde_json::to_string_pretty(&exchanges)? + "\n")?;
    pack_nodes(&mut cluster, destination)
}

/// Takes a backup and archives it.
pub(crate) fn pack_backup(cluster: &Cluster, destination: &Path) -> Result<()> {
    let backup = cluster.directory().join("backup");
    cluster.cli(&["backup", &backup.display().to_string()])?;
    pack(cluster.directory(), &["backup".to_owned()], &destination.join("backup.tar.gz"))
}

/// Stops the nodes and archives their data directories.
pub(crate) fn pack_nodes(cluster: &mut Cluster, destination: &Path) -> Result<()> {
    for node in (0..NODES).rev() {
        cluster.terminate(node)?;
    }
    let name = |path: &std::path::PathBuf| {
        path.file_name().and_then(|name| name.to_str()).map(str::to_owned).context("a data directory")
    };
    let nodes: Vec<String> = cluster.data_directories().iter().map(name).collect::<Result<_>>()?;
    pack(cluster.directory(), &nodes, &destination.join("nodes.tar.gz"))
}
