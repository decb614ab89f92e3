//! Reshards that do not fit, or whose node dies during the copy.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::call_path;

use super::{OBJECT_SCOPE, WAIT_TIMEOUT, call, check_fails, guest, options, run, shard_of};
use crate::backup::back_up;
use crate::full_disk;

/// The rows of a bulk object, and their size in bytes.
const FILL: &str = "fill 1 250 4000";

/// Deploys `bulk` with objects of 1 MB.
fn fill(cluster: &Cluster, objects: usize) -> Result<()> {
    cluster.deploy(
        "scripted",
        "bulk",
        &[&OBJECT_SCOPE[..], &["--limit", "state_bytes=1000000000"]].concat(),
    )?;
    (0..objects).try_for_each(|key| {
        let reply = call(cluster, "bulk", &key.to_string(), "run", FILL)?;
        ensure!(reply.trim() == "ok", "{reply}");
        Ok(())
    })
}

fn check_filled(cluster: &Cluster, objects: usize) -> Result<()> {
    (0..objects).try_for_each(|key| {
        let lengths = call(cluster, "bulk", &key.to_string(), "run", "get r0000000\nget r0000249")?;
        ensure!(lengths.matches("4000").count() == 2, "object {key} has {lengths:.100}");
        Ok(())
    })
}

fn written_bytes(cluster: &Cluster) -> Result<u64> {
    let metrics = cluster.admin(0, "GET", "/metrics").send()?.ensure_ok()?.text();
    let value = metrics.lines().find_map(|line| line.strip_prefix("shardloom_wal_written_bytes_total "));
    Ok(value.context("the metric is missing")?.parse()?)
}

#[test]
fn salvage_backup_and_restart_during_the_copy_find_the_old_layout() {
    const OBJECTS: usize = 48;
    with_cluster(options(1, 4), |cluster| {
        run(cluster, "pool create other --shards 3")?;
        fill(cluster, OBJECTS)?;
        let before = written_bytes(cluster)?;
        let mut command =
            cluster.cli_command(&["reshard", "bulk", "--pool", "other"])?.stderr(Stdio::null()).spawn()?;
        while written_bytes(cluster)? < before + 2_000_000 {
            ensure!(command.try_wait()?.is_none(), "the reshard ended before its copy was seen");
        }
        cluster.kill(0)?;
        command.wait()?;

        let salvaged = cluster.directory().join("salvaged").display().to_string();
        let data = cluster.node(0).data_directory().display().to_string();
        cluster.cli(&["salvage", "--data", &data, "--to", &salvaged])?;
        cluster.restart(0)?;
        cluster.wait_until_served(WAIT_TIMEOUT)?;
        let backup = back_up(cluster, "backup")?;
        check_filled(cluster, OBJECTS)?;
        ensure!(shard_of(cluster, "bulk", "0")?.pool == "default", "the copy was complete before the kill");
        for directory in [salvaged, backup] {
            with_cluster(options(1, 4), |target| {
                run(target, "pool create other --shards 3")?;
                target.cli(&["restore", &directory])?;
                check_filled(target, OBJECTS)
            });
        }
        Ok(())
    });
}

#[test]
fn copy_that_would_fill_a_disk_is_refused() {
    const OBJECTS: usize = 60;
    with_cluster(full_disk::options(1), |cluster| {
        let Some(_disk) = full_disk::restart_on_small_disk(cluster)? else { return Ok(()) };
        run(cluster, "pool create other --shards 3")?;
        fill(cluster, OBJECTS)?;
        check_fails(cluster, "reshard bulk --pool other", "which would then be full")?;
        ensure!(call(cluster, "bulk", "0", "run", "set a 1")?.trim() == "ok");
        check_filled(cluster, OBJECTS)
    });
}

/// Makes a call that writes, but leaves its key without rows. Returns whether the reply is a stored one.
fn is_replayed(cluster: &Cluster, key: usize) -> Result<bool> {
    let request = cluster.request(0, "POST", &call_path("rowless", &key.to_string(), "run"));
    let reply = request.header("idempotency-key", "once").body("set a 1\ndelete a").send()?.ensure_ok()?;
    Ok(reply.header("idempotent-replayed") == "true")
}

#[test]
fn record_of_a_key_without_rows_survives_or_stops_the_reshard() {
    /// The copies of so many records on each of 2,048 shards exceed their limit.
    const TOO_MANY: usize = 1_500;
    with_cluster(options(1, 1), |cluster| {
        cluster.deploy("scripted", "rowless", &OBJECT_SCOPE)?;
        ensure!(!is_replayed(cluster, 0)?);
        run(cluster, "pool create other --shards 1")?;
        run(cluster, &format!("reshard rowless --pool other --shard-function {}", guest("by-tenant")?))?;
        ensure!(is_replayed(cluster, 0)?, "the call has run again");

        // The second of these reshards starts with a copy on each shard.
        run(cluster, "pool set other --shards 64")?;
        let mut sizes = Vec::new();
        for function in [guest("by-tenant")?, guest("by-range")?, guest("by-tenant")?] {
            let report = run(cluster, &format!("reshard rowless --json --shard-function {function}"))?;
            sizes.push(
                serde_json::from_str::<Value>(&report)?["rowless"]["bytes"].as_u64().context("no size")?,
            );
            ensure!(is_replayed(cluster, 0)?, "the call has run again");
        }
        ensure!(sizes[2] <= 3 * sizes[0], "the copies have grown: {sizes:?}");

        run(cluster, "pool create wide --shards 2048")?;
        (1..TOO_MANY).try_for_each(|key| is_replayed(cluster, key).map(drop))?;
        check_fails(cluster, "reshard rowless --pool wide", "--drop-idempotency-records")?;
        ensure!(is_replayed(cluster, TOO_MANY - 1)?, "the call has run again");
        let report = run(cluster, "reshard rowless --pool wide --drop-idempotency-records")?;
        ensure!(report.contains("1500 idempotency record(s) did not fit"), "{report}");
        Ok(())
    });
}
