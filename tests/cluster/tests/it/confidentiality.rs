//! Object keys, configuration and replies reach only the callers who may see them.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 4, ..ClusterOptions::new(nodes)? })
}

const KEY: &str = "planted-key\"planted-key";
const SECRET: &str = "planted-secret";
const CONFIG: &str = "planted-config";

fn create_token(cluster: &Cluster, role: &str, name: &str) -> Result<String> {
    Ok(cluster.cli(&["token", "create", "--role", role, "--name", name])?.trim().to_owned())
}

#[test]
fn no_route_shows_planted_data_to_a_lower_role() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("timed", "w", &["--state-scope=object", &format!("--config=password={CONFIG}")])?;
        let file = cluster.directory().join("secret");
        std::fs::write(&file, SECRET)?;
        cluster.cli(&["secrets", "set", "w", "token", "--file", &file.to_string_lossy()])?;
        let weigher = artefacts::guest("by-workload")?.display().to_string();
        cluster.cli(&["weigher", "set", &weigher])?;
        ensure!(
            cluster.cli(&["weigher", "set", &weigher, "--config", &format!("w.write={CONFIG}")]).is_err()
        );
        cluster.cli(&["send", "w", KEY, "none"])?;
        cluster.call(0, "w", KEY, "set", b"later +600000 add 1")?.ensure_ok()?;
        for command in [
            &["state", "w", KEY, "--set=a=1"][..],
            &["state", "w", KEY],
            &["timers", "w", KEY, "--drop", "later"],
        ] {
            cluster.cli(command)?;
        }
        for command in [
            &["timers", "w", KEY, "--drop", "none"][..],
            &["messages", "w", KEY, "--drop", "7"],
            &["call", "w", KEY, "none"],
        ] {
            ensure!(cluster.cli(command).is_err());
        }
        let api: Value = cluster.admin(0, "GET", "/v1/openapi.json").send()?.json()?;
        let mut routes = Vec::new();
        for (path, methods) in api["paths"].as_object().context("no paths")? {
            let path = match path.as_str() {
                "/v1/events" | "/v1/logs" => format!("{path}?follow=false"),
                _ => path
                    .replace("{name}", "w")
                    .replace("{workload}", "w")
                    .replace("{shard}", "0")
                    .replace(['{', '}'], ""),
            };
            let verbs = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter();
            routes.extend(
                verbs
                    .filter(|verb| methods[verb.to_lowercase()].is_object())
                    .map(|verb| (verb, path.clone())),
            );
        }
        // Changes come last, because they can remove the planted data.
        routes.sort_by_key(|(verb, _)| (*verb != "GET", *verb == "DELETE"));
        for (role, visible) in [
            ("admin", &["planted-key", CONFIG][..]),
            ("caller", &[]),
            ("reader", &[]),
            ("deployer", &[CONFIG]),
        ] {
            let token = create_token(cluster, role, &format!("test-{role}"))?;
            let mut replies = Vec::new();
            for (verb, path) in routes.iter().filter(|(verb, _)| *verb == "GET" || role != "admin") {
                let request = cluster.request(0, verb, path).token(&token);
                let request =
                    if verb.starts_with('P') { request.json(&serde_json::json!({})) } else { request };
                replies.push((path, request.send().with_context(|| path.clone())?.text()));
            }
            // A deployer debugs failed calls.
            let is_allowed = |path: &str, planted| {
                role == "deployer" && path.starts_with("/v1/logs") && planted == "planted-key"
            };
            for planted in ["planted-key", CONFIG, SECRET] {
                let revealing = Vec::from_iter(
                    replies
                        .iter()
                        .filter(|(path, text)| text.contains(planted) && !is_allowed(path, planted)),
                );
                ensure!(
                    revealing.is_empty() != visible.contains(&planted),
                    "{role}, {planted}: {revealing:?}"
                );
            }
        }
        Ok(())
    });
}

#[test]
fn only_the_sender_reads_the_reply_to_a_message() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("counter", "w", &["--callers", "token"])?;
        let [ada, bob] = ["ada", "bob"].map(|name| create_token(cluster, "caller", name).unwrap());
        let sent = cluster.request(0, "POST", "/v1/send/w/k?method=add").token(&ada).body("7").send()?;
        let path = format!("{}?wait_ms=10000", sent.header("location"));
        ensure!(cluster.request(0, "GET", &path).token(&ada).send()?.text() == "7");
        ensure!(cluster.request(0, "GET", &path).token(&bob).send()?.status == 404);

        let output = cluster.cli_output(&[
            "deploy",
            &artefacts::guest("counter")?.to_string_lossy(),
            "--name",
            "w",
        ])?;
        ensure!(String::from_utf8(output.stderr)?.contains("keeps its access rules: --callers"));
        Ok(())
    });
}
