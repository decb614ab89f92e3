//! Backups stay restorable despite failing requests, kills, concurrent prunes and cloned machines.

use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::random::Random;
use shardloom_harness::s3::S3Server;
use shardloom_harness::{ClusterOptions, bulk_rows, tool, until};

use super::proxy::{self, Verdict};
use super::{GROUPS, Operator, URL, check_fails, location, number, options, with_bucket};

/// Treats every backup that pauses for a second as abandoned.
const PRUNE: [&str; 7] = ["backups", "prune", URL, "--keep", "1", "--abandoned-after", "1s"];
/// The number of rounds of concurrent commands. `SHARDLOOM_RUNS` overrides it.
const ROUNDS: u64 = 12;

/// Runs a command with one fault at a random request. Returns whether the command got that far.
fn run_with_fault(operator: &Operator<'_>, args: &[&str], mut random: Random) -> Result<bool> {
    let targets = match args[0] {
        "backup" => &[
            "/data/",
            "PUT /backups/a/b/commits/",
            "PUT /backups/a/b/backups/",
            "GET /backups/a/b/uploads/",
            "delete",
        ][..],
        _ => &["/backups/a/b/backups/", "uploads", "delete"],
    };
    let target = *random.pick(targets);
    let fault = random.below(4);
    let is_reached = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&is_reached);
    let endpoint = proxy::start(operator.server.address(), move |line| match fault {
        _ if !line.contains(target) || shared.swap(true, Ordering::SeqCst) => Verdict::Forward,
        0 => Verdict::Reject(400, "ExpiredToken"),
        1 => Verdict::ForwardAndFail,
        // The request arrives late, even if its client is killed.
        _ => {
            thread::sleep(Duration::from_millis(2_500));
            Verdict::Forward
        }
    })?;
    thread::sleep(Duration::from_millis(random.below(2_500) as u64));
    let mut child =
        operator.command(args)?.env("AWS_ENDPOINT_URL", endpoint).stdout(Stdio::null()).spawn()?;
    until("the command to end", READY_TIMEOUT, || {
        if fault == 3 && is_reached.load(Ordering::SeqCst) {
            child.kill()?;
        }
        child.try_wait()?.context("it is running")
    })?;
    Ok(is_reached.load(Ordering::SeqCst))
}

#[test]
fn every_listed_backup_restores_after_generated_interleavings() -> Result<()> {
    let rounds = std::env::var("SHARDLOOM_RUNS").map_or(Ok(ROUNDS), |rounds| rounds.parse())?;
    with_bucket(1, |operator| {
        let target = Cluster::start_with(options(1)?)?;
        bulk_rows::deploy(&target)?;
        let restorer = Operator { cluster: &target, ..operator };
        let restore = |url: &str| restorer.run(&["restore", url, "--workload", bulk_rows::WORKLOAD]);
        let mut states = BTreeSet::from([bulk_rows::digest(operator.cluster)?]);
        operator.run(&["backup", URL])?;
        let mut faults = 0;
        for round in 1..=rounds {
            bulk_rows::write(operator.cluster, &GROUPS, 1, round)?;
            states.insert(bulk_rows::digest(operator.cluster)?);
            let commands: [(_, &[&str]); 6] = [
                (&operator, &["backup", URL]),
                (&operator, &["backup", URL, "--full", "--keep", "1"]),
                (&operator, &PRUNE),
                (&operator, &PRUNE),
                (&operator, &["backups", "verify", URL]),
                (&restorer, &["restore", URL, "--workload", bulk_rows::WORKLOAD]),
            ];
            let reached = run_clients((0..).zip(commands), |(stream, (user, args))| {
                run_with_fault(user, args, Random::new(round, stream))
            })?;
            faults += reached.iter().filter(|is_reached| **is_reached).count() as u64;
            let listed = operator.complete()?;
            ensure!(!listed.is_empty(), "round {round} has left no backup");
            for id in listed {
                match restore(&format!("{URL}/{}", id.as_str().context("no ID")?)) {
                    Ok(_) => ensure!(states.contains(&bulk_rows::digest(&target)?), "round {round}: {id}"),
                    // The last request of a killed prune may have arrived since the listing.
                    Err(error) => ensure!(!operator.complete()?.contains(&id), "round {round}: {error}"),
                }
            }
        }
        ensure!(faults >= 2 * rounds, "only {faults} faults had an effect");
        Ok(())
    })
}

