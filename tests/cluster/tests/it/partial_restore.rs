//! Restores of one workload or one object while everything else keeps running, and conversion from shard
//! scope to object scope.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::join_client;
use shardloom_harness::cluster::{Cluster, with_cluster};

use crate::backup::{back_up, check_cli_fails};

/// The deadline of each wait, generous for a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const KEYS: [&str; 6] = ["ada", "adam", "bob", "cy", "di", "ed"];
const OBJECT_SCOPE: [&str; 2] = ["--state-scope", "object"];

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 4, ..ClusterOptions::new(nodes)? })
}

fn call(cluster: &Cluster, workload: &str, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.first_running()?, workload, key, method, body.as_bytes())?.ensure_ok()?.text())
}

/// Makes each key of one workload pay the same key of another, by message.
fn pay(cluster: &Cluster, from: &str, to: &str, amount: u32) -> Result<()> {
    KEYS.iter()
        .try_for_each(|key| call(cluster, from, key, "send", &format!("{to} {key} add {amount}")).map(drop))
}

fn wait_for_balances(cluster: &Cluster, workload: &str, expected_value: u32) -> Result<()> {
    cluster.wait(&format!("each key of {workload} to have {expected_value}"), WAIT_TIMEOUT, |cluster| {
        let actual =
            KEYS.iter().map(|key| call(cluster, workload, key, "get", "")).collect::<Result<Vec<_>>>()?;
        ensure!(actual.iter().all(|actual| *actual == expected_value.to_string()), "{actual:?}");
        Ok(())
    })
}

fn deploy_both(cluster: &Cluster) -> Result<()> {
    cluster.deploy("posted", "carts", &["--state-scope", "object", "--grant", "call:shop"])?;
    cluster.deploy("posted", "shop", &["--state-scope", "object", "--grant", "call:carts"])
}

#[test]
fn workload_restore_delivers_messages_once() {
    with_cluster(options(3), |cluster| {
        deploy_both(cluster)?;
        let secret = cluster.directory().join("secret");
        std::fs::write(&secret, "\u{feff}swordfish\r\n")?;
        cluster.cli(&[
            "secrets",
            "set",
            "carts",
            "mail-password",
            "--file",
            &secret.display().to_string(),
        ])?;
        pay(cluster, "shop", "carts", 5)?;
        wait_for_balances(cluster, "carts", 5)?;
        // The backup captures these messages at their sender, and they arrive afterwards.
        cluster.cli(&["undeploy", "shop"])?;
        cluster.deploy(
            "posted",
            "shop",
            &["--state-scope", "object", "--grant", "call:carts", "--limit", "state_bytes=1"],
        )?;
        pay(cluster, "carts", "shop", 1_000)?;
        let monday = back_up(cluster, "monday")?;
        cluster.deploy("posted", "shop", &["--state-scope", "object", "--grant", "call:carts"])?;
        wait_for_balances(cluster, "shop", 1_000)?;
        pay(cluster, "shop", "carts", 90)?;
        wait_for_balances(cluster, "carts", 95)?;

        check_cli_fails(cluster, &["restore", &monday], "--workload NAME")?;
        check_cli_fails(cluster, &["restore", &monday, "--workload", "cars"], "contains: carts, shop")?;
        start_abandoned_restore(cluster, &monday, "carts")?;
        let blocked_reply = cluster.call(1, "carts", "ada", "get", b"")?;
        ensure!(
            blocked_reply.status == 503 && blocked_reply.text().contains("being restored"),
            "{blocked_reply:?}"
        );
        pay(cluster, "shop", "carts", 2)?;
        cluster.deploy("counter", "new", &[])?;
        cluster.kill(0)?;
        cluster.restart(0)?;
        cluster.wait_until_served(WAIT_TIMEOUT)?;

        let output = cluster.cli(&["restore", &monday, "--workload", "carts"])?;
        ensure!(output.contains("shardloom resume carts") && !output.contains("secret"), "{output}");
        cluster.cli(&["resume", "carts"])?;
        wait_for_balances(cluster, "carts", 7)?;
        // These queue behind the restored messages, which were delivered again.
        pay(cluster, "carts", "shop", 1)?;
        wait_for_balances(cluster, "shop", 1_001)?;

        // Restore into another cluster, whose senders number their messages from the start.
        with_cluster(options(1), |other| {
            deploy_both(other)?;
            check_cli_fails(other, &["restore", &monday, "--workload", "carts"], "add --workload shop")?;
            let output = other.cli(&["restore", &monday, "--workload", "carts", "--yes"])?;
            ensure!(output.contains("shardloom secrets set carts mail-password"), "{output}");
            other.cli(&["secrets", "remove", "carts", "mail-password"])?;
            other.cli(&["resume", "carts"])?;
            pay(other, "shop", "carts", 3)?;
            wait_for_balances(other, "carts", 8)
        });
        Ok(())
    });
}

