//! Fills a cluster with rows of random text, and compares the contents of clusters.

use std::fmt::Write as _;

use anyhow::{Result, ensure};
use sha2::{Digest, Sha256};

use crate::clients::run_clients;
use crate::cluster::Cluster;
use crate::random::Random;

/// The guest that stores the rows, and its workload name.
pub const WORKLOAD: &str = "scripted";
/// The rows of a group are adjacent, and one call writes them.
pub const GROUP_ROWS: usize = 1_000;
/// The size of a row's key and value together.
pub const ROW_BYTES: usize = 200;
/// The number of concurrent writers.
const WRITERS: usize = 4;
/// The sizes of a shard file's header and checksum, which depend on the shard's log position.
const HEADER_BYTES: usize = 25;
const CHECKSUM_BYTES: usize = 4;

pub fn deploy(cluster: &Cluster) -> Result<()> {
    let state_bytes = format!("state_bytes={}", 64_u64 << 30);
    cluster.deploy(WORKLOAD, WORKLOAD, &["--limit", &state_bytes, "--limit", "deadline_ms=30000"])
}

/// Writes each row of `groups` with a chance of `percent`. The values are hexadecimal, so they compress to
/// half their size, and depend on `seed`.
pub fn write(cluster: &Cluster, groups: &[usize], percent: usize, seed: u64) -> Result<()> {
    let writer = |number: usize| {
        for group in groups.iter().skip(number).step_by(WRITERS) {
            let (mut random, mut script) = (Random::new(seed, *group as u64), String::new());
            for row in 0..GROUP_ROWS {
                if random.percent(percent) {
                    let key = format!("{group:08}/{row:03}");
                    let mut value = String::new();
                    while value.len() < ROW_BYTES {
                        write!(value, "{:016x}", random.next_u64())?;
                    }
                    writeln!(script, "set {key} {}", &value[..ROW_BYTES - key.len()])?;
                }
            }
            let (node, key) = (group % cluster.size(), format!("group-{group}"));
            let reply = cluster.call(node, WORKLOAD, &key, "run", script.as_bytes())?.ensure_ok()?.text();
            ensure!(reply.lines().all(|line| line == "ok"), "a write failed: {reply}");
        }
        Ok(())
    };
    run_clients(0..WRITERS, writer).map(drop)
}

/// Returns a digest of the rows of all workloads, as the nodes serve them.
pub fn digest(cluster: &Cluster) -> Result<[u8; 32]> {
    let mut hasher = Sha256::new();
    for shard in 0..cluster.status(0)?.shard_count {
        let reply =
            cluster.admin(0, "GET", &format!("/v1/admin/backup/shards/{shard}")).send()?.ensure_ok()?;
        hasher.update(&reply.body[HEADER_BYTES..reply.body.len() - CHECKSUM_BYTES]);
    }
    Ok(hasher.finalize().into())
}
