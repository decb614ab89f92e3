//! A deploy that changes the shard function races with the workload's first write.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::join_client;
use shardloom_harness::cluster::{Cluster, DEPLOY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

/// Number of workloads to deploy, one after another. `SHARDLOOM_ROUNDS` overrides it.
const ROUNDS: u32 = 40;
/// Number of evenly spaced points during a deploy at which the first call is sent, in rotation.
const DELAY_STEPS: u32 = 20;

fn deploy(cluster: &Cluster, node: usize, name: &str, manifest: &Value) -> Result<u16> {
    let deploy = cluster.admin(node, "PUT", &format!("/v1/workloads/{name}")).json(manifest);
    Ok(deploy.timeout(DEPLOY_TIMEOUT).send()?.status)
}

/// Deploys a workload, then redeploys it with a shard function while one write is sent after `delay`. Returns
/// the status of the second deploy.
fn round(
    cluster: &Cluster,
    name: &str,
    plain_spec: &Value,
    function_spec: &Value,
    delay: Duration,
) -> Result<u16> {
    let key = "acme:first";
    ensure!(deploy(cluster, 0, name, plain_spec)? == 200, "{name} is not deployed");
    let (status, write_reply) = thread::scope(|scope| {
        let call = scope.spawn(|| {
            thread::sleep(delay);
            cluster.call(1, name, key, "add", b"5")
        });
        let status = deploy(cluster, 0, name, function_spec)?;
        Ok::<_, anyhow::Error>((status, join_client(call)??))
    })?;
    write_reply.ensure_ok()?;
    for node in 0..cluster.size() {
        let sum = cluster.call(node, name, key, "get", b"")?.ensure_ok()?.text();
        ensure!(sum == "5", "{name}, {delay:?} later, deploy {status}: node {node} returned {sum}");
    }
    Ok(status)
}

#[test]
fn first_write_survives_shard_function_change() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let function = artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("word-count", "timed", &["--shard-function", &function])?;
        let workload: Value = cluster.admin(0, "GET", "/v1/workloads/timed").send()?.ensure_ok()?.json()?;
        let plain_spec = json!({ "component": workload["component"] });
        let function_spec =
            json!({ "component": workload["component"], "shard_function": workload["shard_function"] });
        ensure!(function_spec["shard_function"].is_string(), "{workload}");
        let rounds = std::env::var("SHARDLOOM_ROUNDS").map_or(Ok(ROUNDS), |rounds| rounds.parse())?;
        // Measure how long such a deploy takes on this machine.
        ensure!(deploy(cluster, 0, "measured", &plain_spec)? == 200, "no deploy");
        let started = Instant::now();
        ensure!(
            deploy(cluster, 0, "measured", &function_spec)? == 200,
            "the deploy with a shard function failed"
        );
        let deploy_time = started.elapsed();
        let mut statuses: BTreeMap<u16, u32> = BTreeMap::new();
        for number in 0..rounds {
            let delay = deploy_time * (number % DELAY_STEPS) / DELAY_STEPS;
            let status = round(cluster, &format!("w{number}"), &plain_spec, &function_spec, delay)
                .with_context(|| format!("round {number} of deploys that take {deploy_time:?}"))?;
            *statuses.entry(status).or_default() += 1;
        }
        println!("deploys by status: {statuses:?}");
        ensure!(statuses.keys().all(|status| [200, 409].contains(status)), "{statuses:?}");
        Ok(())
    });
}
