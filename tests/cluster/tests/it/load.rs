//! Load measurement: `top`, `why WORKLOAD KEY`, skew warnings, and the input of weighers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

/// Timeout for calls to show in the load, which is sampled once a second.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(60);
const HOT_KEY: &str = "ada lovelace/1";

fn cli_json(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&[args, &["--json"]].concat())?)?)
}

fn rate(row: &Value, name: &str) -> f64 {
    row[format!("{name}_per_second")].as_f64().unwrap_or(f64::NAN)
}

#[test]
fn top_names_hot_key_only_to_admins() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "carts", &["--state-scope", "object"])?;
        cluster.deploy("counter", "blog", &[])?;
        let mut cold_keys = 0..;
        let top = cluster.wait("the hot key to lead", SAMPLE_TIMEOUT, |cluster| {
            for number in cold_keys.by_ref().take(30) {
                cluster.call(number % 3, "carts", HOT_KEY, "add", b"1")?.ensure_ok()?;
                cluster.call(number % 3, "blog", &format!("post-{number}"), "get", b"")?.ensure_ok()?;
            }
            let top = cli_json(cluster, &["top"])?;
            ensure!(top["keys"][0]["key"] == HOT_KEY && top["keys"][0]["workload"] == "carts", "{top}");
            Ok(top)
        })?;
        let key = &top["keys"][0];
        ensure!(rate(key, "writes") > 0.0 && rate(key, "reads") == 0.0 && rate(key, "cpu_ms") > 0.0, "{top}");
        let blog = cli_json(cluster, &["top", "blog"])?;
        ensure!(rate(&blog["total"], "reads") > 0.0 && rate(&blog["total"], "writes") == 0.0, "{blog}");
        ensure!(!blog.to_string().contains(HOT_KEY), "{blog}");

        let stamp = cluster.call(0, "carts", HOT_KEY, "get", b"")?.owner_and_epoch().context("no stamp")?;
        let why = cli_json(cluster, &["why", "carts", HOT_KEY])?;
        ensure!(why["shard"] == stamp.shard && why["key"]["key"] == HOT_KEY, "{why}");
        ensure!(cli_json(cluster, &["top", "carts"])?["workloads"][0]["fullest_shard"] == stamp.shard);
        ensure!(cluster.cli(&["top", "--shard", &stamp.shard.to_string()])?.contains(HOT_KEY));
        let error = cluster.cli(&["why", "user-7"]).err().context("a key was taken for a shard")?;
        ensure!(error.to_string().contains("why WORKLOAD KEY"), "{error}");

        let create = |name: &str, flags: &[&str]| {
            let token = cluster.cli(&[&["token", "create", "--name", name], flags].concat())?;
            anyhow::Ok(token.trim().to_owned())
        };
        for role in ["reader", "deployer"] {
            let token = create(role, &["--role", role])?;
            let load: Value =
                cluster.request(1, "GET", "/v1/load").token(&token).send()?.ensure_ok()?.json()?;
            ensure!(load["keys"].is_null() && !load.to_string().contains("ada"), "{load}");
        }
        let token = create("blogger", &["--role", "admin", "--workload", "blog"])?;
        for (path, status) in
            [("/v1/load", 403), ("/v1/load?workload=carts", 403), ("/v1/load?workload=blog", 200)]
        {
            let reply = cluster.request(1, "GET", path).token(&token).send()?;
            ensure!(reply.status == status && !reply.text().contains("ada"), "{path}: {}", reply.text());
        }

        cluster.cli(&["erase", "carts", HOT_KEY, "--yes"])?;
        let top = cluster.cli(&["top", "--limit", "200"])?;
        ensure!(!top.contains(HOT_KEY), "an erased key is listed: {top}");
        Ok(())
    });
}

#[test]
fn waiting_is_not_load() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("web-faulty", "web", &["--key-from", "path:1"])?;
        let total = cluster.wait("a call to be counted", SAMPLE_TIMEOUT, |cluster| {
            cluster.request(0, "GET", "/w/web/wait").header("shardloom-timeout-ms", "2000").send()?;
            let total = cli_json(cluster, &["top"])?["total"].take();
            ensure!(rate(&total, "reads") > 0.0, "{total}");
            Ok(total)
        })?;
        ensure!(rate(&total, "cpu_ms") / rate(&total, "reads") < 500.0, "{total}");
        Ok(())
    });
}

#[test]
fn status_warns_about_full_shard() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let function = artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("kv", "docs", &["--shard-function", &function])?;
        for number in 0..40 {
            cluster.call(0, "docs", &format!("acme:{number}"), "put", &[7; 32 << 10])?.ensure_ok()?;
        }
        let status = cluster.cli(&["status"])?;
        ensure!(status.contains("more than half of its state") && !status.contains("acme"), "{status}");
        Ok(())
    });
}

