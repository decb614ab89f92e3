//! Backs up to a real S3 server, and restores from it.

mod application;
mod faults;
mod gate;
mod proxy;

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_api::calendar::{format_utc, now_unix_ms};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::s3::S3Server;
use shardloom_harness::{ClusterOptions, bulk_rows, until};

use gate::Gate;

const URL: &str = "s3://backups/a/b";
const SHARDS: u32 = 8;
/// The groups of rows in each test, 2 MB in total.
const GROUPS: [usize; 10] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9];

/// Runs the CLI with a cluster and a bucket.
struct Operator<'a> {
    cluster: &'a Cluster,
    server: &'a S3Server,
}

impl Operator<'_> {
    fn command(&self, args: &[&str]) -> Result<Command> {
        let mut command = self.cluster.cli_command(args)?;
        self.server.configure(command.arg("--json"));
        Ok(command)
    }

    fn run(&self, args: &[&str]) -> Result<Value> {
        let output = self.command(args)?.output()?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    fn fails(&self, args: &[&str], expected: &str) -> Result<()> {
        check_fails(&mut self.command(args)?, expected)
    }

    /// Returns the IDs of the complete backups.
    fn complete(&self) -> Result<Vec<Value>> {
        let list = self.run(&["backups", "list", URL])?;
        Ok(list["backups"]
            .as_array()
            .context("no backups")?
            .iter()
            .map(|backup| backup["id"].clone())
            .collect())
    }

    /// Starts a backup, and waits until it has uploaded everything but its index.
    fn start_held_backup(&self) -> Result<(Child, Gate)> {
        let gate = Gate::start(self.server.address(), "PUT /backups/a/b/backups/".into())?;
        let mut command = self.command(&["backup", URL])?;
        let child = command.env("AWS_ENDPOINT_URL", &gate.endpoint).stdout(Stdio::null()).spawn()?;
        gate.wait_until_reached()?;
        Ok((child, gate))
    }
}

fn check_fails(command: &mut Command, expected: &str) -> Result<()> {
    let output = command.output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && stderr.contains(expected), "expected {expected:?}: {stderr}");
    Ok(())
}

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: SHARDS, ..ClusterOptions::new(nodes)? })
}

