//! Version changes under load. Only a bad canary may fail calls, and only a rollback may return a key to an
//! older version.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts, until};

use crate::paced_load::{
    CALLS_BETWEEN, CALLS_TIMEOUT, CallResult, CommandSpan, WORKLOAD, run_timed, under_load,
};

fn deploy(cluster: &Cluster, flags: &[&str]) -> Result<CommandSpan> {
    let started = Instant::now();
    cluster.deploy("counter", WORKLOAD, flags)?;
    let finished_at = Instant::now();
    println!("deploy {}: {:?}", flags.join(" "), finished_at - started);
    Ok(CommandSpan { started, finished: finished_at })
}

fn workload_details(cluster: &Cluster) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&["workloads", "w", "--json"])?)?)
}

/// Returns the table row of a version.
fn row(details: &Value, version: u64) -> Result<&Value> {
    let rows = details["versions"].as_array().context("no versions")?;
    rows.iter()
        .find(|row| row["version"] == version)
        .with_context(|| format!("no version {version}: {details}"))
}

fn canary_shards(details: &Value) -> Result<BTreeSet<u64>> {
    let shards = details["canary"]["shards"].as_array().with_context(|| format!("no canary: {details}"))?;
    shards.iter().map(|shard| shard.as_u64().context("the shard is not a number")).collect()
}

#[test]
fn version_changes_fail_no_call() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        deploy(cluster, &["--config", "word=one"])?;
        let nodes: Vec<String> = (0..3).map(|node| cluster.url(node, "")).collect();
        let (steps, report) = under_load(&nodes, |progress| {
            progress.wait_for_calls(CALLS_BETWEEN)?;
            let second = deploy(cluster, &["--config", "word=two"])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            let canary = deploy(cluster, &["--config", "word=three", "--canary", "30%"])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            let canary_details = workload_details(cluster)?;
            for (version, state) in [(2, "current"), (3, "canary")] {
                let row = row(&canary_details, version)?;
                ensure!(row["state"] == state && row["errors"] == 0, "{row}");
                ensure!(row["calls"].as_u64() > Some(0) && row["p99_ms"].as_f64() > Some(0.0), "{row}");
            }
            let rejection = cluster.cli_output(&["promote", "nothing"])?;
            ensure!(!rejection.status.success(), "promote succeeded without a canary");
            let promotion = run_timed(cluster, &["promote", "w"])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            let rollback = run_timed(cluster, &["rollback", "w"])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            let end = CommandSpan { started: Instant::now(), finished: Instant::now() };
            Ok(([second, canary, promotion, rollback, end], canary_shards(&canary_details)?))
        })?;
        let ([second, canary, promotion, rollback, end], shards) = steps;
        report.check_all_answered()?;
        report.check_versions(&[(&rollback, 3, 2)])?;
        report.check_served_by(&[2], &second, &canary)?;
        report.check_served_by(&[2, 3], &canary, &promotion)?;
        report.check_served_by(&[3], &promotion, &rollback)?;
        report.check_served_by(&[2], &rollback, &end)?;
        for (key, samples) in &report.samples {
            let Some(shard) = report.shards.get(key) else { continue };
            for sample in
                samples.iter().filter(|s| s.sent > canary.finished && s.answered < promotion.started)
            {
                let on_canary = matches!(sample.result, CallResult::Version(3));
                ensure!(on_canary == shards.contains(shard), "{key} on shard {shard}: {sample:?}");
            }
        }
        println!("{}", report.format_pauses());
        Ok(())
    });
}

#[test]
fn bad_canary_fails_only_its_shards() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        deploy(cluster, &[])?;
        let nodes: Vec<String> = (0..3).map(|node| cluster.url(node, "")).collect();
        let (steps, report) = under_load(&nodes, |progress| {
            progress.wait_for_calls(CALLS_BETWEEN)?;
            // Its replies are limited to one digit, but the counters have two.
            let bad_deploy = deploy(cluster, &["--limit", "reply_bytes=1", "--canary", "30%"])?;
            until("the canary to fail", CALLS_TIMEOUT, || {
                let failed_count = progress.failed.load(Ordering::Relaxed);
                ensure!(failed_count >= 20, "{failed_count} calls have failed");
                Ok(())
            })?;
            let canary_details = workload_details(cluster)?;
            let (current, canary) = (row(&canary_details, 1)?, row(&canary_details, 2)?);
            ensure!(current["errors"] == 0 && current["calls"].as_u64() > Some(0), "{current}");
            ensure!(canary["error_rate"] == 1.0 && canary["errors"].as_u64() >= Some(20), "{canary}");
            let rollback = run_timed(cluster, &["rollback", "w"])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            ensure!(workload_details(cluster)?["canary"].is_null(), "the canary is still running");
            Ok((bad_deploy, rollback, canary_shards(&canary_details)?))
        })?;
        let (bad_deploy, rollback, shards) = steps;
        report.check_versions(&[])?;
        for (key, samples) in &report.samples {
            for sample in samples {
                let CallResult::Failed(code) = &sample.result else { continue };
                let shard = report.shards.get(key).with_context(|| format!("{key} was never answered"))?;
                ensure!(
                    code == "guest-limit" && shards.contains(shard),
                    "{key} on shard {shard}: {sample:?}"
                );
                ensure!(
                    sample.answered > bad_deploy.started && sample.sent < rollback.finished,
                    "a call failed outside the canary period: {sample:?}"
                );
            }
        }
        println!("{}", report.format_pauses());
        Ok(())
    });
}

#[test]
fn failover_during_canary_keeps_version() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        deploy(cluster, &["--config", "word=one"])?;
        // No client calls the victim directly, but they do call keys that it owns.
        let nodes: Vec<String> = (0..2).map(|node| cluster.url(node, "")).collect();
        let (rollback, report) = under_load(&nodes, |progress| {
            progress.wait_for_calls(CALLS_BETWEEN)?;
            deploy(cluster, &["--config", "word=two", "--canary", "50%"])?;
            cluster.kill(2)?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            cluster.wait_until_served(CALLS_TIMEOUT)?;
            run_timed(cluster, &["promote", "w"])?;
            cluster.restart(2)?;
            cluster.wait_for_members(3, CALLS_TIMEOUT)?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            let rollback = run_timed(cluster, &["rollback", "w"])?;
            progress.wait_for_calls(CALLS_BETWEEN)?;
            Ok(rollback)
        })?;
        report.check_all_answered()?;
        report.check_versions(&[(&rollback, 2, 1)])?;
        println!("{}", report.format_pauses());
        Ok(())
    });
}

#[test]
fn identical_deploy_creates_no_version() {
    with_cluster(ClusterOptions::new(1).map(|options| ClusterOptions { shards: 4, ..options }), |cluster| {
        let deploy = |flags: &[&str]| cluster.deploy_file(&artefacts::guest("counter")?, "w", flags);
        deploy(&["--config", "build=good"])?;
        for (flags, version) in [(&["--config", "build=bad"][..], 2), (&["--canary", "50%"], 3)] {
            deploy(flags)?;
            let redeploy_output = deploy(flags)?;
            ensure!(
                redeploy_output.starts_with(&format!("w version {version} is already deployed")),
                "{redeploy_output}"
            );
        }
        for version in [2, 1] {
            cluster.cli(&["rollback", "w"])?;
            ensure!(workload_details(cluster)?["version"] == version);
        }
        Ok(())
    });
}
