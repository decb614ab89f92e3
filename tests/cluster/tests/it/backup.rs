//! Backs up a cluster under load and restores it into another.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::HttpClient;
use shardloom_harness::http::call_path;
use shardloom_harness::{ClusterOptions, artefacts, until};

/// Number of clients. Each has its own counter and bank tenant.
const CLIENTS: usize = 6;
/// Total balance of a tenant's accounts.
const TOTAL_BALANCE: u64 = 300;
const ACCOUNTS: [&str; 3] = ["ann", "bob", "cid"];
/// Number of 40 KB rows: too many to fit in one part of a shard's state.
const LARGE_ROWS: usize = 60;
const LARGE_BYTES: usize = 40 << 10;
/// Timeout for any step on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A client's counters. Attempts are counted before sending, and acknowledgements after the reply.
#[derive(Default)]
struct ClientCounters {
    attempted: AtomicU64,
    acknowledged: AtomicU64,
    transfers: AtomicU64,
}

fn options() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 16, ..ClusterOptions::new(3)? })
}

fn prepare(cluster: &Cluster) -> Result<()> {
    cluster.deploy("counter", "counter", &[])?;
    cluster.deploy("bank", "bank", &["--limit", "state_bytes=1000000", "--config", "currency=EUR"])?;
    cluster.deploy("kv", "kv", &[])?;
    for client in 0..CLIENTS {
        for account in ACCOUNTS {
            let body =
                format!(r#"{{"account": "{account}", "amount": {}}}"#, TOTAL_BALANCE / ACCOUNTS.len() as u64);
            cluster
                .call(client % 3, "bank", &format!("tenant-{client}"), "open", body.as_bytes())?
                .ensure_ok()?;
        }
    }
    for row in 0..LARGE_ROWS {
        cluster.call(0, "kv", &format!("large-{row}"), "put", &large_value(row))?.ensure_ok()?;
    }
    Ok(())
}

fn large_value(row: usize) -> Vec<u8> {
    vec![b'a' + (row % 26) as u8; LARGE_BYTES]
}

/// Runs one client, which increments its counter and transfers money until `stop` is set.
fn run_client(urls: &[String], number: usize, counters: &ClientCounters, stop: &AtomicBool) -> Result<()> {
    let http = HttpClient::new();
    let mut round = number;
    while !stop.load(Ordering::Relaxed) {
        round += 1;
        let url = &urls[round % urls.len()];
        let post = |path: String| http.request("POST", format!("{url}{path}")).timeout(WAIT_TIMEOUT);
        counters.attempted.fetch_add(1, Ordering::SeqCst);
        post(call_path("counter", &format!("count-{number}"), "add")).body("1").send()?.ensure_ok()?;
        counters.acknowledged.fetch_add(1, Ordering::SeqCst);
        let (from, to) = (ACCOUNTS[round % 3], ACCOUNTS[(round + 1 + round % 2) % 3]);
        let body = format!(r#"{{"from": "{from}", "to": "{to}", "amount": {}}}"#, round % 40);
        let reply = post(call_path("bank", &format!("tenant-{number}"), "transfer")).body(body).send()?;
        // Insufficient funds (409) is a valid reply.
        ensure!(matches!(reply.status, 200 | 409), "{}: {}", reply.status, reply.text());
        counters.transfers.fetch_add(1, Ordering::SeqCst);
    }
    Ok(())
}

fn read_counters(counters: &[ClientCounters], field: impl Fn(&ClientCounters) -> &AtomicU64) -> Vec<u64> {
    counters.iter().map(|counters| field(counters).load(Ordering::SeqCst)).collect()
}

/// Takes a backup while clients call the nodes in `urls`. Returns the minimum and maximum count that the
/// backup may hold for each client.
fn backup_under_load(
    cluster: &mut Cluster,
    urls: &[String],
    to: &Path,
    before_backup: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<Vec<(u64, u64)>> {
    let counters: Vec<ClientCounters> = (0..CLIENTS).map(|_| ClientCounters::default()).collect();
    let wait_for_transfers = |count: u64| {
        let initial = read_counters(&counters, |counters| &counters.transfers);
        until("every client to make progress", WAIT_TIMEOUT, || {
            let now = read_counters(&counters, |counters| &counters.transfers);
            ensure!(
                initial.iter().zip(now).all(|(initial, now)| now >= initial + count),
                "a client has made too few calls"
            );
            Ok(())
        })
    };
    let back_up = || {
        wait_for_transfers(20)?;
        before_backup(cluster)?;
        let minimums = read_counters(&counters, |counters| &counters.acknowledged);
        cluster.cli(&["backup", &to.display().to_string()])?;
        let most = read_counters(&counters, |counters| &counters.attempted);
        wait_for_transfers(20)?;
        Ok(minimums.into_iter().zip(most).collect())
    };
    let client = |number, stop: &AtomicBool| run_client(urls, number, &counters[number], stop);
    let (bounds, _) = run_clients_during(0..CLIENTS, client, back_up)?;
    Ok(bounds)
}

/// Checks that each shard was saved as a consistent snapshot, with each count within `bounds`.
fn check_restored(cluster: &Cluster, bounds: &[(u64, u64)]) -> Result<()> {
    for (number, (least, most)) in bounds.iter().enumerate() {
        let reply =
            cluster.call(number % 3, "counter", &format!("count-{number}"), "get", b"")?.ensure_ok()?;
        let actual: u64 = reply.text().parse()?;
        let in_range = (*least..=*most).contains(&actual);
        ensure!(
            in_range,
            "client {number} has {actual}, expected between {least} (acknowledged) and {most} (attempted)"
        );
        let reply =
            cluster.call(number % 3, "bank", &format!("tenant-{number}"), "balances", b"")?.ensure_ok()?;
        let balances: Value = reply.json()?;
        let sum: u64 = balances.as_object().context("no balances")?.values().filter_map(Value::as_u64).sum();
        ensure!(sum == TOTAL_BALANCE, "tenant {number} has {balances}");
    }
    for row in 0..LARGE_ROWS {
        let reply = cluster.call(1, "kv", &format!("large-{row}"), "get", b"")?.ensure_ok()?;
        ensure!(reply.body == large_value(row), "large row {row} differs");
    }
    Ok(())
}

pub(crate) fn check_cli_fails(cluster: &Cluster, args: &[&str], expected: &str) -> Result<()> {
    let output = cluster.cli_output(args)?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(
        !output.status.success() && stderr.contains(expected),
        "{args:?} was not rejected with {expected:?}: {stderr}"
    );
    Ok(())
}

#[test]
fn backup_under_load_restores_elsewhere() {
    with_cluster(options(), |cluster| {
        prepare(cluster)?;
        let send_idempotent_add = |cluster: &Cluster| {
            let path = call_path("counter", "once", "add");
            cluster.request(0, "POST", &path).header("idempotency-key", "k").body("5").send()?.ensure_ok()
        };
        ensure!(send_idempotent_add(cluster)?.text() == "5", "the first call had no effect");
        let directory = cluster.directory().join("backup");
        let urls: Vec<String> = (0..3).map(|node| cluster.url(node, "")).collect();
        let bounds = backup_under_load(cluster, &urls, &directory, |_| Ok(()))?;
        let backup_path = directory.display().to_string();
        check_cli_fails(cluster, &["backup", &backup_path], "is not empty")?;
        check_cli_fails(cluster, &["restore", &backup_path], "differs from the backup")?;

        let unfinished_path = cluster.directory().join("unfinished");
        std::fs::create_dir_all(unfinished_path.join("shards"))?;
        with_cluster(options(), |other| {
            check_cli_fails(other, &["restore", &unfinished_path.display().to_string()], "interrupted")?;
            let shard = directory.join("shards/00003.state");
            let original = std::fs::read(&shard)?;
            std::fs::write(&shard, &original[..original.len() - 1])?;
            check_cli_fails(other, &["restore", &backup_path], "corrupt or truncated")?;
            std::fs::write(&shard, original)?;
            other.cli(&["restore", &backup_path])?;
            check_restored(other, &bounds)?;
            ensure!(
                send_idempotent_add(other)?.text() == "5",
                "the idempotency key did not survive the restore"
            );
            let total = other.call(1, "counter", "once", "get", b"")?.ensure_ok()?.text();
            ensure!(total == "5", "the call was executed again: {total}");
            let workloads: Value = other.admin(0, "GET", "/v1/workloads").send()?.ensure_ok()?.json()?;
            ensure!(workloads[0]["limits"]["state_bytes"] == 1_000_000, "{workloads}");
            ensure!(workloads[0]["config"]["currency"] == "EUR", "{workloads}");
            // A repeated restore changes nothing. After a write it is rejected, and the write survives.
            let repeat_output = other.cli(&["restore", &backup_path])?;
            ensure!(repeat_output.contains("nothing was changed"), "{repeat_output}");
            other.call(0, "counter", "once", "add", b"1")?.ensure_ok()?;
            check_cli_fails(other, &["restore", &backup_path], "differs from the backup")?;
            let total = other.call(1, "counter", "once", "get", b"")?.ensure_ok()?.text();
            ensure!(total == "6", "the second restore overwrote data: {total}");
            Ok(())
        });
        with_cluster(Ok(ClusterOptions { shards: 8, nodes: 1, ..options()? }), |small| {
            check_cli_fails(small, &["restore", &backup_path], "--shards 16")
        });
        Ok(())
    });
}

#[test]
fn backup_survives_owner_crash() {
    with_cluster(options(), |cluster| {
        prepare(cluster)?;
        let leader = cluster.leader()?;
        let victim = (0..3).find(|node| *node != leader).context("no follower")?;
        let directory = cluster.directory().join("backup");
        let survivors: Vec<String> =
            (0..3).filter(|node| *node != victim).map(|node| cluster.url(node, "")).collect();
        let bounds = backup_under_load(cluster, &survivors, &directory, |cluster| cluster.kill(victim))?;
        let backup_path = directory.display().to_string();
        with_cluster(options(), |other| {
            other.cli(&["restore", &backup_path])?;
            check_restored(other, &bounds)
        });
        Ok(())
    });
}

/// Keys that span several shards.
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Returns options for one node with few shards, for tests that do not depend on ownership.
fn small() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 8, nodes: 1, ..options()? })
}

