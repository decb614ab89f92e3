//! Undeploys and redeploys under load. No acknowledged write is lost, and deleted state is never visible.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::join_client;
use shardloom_harness::cluster::{Cluster, DEPLOY_TIMEOUT, with_cluster};
use shardloom_harness::http::call_path;
use shardloom_harness::sums::{KEYS, SumLoad};
use shardloom_harness::{ClusterOptions, until};

/// The default number of redeploys under load. `SHARDLOOM_ROUNDS` overrides it.
const ROUNDS: usize = 8;
/// Clients without idempotency keys. There are many per key, so that calls queue up on its shard.
const CLIENTS: usize = 12;
/// The number of calls to wait for in each round.
const CALLS_BETWEEN: u64 = 20;
/// The extra time that the client waits beyond the call timeout.
const SLACK: Duration = Duration::from_secs(5);
/// The deadline of each wait, generous for a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn rounds() -> Result<usize> {
    std::env::var("SHARDLOOM_ROUNDS").map_or(Ok(ROUNDS), |rounds| Ok(rounds.parse()?))
}

/// Runs a script on the shard of a key.
fn script(cluster: &Cluster, node: usize, key: &str, script: &str) -> Result<String> {
    Ok(cluster.call(node, "scripted", key, "", script.as_bytes())?.ensure_ok()?.text())
}

#[test]
fn calls_count_once_across_redeploys() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 8, ..options }), |cluster| {
        cluster.deploy("scripted", "scripted", &[])?;
        let workload: Value =
            cluster.admin(0, "GET", "/v1/workloads/scripted").send()?.ensure_ok()?.json()?;
        let manifest = json!({ "component": workload["component"] });
        let rounds = rounds()?;
        let sums = SumLoad {
            workload: "scripted".into(),
            urls: cluster.urls(),
            clients: CLIENTS,
            pause: Duration::ZERO,
            disconnect_every: 0,
        };
        let read_total = || KEYS.iter().map(|key| sums.read_sum(key)).sum::<Result<u64>>();
        let ((), report) = sums.run_during(|| {
            for round in 0..rounds {
                let node = round % cluster.size();
                // The calls queued on the shards outlive both the undeploy and the deploy.
                let total_before = read_total()?;
                until("calls to be answered", WAIT_TIMEOUT, || {
                    let now = read_total()?;
                    ensure!(
                        now >= total_before + CALLS_BETWEEN,
                        "only {} calls have completed",
                        now - total_before
                    );
                    Ok(())
                })?;
                cluster.admin(node, "DELETE", "/v1/workloads/scripted").send()?.ensure_ok()?;
                let deploy = cluster.admin(node, "PUT", "/v1/workloads/scripted").json(&manifest);
                deploy.timeout(DEPLOY_TIMEOUT).send()?.ensure_ok()?;
            }
            Ok(())
        })?;
        println!("{rounds} rounds: {report:?}");
        sums.check(&report)?;
        // This would not finish if the recorded sizes were wrong.
        let output = cluster.cli(&["undeploy", "scripted", "--delete-state", "--json"])?;
        let rows = serde_json::from_str::<Value>(&output)?["rows_deleted"].as_u64().context("no count")?;
        ensure!((KEYS.len() as u64..=2 * KEYS.len() as u64).contains(&rows), "{output}");
        Ok(())
    });
}

/// Returns one key on each shard.
fn key_per_shard(cluster: &Cluster) -> Result<Vec<String>> {
    let shards = cluster.shards(0)?.len();
    let mut keys = BTreeMap::new();
    for number in 0.. {
        if keys.len() == shards {
            break;
        }
        let key = format!("k{number}");
        let reply = cluster.call(0, "scripted", &key, "", b"get nothing")?.ensure_ok()?;
        keys.entry(reply.owner_and_epoch().context("no owner stamp")?.shard).or_insert(key);
    }
    Ok(keys.into_values().collect())
}

/// Returns a script that writes `count` rows.
fn many_rows(count: usize) -> String {
    (0..count).map(|row| format!("set row-{row} {}\n", "x".repeat(100))).collect()
}

/// Describes the rows that remain on the shards of `keys`.
fn remaining_rows(cluster: &Cluster, keys: &[String]) -> Result<Vec<String>> {
    let describe = |key: &String| Ok(format!("{key}: {}", script(cluster, 1, key, "walk 100")?.trim()));
    let descriptions: Vec<String> = keys.iter().map(describe).collect::<Result<_>>()?;
    Ok(descriptions
        .into_iter()
        .filter(|descriptions| !descriptions.ends_with(": 0 keys in 0 pages"))
        .collect())
}

