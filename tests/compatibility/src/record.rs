//! Creates a recording.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use shardloom_harness::ClusterOptions;

use crate::application::{APPLICATION, record_application};
use crate::backup::pack_backup;
use crate::exchange::collect_exchanges;
use crate::features::{FEATURES, record_features};
use crate::history::{HISTORY, record_history};
use crate::nodes::{NODES, pack_nodes, start_cluster};
use crate::pending_work::{PENDING_WORK, record_pending_work};
use crate::sql::{SQL, record_sql};
use crate::tables::{TABLES, record_tables};
use crate::workflows::{PYTHON_WORKFLOW, STRICT_WORKFLOW, TYPESCRIPT_WORKFLOW, record_workflow};
use crate::wrangler::{WRANGLER, record_wrangler};

/// The workload whose state is checked key by key.
pub const WORKLOAD: &str = "counter";
/// The number of its keys that have a value. The value of `key-N` is N.
pub const KEYS: u64 = 40;
/// The cluster at the top of a recording. Each of the others has a subdirectory.
const BASE: &str = "base";
/// The names of the clusters of a recording.
pub const CLUSTERS: [&str; 11] = [
    BASE,
    PENDING_WORK,
    FEATURES,
    TABLES,
    SQL,
    APPLICATION,
    WRANGLER,
    HISTORY,
    TYPESCRIPT_WORKFLOW,
    STRICT_WORKFLOW,
    PYTHON_WORKFLOW,
];

/// Records one of [`CLUSTERS`] with the binary under test.
pub fn record(cluster: &str, recording: &Path) -> Result<()> {
    let destination = if cluster == BASE { recording.to_owned() } else { recording.join(cluster) };
    fs::create_dir_all(&destination)?;
    match cluster {
        BASE => record_base(&destination),
        PENDING_WORK => record_pending_work(&destination),
        FEATURES => record_features(&destination),
        TABLES => record_tables(&destination),
        SQL => record_sql(&destination),
        APPLICATION => record_application(&destination),
        WRANGLER => record_wrangler(&destination),
        HISTORY => record_history(&destination),
        TYPESCRIPT_WORKFLOW | STRICT_WORKFLOW | PYTHON_WORKFLOW => record_workflow(cluster, &destination),
        _ => bail!("unknown cluster {cluster}"),
    }
}

/// Creates and populates a cluster with the binary under test, and saves its data, a backup and its replies
/// in `destination`.
fn record_base(destination: &Path) -> Result<()> {
    let mut cluster = start_cluster(ClusterOptions { shards: 16, ..ClusterOptions::new(NODES)? })?;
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
