//! Nodes that cannot compile a deployed component.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

/// Timeout for a node to compile, and for shards to move.
const TIMEOUT: Duration = Duration::from_secs(120);
/// No compiler process finishes this quickly.
const NO_TIME_TO_COMPILE: &str = "--set=timings.compile_ms=1";

fn owned_count(cluster: &Cluster, node: &str) -> Result<usize> {
    Ok(cluster.shards(0)?.iter().filter(|shard| shard.owner.as_deref() == Some(node)).count())
}

fn wait_until_ready(cluster: &Cluster, node: usize) -> Result<()> {
    cluster.wait("the node to be ready", TIMEOUT, |cluster| {
        cluster.request(node, "GET", "/readyz").send()?.ensure_ok().map(drop)
    })
}

fn wait_for_warning(cluster: &Cluster, parts: &[&str]) -> Result<()> {
    cluster.wait("a warning", TIMEOUT, |cluster| {
        let warnings = cluster.status(0)?.warnings;
        let is_match = |warning: &String| parts.iter().all(|part| warning.contains(part));
        ensure!(warnings.iter().any(is_match), "{warnings:?}");
        Ok(())
    })
}

/// Deletes a stopped node's compiled code for a deployed component, as an upgrade of the compiler would.
fn remove_compiled(cluster: &Cluster, node: usize, digest: &str) -> Result<()> {
    for file in std::fs::read_dir(cluster.node(node).data_directory().join("components"))? {
        let file = file?;
        let name = file.file_name().to_string_lossy().into_owned();
        if name.starts_with(digest) && name.ends_with(".native") {
            std::fs::remove_file(file.path())?;
        }
    }
    Ok(())
}

fn digest_of(cluster: &Cluster, workload: &str) -> Result<String> {
    let path = format!("/v1/workloads/{workload}");
    let workload: Value = cluster.admin(0, "GET", &path).send()?.ensure_ok()?.json()?;
    let component = workload["component"].as_str().with_context(|| format!("no component in {workload}"))?;
    Ok(component.trim_start_matches("sha256:").to_owned())
}

#[test]
fn node_that_cannot_compile_owns_no_shards() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let mut flags = cluster.join_flags(&cluster.create_token()?)?;
        flags.push(NO_TIME_TO_COMPILE.to_owned());
        let joiner = cluster.add(&flags)?;
        cluster.wait_for_members(2, READY_TIMEOUT)?;
        let id = cluster.id_of(joiner)?;
        let failure = format!("node {id} cannot run counter");
        wait_for_warning(cluster, &[&failure, "timings.compile_ms", "owns no shards"])?;
        cluster.wait("the node to hold replicas, but not to serve", TIMEOUT, |cluster| {
            let ready = cluster.request(joiner, "GET", "/readyz").send()?;
            ensure!(ready.status == 503 && ready.text().contains("other nodes can run"), "{}", ready.text());
            ensure!(
                cluster.shards(0)?.iter().all(|shard| shard.replicas.contains(&id)),
                "replicas are missing"
            );
            ensure!(owned_count(cluster, &id)? == 0, "it owns shards");
            for key in 0..32 {
                cluster.call(joiner, "counter", &key.to_string(), "add", b"1")?.ensure_ok()?;
            }
            let why = cluster.cli(&["why", "0"])?;
            ensure!(why.contains(&failure), "{why}");
            Ok(())
        })?;
        // The deploy goes to the healthy node, and bypasses the harness's cache of compiled code.
        let file = artefacts::guest("counter")?.display().to_string();
        let mut command_line = cluster.command_line();
        command_line.servers.truncate(1);
        let output = command_line.command(&["deploy", &file, "--config", "v=2"])?.output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(error.contains(&format!("node {id} did not confirm")), "{error}");
        ensure!(!output.status.success() && error.contains("timings.compile_ms"), "{error}");

        cluster.terminate(joiner)?;
        cluster.restart(joiner)?;
        wait_until_ready(cluster, joiner)?;
        cluster.wait("shards to move to the node", TIMEOUT, |cluster| {
            ensure!(owned_count(cluster, &id)? > 0, "it owns none");
            let warnings = cluster.status(0)?.warnings;
            ensure!(!warnings.iter().any(|warning| warning.contains(&failure)), "{warnings:?}");
            Ok(())
        })
    });
}

#[test]
fn component_that_no_node_can_compile_affects_only_its_workload() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        cluster.deploy("kv", "kv", &[])?;
        let digest = digest_of(cluster, "kv")?;
        for node in [1, 0] {
            cluster.kill(node)?;
            remove_compiled(cluster, node, &digest)?;
        }
        (0..2).try_for_each(|node| cluster.restart_with(node, &[NO_TIME_TO_COMPILE.to_owned()]))?;
        (0..2).try_for_each(|node| wait_until_ready(cluster, node))?;
        wait_for_warning(cluster, &["cannot run kv", "Calls to these workloads fail"])?;
        cluster.wait("only the calls to kv to fail", TIMEOUT, |cluster| {
            for key in (0..16).map(|key| key.to_string()) {
                cluster.call(0, "counter", &key, "add", b"1")?.ensure_ok()?;
                let problem: Value = cluster.call(0, "kv", &key, "put", b"1")?.json()?;
                let detail = problem["detail"].as_str().unwrap_or_default();
                ensure!(problem["code"] == "shard-unavailable" && problem["executed"] == "no", "{problem}");
                ensure!(
                    detail.contains("cannot run kv") && detail.contains("timings.compile_ms"),
                    "{problem}"
                );
            }
            Ok(())
        })?;
        cluster.cli(&["undeploy", "kv"])?;
        cluster.wait("the warning to end", TIMEOUT, |cluster| {
            let warnings = cluster.status(0)?.warnings;
            ensure!(!warnings.iter().any(|warning| warning.contains("cannot run")), "{warnings:?}");
            Ok(())
        })
    });
}