/// Runs a test on a cluster that has the rows of [`GROUPS`].
fn with_bucket(nodes: usize, test: impl FnOnce(Operator<'_>) -> Result<()>) -> Result<()> {
    let Some(server) = S3Server::start_or_skip()? else { return Ok(()) };
    with_cluster(options(nodes), |cluster| {
        bulk_rows::deploy(cluster)?;
        bulk_rows::write(cluster, &GROUPS, 100, 0)?;
        test(Operator { cluster, server: &server })
    });
    Ok(())
}

fn number(reply: &Value, field: &str) -> Result<u64> {
    reply[field].as_u64().with_context(|| format!("no {field} in {reply}"))
}

fn location(backup: &Value) -> Result<&str> {
    backup["directory"].as_str().context("no location")
}

#[test]
fn object_is_read_from_the_backup_before_a_time() -> Result<()> {
    with_bucket(1, |operator| {
        operator.cluster.deploy("kv", "kv", &["--state-scope", "object"])?;
        let mut times = Vec::new();
        for value in ["first", "second"] {
            operator.run(&["state", "kv", "ada", "--set", &format!("row={value}")])?;
            operator.run(&["backup", URL])?;
            times.push((format_utc(now_unix_ms()), value));
        }
        for (time, value) in times {
            ensure!(
                operator.run(&["state", "kv", "ada", "--backup", URL, "--at", &time])?["rows"][0]["value"]
                    == value
            );
            operator.run(&["restore", URL, "--workload=kv", "--key=ada", "--at", &time, "--as", value])?;
            ensure!(operator.run(&["state", "kv", value])?["rows"][0]["value"] == value);
        }
        operator.fails(&["state", "kv", "ada", "--backup", URL, "--at=1h"], "the oldest available time is")
    })
}

#[test]
fn incremental_backup_restores_at_every_scope() -> Result<()> {
    with_bucket(3, |operator| {
        let cluster = operator.cluster;
        cluster.deploy("kv", "kv", &["--state-scope", "object"])?;
        let call = |method, body: &str| cluster.call(0, "kv", "ada", method, body.as_bytes())?.ensure_ok();
        call("put", "first")?;
        let first = operator.run(&["backup", URL])?;

        // A handover between two backups changes the shard's position, so allow for a few.
        let unchanged = operator.run(&["backup", URL])?;
        ensure!(number(&unchanged, "shards_reused")? > 0, "{unchanged}");
        ensure!(number(&unchanged, "bytes_sent")? < 20_000, "{unchanged}");

        bulk_rows::write(cluster, &GROUPS, 1, 1)?;
        call("put", "second")?;
        let changed = operator.run(&["backup", URL])?;
        ensure!(number(&changed, "bytes_sent")? < number(&first, "bytes_sent")? / 20, "{first} {changed}");
        let expected = bulk_rows::digest(cluster)?;

        operator.run(&["restore", location(&first)?, "--workload", "kv", "--key", "ada"])?;
        ensure!(call("get", "")?.text() == "first", "the object was not restored");
        operator.run(&["restore", URL, "--workload", "kv"])?;
        ensure!(call("get", "")?.text() == "second", "the workload was not restored");

        // The newest backup still needs blobs of the first.
        let pruned = operator.run(&["backups", "prune", URL, "--keep", "1"])?;
        ensure!(pruned["deleted"] == json!([first["id"], unchanged["id"]]), "{pruned}");
        operator.fails(&["restore", location(&first)?], "has no complete backup")?;
        let target = Cluster::start_with(options(1)?)?;
        Operator { cluster: &target, ..operator }.run(&["restore", URL])?;
        ensure!(bulk_rows::digest(&target)? == expected, "the restored cluster has other contents");

        // A deletion hides rows without necessarily writing to the shards' logs.
        cluster.cli(&["undeploy", bulk_rows::WORKLOAD, "--delete-state", "--yes"])?;
        let emptied = operator.run(&["backup", URL])?;
        ensure!(number(&emptied, "shards_reused")? == 0 && number(&emptied, "rows")? < 100, "{emptied}");

        let foreign = Operator { cluster: &target, ..operator }.run(&["backup", URL, "--keep", "1"])?;
        let remaining = operator.complete()?;
        ensure!(
            remaining == [emptied["id"].clone(), foreign["id"].clone()],
            "each cluster keeps one: {remaining:?}"
        );
        operator.fails(&["restore", URL], "several clusters have backups")?;
        ensure!(location(&operator.run(&["restore", URL, "--workload", "kv"])?)? == location(&emptied)?);
        ensure!(
            operator.run(&["backups", "verify", URL])?["backups"][0]["directory"] == emptied["directory"]
        );
        let pruned = operator.run(&["backups", "prune", URL, "--keep", "1", "--all-clusters"])?;
        ensure!(pruned["deleted"] == json!([emptied["id"]]), "{pruned}");
        Ok(())
    })
}

#[test]
fn prune_keeps_the_last_backup_that_has_a_component() -> Result<()> {
    with_bucket(1, |operator| {
        operator.cluster.deploy("posted", "damaged", &[])?;
        let intact = operator.run(&["backup", URL])?["id"].clone();
        crate::damaged_components::damage(operator.cluster, "posted")?;
        let lacking = operator.run(&["backup", URL, "--full", "--partial", "--keep=1"])?;
        ensure!(lacking["losses"][0].is_string(), "{lacking}");
        operator.run(&["backups", "prune", URL, "--keep=1"])?;
        ensure!(operator.complete()?.contains(&intact), "the only copy of the component was deleted");
        Ok(())
    })
}

#[test]
fn prune_spares_running_backup_and_discards_killed_one() -> Result<()> {
    with_bucket(1, |operator| {
        let first = operator.run(&["backup", URL])?;
        bulk_rows::write(operator.cluster, &GROUPS, 1, 1)?;
        let (mut running, gate) = operator.start_held_backup()?;
        // This deletes the only complete backup that refers to the running backup's bases.
        let full = operator.run(&["backup", URL, "--full", "--keep", "1"])?;
        ensure!(full["pruned"]["deleted"] == json!([first["id"]]), "{full}");
        ensure!(operator.complete()? == [full["id"].clone()], "an incomplete backup is listed");
        gate.open();
        ensure!(running.wait()?.success(), "the running backup failed");
        let survivor = full["pruned"]["incomplete"][0].as_str().context("no incomplete backup")?;
        operator.run(&["backups", "verify", &format!("{URL}/{survivor}")])?;

        bulk_rows::write(operator.cluster, &GROUPS, 1, 2)?;
        let complete = operator.complete()?;
        let (mut killed, _gate) = operator.start_held_backup()?;
        killed.kill()?;
        killed.wait()?;
        ensure!(operator.complete()? == complete, "the killed backup is listed");
        let list = operator.run(&["backups", "list", URL])?;
        let killed = list["incomplete"][0].as_str().context("no incomplete backup")?;
        operator.fails(&["restore", &format!("{URL}/{killed}")], "has no complete backup")?;

        let last = operator.run(&["backup", URL, "--full"])?;
        let prune = ["backups", "prune", URL, "--keep", "1", "--abandoned-after", "1s"];
        let objects = operator.server.list("a/b/")?;
        operator.run(&[&prune[..], &["--dry-run"]].concat())?;
        ensure!(operator.server.list("a/b/")? == objects, "a dry run deleted objects");
        let last_id = last["id"].as_str().context("no ID")?;
        until("all other backups' objects to be deleted", Duration::from_secs(60), || {
            operator.run(&prune)?;
            let objects = operator.server.list("a/b/")?;
            ensure!(objects.iter().all(|key| key.contains(last_id)), "{objects:?}");
            Ok(())
        })?;
        operator.run(&["backups", "verify", URL]).map(drop)
    })
}

#[test]
fn errors_name_cause_and_change_nothing() -> Result<()> {
    with_bucket(1, |operator| {
        let mut wrong_key = operator.command(&["backup", URL])?;
        check_fails(wrong_key.env("AWS_SECRET_ACCESS_KEY", "wrong"), "Check the keys")?;
        operator.fails(&["backups", "list", "s3://missing"], "Create the bucket")?;
        operator.fails(&["restore", URL], "has no complete backup")?;
        operator.fails(&["backups", "prune", URL], "--keep")?;
        operator.fails(&["backups", "prune", &format!("{URL}-typo"), "--keep", "1"], "has no backups")?;
        operator.fails(&["backups", "prune", URL, "--keep-for", "30"], "such as 12h")?;

        let (backup, expected) = (operator.run(&["backup", URL])?, bulk_rows::digest(operator.cluster)?);
        operator.fails(&["backup", location(&backup)?], "names a single backup")?;
        for key in operator.server.list("a/b/data/")? {
            operator.server.put(&key, b"damaged")?;
        }
        operator.fails(&["backups", "verify", URL], "is corrupt")?;
        operator.fails(&["restore", URL, "--workload", bulk_rows::WORKLOAD], "is corrupt")?;
        ensure!(bulk_rows::digest(operator.cluster)? == expected, "a failed restore changed the cluster");

        // The sizes of the blobs show the damage, so the next backup does not reuse them.
        operator.run(&["backup", URL])?;
        operator.run(&["backups", "verify", URL]).map(drop)
    })
}