/// Starts a restore and abandons it, like a command that is interrupted immediately.
fn start_abandoned_restore(cluster: &Cluster, backup: &str, name: &str) -> Result<()> {
    let manifest = std::fs::read(format!("{backup}/manifest.json"))?;
    let digest: String = Sha256::digest(manifest).iter().map(|byte| format!("{byte:02x}")).collect();
    let names: Value = cluster.admin(0, "GET", "/v1/admin/backup/names").send()?.ensure_ok()?.json()?;
    let begin = json!({ "backup": digest, "only": { name: names[name] } });
    cluster.admin(0, "POST", "/v1/admin/restore").json(&begin).send()?.ensure_ok().map(drop)
}

#[test]
fn restores_one_object_completely() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("timed", "rooms", &OBJECT_SCOPE)?;
        cluster.deploy("kv", "files", &OBJECT_SCOPE)?;
        let large = "large".repeat(600_000);
        call(cluster, "files", "ada", "put", &large)?;
        for key in KEYS {
            call(cluster, "rooms", key, "add", "5")?;
            call(cluster, "rooms", key, "set", "monday +3600000 add 1")?;
        }
        let monday = back_up(cluster, "monday")?;
        for key in KEYS {
            call(cluster, "rooms", key, "add", "1")?;
            call(cluster, "rooms", key, "set", "tuesday +3600000 add 1")?;
            call(cluster, "rooms", key, "keep", "session 3600000 s")?;
        }
        cluster.cli(&["erase", "files", "ada"])?;
        check_cli_fails(
            cluster,
            &["restore", &monday, "--workload", "rooms", "--key", "zoe"],
            "nothing was changed",
        )?;
        for workload in ["rooms", "files"] {
            cluster.cli(&["restore", &monday, "--workload", workload, "--key", "ada"])?;
        }
        ensure!(call(cluster, "files", "ada", "get", "")? == large);
        for (key, total, session, timers) in [("ada", "5", "-", 1), ("adam", "6", "s", 2)] {
            let actual =
                (call(cluster, "rooms", key, "get", "")?, call(cluster, "rooms", key, "kept", "session")?);
            ensure!(actual == (total.into(), session.into()), "{key} has {actual:?}");
            ensure!(call(cluster, "rooms", key, "timers", "")?.lines().count() == timers);
        }
        Ok(())
    });
}

#[test]
fn converts_shard_scope_to_object_scope() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("posted", "w", &[])?;
        for key in KEYS {
            call(cluster, "w", key, "add", "5")?;
            call(cluster, "w", key, "note", key)?;
        }
        let component = shardloom_harness::artefacts::guest("posted")?.display().to_string();
        check_cli_fails(
            cluster,
            &["deploy", &component, "--name", "w", "--state-scope", "object"],
            "to-objects",
        )?;
        let old_backup = cluster.directory().join("before").display().to_string();
        let mut args = vec!["to-objects", "w", &old_backup, "--row", "balance {key}"];
        check_cli_fails(cluster, &args, "maps row \"notes ")?;
        wait_for_balances(cluster, "w", 5)?;

        args.extend(["--row", "notes {key}"]);
        // The command's backup fails after the undeploy, because it cannot write a file.
        let limit_file_size = "trap '' XFSZ; ulimit -f 8; exec \"$0\" \"$@\"";
        let base_command = cluster.cli_command(&args)?;
        let mut first = Command::new("sh");
        first.args(["-c", limit_file_size]).arg(base_command.get_program()).args(base_command.get_args());
        first.env_clear().envs(base_command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let first = String::from_utf8(first.output()?.stderr)?;
        ensure!(first.contains("stays offline until you run `shardloom operations resume"), "{first}");
        cluster.cli(&args)?;
        ensure!(cluster.cli(&["objects", "w"])?.lines().eq(KEYS));
        ensure!(call(cluster, "w", "adam", "notes", "")? == "adam\n");
        pay(cluster, "w", "-", 1)?;
        wait_for_balances(cluster, "w", 6)?;
        check_cli_fails(cluster, &args, "already uses object scope")?;

        cluster.cli(&["restore", &old_backup, "--workload", "w"])?;
        check_cli_fails(cluster, &["objects", "w"], "uses shard scope")?;

        let by_tenant = shardloom_harness::artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("posted", "placed", &["--shard-function", &by_tenant])?;
        check_cli_fails(cluster, &["to-objects", "placed", "unused"], "--row or --bucket")?;
        wait_for_balances(cluster, "w", 5)
    });
}

