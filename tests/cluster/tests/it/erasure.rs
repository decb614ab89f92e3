//! Erasing one object, by a command or from its handler.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::call_path;

use crate::backup::back_up;

/// Timeout for any step on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// Data that no backup may contain after the erase.
const PRIVATE: &str = "private-words";
/// The key of the object that holds the private data.
const CUSTOMER: &str = "customer@example.org";

fn call_text(cluster: &Cluster, workload: &str, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.first_running()?, workload, key, method, body.as_bytes())?.ensure_ok()?.text())
}

/// Takes a backup, and returns true if any shard's state contains `needle`.
fn is_in_backup(cluster: &Cluster, name: &str, needle: &str) -> Result<bool> {
    for file in fs::read_dir(format!("{}/shards", back_up(cluster, name)?))? {
        if fs::read(file?.path())?.windows(needle.len()).any(|part| part == needle.as_bytes()) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[test]
fn erase_removes_only_target_object() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 4, ..options }), |cluster| {
        for guest in ["posted", "timed", "kv"] {
            cluster.deploy(guest, guest, &["--state-scope", "object"])?;
        }
        let similar_key = format!("{CUSTOMER}.uk");
        let note = |node| {
            let request = cluster.request(node, "POST", &call_path("posted", CUSTOMER, "note"));
            request.header("idempotency-key", "once").body(PRIVATE).send()
        };
        note(0)?.ensure_ok()?;
        cluster.cli(&["send", "posted", CUSTOMER, "--method", "refuse", "--body", PRIVATE])?;
        cluster.cli(&["send", "posted", CUSTOMER, "--method", "trap", "--body", PRIVATE])?;
        call_text(cluster, "timed", CUSTOMER, "set", &format!("remind +3600000 add {PRIVATE}"))?;
        call_text(cluster, "timed", CUSTOMER, "keep", &format!("session 3600000 {PRIVATE}"))?;
        call_text(cluster, "kv", CUSTOMER, "put", &PRIVATE.repeat(20_000))?;
        cluster.wait("a message to be dead-lettered", WAIT_TIMEOUT, |cluster| {
            ensure!(
                cluster.cli(&["messages", "posted", "--dead-letters"])?.contains(CUSTOMER),
                "a client has made too few calls"
            );
            Ok(())
        })?;
        ensure!(is_in_backup(cluster, "before", PRIVATE)?);

        // Use each node, so that some requests are forwarded to the owner.
        for (node, workload) in ["posted", "timed", "kv"].into_iter().enumerate() {
            let erase_output =
                cluster.cli(&["erase", workload, CUSTOMER, "--server", &cluster.url(node, "")])?;
            ensure!(erase_output.starts_with("erased "), "{erase_output}");
        }
        ensure!(!is_in_backup(cluster, "after", PRIVATE)? && !is_in_backup(cluster, "keys", CUSTOMER)?);
        let logs = cluster.cli(&["audit"])? + &cluster.cli(&["logs"])?;
        ensure!(logs.contains("erase the object of kv") && !logs.contains(CUSTOMER), "{logs}");
        ensure!(note(1)?.status == 502, "a retry restored the erased note");

        call_text(cluster, "posted", &similar_key, "add", "5")?;
        for key in [CUSTOMER, &format!("{similar_key}\r")] {
            let error = cluster.cli(&["erase", "posted", key]).err().context("erasing nothing succeeded")?;
            ensure!(error.to_string().contains("has no data in"), "{error}");
        }
        let repeat_output = cluster.cli(&["erase", "posted", CUSTOMER, "--if-exists"])?;
        ensure!(repeat_output.contains("has no data in"), "{repeat_output}");
        ensure!(call_text(cluster, "posted", &similar_key, "get", "")? == "5");
        let send_output =
            cluster.cli(&["send", "posted", CUSTOMER, "--method", "add", "--body", "1", "--wait"])?;
        ensure!(send_output.trim() == "1", "the new object is not empty: {send_output}");
        let idle = cluster.cli(&["state", "posted", CUSTOMER, "--delete", "nonsense"])?;
        ensure!(idle.starts_with("changed 0 row(s)"), "{idle}");
        Ok(())
    });
}

#[test]
fn handler_erases_object_on_commit() {
    with_cluster(ClusterOptions::new(1).map(|options| ClusterOptions { shards: 4, ..options }), |cluster| {
        cluster.deploy("closing", "w", &["--state-scope", "object"])?;
        for key in ["ada", "cy"] {
            call_text(cluster, "w", key, "add", "30")?;
        }
        ensure!(cluster.call(0, "w", "ada", "close", b"trap")?.code() == "guest-trap");
        ensure!(call_text(cluster, "w", "ada", "get", "")? == "30");

        // Pause timers, so that none runs before the node is killed.
        cluster.cli(&["pause", "w"])?;
        call_text(cluster, "w", "ada", "close", "bob")?;
        call_text(cluster, "w", "cy", "close", "bob")?;
        let listing = cluster.cli(&["objects", "w"])?;
        ensure!(!listing.contains("ada") && !listing.contains("cy"), "{listing}");
        cluster.kill(0)?;
        cluster.restart(0)?;
        cluster.wait_until_served(WAIT_TIMEOUT)?;
        ensure!(call_text(cluster, "w", "ada", "get", "")? == "0");

        cluster.cli(&["resume", "w"])?;
        cluster.wait("only bob's balance to remain", WAIT_TIMEOUT, |cluster| {
            let listing = [cluster.cli(&["objects", "w"])?, cluster.cli(&["timers", "w"])?];
            ensure!(listing[0] == "bob\n" && listing[1].matches("statement").count() == 1, "{listing:?}");
            ensure!(call_text(cluster, "w", "bob", "get", "")? == "60", "a client has made too few calls");
            Ok(())
        })?;

        cluster.deploy("closing", "by-shard", &[])?;
        let rejection = cluster.call(0, "by-shard", "ada", "close", b"bob")?.text();
        ensure!(rejection.contains("this workload uses shard scope"), "{rejection}");
        Ok(())
    });
}