#[test]
fn call_outliving_deletion_is_rolled_back() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 8, ..options }), |cluster| {
        let limit = ["--limit", "deadline_ms=60000"];
        cluster.deploy("scripted", "scripted", &limit)?;
        wait_for_deletion_support(cluster)?;
        let keys = key_per_shard(cluster)?;
        for key in &keys {
            script(cluster, 0, key, "add sum 5")?;
        }
        // Takes two seconds on an idle machine, which is long enough to delete the state in the meantime.
        let slow = "add sum 1\nbusy 1500\nset late row";
        let replies = thread::scope(|scope| {
            let cluster = &*cluster;
            let request = |key| {
                let request = cluster.request(0, "POST", &call_path("scripted", key, "")).body(slow);
                request
                    .header("shardloom-timeout-ms", &WAIT_TIMEOUT.as_millis().to_string())
                    .timeout(WAIT_TIMEOUT + SLACK)
            };
            let calls: Vec<_> =
                keys[..2].iter().map(|key| scope.spawn(move || request(key).send())).collect();
            cluster.wait("the slow calls to be in flight", WAIT_TIMEOUT, |cluster| {
                let in_flight_calls: u64 = cluster.metric(0, "shardloom_calls_in_flight")?;
                ensure!(in_flight_calls == 2, "{in_flight_calls} calls are in flight");
                Ok(())
            })?;
            cluster.cli(&["undeploy", "scripted", "--delete-state"])?;
            cluster.deploy("scripted", "scripted", &limit)?;
            calls.into_iter().map(|call| join_client(call)?).collect()
        });
        let replies: Result<Vec<shardloom_harness::Reply>> = replies;
        for reply in replies? {
            let problem: Value = reply.json().with_context(|| reply.text())?;
            ensure!(
                problem["code"] == "unknown-workload" && problem["executed"] == "rolled-back",
                "{problem}"
            );
        }
        let remaining = remaining_rows(cluster, &keys)?;
        ensure!(remaining.is_empty(), "the new state holds {remaining:?}");
        Ok(())
    });
}

/// Waits for format level 3, from which the control log can record state deletions.
fn wait_for_deletion_support(cluster: &Cluster) -> Result<()> {
    cluster.wait("format level 3", WAIT_TIMEOUT, |cluster| {
        for node in 0..cluster.size() {
            let status: Value = cluster.admin(node, "GET", "/v1/status").send()?.ensure_ok()?.json()?;
            ensure!(status["formats"]["level"].as_u64() >= Some(3), "{}", status["formats"]);
        }
        Ok(())
    })
}

#[test]
fn interrupted_deletion_leaves_no_visible_rows() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 8, ..options }), |cluster| {
        cluster.deploy("scripted", "scripted", &[])?;
        wait_for_deletion_support(cluster)?;
        let keys = key_per_shard(cluster)?;
        for key in &keys {
            script(cluster, 0, key, &many_rows(900))?;
        }
        let mut undeploy = cluster.cli_command(&["undeploy", "scripted", "--delete-state"])?.spawn()?;
        cluster.wait("the workload to be removed", WAIT_TIMEOUT, |cluster| {
            let workloads: Vec<Value> =
                cluster.admin(2, "GET", "/v1/workloads").send()?.ensure_ok()?.json()?;
            ensure!(workloads.is_empty(), "{workloads:?}");
            Ok(())
        })?;
        // The command may have finished already.
        let _ = undeploy.kill();
        undeploy.wait()?;
        cluster.deploy("scripted", "scripted", &[])?;
        let rows = remaining_rows(cluster, &keys)?;
        ensure!(rows.is_empty(), "the new state holds {rows:?}");

        // A second deletion removes the leftover rows along with the new ones.
        script(cluster, 0, &keys[0], "set new row")?;
        cluster.cli(&["undeploy", "scripted", "--delete-state"])?;
        cluster.deploy("scripted", "scripted", &[])?;
        let rows = remaining_rows(cluster, &keys)?;
        ensure!(rows.is_empty(), "the new state holds {rows:?}");
        Ok(())
    });
}

#[test]
fn unfinished_deletion_reports_unknown() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 4, ..options }), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        wait_for_deletion_support(cluster)?;
        let leader = cluster.leader()?;
        cluster.pause((leader + 1) % 3)?;
        let request = cluster.admin(leader, "DELETE", "/v1/workloads/counter?delete_state=true");
        let reply = request.timeout(DEPLOY_TIMEOUT).send()?;
        cluster.resume((leader + 1) % 3)?;
        // The deletion succeeds if the paused node has already lost its lease.
        ensure!(reply.status == 200 || reply.json::<Value>()?["executed"] == "unknown", "{}", reply.text());
        ensure!(
            cluster.admin(leader, "GET", "/v1/workloads/counter").send()?.status == 404,
            "the workload is still deployed"
        );
        Ok(())
    });
}