fn add(cluster: &Cluster, workload: &str, count: &str) -> Result<()> {
    for key in KEYS {
        cluster.call(0, workload, key, "add", count.as_bytes())?.ensure_ok()?;
    }
    Ok(())
}

fn check_counts(cluster: &Cluster, workload: &str, expected: &str) -> Result<()> {
    for key in KEYS {
        let actual = cluster.call(0, workload, key, "get", b"")?.ensure_ok()?.text();
        ensure!(actual == expected, "{workload} has {actual} for {key}, expected {expected}");
    }
    Ok(())
}

/// Backs up the cluster to a directory called `name`, and returns its path.
pub(crate) fn back_up(cluster: &Cluster, name: &str) -> Result<String> {
    let directory = cluster.directory().join(name).display().to_string();
    cluster.cli(&["backup", &directory])?;
    Ok(directory)
}

#[test]
fn restore_repeats_after_state_deletion() {
    with_cluster(small(), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        add(cluster, "counter", "2")?;
        let backup = back_up(cluster, "backup")?;
        for _ in 0..2 {
            add(cluster, "counter", "1")?;
            cluster.cli(&["undeploy", "counter", "--delete-state"])?;
            cluster.cli(&["restore", &backup])?;
            check_counts(cluster, "counter", "2")?;
        }
        // A restore does not overwrite retained state.
        cluster.cli(&["undeploy", "counter"])?;
        check_cli_fails(cluster, &["restore", &backup], "already has state")?;
        cluster.deploy("counter", "counter", &[])?;
        check_counts(cluster, "counter", "2")
    });
}

