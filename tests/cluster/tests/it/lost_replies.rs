//! Replies are lost on the way back to the forwarding node, while other clients write to the same shard. Each
//! call takes effect exactly once.
//!
//! `SHARDLOOM_RUNS=50` sets the number of runs. The runs alternate between the scenarios, on one cluster.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use shardloom_harness::clients::{join_client, run_clients};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::Reply;
use shardloom_harness::http::call_path;
use shardloom_harness::relay::Relay;
use shardloom_harness::{ClusterOptions, HttpClient, until};

const WORKLOAD: &str = "counter";
/// Default number of runs: one per scenario.
const RUNS: usize = 2;
/// Number of concurrent writers, each with its own key on the same shard.
const WRITERS: usize = 8;
/// Calls per writer. The total exceeds the number of replies that a shard retains.
const WRITES: u64 = 400;
/// The call's deadline on the forwarding node.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for any step on a loaded machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

/// The event that follows the lost reply and the other writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LostReplyScenario {
    /// The call is retried through the third node.
    Relayed,
    /// The owner dies, and the shard fails over.
    OwnerKilled,
}

fn runs() -> Result<usize> {
    match std::env::var("SHARDLOOM_RUNS") {
        Ok(runs) => runs.parse().context("SHARDLOOM_RUNS is not a number"),
        Err(_) => Ok(RUNS),
    }
}

#[test]
fn lost_reply_call_executes_once() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 8, ..options }), |cluster| {
        cluster.deploy("counter", WORKLOAD, &[])?;
        // Prevent the repeatedly killed owner from being quarantined.
        cluster.cli(&["settings", "set", "flap_limit=0"])?;
        let owner = (cluster.leader()? + 1) % 3;
        let relay = Relay::install(cluster, owner)?;
        for run in 0..runs()? {
            let scenario =
                if run % 2 == 0 { LostReplyScenario::Relayed } else { LostReplyScenario::OwnerKilled };
            lose_a_reply(cluster, &relay, owner, run, scenario)
                .with_context(|| format!("run {run}, {scenario:?}"))?;
        }
        Ok(())
    });
}

/// Runs one scenario in which the owner receives a forwarded call, but its reply is dropped.
fn lose_a_reply(
    cluster: &mut Cluster,
    relay: &Relay,
    owner: usize,
    run: usize,
    scenario: LostReplyScenario,
) -> Result<()> {
    cluster.wait_for_members(3, STEP_TIMEOUT)?;
    cluster.wait_until_settled(STEP_TIMEOUT)?;
    if cluster.leader()? == owner {
        cluster.cli(&["step-down"])?;
    }
    let leader = cluster.leader()?;
    let ingress = 3 - owner - leader;
    let keys = keys_of_one_shard(cluster, owner, run)?;
    let (call_key, other_keys) = keys.split_first().context("no keys")?;
    let url = |node: usize, key: &str| cluster.url(node, &call_path(WORKLOAD, key, "add"));
    let ingress_url = url(ingress, call_key);
    let writer_urls: Vec<String> = other_keys.iter().map(|key| url(owner, key)).collect();

    relay.drop_packets_to(cluster.node(ingress).addresses.peer.ip());
    let reply = thread::scope(|scope| {
        let call = scope.spawn(|| add(&HttpClient::new(), &ingress_url));
        until("the call to be executed", STEP_TIMEOUT, || {
            let total = cluster.call(owner, WORKLOAD, call_key, "get", b"")?.ensure_ok()?.text();
            ensure!(total == "1", "the total is {total}");
            Ok(())
        })?;
        // Suspend the forwarding node, or it would retry before the others have written.
        cluster.pause(ingress)?;
        run_clients(&writer_urls, |url| write(url))?;
        if scenario == LostReplyScenario::OwnerKilled {
            cluster.pause(owner)?;
        }
        cluster.resume(ingress)?;
        join_client(call)?
    })?;
    relay.heal()?;
    if scenario == LostReplyScenario::OwnerKilled {
        cluster.kill(owner)?;
        cluster.restart(owner)?;
        cluster.wait_until_served(STEP_TIMEOUT)?;
    }
    check_reply(&reply, scenario)?;
    for (key, total) in std::iter::once((call_key, 1)).chain(other_keys.iter().map(|key| (key, WRITES))) {
        let actual = cluster.call(ingress, WORKLOAD, key, "get", b"")?.ensure_ok()?.text();
        ensure!(
            actual == total.to_string(),
            "{key} reads {actual}, expected {total}; the caller got {reply:?}"
        );
    }
    Ok(())
}

/// Returns keys on one shard that `owner` owns: one for the call, and one per writer.
fn keys_of_one_shard(cluster: &Cluster, owner: usize, run: usize) -> Result<Vec<String>> {
    let id = cluster.id_of(owner)?;
    let mut keys_by_shard: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for number in 0.. {
        let key = format!("{run}-{number}");
        let stamp = cluster
            .call(owner, WORKLOAD, &key, "get", b"")?
            .ensure_ok()?
            .owner_and_epoch()
            .context("no owner stamp")?;
        if stamp.node != id {
            continue;
        }
        let keys = keys_by_shard.entry(stamp.shard).or_default();
        keys.push(key);
        if keys.len() > WRITERS {
            return Ok(std::mem::take(keys));
        }
    }
    Err(anyhow!("the node owns no shard"))
}

fn add(http: &HttpClient, url: &str) -> Result<Reply> {
    let request =
        http.request("POST", url).header("shardloom-timeout-ms", &CALL_TIMEOUT.as_millis().to_string());
    request.body("1").timeout(CALL_TIMEOUT * 2).send()
}

fn write(url: &str) -> Result<()> {
    let http = HttpClient::with_connections(1);
    for total in 1..=WRITES {
        let actual = add(&http, url)?.ensure_ok()?.text();
        ensure!(actual == total.to_string(), "{actual} after {total} additions");
    }
    Ok(())
}

/// Checks that the caller got the original reply or, if that was lost with the owner, an error saying that
/// the call executed.
fn check_reply(reply: &Reply, scenario: LostReplyScenario) -> Result<()> {
    if reply.status == 200 {
        ensure!(reply.text() == "1", "the call was executed twice: {reply:?}");
        return Ok(());
    }
    let problem: serde_json::Value = reply.json()?;
    let reports_executed =
        problem["detail"].as_str().is_some_and(|detail| detail.starts_with("the call was executed"));
    ensure!(scenario == LostReplyScenario::OwnerKilled && reports_executed, "{problem}");
    ensure!((&problem["executed"], &problem["retryable"]) == (&"unknown".into(), &false.into()), "{problem}");
    Ok(())
}
