//! One workload, or one object, comes back from a backup while all else goes on; and a state by shard becomes one by key.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use shardloom_harness::Options;
use shardloom_harness::cluster::{Cluster, check};

use crate::backup::{back_up, refused};
use crate::upgrading::wait_for_newest_level;

/// How long things may take on a machine that does much else.
const SOON: Duration = Duration::from_secs(120);
const KEYS: [&str; 6] = ["ada", "adam", "bob", "cy", "di", "ed"];
const OF_OBJECTS: [&str; 2] = ["--state-scope", "object"];

fn options(nodes: usize) -> Result<Options> {
    Ok(Options { shards: 4, ..Options::of(nodes)? })
}

fn said(cluster: &Cluster, workload: &str, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.any()?, workload, key, method, body.as_bytes())?.good()?.text())
}

/// Has each key of one workload pay the same key of another by a message.
fn pay(cluster: &Cluster, from: &str, to: &str, amount: u32) -> Result<()> {
    KEYS.iter()
        .try_for_each(|key| said(cluster, from, key, "send", &format!("{to} {key} add {amount}")).map(drop))
}

fn wait_for_balances(cluster: &Cluster, workload: &str, wanted: u32) -> Result<()> {
    cluster.wait(&format!("each key of {workload} to have {wanted}"), SOON, |cluster| {
        let found =
            KEYS.iter().map(|key| said(cluster, workload, key, "get", "")).collect::<Result<Vec<_>>>()?;
        ensure!(found.iter().all(|found| *found == wanted.to_string()), "{found:?}");
        Ok(())
    })
}

fn deploy_both(cluster: &Cluster) -> Result<()> {
    wait_for_newest_level(cluster)?;
    cluster.deploy("posted", "carts", &["--state-scope", "object", "--grant", "call:shop"])?;
    cluster.deploy("posted", "shop", &["--state-scope", "object", "--grant", "call:carts"])
}

#[test]
fn one_workload_comes_back_and_messages_to_and_from_the_others_count_once() {
    check(options(3), |cluster| {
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
        // These wait with their sender in the backup, and arrive after it.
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

        refused(cluster, &["restore", &monday], "--workload NAME")?;
        refused(cluster, &["restore", &monday, "--workload", "cars"], "contains: carts, shop")?;
        begin_and_leave(cluster, &monday, "carts")?;
        let held = cluster.call(1, "carts", "ada", "get", b"")?;
        ensure!(held.status == 503 && held.text().contains("being restored"), "{held:?}");
        pay(cluster, "shop", "carts", 2)?;
        cluster.deploy("counter", "new", &[])?;
        cluster.kill(0)?;
        cluster.restart(0)?;
        cluster.wait_until_served(SOON)?;

        let told = cluster.cli(&["restore", &monday, "--workload", "carts"])?;
        ensure!(told.contains("shardloom resume carts") && !told.contains("secret"), "{told}");
        cluster.cli(&["resume", "carts"])?;
        wait_for_balances(cluster, "carts", 7)?;
        // Behind those of the backup, which have come once more.
        pay(cluster, "carts", "shop", 1)?;
        wait_for_balances(cluster, "shop", 1_001)?;

        // In another cluster, whose senders count from the beginning.
        check(options(1), |other| {
            deploy_both(other)?;
            let told = other.cli(&["restore", &monday, "--workload", "carts"])?;
            ensure!(told.contains("shardloom secrets set carts mail-password"), "{told}");
            other.cli(&["resume", "carts"])?;
            pay(other, "shop", "carts", 3)?;
            wait_for_balances(other, "carts", 8)
        });
        Ok(())
    });
}

/// Does what a command has done that is interrupted at once.
fn begin_and_leave(cluster: &Cluster, backup: &str, name: &str) -> Result<()> {
    let manifest = std::fs::read(format!("{backup}/manifest.json"))?;
    let digest: String = Sha256::digest(manifest).iter().map(|byte| format!("{byte:02x}")).collect();
    let names: Value = cluster.admin(0, "GET", "/v1/admin/backup/names").send()?.good()?.json()?;
    let begin = json!({ "backup": digest, "only": { name: names[name] } });
    cluster.admin(0, "POST", "/v1/admin/restore").json(&begin).send()?.good().map(drop)
}

