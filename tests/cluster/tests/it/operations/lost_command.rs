//! Kills a command that replaces a workload's rows after each of its requests, and deletes its directory.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use shardloom_api::workloads::Workload;
use shardloom_harness::cluster::Cluster;
use shardloom_protocol::workload::StateScope;

use super::stepped::SteppedCommand;
use super::{directory, running_operations, with_shop};
use crate::backup::back_up;

/// Enough keys to have rows on both shards.
const KEYS: [&str; 6] = ["ada", "bob", "cy", "di", "ed", "flo"];

fn run_on_all_keys(cluster: &Cluster, script: &str) -> Result<BTreeSet<String>> {
    let call = |key: &&str| {
        let reply = cluster.call(0, "shop", key, "", script.replace("KEY", key).as_bytes())?;
        Ok(reply.ensure_ok()?.text().trim().to_owned())
    };
    KEYS.iter().map(call).collect()
}

/// The state in which a killed command has left the cluster.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Interruption {
    BeforeRows,
    /// The abort has deleted rows that the command had written.
    AfterRows,
}

/// Kills the command after `requests` requests, deletes `path`, and aborts what is left. Returns `None` if
/// the command has exited first.
fn lose_command(
    cluster: &Cluster,
    arguments: &[&str],
    path: &str,
    requests: usize,
) -> Result<Option<Interruption>> {
    let mut command = SteppedCommand::spawn(cluster.cli_command(arguments)?, cluster.node(0).addresses.http)?;
    for _ in 0..requests {
        if command.next_request()?.is_none() {
            let (code, stderr) = command.outcome()?;
            ensure!(code == Some(0), "{stderr}");
            return Ok(None);
        }
        command.send()?;
        command.receive()?;
    }
    command.kill()?;
    let _ = std::fs::remove_dir_all(path);
    let mut rows_deleted = 0;
    while let Some(operation) = running_operations(cluster)?.first() {
        let reply = cluster.cli(&["operations", "abort", &operation.summary.id.to_string(), "--json"])?;
        rows_deleted += serde_json::from_str::<shardloom_api::operations::Aborted>(&reply)?.rows_deleted;
    }
    Ok(Some(if rows_deleted > 0 { Interruption::AfterRows } else { Interruption::BeforeRows }))
}

#[test]
fn lost_restore_leaves_old_rows_or_new_ones() {
    with_shop(|cluster| {
        let mut outcomes = BTreeSet::new();
        for requests in 1.. {
            run_on_all_keys(cluster, "set KEY saved")?;
            let path = back_up(cluster, "lost")?;
            run_on_all_keys(cluster, "set KEY later")?;
            let arguments = ["restore", &path, "--workload", "shop"];
            let Some(interruption) = lose_command(cluster, &arguments, &path, requests)? else { break };
            let values = Vec::from_iter(run_on_all_keys(cluster, "get KEY")?);
            ensure!(values == ["saved"] || values == ["later"], "after {requests} requests: {values:?}");
            outcomes.insert((interruption, values[0] == "saved"));
        }
        expect_all_outcomes(&outcomes)
    });
}

#[test]
fn lost_conversion_leaves_old_rows_or_new_ones() {
    with_shop(|cluster| {
        run_on_all_keys(cluster, "set KEY 7")?;
        let (original, path) = (back_up(cluster, "original")?, directory(cluster, "lost"));
        let mut outcomes = BTreeSet::new();
        for requests in 1.. {
            let Some(interruption) = lose_command(cluster, &["to-objects", "shop", &path], &path, requests)?
            else {
                break;
            };
            let values = Vec::from_iter(run_on_all_keys(cluster, "get KEY")?);
            ensure!(values == ["7"], "after {requests} requests: {values:?}");
            let shop: Workload = cluster.admin(0, "GET", "/v1/workloads/shop").send()?.ensure_ok()?.json()?;
            ensure!(!shop.paused, "after {requests} requests, timers are paused");
            let is_converted = shop.spec.state_scope == StateScope::Object;
            if is_converted {
                cluster.cli(&["restore", &original, "--workload", "shop"])?;
                cluster.cli(&["resume", "shop"])?;
            }
            outcomes.insert((interruption, is_converted));
        }
        expect_all_outcomes(&outcomes)
    });
}

/// Each outcome is an interruption, and whether the workload has the new rows.
fn expect_all_outcomes(outcomes: &BTreeSet<(Interruption, bool)>) -> Result<()> {
    let expected = [
        (Interruption::BeforeRows, false),
        (Interruption::AfterRows, false),
        (Interruption::BeforeRows, true),
    ];
    ensure!(*outcomes == expected.into(), "{outcomes:?}");
    Ok(())
}