#[test]
fn interrupted_restore_resumes_or_aborts() {
    with_cluster(small(), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        cluster.deploy("kv", "kv", &[])?;
        for row in 0..LARGE_ROWS {
            cluster.call(0, "kv", &format!("large-{row}"), "put", &large_value(row))?.ensure_ok()?;
        }
        add(cluster, "counter", "2")?;
        let monday = back_up(cluster, "monday")?;
        add(cluster, "counter", "1")?;
        let tuesday = back_up(cluster, "tuesday")?;
        for name in ["counter", "kv"] {
            cluster.cli(&["undeploy", name, "--delete-state"])?;
        }
        let in_progress = |cluster: &Cluster| {
            let status: Value = cluster.admin(0, "GET", "/v1/admin/restore").send()?.ensure_ok()?.json()?;
            Ok::<_, anyhow::Error>(status["under_way"].clone())
        };
        let interrupt = |cluster: &Cluster, backup: &str| {
            let mut process = cluster.cli_command(&["restore", backup])?.spawn()?;
            until("the restore to start", WAIT_TIMEOUT, || {
                ensure!(!in_progress(cluster)?.is_null(), "a client has made too few calls");
                Ok(())
            })?;
            process.kill()?;
            process.wait()?;
            Ok::<_, anyhow::Error>(())
        };
        interrupt(cluster, &monday)?;
        ensure!(!in_progress(cluster)?.is_null(), "the restore finished before it was interrupted");
        let deploy_error = cluster
            .deploy("counter", "other", &[])
            .err()
            .context("a deploy over a partly restored state succeeded")?;
        ensure!(format!("{deploy_error:#}").contains("a backup is being restored"), "{deploy_error:#}");
        check_cli_fails(cluster, &["restore", &tuesday], "another backup is being restored")?;
        let third = cluster.directory().join("third").display().to_string();
        check_cli_fails(cluster, &["backup", &third], "a backup is being restored")?;
        cluster.cli(&["restore", &monday])?;
        check_counts(cluster, "counter", "2")?;
        for name in ["counter", "kv"] {
            cluster.cli(&["undeploy", name, "--delete-state"])?;
        }
        interrupt(cluster, &monday)?;
        cluster.cli(&["restore", "--abort"])?;
        ensure!(in_progress(cluster)?.is_null(), "the restore was not aborted");
        // Two concurrent restores both succeed, even if one starts after the other has finished.
        let mut restores =
            [cluster.cli_command(&["restore", &tuesday])?, cluster.cli_command(&["restore", &tuesday])?];
        let restores = restores.each_mut().map(|command| command.spawn());
        for process in restores {
            ensure!(process?.wait()?.success(), "one of two concurrent restores failed");
        }
        check_counts(cluster, "counter", "3")?;
        for row in 0..LARGE_ROWS {
            let reply = cluster.call(0, "kv", &format!("large-{row}"), "get", b"")?.ensure_ok()?;
            ensure!(reply.body == large_value(row), "large row {row} differs");
        }
        Ok(())
    });
}

