//! Full disks: shards move to nodes with free space, or writes are rejected. The cluster recovers once space
//! is freed.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::http::call_path;
use shardloom_harness::load::CounterLoad;
use shardloom_harness::small_disk::SmallDisk;
use shardloom_harness::wait::until;

/// Size of the small disk, in MiB. A new node uses about 60 MiB.
const DISK_MIB: u32 = 256;
/// Disk watermarks for every node, scaled to the small disk.
const WATERMARKS: &str = "limits.disk_low_bytes=67108864,limits.disk_high_bytes=100663296";
/// Timeout for shards to move off a full disk, or back.
const MOVE_TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) fn options(nodes: usize) -> Result<ClusterOptions> {
    let flags = ["--set", WATERMARKS].map(str::to_owned).into();
    Ok(ClusterOptions { flags, ..ClusterOptions::new(nodes)? })
}

/// Restarts node 0 with its data on a small disk. Returns `None` if this machine cannot mount one.
pub(crate) fn restart_on_small_disk(cluster: &mut Cluster) -> Result<Option<SmallDisk>> {
    ensure!(cluster.terminate(0).is_ok(), "the node did not shut down");
    let data = cluster.node(0).data_directory();
    let saved_data = data.with_extension("aside");
    std::fs::rename(&data, &saved_data)?;
    let Some(disk) = SmallDisk::mount(&data, DISK_MIB)? else { return Ok(None) };
    let copy_status = Command::new("cp").arg("-a").arg(saved_data.join(".")).arg(&data).status()?;
    ensure!(copy_status.success(), "cp exited with {copy_status}");
    cluster.restart(0)?;
    cluster.wait_until_served(READY_TIMEOUT)?;
    Ok(Some(disk))
}

#[test]
fn history_rejects_no_delete() {
    with_cluster(options(1), |cluster| {
        let Some(disk) = restart_on_small_disk(cluster)? else { return Ok(()) };
        cluster.deploy("kv", "w", &["--state-scope=object", "--history=1h"])?;
        cluster.cli(&["state", "w", "ada", "--set", &format!("a={}", "x".repeat(9_000))])?;
        let edit: Value =
            serde_json::from_str(&cluster.cli(&["state", "w", "ada", "--set=b=1", "--json"])?)?;
        let read = ["state", "w", "ada", "--point", &edit["restore_point"].to_string()];
        disk.fill()?;
        until("the metric", MOVE_TIMEOUT, || check_metric(cluster, 0, "shardloom_disk_full 1"))?;
        ensure!(cluster.cli(&["state", "w", "ada", "--set=c=1"]).is_err(), "the disk accepted a write");
        cluster.cli(&read)?;
        cluster.cli(&["state", "w", "ada", "--delete=a"])?;
        let output = cluster.cli_output(&read)?;
        ensure!(String::from_utf8_lossy(&output.stderr).contains("oldest available time"), "{output:?}");
        Ok(())
    });
}

#[test]
fn shards_leave_full_node_and_return() {
    with_cluster(options(2), |cluster| {
        let Some(disk) = SmallDisk::mount(&cluster.directory().join("node-3"), DISK_MIB)? else {
            return Ok(());
        };
        let small = cluster.join()?;
        cluster.wait_for_members(3, READY_TIMEOUT)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        cluster.deploy("counter", "counter", &[])?;
        let id = cluster.id_of(small)?;
        let count_shards = |cluster: &Cluster| {
            let shards = cluster.shards(0)?;
            let count_where = |predicate: &dyn Fn(&&shardloom_api::shards::Shard) -> bool| {
                shards.iter().filter(predicate).count()
            };
            Ok::<_, anyhow::Error>((
                count_where(&|shard| shard.owner.as_ref() == Some(&id)),
                count_where(&|shard| shard.replicas.contains(&id)),
            ))
        };
        ensure!(count_shards(cluster)?.0 > 0, "the small node owns nothing");
        let nodes = (0..3).map(|index| cluster.url(index, "")).collect();
        let load = CounterLoad::new("counter", nodes, 4, "full");
        let wait_for_calls = || load.wait_for_calls(50, READY_TIMEOUT);
        let ((), report) = load.run_during(|| {
            wait_for_calls()?;
            disk.fill()?;
            until("the full node to own nothing", MOVE_TIMEOUT, || {
                let (owner, replica) = count_shards(cluster)?;
                ensure!(owner == 0, "the full node owns {owner} shards");
                ensure!(replica == 64, "the full node has only {replica} replicas");
                Ok(())
            })?;
            for index in 0..3 {
                let alarm = |text: &String| text.contains(&id) && text.contains("is full");
                until("the warning", MOVE_TIMEOUT, || {
                    ensure!(cluster.status(index)?.warnings.iter().any(alarm), "node {index} has no warning");
                    Ok(())
                })?;
            }
            until("the metric", MOVE_TIMEOUT, || check_metric(cluster, small, "shardloom_disk_full 1"))?;
            wait_for_calls()?;
            disk.free()?;
            until("the node to own shards again", MOVE_TIMEOUT, || {
                ensure!(count_shards(cluster)?.0 > 0, "the node owns no shards");
                Ok(())
            })?;
            until("the warning to clear", MOVE_TIMEOUT, || {
                let warnings = cluster.status(0)?.warnings;
                ensure!(!warnings.iter().any(|text| text.contains("is full")), "{warnings:?}");
                check_metric(cluster, small, "shardloom_disk_full 0")
            })?;
            wait_for_calls()
        })?;
        println!(
            "{} calls, {} of them writes; the slowest took {:?}",
            report.calls, report.writes, report.slowest
        );
        report.verify()?;
        cluster.node_mut(small).check_alive()?;
        cluster.kill(small)
    });
}

