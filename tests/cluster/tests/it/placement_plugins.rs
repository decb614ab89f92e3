//! Custom shard functions and weighers in a running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::artefacts;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// Timeout for a new plan to take effect.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(40);

/// Returns the shards that hold a tenant's keys.
fn shards_of(cluster: &Cluster, tenant: &str) -> Result<BTreeSet<u32>> {
    (0..20)
        .map(|key| {
            let reply =
                cluster.call(key % 3, "tenants", &format!("{tenant}:item-{key}"), "", b"")?.ensure_ok()?;
            Ok(reply.owner_and_epoch().context("the reply has no owner stamp")?.shard)
        })
        .collect()
}

#[test]
fn shard_function_colocates_tenant() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let function = artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("word-count", "tenants", &["--shard-function", &function])?;
        let mut used_shards = BTreeSet::new();
        for tenant in ["acme", "globex", "initech", "umbrella", "hooli"] {
            let shards = shards_of(cluster, tenant)?;
            ensure!(shards.len() == 1, "{tenant} is on {shards:?}");
            used_shards.extend(shards);
        }
        ensure!(used_shards.len() > 1, "all tenants are on one shard");
        Ok(())
    });
}

#[test]
fn weigher_balances_load() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("faulty", "busy", &[])?;
        // Send all load to shards that one node owns.
        let busy = cluster.id_of(1)?;
        let keys = hot_keys(cluster, &busy)?;
        let before = load(cluster, &keys)?;
        let weigher = artefacts::guest("by-busy-time")?.display().to_string();
        cluster.cli(&["weigher", "set", &weigher])?;
        // Load is sampled periodically and smoothed, so the weigher sees it only after several calls.
        cluster.wait(
            "weights that distinguish busy shards from idle ones",
            REBALANCE_TIMEOUT,
            |cluster| {
                load(cluster, &keys)?;
                let reply: Value = serde_json::from_str(&cluster.cli(&["weigher", "run", "--json"])?)?;
                ensure!(reply["weights"]["max"].as_u64() > reply["weights"]["min"].as_u64(), "{reply}");
                Ok(())
            },
        )?;

        let after = cluster.wait("the hot shards to spread", REBALANCE_TIMEOUT, |cluster| {
            let after = load(cluster, &keys)?;
            ensure!(after.len() > 1, "all calls still go to one node: {after:?}");
            Ok(after)
        })?;
        println!("calls by node before {before:?}, after {after:?}");
        ensure!(after.values().max() < before.values().max(), "before {before:?}, after {after:?}");

        // A dry run reports the weights without applying them.
        let before = weights(cluster, 0)?;
        let uniform = cluster.cli(&["weigher", "run", "--dry-run", "--built-in", "uniform"])?;
        ensure!(uniform.contains("nothing was changed") && uniform.contains("PROPOSED"), "{uniform}");
        ensure!(weights(cluster, 0)?.iter().max() > Some(&1), "weights were {before:?}");

        let output = cluster.cli(&["weigher", "show", "--json"])?;
        ensure!(serde_json::from_str::<Value>(&output)?["weights_set"] == true, "{output}");
        cluster.cli(&["weigher", "unset"])?;
        cluster.wait_until_served(REBALANCE_TIMEOUT)
    });
}

#[test]
fn failing_weigher_alarms_and_keeps_weights() {
    // Depending on the shard count, the weigher traps, loops, returns too few weights, or returns weights
    // that are too large.
    for (shards, expected) in [
        (1, "the weigher trapped"),
        (2, "the weigher ran out of fuel"),
        (3, "the weigher returned 2 weights for 3 shards"),
        (5, "the weigher returned weight 4294967295 for shard 0"),
    ] {
        with_cluster(ClusterOptions::new(2).map(|options| ClusterOptions { shards, ..options }), |cluster| {
            cluster.deploy("word-count", "words", &[])?;
            // Set weights that differ from the defaults.
            cluster.cli(&["weigher", "set", "--built-in", "by-load"])?;
            let before = weights(cluster, 0)?;
            ensure!(before.iter().all(|weight| *weight >= 10), "{before:?}");
            let weigher = artefacts::guest("faulty-weigher")?.display().to_string();
            let rejection = cluster.cli_output(&["weigher", "set", &weigher])?;
            ensure!(!rejection.status.success(), "a weigher that returns no weights was accepted");
            ensure!(cluster.cli(&["weigher", "show"])?.contains("by-load"), "the weigher was replaced");
            ensure!(weights(cluster, 0)? == before, "the weights have changed");

            // Without a current weigher, it is set and raises the alarm.
            cluster.cli(&["weigher", "unset"])?;
            let before = weights(cluster, 0)?;
            ensure!(!cluster.cli_output(&["weigher", "set", &weigher])?.status.success());
            for node in 0..2 {
                ensure!(weights(cluster, node)? == before, "the weights have changed on node {node}");
                let status = cluster.wait("the warning", REBALANCE_TIMEOUT, |cluster| {
                    let reply = cluster.admin(node, "GET", "/v1/status").send()?.ensure_ok()?;
                    let warnings = reply.json::<Value>()?["warnings"].to_string();
                    ensure!(warnings.contains(expected), "node {node} has the warnings {warnings}");
                    Ok(warnings)
                })?;
                ensure!(
                    status.contains("shardloom weigher unset"),
                    "the status does not suggest a fix: {status}"
                );
                cluster.call(node, "words", "key", "", b"")?.ensure_ok()?;
            }
            let output = cluster.cli(&["status"])?;
            ensure!(output.contains(expected), "{output}");
            let output = cluster.cli(&["weigher", "show"])?;
            ensure!(output.contains("alarm") && output.contains(expected), "{output}");
            cluster.cli(&["weigher", "unset"])?;
            ensure!(
                !cluster.cli(&["status"])?.contains(expected),
                "the warning remains after the weigher was removed"
            );
            Ok(())
        });
    }
}