#[test]
fn backup_excludes_concurrently_deleted_state() {
    with_cluster(options(), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        // Enough data to make the backup take a while.
        cluster.deploy("kv", "kv", &[])?;
        for row in 0..LARGE_ROWS {
            cluster.call(0, "kv", &format!("large-{row}"), "put", &large_value(row))?.ensure_ok()?;
        }
        add(cluster, "counter", "2")?;
        let backup = cluster.directory().join("backup");
        let mut process = cluster.cli_command(&["backup", &backup.display().to_string()])?.spawn()?;
        until("a shard to be saved", WAIT_TIMEOUT, || {
            ensure!(
                std::fs::read_dir(backup.join("shards"))?.next().is_some(),
                "a client has made too few calls"
            );
            Ok(())
        })?;
        cluster.cli(&["undeploy", "counter", "--delete-state"])?;
        cluster.deploy("counter", "counter", &[])?;
        ensure!(process.wait()?.success(), "the backup failed");
        with_cluster(options(), |other| {
            other.cli(&["restore", &backup.display().to_string()])?;
            // The backup may have listed the workloads while `counter` was undeployed.
            other.deploy("counter", "counter", &[])?;
            check_counts(other, "counter", "0")
        });
        Ok(())
    });
}

/// Returns the settings and deployments that a restore must reproduce.
fn configuration(cluster: &Cluster) -> Result<Vec<Value>> {
    let get_json = |path: &str| cluster.admin(0, "GET", path).send()?.ensure_ok()?.json::<Value>();
    let mut weigher = get_json("/v1/admin/weigher")?;
    Ok(vec![get_json("/v1/admin/backup/names")?, get_json("/v1/admin/settings")?, weigher["built_in"].take()])
}