#[test]
fn full_cluster_rejects_only_writes() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let Some(disk) = restart_on_small_disk(cluster)? else { return Ok(()) };
        let mut total = 0;
        for key in 0..8 {
            cluster.call(0, "counter", &key.to_string(), "add", b"1")?.ensure_ok()?;
        }
        total += 1;
        disk.fill()?;
        let rejection = until("a call to be rejected", MOVE_TIMEOUT, || {
            let reply = cluster.call(0, "counter", "0", "add", b"1")?;
            total += u64::from(reply.status == 200);
            ensure!(reply.status == 507, "status {}: {}", reply.status, reply.text());
            reply.json::<Value>()
        })?;
        ensure!(rejection["code"] == "disk-full" && rejection["executed"] == "no", "{rejection}");
        for key in 0..8 {
            let reply = cluster.call(0, "counter", &key.to_string(), "add", b"1")?;
            ensure!(reply.status == 507 && reply.code() == "disk-full", "{}: {}", reply.status, reply.text());
            let count: u64 = cluster
                .call(0, "counter", &key.to_string(), "get", b"")?
                .ensure_ok()?
                .text()
                .trim()
                .parse()?;
            ensure!(count == if key == 0 { total } else { 1 }, "key {key} reads {count}");
        }
        until("the warning", READY_TIMEOUT, || {
            let warnings = cluster.status(0)?.warnings;
            ensure!(warnings.iter().any(|text| text.contains("MiB is free")), "{warnings:?}");
            Ok(())
        })?;
        let upload = cluster.deploy("kv", "kv", &[]).err().context("a deploy succeeded on a full disk")?;
        ensure!(format!("{upload:#}").contains("disk space"), "{upload:#}");
        disk.free()?;
        until("a call to succeed again", MOVE_TIMEOUT, || {
            cluster.call(0, "counter", "0", "add", b"1")?.ensure_ok()
        })?;
        let count: u64 = cluster.call(0, "counter", "0", "get", b"")?.ensure_ok()?.text().trim().parse()?;
        ensure!(count == total + 1, "the counter reads {count}, expected {total} + 1");
        cluster.node_mut(0).check_alive()?;
        cluster.kill(0)
    });
}

#[test]
fn deletes_free_a_full_disk() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        cluster.deploy("counter", "counter", &[])?;
        let Some(_disk) = restart_on_small_disk(cluster)? else { return Ok(()) };
        cluster.call(0, "counter", "small", "add", b"1")?.ensure_ok()?;
        // Write until the disk is full.
        let value = vec![b'v'; 40 << 10];
        let mut written_count = 0;
        until("the disk to be full", MOVE_TIMEOUT, || {
            loop {
                let reply = cluster.call(0, "kv", &format!("key {written_count}"), "put", &value)?;
                if reply.status == 507 {
                    return Ok(());
                }
                reply.ensure_ok()?;
                written_count += 1;
            }
        })?;
        ensure!(written_count > 500, "only {written_count} values fit");
        for key in 0..written_count / 2 {
            cluster.call(0, "kv", &format!("key {key}"), "delete", b"")?.ensure_ok()?;
        }
        let deleted_reply = cluster.call(0, "kv", "key 1", "get", b"")?;
        ensure!(deleted_reply.status == 404, "a deleted key still exists: {}", deleted_reply.status);
        // Undeploying deletes the rest.
        let output = cluster.cli(&["undeploy", "kv", "--delete-state"])?;
        println!("{output}");
        until("a write to succeed again", MOVE_TIMEOUT, || {
            cluster.call(0, "counter", "small", "add", b"1")?.ensure_ok()
        })?;
        let output = cluster.call(0, "counter", "small", "get", b"")?.ensure_ok()?.text();
        ensure!(output.trim() == "2", "the counter reads {output}");
        cluster.node_mut(0).check_alive()?;
        cluster.kill(0)
    });
}