#[test]
fn weigher_config_survives_restart_and_backup() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("counter", "carts", &[])?;
        let weigher = artefacts::guest("by-workload")?.display().to_string();
        cluster.cli(&["weigher", "set", &weigher, "--config", "carts.write=100000"])?;
        cluster.wait("the writes to be weighed", SAMPLE_TIMEOUT, |cluster| {
            cluster.call(0, "carts", "ada", "add", b"1")?.ensure_ok()?;
            let run = cli_json(cluster, &["weigher", "run"])?;
            ensure!(run["weights"]["max"].as_u64() > Some(10_000), "{run}");
            Ok(())
        })?;
        let run = cli_json(cluster, &["weigher", "run", "--dry-run", "--config", "carts.write=0"])?;
        ensure!(run["weights"]["max"] == 1, "{run}");
        cluster.cli(&["plan", "--config", "carts.write=0"])?;

        let old_weigher = artefacts::guest("by-busy-time")?.display().to_string();
        let error = cluster.cli(&["weigher", "set", &old_weigher, "--config", "a=b"]).err();
        ensure!(error.is_some_and(|error| error.to_string().contains("takes no config")));

        let config = json!({ "carts.write": "100000" });
        for node in 0..2 {
            cluster.kill(node)?;
            cluster.restart(node)?;
        }
        cluster.wait_until_served(SAMPLE_TIMEOUT)?;
        ensure!(cli_json(cluster, &["weigher", "show"])?["config"] == config);
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.cli(&["backup", &backup])?;
        let target = Cluster::start(1)?;
        target.cli(&["restore", &backup])?;
        ensure!(cli_json(&target, &["weigher", "show"])?["config"] == config);

        target.cli(&["weigher", "set", &weigher])?;
        ensure!(cli_json(&target, &["weigher", "show"])?["config"].is_null());
        Ok(())
    });
}

#[test]
fn planner_uses_the_weights_that_are_shown() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("kv", "docs", &[])?;
        cluster.call(0, "docs", "large", "put", &[7; 40 << 10])?.ensure_ok()?;
        let by_size = artefacts::guest("by-state-size")?.display().to_string();
        // Repeating a weigher gives the same weights as before.
        for step in ["size", "size", "unset", "size", "uniform", "uniform", "size", "unset", "unset"] {
            match step {
                "size" => cluster.cli(&["weigher", "set", &by_size])?,
                "uniform" => cluster.cli(&["weigher", "set", "--built-in", "uniform"])?,
                _ => cluster.cli(&["weigher", "unset"])?,
            };
            let weigher = cli_json(cluster, &["weigher", "show"])?;
            ensure!(weigher["last_run"].is_null() == (step == "unset"), "after {step}: {weigher}");
            cluster.wait("the planner's weights", SAMPLE_TIMEOUT, |cluster| {
                let shown: u64 = cluster.shards(0)?.iter().map(|shard| u64::from(shard.weight)).sum();
                ensure!(shown == 64 + u64::from(step == "size"), "after {step}: {shown}");
                let plan = cli_json(cluster, &["plan"])?;
                ensure!(plan["nodes"][0]["before"]["owned_weight"] == shown, "after {step}: {shown}, {plan}");
                Ok(())
            })?;
        }
        Ok(())
    });
}

#[test]
fn readers_see_no_failed_key_and_no_weigher_config() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let guest = |name| artefacts::guest(name).map(|path| path.display().to_string());
        cluster.deploy("counter", "carts", &["--shard-function", &guest("faulty-shard-function")?])?;
        ensure!(cluster.call(0, "carts", "trap", "get", b"")?.ensure_ok().is_err());
        cluster.cli(&["weigher", "set", &guest("by-workload")?, "--config", "carts=31337"])?;
        let token = cluster.cli(&["token", "create", "--name", "viewer", "--role", "reader"])?;
        for (path, visible, private) in
            [("/v1/status", "shard function of carts", "for key"), ("/v1/admin/weigher", "carts", "31337")]
        {
            let for_admin = cluster.admin(0, "GET", path).send()?.ensure_ok()?.text();
            ensure!(for_admin.contains(private), "{for_admin}");
            let for_reader = cluster.request(0, "GET", path).token(token.trim()).send()?.ensure_ok()?.text();
            ensure!(for_reader.contains(visible) && !for_reader.contains(private), "{for_reader}");
        }
        Ok(())
    });
}
