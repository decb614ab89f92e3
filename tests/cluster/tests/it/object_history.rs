//! The effect of `restore --key` and `erase` on an object's messages, idempotency records and call records.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::call_path;

use crate::backup::back_up;

const DEADLINE: Duration = Duration::from_secs(120);
const CUSTOMER: &str = "customer-7";

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 4, ..ClusterOptions::new(nodes)? })
}

fn deploy_shop(cluster: &Cluster) -> Result<()> {
    cluster.deploy("posted", "shop", &["--state-scope", "object"])
}

fn call(cluster: &Cluster, workload: &str, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.first_running()?, workload, key, method, body.as_bytes())?.ensure_ok()?.text())
}

fn wait_for_balance(cluster: &Cluster, key: &str, expected: &str) -> Result<()> {
    cluster.wait(&format!("{key} to have {expected}"), DEADLINE, |cluster| {
        let balance = call(cluster, "shop", key, "get", "")?;
        ensure!(balance == expected, "the balance is {balance}");
        Ok(())
    })
}

/// Restores one object through a node, and checks that nothing was skipped.
fn restore(cluster: &Cluster, node: usize, backup: &str, key: &str) -> Result<()> {
    let server = cluster.url(node, "");
    let args = ["restore", backup, "--workload", "shop", "--key", key, "--server", &server];
    let output = cluster.cli_output(&args)?;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(output.status.success() && !stderr.contains("only values and timers"), "{stderr}");
    Ok(())
}