#[test]
fn restore_keeps_access_rules() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("counter", "w", &[])?;
        let open = back_up(cluster, "open")?;
        cluster.deploy("counter", "w", &["--callers", "token", "--host-only", "add"])?;
        let is_protected = || {
            let by_admin = cluster.admin(0, "POST", "/v1/call/w/ada?method=add").body("1").send()?;
            anyhow::Ok((cluster.call(0, "w", "ada", "get", b"")?.status, by_admin.status) == (401, 403))
        };
        cluster.cli(&["restore", &open, "--workload", "w"])?;
        ensure!(is_protected()?, "the restore has opened the workload");

        // The backup of an undeployed workload has its rules too.
        cluster.cli(&["undeploy", "w"])?;
        let undeployed = back_up(cluster, "undeployed")?;
        cluster.cli(&["undeploy", "w", "--delete-state"])?;
        cluster.cli(&["restore", &undeployed])?;
        cluster.cli(&[
            "deploy",
            &shardloom_harness::artefacts::guest("counter")?.to_string_lossy(),
            "--name",
            "w",
        ])?;
        ensure!(is_protected()?, "the backup has lost the rules");
        Ok(())
    });
}

#[test]
fn call_outliving_a_restore_is_retryable() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("scripted", "w", &["--limit", "deadline_ms=60000"])?;
        let empty = back_up(cluster, "empty")?;
        let slow = cluster.request(0, "POST", "/v1/call/w/ada").body("add sum 1\nbusy 3000");
        let reply = std::thread::scope(|scope| {
            let slow =
                scope.spawn(|| slow.header("shardloom-timeout-ms", "60000").timeout(WAIT_TIMEOUT).send());
            cluster.wait("the slow call to be in flight", WAIT_TIMEOUT, |cluster| {
                ensure!(cluster.metric::<u64>(0, "shardloom_calls_in_flight")? == 1, "it has not arrived");
                Ok(())
            })?;
            cluster.cli(&["restore", &empty, "--workload", "w"])?;
            join_client(slow)?
        })?;
        let problem: Value = reply.json()?;
        ensure!(problem["code"] == "shard-unavailable" && problem["retryable"] == true, "{problem}");
        Ok(())
    });
}

#[test]
fn restore_invalidates_cached_state() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("scripted", "w", &OBJECT_SCOPE)?;
        call(cluster, "w", "ada", "", "set-bytes photo 100000")?;
        let backup = back_up(cluster, "large")?;
        cluster.cli(&["undeploy", "w", "--delete-state"])?;
        cluster.deploy("scripted", "w", &OBJECT_SCOPE)?;
        // The owner caches that the workload has no large values.
        call(cluster, "w", "ada", "", "get photo")?;
        cluster.cli(&["undeploy", "w"])?;
        cluster.cli(&["restore", &backup])?;
        call(cluster, "w", "ada", "", "set-bytes photo 0")?;
        let photo = call(cluster, "w", "ada", "", "get photo")?;
        ensure!(photo.trim().is_empty(), "the overwritten value reads {photo:?}");
        Ok(())
    });
}
