//! Backup, restore and erasure of objects that are too large for one call.

use std::fs;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::join_client;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::{HttpClient, Reply, call_path};

use crate::backup::{back_up, check_cli_fails};

/// The deadline of each wait, generous for a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The size of the database, unless `SHARDLOOM_MEGABYTES` sets it.
const MEGABYTES_DEFAULT: u64 = 6;
const KEY: &str = "ada";
const FLAGS: [&str; 4] = ["--state-scope", "object", "--read-only", "query"];

/// The scripts that write two versions of the object, of about 3 MB each.
const FILL_SAVED: &str = "fill 1 700 4001";
const FILL_LATER: &str = "fill 2 900 4000";
/// A script that reads the first and last rows of both versions, and its replies.
const PROBE: &str = "get r0000000\nget r0000699\nget r0000899";
const SAVED: &str = "4001 bytes\n4001 bytes\nnone\n";
const LATER: &str = "4000 bytes\n4000 bytes\n4000 bytes\n";

/// Returns the options for a cluster in which all objects share a shard.
fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 1, ..ClusterOptions::new(nodes)? })
}

fn call(cluster: &Cluster, key: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.first_running()?, "w", key, "run", body.as_bytes())?.ensure_ok()?.text())
}

fn check_object(cluster: &Cluster, expected: &str) -> Result<()> {
    let actual = call(cluster, KEY, PROBE)?;
    ensure!(actual == expected, "the object has {actual:?}, expected {expected:?}");
    Ok(())
}

/// Deploys the workload, and returns a backup of its first version. The object then has the second.
fn prepare(cluster: &Cluster) -> Result<String> {
    cluster.deploy("scripted", "w", &FLAGS)?;
    call(cluster, KEY, FILL_SAVED)?;
    let backup = back_up(cluster, "saved")?;
    call(cluster, KEY, FILL_LATER)?;
    Ok(backup)
}

fn restore_args(backup: &str) -> [&str; 6] {
    ["restore", backup, "--workload", "w", "--key", KEY]
}

/// Returns the size of all rows of the workload, including staged ones.
fn stored_bytes(cluster: &Cluster) -> Result<u64> {
    let usage = cluster.admin(cluster.first_running()?, "GET", "/v1/workloads/w/state").send()?;
    let usage: Value = usage.ensure_ok()?.json()?;
    ensure!(usage["unknown_shards"] == 0, "{usage}");
    usage["bytes"].as_u64().with_context(|| format!("no size in {usage}"))
}

fn wait_for_stored_bytes(cluster: &Cluster, expected: u64) -> Result<()> {
    cluster.wait("the staged rows to be removed", WAIT_TIMEOUT, |cluster| {
        let bytes = stored_bytes(cluster)?;
        ensure!(bytes == expected, "{bytes} bytes are stored, expected {expected}");
        Ok(())
    })
}

/// Sends one request of a staged restore.
fn send_step(cluster: &Cluster, id: u64, step: &str, rows: Vec<u8>) -> Result<Reply> {
    let path = format!("/v1/workloads/w/restore?key={KEY}&restore={id}&step={step}");
    cluster.admin(cluster.first_running()?, "POST", &path).body(rows).send()
}

/// Begins a restore, and stages the rows of the first version as its only part.
fn stage(cluster: &Cluster, id: u64, ttl_ms: u32) -> Result<()> {
    let mut rows = Vec::new();
    for number in 0..700 {
        let (key, value) = (format!("\0r{number:07}"), [0; 4_001]);
        let lengths = [&(key.len() as u16).to_le_bytes()[..], &(value.len() as u32).to_le_bytes()].concat();
        rows.extend([&lengths[..], key.as_bytes(), &value].concat());
    }
    // On a busy machine, a short TTL can pass between the two requests.
    cluster.wait("a part to be staged", WAIT_TIMEOUT, |cluster| {
        let begin = send_step(cluster, id, &format!("begin&ttl_ms={ttl_ms}"), Vec::new())?.ensure_ok()?;
        ensure!(begin.json::<Value>()?["complete"] == true, "an earlier restore is being removed");
        send_step(cluster, id, "stage&part=0", rows.clone())?.ensure_ok().map(drop)
    })
}

#[test]
fn unfinished_restores_change_nothing() {
    with_cluster(options(1), |cluster| {
        let backup = prepare(cluster)?;
        let bytes = stored_bytes(cluster)?;
        cluster.cli(&["pause", "w"])?;
        stage(cluster, 1, 1_000)?;
        wait_for_stored_bytes(cluster, bytes)?;
        check_object(cluster, LATER)?;

        stage(cluster, 2, 600_000)?;
        check_object(cluster, LATER)?;
        cluster.cli(&restore_args(&backup))?;
        check_object(cluster, SAVED)?;
        call(cluster, KEY, FILL_LATER)?;
        for id in [1, 2] {
            let rejection = send_step(cluster, id, "commit&part=1", Vec::new())?;
            ensure!(
                rejection.status == 409 && rejection.text().contains("no longer in progress"),
                "{rejection:?}"
            );
        }
        check_object(cluster, LATER)?;

        stage(cluster, 3, 600_000)?;
        cluster.cli(&["erase", "w", KEY])?;
        wait_for_stored_bytes(cluster, 0)
    });
}