fn backup_contains(cluster: &Cluster, name: &str, text: &str) -> Result<bool> {
    for file in fs::read_dir(format!("{}/shards", back_up(cluster, name)?))? {
        if String::from_utf8_lossy(&fs::read(file?.path())?).contains(text) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[test]
fn restore_key_replaces_pending_messages() {
    with_cluster(options(3), |cluster| {
        deploy_shop(cluster)?;
        let send = |key, amount| cluster.cli(&["send", "shop", key, "--method", "add", "--body", amount]);
        call(cluster, "shop", "ada", "add", "10")?;
        cluster.cli(&["pause", "shop"])?;
        send("ada", "50")?;
        let backup = back_up(cluster, "monday")?;
        send("ada", "1000")?;
        send("bob", "7")?;
        // The first restore finds the message still pending. The others find it executed.
        for node in 0..3 {
            restore(cluster, node, &backup, "ada")?;
            if node == 0 {
                cluster.cli(&["resume", "shop"])?;
            }
            send("ada", "1")?;
            wait_for_balance(cluster, "ada", "61")?;
        }
        wait_for_balance(cluster, "bob", "7")
    });
}

#[test]
fn restore_key_delivers_in_flight_once() {
    with_cluster(options(1), |cluster| {
        // The quota rejects deliveries, so the message stays with its sender.
        cluster.deploy("posted", "shop", &["--state-scope", "object", "--limit", "state_bytes=1"])?;
        cluster.deploy("posted", "till", &["--state-scope", "object", "--grant", "call:shop"])?;
        let pay = |amount: u32| call(cluster, "till", "one", "send", &format!("shop ada add {amount}"));
        pay(50)?;
        let backup = back_up(cluster, "monday")?;

        restore(cluster, 0, &backup, "ada")?;
        deploy_shop(cluster)?;
        pay(1)?;
        wait_for_balance(cluster, "ada", "51")?;

        restore(cluster, 0, &backup, "ada")?;
        pay(2)?;
        wait_for_balance(cluster, "ada", "52")
    });
}

#[test]
fn restore_key_rolls_back_idempotency_records() {
    with_cluster(options(1), |cluster| {
        deploy_shop(cluster)?;
        let add = |key: &str, id: &str, amount: &str| -> Result<String> {
            let request = cluster.request(0, "POST", &call_path("shop", key, "add"));
            Ok(request.header("idempotency-key", id).body(amount).send()?.ensure_ok()?.text())
        };
        add("ada", "saved", "10")?;
        let backup = back_up(cluster, "monday")?;
        add("ada", "undone", "50")?;
        add("bob", "other", "7")?;
        for is_erased in [false, true] {
            if is_erased {
                cluster.cli(&["erase", "shop", "ada"])?;
            }
            restore(cluster, 0, &backup, "ada")?;
            let replies =
                [add("ada", "saved", "10")?, add("ada", "undone", "50")?, add("bob", "other", "7")?];
            ensure!(replies == ["10", "60", "7"], "{replies:?}");
            let balance = call(cluster, "shop", "ada", "get", "")?;
            ensure!(balance == "60", "the balance is {balance}");
        }
        Ok(())
    });
}

#[test]
fn interrupted_backup_retains_no_erased_messages() {
    with_cluster(options(1), |cluster| {
        deploy_shop(cluster)?;
        // A backup that starts and never ends.
        cluster.admin(0, "POST", "/v1/admin/backup/messages?backup=1").send()?.ensure_ok()?;
        call(cluster, "shop", "till", "send", &format!("- {CUSTOMER} add 5"))?;
        call(cluster, "shop", "till", "send", "- bob add 7")?;
        wait_for_balance(cluster, CUSTOMER, "5")?;
        wait_for_balance(cluster, "bob", "7")?;
        ensure!(backup_contains(cluster, "before", CUSTOMER)?);
        cluster.cli(&["erase", "shop", CUSTOMER])?;
        ensure!(!backup_contains(cluster, "after", CUSTOMER)?, "the backup contains the erased key");

        // The rewritten shard files are valid.
        let backup = cluster.directory().join("after").display().to_string();
        cluster.cli(&["restore", &backup, "--workload", "shop"])?;
        cluster.cli(&["resume", "shop"])?;
        call(cluster, "shop", "till", "send", "- bob add 1")?;
        wait_for_balance(cluster, "bob", "8")?;
        wait_for_balance(cluster, CUSTOMER, "0")
    });
}

fn location(cluster: &Cluster, workload: &str, key: &str) -> Result<Value> {
    let path = format!("/v1/workloads/{workload}/object?key={key}");
    cluster.admin(cluster.first_running()?, "GET", &path).send()?.ensure_ok()?.json()
}

#[test]
fn erase_drops_recent_calls() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("closing", "w", &["--state-scope", "object"])?;
        for key in ["ada", "cy", "di"] {
            call(cluster, "w", key, "add", "30")?;
        }
        cluster.cli(&["erase", "w", "ada"])?;
        call(cluster, "w", "cy", "close", "bob")?;
        for (key, expected) in [("ada", 0), ("cy", 0), ("di", 1)] {
            let key_location = location(cluster, "w", key)?;
            ensure!(
                key_location["calls"].as_array().map_or(0, Vec::len) == expected,
                "{key}: {key_location}"
            );
        }
        Ok(())
    });
}

#[test]
fn erase_reaches_offline_former_owner() {
    with_cluster(options(3), |cluster| {
        deploy_shop(cluster)?;
        call(cluster, "shop", CUSTOMER, "add", "5")?;
        ensure!(cluster.call(0, "shop", CUSTOMER, "trap", b"")?.code() == "guest-trap");
        let files: Vec<_> = cluster.data_directories().iter().map(|data| data.join("failures")).collect();
        let has_key =
            |node: usize| fs::read_to_string(&files[node]).is_ok_and(|text| text.contains(CUSTOMER));
        let owner = cluster.wait("the failure to be saved", DEADLINE, |_| {
            (0..3).find(|node| has_key(*node)).context("no node has saved the failure")
        })?;

        cluster.kill(owner)?;
        cluster.wait("the object to be erased", DEADLINE, |cluster| {
            cluster.cli(&[
                "erase",
                "shop",
                CUSTOMER,
                "--if-exists",
                "--server",
                &cluster.url(cluster.first_running()?, ""),
            ])
        })?;
        cluster.restart(owner)?;
        cluster.wait("every node to drop the failure", DEADLINE, |cluster| {
            ensure!(!(0..3).any(has_key), "a failure file has the key");
            let logs = cluster.cli(&["logs"])?;
            ensure!(!logs.contains(CUSTOMER), "{logs}");
            Ok(())
        })
    });
}