#[test]
fn one_object_comes_back_with_its_timers_and_large_values_also_after_an_erasure() {
    check(options(1), |cluster| {
        cluster.deploy("timed", "rooms", &OF_OBJECTS)?;
        cluster.deploy("kv", "files", &OF_OBJECTS)?;
        let large = "large".repeat(600_000);
        said(cluster, "files", "ada", "put", &large)?;
        for key in KEYS {
            said(cluster, "rooms", key, "add", "5")?;
            said(cluster, "rooms", key, "set", "monday +3600000 add 1")?;
        }
        let monday = back_up(cluster, "monday")?;
        for key in KEYS {
            said(cluster, "rooms", key, "add", "1")?;
            said(cluster, "rooms", key, "set", "tuesday +3600000 add 1")?;
            said(cluster, "rooms", key, "keep", "session 3600000 s")?;
        }
        cluster.cli(&["erase", "files", "ada"])?;
        refused(
            cluster,
            &["restore", &monday, "--workload", "rooms", "--key", "zoe"],
            "nothing was changed",
        )?;
        for workload in ["rooms", "files"] {
            cluster.cli(&["restore", &monday, "--workload", workload, "--key", "ada"])?;
        }
        ensure!(said(cluster, "files", "ada", "get", "")? == large);
        for (key, total, session, timers) in [("ada", "5", "-", 1), ("adam", "6", "s", 2)] {
            let found =
                (said(cluster, "rooms", key, "get", "")?, said(cluster, "rooms", key, "kept", "session")?);
            ensure!(found == (total.into(), session.into()), "{key} has {found:?}");
            ensure!(said(cluster, "rooms", key, "timers", "")?.lines().count() == timers);
        }
        Ok(())
    });
}

#[test]
fn a_state_by_shard_becomes_one_by_key_once_each_row_has_an_object() {
    check(options(1), |cluster| {
        wait_for_newest_level(cluster)?;
        cluster.deploy("posted", "w", &[])?;
        for key in KEYS {
            said(cluster, "w", key, "add", "5")?;
            said(cluster, "w", key, "note", key)?;
        }
        let component = shardloom_harness::artefacts::guest("posted")?.display().to_string();
        refused(cluster, &["deploy", &component, "--name", "w", "--state-scope", "object"], "to-objects")?;
        let before = cluster.directory().join("before").display().to_string();
        let mut words = vec!["to-objects", "w", &before, "--row", "balance {key}"];
        refused(cluster, &words, "maps row \"notes ")?;
        wait_for_balances(cluster, "w", 5)?;

        words.extend(["--row", "notes {key}"]);
        // Its backup fails, after the undeploy: it cannot write a file.
        let no_room = "trap '' XFSZ; ulimit -f 8; exec \"$0\" \"$@\"";
        let plain = cluster.cli_command(&words)?;
        let mut first = Command::new("sh");
        first.args(["-c", no_room]).arg(plain.get_program()).args(plain.get_args());
        first.env_clear().envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let first = String::from_utf8(first.output()?.stderr)?;
        ensure!(first.contains("stays offline until you run `shardloom operations resume"), "{first}");
        cluster.cli(&words)?;
        ensure!(cluster.cli(&["objects", "w"])?.lines().eq(KEYS));
        ensure!(said(cluster, "w", "adam", "notes", "")? == "adam\n");
        pay(cluster, "w", "-", 1)?;
        wait_for_balances(cluster, "w", 6)?;
        refused(cluster, &words, "already uses object scope")?;

        cluster.cli(&["restore", &before, "--workload", "w"])?;
        refused(cluster, &["objects", "w"], "uses shard scope")?;

        let by_tenant = shardloom_harness::artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("posted", "placed", &["--shard-function", &by_tenant])?;
        refused(cluster, &["to-objects", "placed", "unused"], "--row or --bucket")?;
        wait_for_balances(cluster, "w", 5)
    });
}

#[test]
fn restore_warns_about_wider_access() {
    check(options(1), |cluster| {
        cluster.deploy("counter", "w", &[])?;
        let backup = back_up(cluster, "open")?;
        cluster.deploy("counter", "w", &["--callers", "token", "--host-only", "add"])?;
        for expected in [2, 0] {
            let output = cluster.cli_output(&["restore", &backup, "--workload", "w"])?;
            let stderr = String::from_utf8(output.stderr)?;
            ensure!(output.status.success(), "{stderr}");
            ensure!(stderr.matches("the restore removes").count() == expected, "{stderr}");
        }
        Ok(())
    });
}

#[test]
fn restore_invalidates_cached_state() {
    check(options(1), |cluster| {
        cluster.deploy("scripted", "w", &OF_OBJECTS)?;
        said(cluster, "w", "ada", "", "set-bytes photo 100000")?;
        let backup = back_up(cluster, "large")?;
        cluster.cli(&["undeploy", "w", "--delete-state"])?;
        cluster.deploy("scripted", "w", &OF_OBJECTS)?;
        // The owner caches that the workload has no large values.
        said(cluster, "w", "ada", "", "get photo")?;
        cluster.cli(&["undeploy", "w"])?;
        cluster.cli(&["restore", &backup])?;
        said(cluster, "w", "ada", "", "set-bytes photo 0")?;
        let photo = said(cluster, "w", "ada", "", "get photo")?;
        ensure!(photo.trim().is_empty(), "the overwritten value reads {photo:?}");
        Ok(())
    });
}