#[test]
fn quota_limits_the_restored_object() {
    with_cluster(options(1), |cluster| {
        let backup = prepare(cluster)?;
        cluster.deploy("scripted", "w", &[&FLAGS[..], &["--limit", "state_bytes=4500000"]].concat())?;
        // The two versions exceed the quota together, which affects neither the restore nor other objects.
        stage(cluster, 1, 600_000)?;
        ensure!(call(cluster, "bob", "set-bytes photo 100000")? == "ok\n");
        cluster.cli(&restore_args(&backup))?;
        check_object(cluster, SAVED)?;

        cluster.cli(&["erase", "w", KEY])?;
        ensure!(call(cluster, "bob", "set-bytes photo 3000000")? == "ok\n");
        let bytes = stored_bytes(cluster)?;
        check_cli_fails(cluster, &restore_args(&backup), "state_bytes limit of 4500000")?;
        check_object(cluster, "none\nnone\nnone\n")?;
        wait_for_stored_bytes(cluster, bytes)
    });
}

#[test]
fn small_backup_replaces_large_object() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("scripted", "w", &FLAGS)?;
        call(cluster, KEY, "set name saved")?;
        let (backup, bytes) = (back_up(cluster, "saved")?, stored_bytes(cluster)?);
        // One batch cannot remove these keys.
        for first in [0, 700] {
            let script = (first..first + 700).map(|number| format!("set {number:04}*250 later\n"));
            call(cluster, KEY, &script.collect::<String>())?;
        }
        ensure!(stored_bytes(cluster)? > 1 << 20);
        cluster.cli(&restore_args(&backup))?;
        ensure!(call(cluster, KEY, "scan - - 10")? == "name=saved\n");
        wait_for_stored_bytes(cluster, bytes)
    });
}

/// Calls and queries the object on every node until `is_done` is set. Fails on a mixture of the versions.
fn read_until(urls: &[String], is_done: &AtomicBool) -> Result<()> {
    let http = HttpClient::new();
    while !is_done.load(Ordering::Relaxed) {
        for (url, method) in urls.iter().flat_map(|url| ["query", "run"].map(|method| (url, method))) {
            let reply =
                http.request("POST", format!("{url}{}", call_path("w", KEY, method))).body(PROBE).send();
            if let Ok(reply) = reply.and_then(Reply::ensure_ok) {
                ensure!([SAVED, LATER].contains(&&*reply.text()), "{method} read {:?}", reply.text());
            }
        }
    }
    Ok(())
}

fn restart_owner(cluster: &mut Cluster, owner: usize) -> Result<()> {
    cluster.kill(owner)?;
    cluster.wait_until_served(WAIT_TIMEOUT)?;
    cluster.restart(owner)?;
    cluster.wait_for_members(cluster.size(), WAIT_TIMEOUT)?;
    cluster.wait_until_settled(WAIT_TIMEOUT)
}

fn find_owner(cluster: &Cluster) -> Result<usize> {
    let owner = cluster.shards(cluster.first_running()?)?.remove(0).owner;
    cluster.index_of(&owner.context("the shard has no owner")?)
}

fn crash_during_restores(cluster: &mut Cluster, backup: &str) -> Result<()> {
    let (bytes, owner) = (stored_bytes(cluster)?, find_owner(cluster)?);
    let mut cli =
        cluster.cli_command(&restore_args(backup))?.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    cluster.wait("the first part", WAIT_TIMEOUT, |cluster| {
        ensure!(cli.try_wait()?.is_some() || stored_bytes(cluster)? != bytes, "nothing is staged");
        Ok(())
    })?;
    restart_owner(cluster, owner)?;
    let output = cli.wait_with_output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    cluster.wait("the restored object", WAIT_TIMEOUT, |cluster| check_object(cluster, SAVED))?;
    let restored_bytes = cluster.wait("the size of the state", WAIT_TIMEOUT, stored_bytes)?;

    // The client and the owner both disappear right after the commit.
    cluster.wait("the second version", WAIT_TIMEOUT, |cluster| call(cluster, KEY, FILL_LATER))?;
    stage(cluster, 1, 5_000)?;
    let owner = find_owner(cluster)?;
    cluster.wait("the commit", WAIT_TIMEOUT, |cluster| {
        let commit = send_step(cluster, 1, "commit&part=1", Vec::new())?.ensure_ok();
        commit.inspect_err(|_| drop(stage(cluster, 1, 5_000)))
    })?;
    restart_owner(cluster, owner)?;
    cluster.wait("the restored object", WAIT_TIMEOUT, |cluster| check_object(cluster, SAVED))?;
    wait_for_stored_bytes(cluster, restored_bytes)
}