#[test]
fn backup_includes_full_cluster_configuration() {
    let labelled_options = || {
        let first_flags = ["--label", "disk=nvme"].map(str::to_owned).into();
        Ok::<_, anyhow::Error>(ClusterOptions { bootstrap_flags: first_flags, ..small()? })
    };
    with_cluster(labelled_options(), |cluster| {
        let by_tenant = artefacts::guest("by-tenant")?.display().to_string();
        let with_function = ["--shard-function", by_tenant.as_str()];
        cluster.deploy("counter", "left", &with_function)?;
        add(cluster, "left", "5")?;
        cluster.cli(&["undeploy", "left"])?;
        cluster.deploy("counter", "counter", &["--config", "word=one"])?;
        let labels = ["--require-label", "disk=nvme"];
        cluster.deploy("counter", "counter", &[&["--config", "word=two"][..], &labels].concat())?;
        cluster.deploy("counter", "counter", &["--config", "word=three", "--canary", "50%"])?;
        add(cluster, "counter", "2")?;
        cluster.cli(&["settings", "set", "move_rate=64MiB/s", "cool_down=9m"])?;
        cluster.cli(&["weigher", "set", "--built-in", "by-load"])?;
        let before = configuration(cluster)?;
        let backup = back_up(cluster, "backup")?;
        with_cluster(small(), |unlabelled| {
            check_cli_fails(unlabelled, &["restore", &backup], "disk=nvme")?;
            // The state alone can still be restored.
            let restore_output = unlabelled.cli(&["restore", &backup, "--no-deploy"])?;
            ensure!(restore_output.contains("shardloom resume"), "{restore_output}");
            ensure!(unlabelled.deploy("counter", "counter", &[]).is_err(), "the state has lost its label");
            unlabelled.deploy("counter", "counter", &["--clear", "require-label"])?;
            check_counts(unlabelled, "counter", "2")
        });
        with_cluster(labelled_options(), |other| {
            let output = other.cli(&["restore", &backup])?;
            ensure!(
                output.contains("not deployed: left;") && output.contains("paused for counter;"),
                "{output}"
            );
            let after = configuration(other)?;
            ensure!(after == before, "got {after:#?}, expected {before:#?}");
            let second_backup = back_up(other, "again")?;
            let read_manifest = |backup: &str| {
                let text = std::fs::read_to_string(Path::new(backup).join("manifest.json"))?;
                let manifest: Value = serde_json::from_str(&text)?;
                let parts = ["workloads", "undeployed", "settings", "built_in_weigher", "components"];
                Ok::<_, anyhow::Error>(parts.map(|part| manifest[part].clone()))
            };
            ensure!(
                read_manifest(&second_backup)? == read_manifest(&backup)?,
                "a backup of the restored cluster differs from the original"
            );
            let deploy_error = other
                .deploy("counter", "left", &["--shard-function", "built-in"])
                .err()
                .context("a deploy with a different key mapping succeeded")?;
            ensure!(format!("{deploy_error:#}").contains("has state on"), "{deploy_error:#}");
            other.deploy("counter", "left", &with_function)?;
            check_counts(other, "left", "5")?;
            check_counts(other, "counter", "2")?;
            other.cli(&["rollback", "counter"])?;
            other.cli(&["rollback", "counter", "--to", "1"])?;
            check_counts(other, "counter", "2")?;
            for name in ["left", "counter"] {
                other.cli(&["undeploy", name, "--delete-state"])?;
            }
            other.cli(&["restore", &second_backup])?;
            check_counts(other, "counter", "2")?;
            other.cli(&["undeploy", "left", "--delete-state"]).map(drop)
        });
        Ok(())
    });
}
