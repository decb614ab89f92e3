//! Deploys that keep or replace the shard function of a workload that has objects.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::clients::{run_clients_during, wait_for_more_calls};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::http::call_path;
use shardloom_harness::{ClusterOptions, artefacts};

/// Returns the path of a sample function with an extra custom section, as another build would have.
fn build(cluster: &Cluster, guest: &str, number: u8) -> Result<String> {
    let path = cluster.directory().join(format!("{guest}-{number}.wasm"));
    fs::write(&path, [fs::read(artefacts::guest(guest)?)?, vec![0, 3, 1, b'x', number]].concat())?;
    Ok(path.display().to_string())
}

fn deploy(cluster: &Cluster, guest: &str, name: &str, flags: &[&str]) -> Result<()> {
    cluster.deploy(guest, name, &[&["--state-scope", "object"], flags].concat())
}

fn expect_rejection(result: Result<()>, part: &str) -> Result<()> {
    let error = format!("{:#}", result.err().with_context(|| format!("no error about {part}"))?);
    ensure!(error.contains(part), "expected {part}: {error}");
    Ok(())
}

/// Returns the distinct shard functions of a workload's versions.
fn functions(cluster: &Cluster, name: &str) -> Result<BTreeSet<String>> {
    let workload: Value = serde_json::from_str(&cluster.cli(&["workloads", name, "--json"])?)?;
    let versions = workload["versions"].as_array().context("no versions")?;
    Ok(versions.iter().map(|version| version["shard_function"].to_string()).collect())
}

fn call(cluster: &Cluster, name: &str, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(0, name, key, method, body.as_bytes())?.ensure_ok()?.text())
}

#[test]
fn rebuild_applies_to_all_versions_under_load() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        deploy(cluster, "posted", "w", &["--shard-function", &build(cluster, "by-tenant", 0)?])?;
        let (first, calls) = (functions(cluster, "w")?, AtomicU64::new(0));
        let key = |client: usize, number: u64| format!("t{number}:{client}");
        // Each call creates an object, and sends a message to another one.
        let client = |client: usize, stop: &AtomicBool| {
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                let body = format!("sum:{client} 1");
                cluster.call(client, "w", &key(client, count), "pay", body.as_bytes())?.ensure_ok()?;
                count += 1;
                calls.fetch_add(1, Ordering::Relaxed);
            }
            Ok(count)
        };
        let ((), counts) = run_clients_during(0..3, client, || {
            for (number, flags) in [(1, &[][..]), (2, &["--canary", "50%"][..])] {
                wait_for_more_calls(&calls, 20, READY_TIMEOUT)?;
                let function = build(cluster, "by-tenant", number)?;
                deploy(cluster, "posted", "w", &[&["--shard-function", function.as_str()], flags].concat())?;
            }
            cluster.cli(&["rollback", "w"])?;
            cluster.cli(&["rollback", "w", "--to", "1"])?;
            wait_for_more_calls(&calls, 20, READY_TIMEOUT)
        })?;
        let last = functions(cluster, "w")?;
        ensure!(last.len() == 1 && last != first, "{first:?} became {last:?}");
        for (client, count) in counts.into_iter().enumerate() {
            cluster.wait("every message has run once", READY_TIMEOUT, |cluster| {
                let sum = call(cluster, "w", &format!("sum:{client}"), "get", "")?;
                ensure!(sum == count.to_string(), "{sum} of {count}");
                Ok(())
            })?;
            for number in (0..count).step_by(7) {
                ensure!(
                    call(cluster, "w", &key(client, number), "get", "")? == "-1",
                    "object {number} is lost"
                );
            }
        }

        // The comparison waits for the failover.
        let function = build(cluster, "by-tenant", 3)?;
        let leader = cluster.leader()?;
        cluster.kill(if leader == 2 { 1 } else { 2 })?;
        deploy(cluster, "posted", "w", &["--shard-function", &function])?;
        ensure!(call(cluster, "w", &key(0, 0), "get", "")? == "-1", "an object is lost");
        Ok(())
    });
}

