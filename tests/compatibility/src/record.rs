//! Makes a recording.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use shardloom_harness::Options;
use shardloom_harness::cluster::Cluster;

use crate::exchange::exchanges;
use crate::tarball::pack;

/// The workload whose state is looked at key by key.
pub const WORKLOAD: &str = "counter";
/// So many keys of it have a value: that of `key-N` is N.
pub const KEYS: u64 = 40;
pub(crate) const NODES: usize = 3;

/// Has the binary under test make a cluster, write to it, back it up and answer, and keeps all of that in a directory.
///
/// # Errors
/// If it does not.
pub fn record(into: &Path) -> Result<()> {
    fs::create_dir_all(into)?;
    let mut cluster = Cluster::start_with(Options { shards: 16, ..Options::of(NODES)? })?;
    cluster.deploy("counter", WORKLOAD, &["--config", "tone=calm", "--limit", "deadline_ms=5000"])?;
    cluster.deploy("kv", "kv", &[])?;
    cluster.deploy("counter", "gone", &[])?;
    cluster.deploy("web-kv", "web-kv", &["--key-from", "path:1"])?;
    let of_objects = ["--state-scope", "object", "--callers", "token", "--key-limit", "*=1000/s"];
    cluster.deploy("posted", "accounts", &of_objects)?;
    for key in 0..KEYS {
        cluster.call(0, WORKLOAD, &format!("key-{key}"), "add", key.to_string().as_bytes())?.good()?;
    }
    cluster.call(1, "kv", "key-1", "put", b"a value")?.good()?;
    cluster.call(1, "gone", "key-1", "add", b"1")?.good()?;
    cluster.ask(2, "PUT", "/w/web-kv/tea").body(b"two cups").send()?.good()?;
    cluster.cli(&["call", "accounts", "ada", "--method", "add", "--body", "5"])?;
    cluster.cli(&["send", "accounts", "bob", "--method", "add", "--body", "7", "--wait"])?;
    cluster.cli(&["undeploy", "gone"])?;
    cluster.cli(&["settings", "set", "move_rate=16MiB/s"])?;
    cluster.cli(&["token", "create", "--role", "reader", "--name", "dashboard"])?;
    cluster.wait_until_settled(shardloom_harness::cluster::READY_MAX)?;
    pack_backup(&cluster, into)?;
    let answered = exchanges(&cluster.url(0, ""), cluster.token())?;
    fs::write(into.join("exchanges.json"), serde_json::to_string_pretty(&answered)? + "\n")?;
    pack_nodes(&mut cluster, into)
}

/// Makes a backup, and packs it.
pub(crate) fn pack_backup(cluster: &Cluster, into: &Path) -> Result<()> {
    let backup = cluster.directory().join("backup");
    cluster.cli(&["backup", &backup.display().to_string()])?;
    pack(cluster.directory(), &["backup".to_owned()], &into.join("backup.tar.gz"))
}

/// Ends the nodes, and packs their data.
pub(crate) fn pack_nodes(cluster: &mut Cluster, into: &Path) -> Result<()> {
    for node in (0..NODES).rev() {
        cluster.terminate(node)?;
    }
    let name = |path: &std::path::PathBuf| {
        path.file_name().and_then(|name| name.to_str()).map(str::to_owned).context("a data directory")
    };
    let nodes: Vec<String> = cluster.data_directories().iter().map(name).collect::<Result<_>>()?;
    pack(cluster.directory(), &nodes, &into.join("nodes.tar.gz"))
}
