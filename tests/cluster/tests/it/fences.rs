//! Write fences.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::{run_clients_during, wait_for_more_calls};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, until};

use crate::corruption::copy;

const KEYS: [&str; 4] = ["acme:ada", "acme:bob", "globex:cy", "initech:di"];

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 4, ..ClusterOptions::new(nodes)? })
}

fn deploy(cluster: &mut Cluster) -> Result<()> {
    cluster.deploy("counter", "w", &["--state-scope", "object"])
}

fn read(cluster: &Cluster, workload: &str, key: &str) -> Result<u64> {
    cluster.wait("a read", READY_TIMEOUT, |cluster| {
        Ok(cluster.call(cluster.first_running()?, workload, key, "get", b"")?.ensure_ok()?.text().parse()?)
    })
}

fn totals(cluster: &Cluster) -> Result<Vec<u64>> {
    KEYS.iter().map(|key| read(cluster, "w", key)).collect()
}

/// Increments each key continuously, and returns the numbers of acknowledged writes. `action` receives a
/// function that waits for more calls.
fn write_during(
    cluster: &Cluster,
    action: impl FnOnce(&dyn Fn() -> Result<()>) -> Result<()>,
) -> Result<Vec<u64>> {
    let calls = AtomicU64::new(0);
    let client = |index: usize, stop: &AtomicBool| {
        let mut acknowledged = 0;
        while !stop.load(Ordering::Relaxed) {
            let reply = cluster.call(index % cluster.size(), "w", KEYS[index], "add", b"1")?;
            if reply.status == 200 {
                acknowledged += 1;
            } else {
                ensure!(reply.json::<Value>()?["executed"] != "unknown", "{}", reply.text());
                thread::sleep(Duration::from_millis(10));
            }
            calls.fetch_add(1, Ordering::Relaxed);
        }
        Ok(acknowledged)
    };
    let wait = || wait_for_more_calls(&calls, 20, READY_TIMEOUT);
    Ok(run_clients_during(0..KEYS.len(), client, || wait().and_then(|()| action(&wait)))?.1)
}

#[test]
fn no_write_commits_after_a_fence() {
    with_cluster(options(3), |cluster| {
        deploy(cluster)?;
        let acknowledged = write_during(cluster, |wait_for_calls| {
            for target in ["w", "--cluster"].repeat(3) {
                cluster.cli(&["fence", target])?;
                let fenced = totals(cluster)?;
                wait_for_calls()?;
                ensure!(totals(cluster)? == fenced, "a write has passed the fence");
                cluster.cli(&["unfence", target])?;
                wait_for_calls()?;
                ensure!(totals(cluster)? != fenced, "no write has followed the fence");
            }
            Ok(())
        })?;
        cluster.cli(&["fence", "w"])?;
        (0..3).try_for_each(|node| cluster.kill(node))?;
        (0..2).try_for_each(|node| cluster.restart(node))?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        for key in KEYS {
            let problem: Value = cluster.call(0, "w", key, "add", b"1")?.json()?;
            ensure!(
                json!([problem["code"], problem["executed"], problem["retryable"]])
                    == json!(["fenced", "rolled-back", true]),
                "{problem}"
            );
        }
        ensure!(totals(cluster)? == acknowledged);
        ensure!(cluster.status(0)?.warnings.iter().any(|text| text.contains("shardloom unfence w")));
        Ok(())
    });
}

#[test]
fn timers_and_messages_wait_for_a_fence() {
    with_cluster(options(1), |cluster| {
        for name in ["fenced", "open"] {
            cluster.deploy("timed", name, &["--state-scope", "object"])?;
            cluster.cli(&["pause", name])?;
            cluster.call(0, name, "ada", "set", b"late @1 add 1")?.ensure_ok()?;
            cluster.cli(&["send", name, "ada", "add", "--body", "10"])?;
        }
        let wait_for_both = |name| {
            until("the timer and the message", READY_TIMEOUT, || {
                ensure!(read(cluster, name, "ada")? == 11);
                Ok(())
            })
        };
        let pending = || {
            ["timers", "messages"]
                .map(|command| cluster.cli(&[command, "fenced", "--json"]).unwrap())
                .map(|text| serde_json::from_str::<Value>(&text).unwrap())
        };
        let [timers, messages] = pending();
        cluster.cli(&["fence", "fenced"])?;
        cluster.cli(&["resume", "--all"])?;
        wait_for_both("open")?;
        let [timers_now, messages_now] = pending();
        ensure!(
            timers_now["timers"] == timers["timers"] && messages_now["messages"] == messages["messages"],
            "{timers_now} {messages_now}"
        );
        ensure!(
            cluster.request(0, "POST", "/v1/send/fenced/ada?method=add").body("100").send()?.code()
                == "fenced"
        );
        cluster.cli(&["unfence", "fenced"])?;
        wait_for_both("fenced")
    });
}

#[test]
fn backup_of_a_copy_does_not_match_the_fence_of_the_original() {
    with_cluster(options(1), |cluster| {
        deploy(cluster)?;
        cluster.terminate(0)?;
        let data = cluster.node(0).data_directory();
        let original = data.with_extension("original");
        copy(&data, &original)?;
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.restart(0)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        cluster.cli(&["fence", "w"])?;
        cluster.cli(&["backup", &backup])?;

        cluster.kill(0)?;
        fs::remove_dir_all(&data)?;
        fs::rename(&original, &data)?;
        cluster.restart(0)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        cluster.call(0, "w", KEYS[0], "add", b"1")?.ensure_ok()?;
        cluster.cli(&["fence", "w"])?;
        let result = cluster.cli(&["restore", &backup, "--workload=w", "--shard-function=w=built-in"]);
        ensure!(result.is_err_and(|error| error.to_string().contains("current fence")));
        Ok(())
    });
}