#[test]
fn commit_survives_a_prune_and_is_reported_truly() -> Result<()> {
    with_bucket(1, |operator| {
        let server = operator.server.address();
        let rejecting = proxy::start(server, |line| {
            if line.starts_with("PUT /backups/a/b/backups/") {
                Verdict::Reject(400, "ExpiredToken")
            } else {
                Verdict::Forward
            }
        })?;
        check_fails(operator.command(&["backup", URL])?.env("AWS_ENDPOINT_URL", rejecting), "ExpiredToken")?;
        ensure!(!operator.cluster.cli(&["operations"])?.contains("completed"));
        ensure!(operator.cluster.status(0)?.last_backup_unix_ms.is_none());

        let (mut backup, gate) = operator.start_held_backup()?;
        until("a prune to treat the backup as abandoned", READY_TIMEOUT, || {
            operator.run(&PRUNE)?;
            ensure!(operator.server.list("a/b/")?.iter().all(|key| !key.contains("/uploads/")));
            Ok(())
        })?;
        gate.open();
        ensure!(backup.wait()?.success());
        operator.run(&["backups", "verify", URL])?;
        ensure!(operator.cluster.status(0)?.last_backup_unix_ms.is_some());

        let has_timed_out = AtomicBool::new(false);
        let limited = proxy::start(server, move |line| match line {
            _ if line.starts_with("POST") => Verdict::Reject(501, "NotImplemented"),
            _ if line.starts_with("PUT") && !has_timed_out.swap(true, Ordering::SeqCst) => {
                Verdict::Reject(400, "RequestTimeout")
            }
            _ => Verdict::Forward,
        })?;
        ensure!(
            operator
                .command(&["backup", URL, "--keep", "1"])?
                .env("AWS_ENDPOINT_URL", limited)
                .status()?
                .success()
        );
        ensure!(operator.complete()?.len() == 1);
        Ok(())
    })
}

#[test]
fn backup_after_a_disk_snapshot_has_the_current_rows() -> Result<()> {
    let Some(server) = S3Server::start_or_skip()? else { return Ok(()) };
    with_cluster(options(1), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        cluster.terminate(0)?;
        let data = cluster.node(0).data_directory().display().to_string();
        let snapshot = format!("{data}.snapshot");
        fs::rename(&data, &snapshot)?;
        for value in ["abandoned", "current"] {
            if cluster.node(0).is_started() {
                cluster.kill(0)?;
                fs::remove_dir_all(&data)?;
            }
            tool::run("cp", &["-a", &snapshot, &data])?;
            cluster.restart(0)?;
            cluster.wait_until_settled(READY_TIMEOUT)?;
            cluster.call(0, "kv", "ada", "put", value.as_bytes())?.ensure_ok()?;
            Operator { cluster, server: &server }.run(&["backup", URL])?;
        }
        Operator { cluster, server: &server }.run(&["restore", URL, "--workload", "kv"])?;
        ensure!(cluster.call(0, "kv", "ada", "get", b"")?.text() == "current");
        Ok(())
    });
    Ok(())
}

#[test]
fn unavailable_shards_make_backups_partial_and_listings_fail() -> Result<()> {
    let Some(server) = S3Server::start_or_skip()? else { return Ok(()) };
    with_cluster(options(2).map(|options| ClusterOptions { replicas: 1, ..options }), |cluster| {
        cluster.deploy("kv", "kv", &["--state-scope", "object"])?;
        for key in 0..40 {
            cluster.call(0, "kv", &key.to_string(), "put", b"x")?.ensure_ok()?;
        }
        let whole = Operator { cluster, server: &server }.run(&["backup", URL])?;
        cluster.kill(1)?;
        cluster.wait("an outage", READY_TIMEOUT, |cluster| {
            ensure!(cluster.status(0)?.shards.unavailable > 0);
            Ok(())
        })?;
        let operator = Operator { cluster, server: &server };
        for listing in
            [&["objects", "kv"][..], &["timers", "kv"], &["messages", "kv"], &["workflow", "list", "kv"]]
        {
            operator.fails(listing, "the list is incomplete")?;
        }
        let directory = cluster.directory().join("partial").display().to_string();
        for args in [&[URL, "--keep", "1"][..], &[&directory]] {
            let partial = operator.run(&[&["backup", "--partial"], args].concat())?;
            ensure!((1..40).contains(&number(&partial, "rows")?), "{partial}");
            ensure!(operator.complete()? == [whole["id"].clone()]);
            let restorer = Operator { cluster: &Cluster::start_with(options(1)?)?, ..operator };
            restorer.fails(&["restore", location(&partial)?], "--allow-partial")?;
            ensure!(
                restorer.run(&["restore", location(&partial)?, "--allow-partial"])?["rows"]
                    == partial["rows"]
            );
        }
        Ok(())
    });
    Ok(())
}
