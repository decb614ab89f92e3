//! Failures are reported consistently in the log, in `shardloom workloads` and in the metrics.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// Timeout for any step on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 4, ..ClusterOptions::new(nodes)? })
}

/// Returns the log lines about a workload's failures.
fn failures(cluster: &Cluster, workload: &str) -> Result<Vec<Value>> {
    let lines = cluster.cli(&["logs", workload, "--json"])?;
    let lines = lines.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    Ok(lines.into_iter().filter(|line| line["failure"].is_object()).collect())
}

fn errors(cluster: &Cluster, workload: &str) -> Result<u64> {
    let output: Value = serde_json::from_str(&cluster.cli(&["workloads", workload, "--json"])?)?;
    output["versions"][0]["errors"].as_u64().context("no error count")
}

#[test]
fn suggested_log_command_works_after_restart() {
    with_cluster(options(3), |cluster| {
        cluster.deploy("faulty", "w", &[])?;
        let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
        let mut detail = String::new();
        for key in keys {
            let problem: Value =
                cluster.call(0, "w", key, "log-then-trap", format!("thrown by {key}").as_bytes())?.json()?;
            detail = problem["detail"].as_str().context("no detail")?.to_owned();
        }
        let command: Vec<&str> =
            detail.rsplit('`').nth(1).context("no command")?.split(' ').skip(1).collect();
        for node in 0..cluster.size() {
            cluster.terminate(node)?;
            cluster.restart(node)?;
            cluster.wait_until_served(WAIT_TIMEOUT)?;
        }
        let output = cluster.cli(&command)?;
        let is_complete =
            ["thrown by h", "key \"h\"", "method \"log-then-trap\""].iter().all(|part| output.contains(part));
        ensure!(is_complete && !output.contains("thrown by g"), "{output}");
        let times: Vec<_> = failures(cluster, "w")?.iter().map(|line| line["at_ms"].as_u64()).collect();
        ensure!(times.len() == keys.len() && times.is_sorted(), "{times:?}");

        let reader = cluster.cli(&["token", "create", "--name", "viewer", "--role", "reader"])?;
        cluster.call(0, "w", "a", "failed", b"no session secret")?;
        cluster.wait("the failure's log line", WAIT_TIMEOUT, |cluster| {
            ensure!(cluster.cli(&["logs"])?.contains("no session secret"));
            Ok(())
        })?;
        let lines = cluster
            .request(0, "GET", "/v1/logs?everywhere=true")
            .token(reader.trim())
            .send()?
            .ensure_ok()?
            .text();
        ensure!(lines.contains("\"key\":null") && !lines.contains("log-then-trap"), "{lines}");
        ensure!(!lines.contains("secret"), "{lines}");
        Ok(())
    });
}

#[test]
fn counts_failures_and_manages_dead_letters() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("web-faulty", "slow", &["--key-from", "path:1", "--limit", "deadline_ms=60000"])?;
        cluster.deploy("timed", "w", &["--state-scope", "object"])?;
        let late = cluster
            .request(0, "GET", "/w/slow/spin?secret=1")
            .header("shardloom-timeout-ms", "3000")
            .send()?;
        ensure!(late.status == 504, "{late:?}");
        cluster.cli(&["send", "w", "ada", "--method", "refuse"])?;
        for timer in ["once +1 refuse x", "other +1 refuse x", "daily *86400000 refuse x"] {
            cluster.call(0, "w", "bob", "set", timer.as_bytes())?.ensure_ok()?;
        }
        cluster.cli(&["timers", "w", "bob", "--run", "daily"])?;
        let check_counts = |cluster: &Cluster, timers: u64| {
            let metric = |name: &str, workload: &str, cause: &str| {
                cluster.metric::<u64>(
                    0,
                    &format!("shardloom_{name}{{workload=\"{workload}\",cause=\"{cause}\"}}"),
                )
            };
            let late = [metric("failures_total", "slow", "client")?, errors(cluster, "slow")?];
            let messages = [metric("failures_total", "w", "message")?, metric("given_up", "w", "message")?];
            ensure!([late, messages] == [[1; 2]; 2], "{late:?} {messages:?}");
            let counts = [
                metric("failures_total", "w", "timer")? + 1,
                errors(cluster, "w")?,
                failures(cluster, "w")?.len() as u64,
            ];
            ensure!(counts == [timers + 1; 3] && metric("given_up", "w", "timer")? == 3, "{counts:?}");
            Ok(())
        };
        cluster.wait("all failures to be counted", WAIT_TIMEOUT, |cluster| check_counts(cluster, 3))?;
        let log = cluster.cli(&["logs"])?;
        ensure!(
            log.contains(
                "conflict: as asked [key \"ada\", method \"refuse\", version 1, attempt 1, dead-lettered]"
            ),
            "{log}"
        );
        ensure!(log.contains("method \"GET /spin\"") && !log.contains("secret"), "{log}");

        ensure!(
            cluster.cli(&["timers", "w", "--retry-all"])?.starts_with("retrying 3 dead-lettered timer(s)")
        );
        cluster.wait("the timers to fail again", WAIT_TIMEOUT, |cluster| check_counts(cluster, 6))?;
        ensure!(cluster.cli(&["timers", "w", "--drop-all"])?.starts_with("deleted 2 dead-lettered timer(s)"));
        let audit = cluster.cli(&["audit"])?;
        ensure!(audit.contains("drop 2 timer(s) in w") && !audit.contains("drop the timer"), "{audit}");
        ensure!(cluster.cli(&["timers", "w"])?.contains("daily"), "the repeating timer is missing");
        // A timer that is set again between the listing and the change is no longer a dead letter.
        cluster.call(0, "w", "bob", "set", b"once +600000 add 1")?.ensure_ok()?;
        for action in ["run", "drop"] {
            let change = json!({ "key": "bob", "name": "once", "act": action, "given_up": true }).to_string();
            let reply = cluster.admin(0, "POST", "/v1/workloads/w/timers").body(change).send()?;
            ensure!(reply.code() == "not-found", "{reply:?}");
        }

        cluster.cli(&["undeploy", "slow"])?;
        cluster.wait("the metric series to be removed", WAIT_TIMEOUT, |cluster| {
            let metrics = cluster.admin(0, "GET", "/metrics").send()?.ensure_ok()?.text();
            ensure!(!metrics.contains("\"slow\""), "{metrics}");
            Ok(())
        })
    });
}

#[test]
fn quota_warning_and_access_log() {
    let flags = vec!["--access-log".to_owned()];
    with_cluster(options(2).map(|options| ClusterOptions { flags, ..options }), |cluster| {
        cluster.deploy("kv", "w", &["--limit", "state_bytes=10000"])?;
        for (bytes, warnings) in [(7_000, 0), (9_000, 1)] {
            cluster.call(0, "w", "ada", "put", &vec![b'x'; bytes])?.ensure_ok()?;
            for node in 0..cluster.size() {
                cluster.wait("the expected warnings", WAIT_TIMEOUT, |cluster| {
                    let all_warnings = cluster.status(node)?.warnings;
                    ensure!(
                        all_warnings.iter().filter(|warning| warning.starts_with("w uses 90%")).count()
                            == warnings,
                        "{all_warnings:?}"
                    );
                    Ok(())
                })?;
            }
        }
        cluster.wait("the access log", WAIT_TIMEOUT, |cluster| {
            let log = std::fs::read_to_string(cluster.node(0).log_path())?;
            ensure!(
                log.matches("method=POST path=\"/v1/call/w/ada\" status=200").count() == 2,
                "a client has made too few calls"
            );
            Ok(())
        })
    });
}