#[test]
fn deletes_work_on_externally_filled_disk() {
    const ERASED_OBJECTS: [(&str, usize); 2] = [("small", 1), ("large", 1 << 20)];
    with_cluster(options(1), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        cluster.deploy("kv", "objects", &["--state-scope", "object"])?;
        let Some(disk) = restart_on_small_disk(cluster)? else { return Ok(()) };
        for (key, bytes) in ERASED_OBJECTS {
            cluster.call(0, "objects", key, "put", &vec![b'v'; bytes])?.ensure_ok()?;
        }
        let keys: Vec<String> = (0..600).map(|key| format!("key {key}")).collect();
        for (number, key) in keys.iter().enumerate() {
            let bytes = if number % 3 == 0 { 1 } else { 20 << 10 };
            cluster.call(0, "kv", key, "put", &vec![b'v'; bytes])?.ensure_ok()?;
        }
        disk.fill()?;
        until("the disk to be reported as full", MOVE_TIMEOUT, || {
            check_metric(cluster, 0, "shardloom_disk_full 1")
        })?;
        for (key, _) in ERASED_OBJECTS {
            cluster.cli(&["erase", "objects", key])?;
            ensure!(cluster.call(0, "objects", key, "get", b"")?.status == 404, "{key} was not erased");
        }
        for key in &keys {
            // Use an idempotency key, like a retrying client. The stored reply may be larger than the deleted
            // value.
            let delete = cluster.request(0, "POST", &call_path("kv", key, "delete"));
            delete.header("idempotency-key", "once").send()?.ensure_ok()?;
            let rejection = cluster.call(0, "kv", "more", "put", b"value")?;
            ensure!(rejection.status == 507, "a write was accepted: {}", rejection.status);
        }
        cluster.node_mut(0).check_alive()?;
        disk.free()?;
        until("a write to succeed again", MOVE_TIMEOUT, || {
            cluster.call(0, "kv", "more", "put", b"value")?.ensure_ok()
        })?;
        for key in &keys {
            ensure!(
                cluster.call(0, "kv", key, "get", b"")?.status == 404,
                "the deleted key {key} reappeared"
            );
        }
        cluster.node_mut(0).check_alive()?;
        cluster.kill(0)
    });
}

/// Number of starts during which the disk fills up. `SHARDLOOM_RUNS` overrides it.
const STARTS: u64 = 3;
/// Duration of a start. The disk fills up at some point within it.
const STARTUP_TIME: Duration = Duration::from_millis(1_500);
/// Timeout for a node to exit because its disk is full.
const EXIT_TIMEOUT: Duration = Duration::from_secs(4);
const EXIT_DISK_FULL: i32 = 73;

#[test]
fn full_disk_during_startup_loses_nothing() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let Some(disk) = restart_on_small_disk(cluster)? else { return Ok(()) };
        let start_count = std::env::var("SHARDLOOM_RUNS").map_or(Ok(STARTS), |runs| runs.parse())?;
        for start in 1..=start_count {
            for key in 0..8 {
                let reply = cluster.call(0, "counter", &key.to_string(), "add", b"1")?.ensure_ok()?.text();
                ensure!(reply.trim() == start.to_string(), "key {key} reads {reply:?} at start {start}");
            }
            if start % 2 == 0 {
                cluster.kill(0)?
            } else {
                cluster.terminate(0)?
            }
            cluster.restart(0)?;
            let moment = STARTUP_TIME * start as u32 / start_count as u32;
            std::thread::sleep(moment);
            disk.fill()?;
            let exit_status = cluster.node_mut(0).wait_for_exit(EXIT_TIMEOUT).ok();
            disk.free()?;
            if let Some(status) = exit_status {
                println!("full after {moment:?}: {status}");
                ensure!(status.code() == Some(EXIT_DISK_FULL), "the node exited with {status}");
                cluster.restart(0)?;
            }
            cluster.wait_until_served(READY_TIMEOUT)?;
            until("the disk to be reported as free", MOVE_TIMEOUT, || {
                check_metric(cluster, 0, "shardloom_disk_full 0")
            })?;
        }
        cluster.kill(0)
    });
}

#[test]
fn node_starts_on_a_full_disk() {
    for nodes in [1, 3] {
        with_cluster(options(nodes), |cluster| {
            cluster.deploy("counter", "counter", &[])?;
            let Some(disk) = restart_on_small_disk(cluster)? else { return Ok(()) };
            cluster.call(0, "counter", "key", "add", b"7")?.ensure_ok()?;
            for _ in 0..2 {
                cluster.kill(0)?;
                disk.fill()?;
                cluster.restart(0)?;
                cluster.wait_until_served(READY_TIMEOUT)?;
                until("a full disk", READY_TIMEOUT, || check_metric(cluster, 0, "shardloom_disk_full 1"))?;
                ensure!(cluster.call(0, "counter", "key", "get", b"")?.text() == "7");
            }
            cluster.kill(0)
        });
    }
}

/// Checks that a node's metrics contain `line`.
fn check_metric(cluster: &Cluster, index: usize, line: &str) -> Result<()> {
    let text = cluster.admin(index, "GET", "/metrics").send()?.ensure_ok()?.text();
    ensure!(text.lines().any(|found| found == line), "{line:?} is missing");
    Ok(())
}