#[test]
fn restore_survives_owner_crashes() {
    with_cluster(options(3), |cluster| {
        let (backup, urls, is_done) = (prepare(cluster)?, cluster.urls(), AtomicBool::new(false));
        thread::scope(|scope| {
            let reader = scope.spawn(|| read_until(&urls, &is_done));
            let result = crash_during_restores(cluster, &backup);
            is_done.store(true, Ordering::Relaxed);
            join_client(reader)?.and(result)
        })
    });
}

/// Runs SQL statements in one call, and returns the rows of each.
fn sql(cluster: &Cluster, key: &str, statements: &[&str]) -> Result<Vec<Value>> {
    let results: Vec<Value> = serde_json::from_str(&call(cluster, key, &json!(statements).to_string())?)?;
    Ok(results.iter().map(|result| result["rows"].clone()).collect())
}

/// Returns the hash of the exported database. A statement that read all of it could exceed its deadline.
fn hash_database(cluster: &Cluster) -> Result<Vec<u8>> {
    let export = cluster.cli_output(&["sql", "w", KEY, "--export", "-"])?;
    ensure!(export.status.success(), "{}", String::from_utf8_lossy(&export.stderr));
    Ok(Sha256::digest(export.stdout).to_vec())
}

fn timed<T>(action: &str, run: impl FnOnce() -> Result<T>) -> Result<T> {
    let (start, result) = (Instant::now(), run());
    eprintln!("{action}: {:.1?}", start.elapsed());
    result.context(action.to_owned())
}

/// Erases the database, and checks that only the head and the two pages of its neighbour remain.
fn erase_database(cluster: &Cluster) -> Result<()> {
    timed("erase", || cluster.cli(&["erase", "w", KEY]))?;
    let manifest = fs::read(format!("{}/manifest.json", back_up(cluster, "erased")?))?;
    let rows = &serde_json::from_slice::<Value>(&manifest)?["shards"][0]["rows"];
    ensure!(*rows == 3, "{rows} rows remain");
    Ok(())
}

#[test]
fn database_is_backed_up_restored_and_erased() {
    with_cluster(options(3), |cluster| {
        let megabytes =
            std::env::var("SHARDLOOM_MEGABYTES").map_or(Ok(MEGABYTES_DEFAULT), |size| size.parse())?;
        cluster.deploy("sql", "w", &[&FLAGS[..], &["--limit", "deadline_ms=30000"]].concat())?;
        let create = "CREATE TABLE files(id INTEGER PRIMARY KEY, body BLOB)";
        sql(cluster, "bob", &[create])?;
        sql(cluster, KEY, &[create])?;
        // Most pages of such a call are stored as parts.
        let insert = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500) \
                      INSERT INTO files(body) SELECT randomblob(4000) FROM n";
        timed("fill", || {
            (0..megabytes.div_ceil(2)).try_for_each(|_| sql(cluster, KEY, &[insert]).map(drop))
        })?;
        let saved = hash_database(cluster)?;
        eprintln!("{} bytes are stored", stored_bytes(cluster)?);
        let backup = timed("backup", || back_up(cluster, "saved"))?;

        sql(cluster, KEY, &["DELETE FROM files WHERE id <= 300", insert, "CREATE TABLE later(id)"])?;
        ensure!(hash_database(cluster)? != saved);
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            let neighbour = scope.spawn(|| -> Result<()> {
                let mut slowest = Duration::ZERO;
                while !is_done.load(Ordering::Relaxed) {
                    let start = Instant::now();
                    sql(cluster, "bob", &["REPLACE INTO files VALUES (1, randomblob(8))"])?;
                    slowest = slowest.max(start.elapsed());
                }
                eprintln!("slowest write to another object: {slowest:.1?}");
                Ok(())
            });
            let result = timed("restore of the object", || cluster.cli(&restore_args(&backup)));
            is_done.store(true, Ordering::Relaxed);
            join_client(neighbour)?.and(result)
        })?;
        ensure!(hash_database(cluster)? == saved);
        ensure!(sql(cluster, KEY, &["SELECT name FROM sqlite_schema"])? == [json!([["files"]])]);

        // Erase an object that has both parts and plain rows.
        sql(cluster, KEY, &[insert])?;
        erase_database(cluster)?;

        with_cluster(options(1), |other| {
            timed("full restore", || other.cli(&["restore", &backup]))?;
            ensure!(hash_database(other)? == saved);
            erase_database(other)
        });
        Ok(())
    });
}
