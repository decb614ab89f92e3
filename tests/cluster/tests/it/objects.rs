//! Object-scoped state survives node crashes and restores.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// Number of keys. Several share each shard.
const OBJECTS: usize = 60;
/// Timeout for any step on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn options() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 8, ..ClusterOptions::new(3)? })
}

fn keys() -> Vec<String> {
    (0..OBJECTS).map(|number| format!("cart-{number:02}")).collect()
}

/// Checks that all keys are listed, and that each has exactly the state that was written to it.
fn check_objects(cluster: &Cluster) -> Result<()> {
    // Retry, because the listing skips (and reports) a shard that is moving.
    cluster.wait("all keys to be listed", WAIT_TIMEOUT, |cluster| {
        let listing = cluster.cli(&["objects", "carts", "--limit", "1000"])?;
        ensure!(listing.lines().collect::<Vec<_>>() == keys(), "{listing}");
        Ok(())
    })?;
    let listing = cluster.cli(&["objects", "carts", "--prefix", "none"])?;
    ensure!(listing.is_empty(), "a script would read this as a key: {listing}");
    for (number, key) in keys().iter().enumerate() {
        let rows_text =
            cluster.call(number % cluster.size(), "carts", key, "", b"scan - - 10")?.ensure_ok()?.text();
        ensure!(rows_text.trim() == format!("owner={key} sum={number}"), "{key} has {rows_text}");
    }
    let state: Value = serde_json::from_str(&cluster.cli(&["state", "carts", "cart-07", "--json"])?)?;
    let rows = state["rows"].as_array().context("no rows")?;
    ensure!(rows.len() == 2 && rows[1]["key"] == "sum" && rows[1]["value"] == "7", "{state}");
    Ok(())
}

/// Rows of the large object. They are written in calls that each change as many rows as allowed.
const ROWS: usize = 800;

#[test]
fn large_object_is_listed_in_pages() {
    with_cluster(options(), |cluster| {
        cluster.deploy("scripted", "carts", &["--state-scope", "object"])?;
        // The object key prefixes each row. At its maximum length, it is a third of the bytes read.
        let key = "k".repeat(512);
        for begin in (0..ROWS).step_by(ROWS / 2) {
            let rows = begin..begin + ROWS / 2;
            let script: String = rows.map(|row| format!("set-bytes row-{row:03} 1100\n")).collect();
            cluster.call(0, "carts", &key, "", script.as_bytes())?.ensure_ok()?;
        }
        let (mut found, mut cursor) = (Vec::new(), None::<String>);
        loop {
            let mut args = vec!["state", "carts", &key, "--json", "--page"];
            args.extend(cursor.iter().flat_map(|cursor| ["--after", cursor]));
            let page: Value = serde_json::from_str(&cluster.cli(&args)?)?;
            found
                .extend(page["rows"].as_array().context("no rows")?.iter().map(|row| row["key"].to_string()));
            cursor = page["next"].as_str().map(str::to_owned);
            if cursor.is_none() {
                break;
            }
        }
        let expected: Vec<String> = (0..ROWS).map(|row| format!("\"row-{row:03}\"")).collect();
        ensure!(found == expected, "{} rows were returned, the last is {:?}", found.len(), found.last());
        let all: Value = serde_json::from_str(&cluster.cli(&["state", "carts", &key, "--json"])?)?;
        ensure!(all["rows"].as_array().map(Vec::len) == Some(ROWS), "the default list is incomplete");
        Ok(())
    });
}

#[test]
fn object_state_survives_crash_and_restore() {
    with_cluster(options(), |cluster| {
        cluster.deploy("scripted", "carts", &["--state-scope", "object"])?;
        for (number, key) in keys().iter().enumerate() {
            let script = format!("set owner {key}\nadd sum {number}");
            cluster.call(number % 3, "carts", key, "", script.as_bytes())?.ensure_ok()?;
        }
        check_objects(cluster)?;
        let victim = cluster.leader()?;
        cluster.fail_over(victim, WAIT_TIMEOUT)?;
        cluster.restart(victim)?;
        cluster.wait_until_served(WAIT_TIMEOUT)?;
        check_objects(cluster)?;

        // A backup records the scope of both deployed and undeployed workloads.
        let mut backups = Vec::new();
        for name in ["deployed", "undeployed"] {
            let backup = cluster.directory().join(name).display().to_string();
            cluster.cli(&["backup", &backup])?;
            backups.push(backup);
            if name == "deployed" {
                cluster.cli(&["undeploy", "carts"])?;
            }
        }
        with_cluster(options(), |other| {
            other.cli(&["restore", &backups[0]])?;
            check_objects(other)?;
            other.cli(&["undeploy", "carts", "--delete-state"])?;
            other.cli(&["restore", &backups[1]])?;
            let deploy_error = other
                .deploy("scripted", "carts", &["--state-scope", "shard"])
                .err()
                .context("a deploy with another state scope succeeded")?;
            ensure!(format!("{deploy_error:#}").contains("--state-scope object"), "{deploy_error:#}");
            other.deploy("scripted", "carts", &[])?;
            check_objects(other)
        });
        Ok(())
    });
}