#[test]
fn every_kind_of_object_prevents_a_move() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        // This function maps `trap` to no shard, and all keys used here to shard 0.
        let other = build(cluster, "faulty-shard-function", 0)?;
        let (old, rebuilt) = (build(cluster, "by-tenant", 0)?, build(cluster, "by-tenant", 1)?);
        let check = |guest, name, expected| {
            expect_rejection(deploy(cluster, guest, name, &["--shard-function", &other]), expected)?;
            deploy(cluster, guest, name, &["--shard-function", &rebuilt])
        };
        let names_key = r#"fails on the key "trap""#;

        deploy(cluster, "timed", "value", &["--shard-function", &old])?;
        call(cluster, "value", "trap", "add", "1")?;
        check("timed", "value", names_key)?;

        deploy(cluster, "timed", "timer", &["--shard-function", &old])?;
        call(cluster, "timer", "trap", "set", "later +3600000 add 1")?;
        check("timed", "timer", names_key)?;

        deploy(cluster, "timed", "pending", &["--shard-function", &old])?;
        cluster.cli(&["pause", "pending"])?;
        cluster.request(0, "POST", "/v1/send/pending/trap?method=add").body("1").send()?;
        check("timed", "pending", names_key)?;

        // The message stays in the outbox, because it exceeds the receiver's quota.
        deploy(cluster, "posted", "sender", &["--grant", "call:flight"])?;
        deploy(cluster, "timed", "flight", &["--shard-function", &old, "--limit", "state_bytes=1"])?;
        call(cluster, "sender", "a", "send", "flight trap add 100")?;
        let as_canary = ["--shard-function", &other, "--canary", "50%"];
        expect_rejection(deploy(cluster, "timed", "flight", &as_canary), names_key)?;

        deploy(cluster, "timed", "record", &["--shard-function", &old])?;
        let set = cluster.request(0, "POST", &call_path("record", "trap", "set"));
        set.header("idempotency-key", "once").body("later +3600000 add 1").send()?.ensure_ok()?;
        call(cluster, "record", "trap", "cancel", "later")?;
        check("timed", "record", "no state except idempotency records")?;

        cluster.deploy("timed", "shared", &["--shard-function", &old])?;
        call(cluster, "shared", "a", "add", "1")?;
        expect_rejection(
            cluster.deploy("timed", "shared", &["--shard-function", &rebuilt]),
            "With shard scope",
        )
    });
}

#[test]
fn deploy_without_function_keeps_it() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        deploy(cluster, "timed", "w", &["--shard-function", &build(cluster, "by-tenant", 0)?])?;
        let first = functions(cluster, "w")?;
        for number in 0..8 {
            call(cluster, "w", &format!("acme:{number}"), "add", "5")?;
        }
        deploy(cluster, "timed", "w", &["--config", "release=2"])?;
        cluster.cli(&["undeploy", "w"])?;
        deploy(cluster, "timed", "w", &[])?;
        ensure!(functions(cluster, "w")? == first, "the function was not kept");
        let built_in = ["--shard-function", "built-in"];
        expect_rejection(deploy(cluster, "timed", "w", &built_in), r#"would move the key "acme:"#)?;

        cluster.cli(&["undeploy", "w"])?;
        deploy(cluster, "timed", "w", &["--shard-function", &build(cluster, "by-tenant", 1)?])?;
        ensure!(call(cluster, "w", "acme:7", "get", "")? == "5", "the object is lost");

        deploy(cluster, "timed", "empty", &["--shard-function", &build(cluster, "by-tenant", 0)?])?;
        deploy(cluster, "timed", "empty", &built_in)?;
        ensure!(functions(cluster, "empty")?.contains("null"), "the built-in function is not in use");
        Ok(())
    });
}