#[test]
fn weigher_survives_leader_failover() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("faulty", "busy", &[])?;
        let keys = hot_keys(cluster, &cluster.id_of(1)?)?;
        load(cluster, &keys)?;
        cluster.cli(&["weigher", "set", "--built-in", "by-load"])?;
        cluster.wait(
            "weights that distinguish busy shards from idle ones",
            REBALANCE_TIMEOUT,
            |cluster| {
                load(cluster, &keys)?;
                cluster.cli(&["weigher", "run"])?;
                let weights = weights(cluster, 0)?;
                ensure!(weights.iter().max() > weights.iter().min(), "{weights:?}");
                Ok(())
            },
        )?;
        let leader = cluster.leader()?;
        let before = weights(cluster, leader)?;
        cluster.kill(leader)?;
        let next = cluster.wait("the next leader", REBALANCE_TIMEOUT, |cluster| {
            let next = cluster.leader()?;
            ensure!(next != leader, "the dead node is still reported as the leader");
            Ok(next)
        })?;
        let after = weights(cluster, next)?;
        ensure!(after.iter().max() > after.iter().min(), "before {before:?}, after {after:?}");
        cluster.wait_until_served(REBALANCE_TIMEOUT)?;
        let run_report: Value = serde_json::from_str(&cluster.cli(&["weigher", "run", "--json"])?)?;
        ensure!(run_report["built_in"] == "by-load", "{run_report}");
        Ok(())
    });
}

/// Returns the weights of all shards, as reported by `node`.
fn weights(cluster: &Cluster, node: usize) -> Result<Vec<u64>> {
    let shards: Vec<Value> = cluster.admin(node, "GET", "/v1/shards").send()?.ensure_ok()?.json()?;
    shards.iter().map(|shard| shard["weight"].as_u64().context("a shard without a weight")).collect()
}

