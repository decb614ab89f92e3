//! A rolling upgrade of a cluster whose state has been flushed to its databases. With a real release in
//! `SHARDLOOM_RELEASED_BIN`, each node opens the tables that the release wrote.

use std::fs;

use anyhow::{Result, ensure};
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::random::Random;
use shardloom_harness::{ClusterOptions, artefacts};

use super::steady_load::under_load;
use super::{
    CALLS_BETWEEN, WAIT_TIMEOUT, deploy, start_newer, urls, wait_for_latest_format_level, wait_for_level,
};

const SHARDS: u32 = 8;
/// About 4 MB per shard, so that the logs are flushed and truncated several times.
const VALUES: usize = 600;
/// The sizes include the largest value that fits in one row, and a value that is split into parts.
const VALUE_BYTES: [usize; 5] = [1, 200, 4 << 10, 48 << 10, 200 << 10];
const CLIENTS: usize = 4;

fn value(number: usize) -> Vec<u8> {
    let mut random = Random::new(number as u64, 0);
    let bytes = std::iter::repeat_with(|| random.next_u64().to_le_bytes()).flatten();
    bytes.take(VALUE_BYTES[number % VALUE_BYTES.len()]).collect()
}

/// Calls `method` on every key with the given body, and checks the reply.
fn call_all(
    cluster: &Cluster,
    method: &str,
    body: fn(usize) -> Vec<u8>,
    expected: fn(usize) -> Vec<u8>,
) -> Result<()> {
    run_clients(0..CLIENTS, |client| {
        (client..VALUES).step_by(CLIENTS).try_for_each(|number| {
            let (node, key) = (number % cluster.size(), format!("key-{number}"));
            let reply = cluster.wait("a reply", WAIT_TIMEOUT, |cluster| {
                cluster.call(node, "kv", &key, method, &body(number))?.ensure_ok()
            })?;
            ensure!(reply.body == expected(number), "{method} of {key} returned the wrong value");
            Ok(())
        })
    })?;
    Ok(())
}

#[test]
fn survives_rolling_upgrade() {
    let options = || {
        let binary = Some(artefacts::released_binary()?);
        Ok(ClusterOptions { binary, shards: SHARDS, ..ClusterOptions::new(3)? })
    };
    with_cluster(options(), |cluster| {
        wait_for_level(cluster, artefacts::RELEASED_LEVEL)?;
        deploy(cluster, "one")?;
        cluster.deploy("kv", "kv", &[])?;
        call_all(cluster, "put", value, |_| Vec::new())?;
        cluster.wait("every node to flush", WAIT_TIMEOUT, |cluster| {
            (0..cluster.size()).try_for_each(|node| {
                let flushed: u32 = cluster.metric(node, "shardloom_state_flushed_shards_total")?;
                ensure!(flushed >= SHARDS, "node {node} has flushed {flushed} shards");
                Ok(())
            })
        })?;
        let ((), report) = under_load(&urls(cluster), |progress| {
            for node in 0..cluster.size() {
                progress.wait_for_calls(CALLS_BETWEEN)?;
                cluster.terminate(node)?;
                start_newer(cluster, node)?;
                cluster.wait_until_settled(WAIT_TIMEOUT)?;
                let log = fs::read_to_string(cluster.node(node).log_path())?;
                // A node that had lost rows would fetch them from another replica, and hide the loss.
                ensure!(!log.contains("damaged"), "node {node} found damage");
                call_all(cluster, "get", |_| Vec::new(), value)?;
            }
            wait_for_latest_format_level(cluster)?;
            progress.wait_for_calls(CALLS_BETWEEN)
        })?;
        println!("{report:?}");
        Ok(())
    });
}
