//! `shardloom salvage` leaves its source unchanged, and every shard that it calls intact has all writes.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, EXIT_TIMEOUT, READY_TIMEOUT};
use shardloom_harness::tool;

use super::{SECTOR_BYTES, largest, middle_of_data, options, truncate, with_flushed_state, zero_sector};
use crate::corruption::{KEYS, copy, flip, value};

/// Salvages a damaged copy of the node's directory, restores the result, and returns the report.
fn salvage(cluster: &Cluster, damage: impl Fn(&Path) -> Result<()>) -> Result<Value> {
    let new = Cluster::start_with(options(1)?)?;
    let [data, reference, backup] =
        ["data", "reference", "backup"].map(|name| new.directory().join(name).display().to_string());
    copy(&cluster.node(0).data_directory(), data.as_ref())?;
    damage(data.as_ref())?;
    copy(data.as_ref(), reference.as_ref())?;
    let run = |to: &str| new.cli(&["salvage", "--json", "--data", &data, "--to", to]);
    let report: Value = serde_json::from_str(&run(&backup)?)?;
    ensure!(run(&backup).is_err() && run(&format!("{data}/inside")).is_err());
    tool::run("diff", &["--recursive", &data, &reference])?;
    if report["shards"]["damaged"].is_array() {
        ensure!(new.cli(&["restore", &backup]).is_err());
    }
    let output = new.cli_output(&["restore", &backup, "--allow-partial"])?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success() && !text.contains("fence"), "{text}");
    let warnings: Vec<String> = serde_json::from_value(report["warnings"].clone())?;
    ensure!(text.contains("was salvaged") && warnings.iter().all(|warning| text.contains(warning)), "{text}");
    if text.contains("not deployed: kv;") {
        ensure!(new.deploy("kv", "kv", &["--state-scope=shard"]).is_err(), "the wrong scope was accepted");
        new.deploy("kv", "kv", &["--state-scope=object"])?;
    }
    let has = |condition: &str, shard| {
        report["shards"][condition].as_array().is_some_and(|shards| shards.contains(&json!(shard)))
    };
    for key in 0..KEYS {
        let reply = new.call(0, "kv", &format!("k{key}"), "get", b"")?;
        let shard = reply.owner_and_epoch().with_context(|| reply.text())?.shard;
        ensure!(reply.text() == value(key) || has("damaged", shard), "k{key}: {} {report}", reply.text());
    }
    let reply = new.call(0, "kv", "unflushed", "get", b"")?;
    ensure!(
        reply.text() == "new" || !has("intact", reply.owner_and_epoch().context("no shard")?.shard),
        "{report}"
    );
    ensure!(new.call(0, "kv", "deleted", "get", b"")?.status == 404);
    Ok(report)
}

#[test]
fn restores_the_readable_shards() {
    with_flushed_state(1, |cluster| {
        let data = cluster.node(0).data_directory().display().to_string();
        ensure!(
            cluster
                .cli(&["salvage", "--data", &data])
                .is_err_and(|error| error.to_string().contains("in use"))
        );
        cluster.call(0, "kv", "unflushed", "put", b"new")?.ensure_ok()?;
        cluster.terminate(0)?;
        let log = |data: &Path| largest(data, "wal/*.wal");

        let report = salvage(cluster, |data| Ok(fs::remove_dir_all(data.join("gossip.db"))?))?;
        ensure!(
            report["shards"] == json!({ "intact": [0, 1, 2, 3] }) && report["warnings"] == json!([]),
            "{report}"
        );

        let report = salvage(cluster, |data| zero_sector(&log(data)?, middle_of_data(&log(data)?)?))?;
        ensure!(
            report["shards"] == json!({ "intact": [0, 1, 2, 3] }) && report["warnings"] != json!([]),
            "{report}"
        );

        let report = salvage(cluster, |data| {
            ["state/manifest", "state/manifest.copy"]
                .iter()
                .try_for_each(|name| truncate(&data.join(name), 0))?;
            zero_sector(&log(data)?, middle_of_data(&log(data)?)?)?;
            truncate(&largest(data, "components/*.wasm")?, 100)
        })?;
        ensure!(report["shards"] == json!({ "unverified": [0, 1, 2, 3] }), "{report}");

        let report = salvage(cluster, |data| {
            flip(data, &value(7)).and_then(|()| truncate(&log(data)?, SECTOR_BYTES))
        })?;
        ensure!(report["shards"]["damaged"].as_array().map(Vec::len) == Some(1), "{report}");
        ensure!(report["tables"].to_string().contains("damaged"), "{report}");
        Ok(())
    });
}

#[test]
fn node_rejects_an_old_log_and_a_missing_identity() {
    with_flushed_state(1, |cluster| {
        let data = cluster.node(0).data_directory();
        let (log, old_log) = (data.join("wal"), cluster.directory().join("wal"));
        cluster.terminate(0)?;
        copy(&log, &old_log)?;
        cluster.restart(0)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        cluster.call(0, "kv", "unflushed", "put", b"new")?.ensure_ok()?;
        cluster.kill(0)?;
        fs::remove_dir_all(&log)?;
        fs::rename(&old_log, &log)?;
        ensure!(salvage(cluster, |_| Ok(()))?["shards"]["intact"].is_null());

        for cause in ["an old copy", "gossip.db is missing"] {
            cluster.restart_with(0, &["--bootstrap".to_owned()])?;
            ensure!(cluster.node_mut(0).wait_for_exit(EXIT_TIMEOUT)?.code() == Some(65));
            ensure!(cluster.node(0).log_tail().contains(cause));
            fs::remove_dir_all(data.join("gossip.db"))?;
        }
        Ok(())
    });
}