#[test]
fn transfer_within_tenant_is_atomic() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let function = artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("bank", "bank", &["--shard-function", &function])?;
        let call = |node: usize, key: &str, method: &str, body: &str| {
            cluster.call(node, "bank", key, method, body.as_bytes())
        };
        // Each account has its own key, and each call goes through a different node.
        call(0, "acme:ann", "open", r#"{"account": "ann", "amount": 100}"#)?.ensure_ok()?;
        call(1, "acme:bob", "open", r#"{"account": "bob", "amount": 0}"#)?.ensure_ok()?;
        let mut shards = BTreeSet::new();
        for round in 0..10 {
            let key = ["acme:ann", "acme:bob", "acme"][round % 3];
            let transfer_reply =
                call(round % 3, key, "transfer", r#"{"from": "ann", "to": "bob", "amount": 10}"#)?
                    .ensure_ok()?;
            shards.insert(transfer_reply.owner_and_epoch().context("no owner stamp")?.shard);
            let (ann, bob) = (90 - 10 * round, 10 + 10 * round);
            ensure!(
                transfer_reply.text() == format!(r#"{{"ann":{ann},"bob":{bob}}}"#),
                "{}",
                transfer_reply.text()
            );
        }
        ensure!(shards.len() == 1, "the accounts are on {shards:?}");
        // A transfer that cannot complete has no partial effect.
        let rejection = call(2, "acme:bob", "transfer", r#"{"from": "ann", "to": "bob", "amount": 1}"#)?;
        ensure!(rejection.status == 409, "{}", rejection.text());
        let balances = call(0, "acme:zoe", "balances", "")?.ensure_ok()?;
        ensure!(balances.text() == r#"{"ann":0,"bob":100}"#, "{}", balances.text());

        // After the owner dies, both accounts fail over together.
        let owner = cluster.index_of(&balances.owner_and_epoch().context("no owner stamp")?.node)?;
        cluster.kill(owner)?;
        let other_node = (owner + 1) % 3;
        let balances = cluster.wait("the next owner", REBALANCE_TIMEOUT, |cluster| {
            cluster.call(other_node, "bank", "acme:ann", "balances", b"")?.ensure_ok()
        })?;
        ensure!(balances.text() == r#"{"ann":0,"bob":100}"#, "{}", balances.text());

        // Without the shard function, the two keys can be on different shards.
        cluster.deploy("bank", "apart", &[])?;
        let shard = |key: &str| {
            let reply = cluster.call(other_node, "apart", key, "balances", b"")?.ensure_ok()?;
            Ok::<u32, anyhow::Error>(reply.owner_and_epoch().context("no owner stamp")?.shard)
        };
        ensure!(
            shard("acme:ann")? != shard("acme:bob")?,
            "the built-in function put both on one shard by chance"
        );
        Ok(())
    });
}

#[test]
fn failing_shard_function_spares_other_keys() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let function = artefacts::guest("faulty-shard-function")?.display().to_string();
        cluster.deploy("word-count", "words", &["--shard-function", &function])?;
        for key in ["trap", "out-of-range", "loop", "alloc"] {
            let failed_reply = cluster.call(0, "words", key, "", b"")?;
            ensure!(failed_reply.code() == "shard-function-failed", "{key}: {}", failed_reply.text());
            cluster.call(1, "words", "fine", "", b"")?.ensure_ok()?;
        }
        let status = cluster.cli(&["status"])?;
        for part in ["the shard function of words failed", "4 recent call(s)", "Fix the function"] {
            ensure!(status.contains(part), "{part:?} is not in {status}");
        }
        // Changing the function of a workload with state is rejected. The suggested workarounds succeed.
        let by_tenant = artefacts::guest("by-tenant")?.display().to_string();
        let file = artefacts::guest("word-count")?;
        let deploy_result = cluster.deploy_file(&file, "words", &["--shard-function", &by_tenant]);
        let message = deploy_result.err().context("the deploy succeeded")?.to_string();
        ensure!(message.contains("words has state") && message.contains("another name"), "{message}");
        cluster.deploy_file(&file, "other-words", &["--shard-function", &by_tenant])?;
        cluster.cli(&["undeploy", "words", "--delete-state"])?;
        cluster.deploy_file(&file, "words", &["--shard-function", &by_tenant])?;
        let fresh_reply = cluster.call(2, "words", "fine", "get", b"")?.ensure_ok()?;
        ensure!(fresh_reply.text() == "0", "{}", fresh_reply.text());
        let served_reply = cluster.call(0, "words", "trap", "", b"")?.ensure_ok()?;
        ensure!(served_reply.text() == "1", "{}", served_reply.text());
        ensure!(
            !cluster.cli(&["status"])?.contains("the shard function of words"),
            "the warning remains after the function was removed"
        );
        Ok(())
    });
}

/// Returns keys on several shards that `owner` owns.
fn hot_keys(cluster: &Cluster, owner: &str) -> Result<Vec<String>> {
    let mut by_shard = BTreeMap::new();
    for key in 0..400 {
        let key = format!("hot-{key}");
        let stamp = cluster
            .call(0, "busy", &key, "ok", b"")?
            .ensure_ok()?
            .owner_and_epoch()
            .context("no owner stamp")?;
        if stamp.node == owner {
            by_shard.insert(stamp.shard, key);
        }
        if by_shard.len() == 6 {
            break;
        }
    }
    ensure!(by_shard.len() >= 4, "only {} shards were found on one node", by_shard.len());
    Ok(by_shard.into_values().collect())
}

/// Sends slow calls to `keys`, and returns the number of calls that each node ran.
fn load(cluster: &Cluster, keys: &[String]) -> Result<BTreeMap<String, u32>> {
    let mut calls = BTreeMap::new();
    for _ in 0..5 {
        for key in keys {
            let reply = cluster.call(0, "busy", key, "slow", b"20")?.ensure_ok()?;
            *calls.entry(reply.owner_and_epoch().context("no owner stamp")?.node).or_default() += 1;
        }
    }
    Ok(calls)
}
