//! `shardloom bench` reports exactly the calls that the guests saw, including failures.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Stdio};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::tool;

/// Number of keys to call.
const KEYS: usize = 20;

/// Runs `shardloom bench` against the counter guest. Each call adds 1.
fn bench(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    let stdout = cluster.cli(&bench_args(args))?;
    serde_json::from_str(&stdout).context("the output is not JSON")
}

fn bench_args<'a>(args: &[&'a str]) -> Vec<&'a str> {
    let base_args = [
        "bench",
        "counter",
        "--json",
        "--keys",
        "20",
        "--key-prefix",
        "k-",
        "--method",
        "add",
        "--body",
        "1",
    ];
    [base_args.as_slice(), args].concat()
}

/// Returns the guest's total over all keys.
fn guest_total(cluster: &Cluster) -> Result<u64> {
    let ingress = cluster.first_running()?;
    (0..KEYS).try_fold(0, |sum, key| {
        let total = cluster.call(ingress, "counter", &format!("k-{key}"), "get", b"")?.ensure_ok()?.text();
        Ok(sum + total.trim().parse::<u64>()?)
    })
}

fn number(value: &Value, name: &str) -> Result<u64> {
    value[name].as_u64().with_context(|| format!("{name} is not a number in {value}"))
}

/// Sums one field over all lanes.
fn sum(report: &Value, name: &str) -> Result<u64> {
    let lanes = report["lanes"].as_array().context("no lanes")?;
    lanes.iter().try_fold(0, |sum, lane| Ok(sum + number(lane, name)?))
}

/// Checks that no call failed, and returns the total that the guest must have counted, including warm-up.
fn successful_calls(report: &Value) -> Result<u64> {
    ensure!(sum(report, "failed")? == 0 && report["warm_up"]["failed"] == 0, "calls failed: {report:#}");
    Ok(sum(report, "ok")? + number(&report["warm_up"], "ok")?)
}

/// Checks that each lane's breakdowns add up to its totals.
fn check_breakdowns(report: &Value) -> Result<()> {
    for lane in report["lanes"].as_array().context("no lanes")? {
        for parts in ["nodes", "methods"] {
            for name in ["ok", "failed"] {
                let parts_sum: u64 = lane[parts]
                    .as_array()
                    .context("no parts")?
                    .iter()
                    .filter_map(|part| part[name].as_u64())
                    .sum();
                ensure!(parts_sum == number(lane, name)?, "{name} of {parts}: {parts_sum} in {lane:#}");
            }
        }
        let failures: u64 = lane["failures"]
            .as_array()
            .context("no failures")?
            .iter()
            .filter_map(|entry| entry["calls"].as_u64())
            .sum();
        ensure!(failures == number(lane, "failed")?, "failures: {lane:#}");
        let steps: u64 = lane["histogram"]
            .as_array()
            .context("no histogram")?
            .iter()
            .filter_map(|entry| entry["calls"].as_u64())
            .sum();
        ensure!(steps == number(lane, "ok")?, "histogram: {lane:#}");
    }
    Ok(())
}

/// Starts a long run, and waits for its first progress line.
fn start_bench(cluster: &Cluster, args: &[&str]) -> Result<(Child, String)> {
    let mut command = cluster.cli_command(&bench_args(args))?;
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut line = String::new();
    let mut lines = BufReader::new(child.stderr.take().context("no standard error")?);
    lines.read_line(&mut line)?;
    // Later lines are never read, but they fit in the pipe buffer.
    child.stderr = Some(lines.into_inner());
    Ok((child, line))
}

/// Waits for the run to succeed, and returns its report.
fn wait_for_report(mut child: Child) -> Result<Value> {
    let mut stdout = String::new();
    child.stdout.take().context("no standard output")?.read_to_string(&mut stdout)?;
    let status = child.wait()?;
    ensure!(status.success(), "the command exited with {status}: {stdout}");
    serde_json::from_str(&stdout).context("the output is not JSON")
}

#[test]
fn reported_calls_match_guest_count() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let closed_report =
            bench(cluster, &["--clients", "8", "--seconds", "2", "--warm-up", "1", "--zipf", "0.99"])?;
        let mut calls = successful_calls(&closed_report)?;
        check_breakdowns(&closed_report)?;
        ensure!(guest_total(cluster)? == calls, "{calls} were reported, {} counted", guest_total(cluster)?);
        let lane = &closed_report["lanes"][0];
        ensure!(lane["nodes"].as_array().map(Vec::len) == Some(3), "not all nodes replied: {lane:#}");
        ensure!(number(&lane["latency_us"], "p50")? > 0, "{lane:#}");

        // 300 calls per lane, regardless of latency.
        let args =
            ["--rate", "100", "--seconds", "3", "--warm-up", "0", "--through", "owner,one", "--seed", "7"];
        let open = bench(cluster, &args)?;
        calls += successful_calls(&open)?;
        check_breakdowns(&open)?;
        ensure!(guest_total(cluster)? == calls, "{calls} were reported, {} counted", guest_total(cluster)?);
        ensure!(
            sum(&open, "ok")? + sum(&open, "not_started")? == 600,
            "the rate was not 100 calls per second: {open:#}"
        );
        let owner = &open["lanes"][0];
        ensure!(
            number(owner, "direct")? == number(owner, "ok")?,
            "calls did not go directly to their owners: {owner:#}"
        );
        let one_node_lane = &open["lanes"][1];
        ensure!(
            number(one_node_lane, "direct")? < number(one_node_lane, "ok")?,
            "one node owns everything: {one_node_lane:#}"
        );
        Ok(())
    });
}

/// Waits until the node owns one of the keys, so that killing it affects calls that go to their owners.
fn wait_until_owner(cluster: &mut Cluster, index: usize) -> Result<()> {
    cluster.wait("the node to own one of the keys", READY_TIMEOUT, |cluster| {
        for key in 0..KEYS {
            let reply = cluster.call(index, "counter", &format!("k-{key}"), "get", b"")?.ensure_ok()?;
            if cluster.owner_of(&reply)? == index {
                return Ok(());
            }
        }
        bail!("other nodes own all keys")
    })?;
    cluster.wait_until_settled(READY_TIMEOUT)
}

#[test]
fn reports_failures_when_node_dies() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        for route in ["all", "owner"] {
            wait_until_owner(cluster, 2)?;
            let total_before = guest_total(cluster)?;
            let args = ["--clients", "8", "--seconds", "8", "--warm-up", "0", "--through", route];
            let (child, line) = start_bench(cluster, &args)?;
            ensure!(line.contains(" ok "), "no line about the first second: {line:?}");
            cluster.kill(2)?;
            let report = wait_for_report(child)?;
            check_breakdowns(&report)?;
            let lane = &report["lanes"][0];
            let failures_with = |executed: &str| -> u64 {
                let failures = lane["failures"].as_array().into_iter().flatten();
                let matching_failures = failures.filter(|failure| failure["executed"] == executed);
                matching_failures.filter_map(|failure| failure["calls"].as_u64()).sum()
            };
            let (ok, failed_count, unknown) =
                (number(lane, "ok")?, number(lane, "failed")?, failures_with("unknown"));
            ensure!(failed_count > 0 && failures_with("no") > 0, "no call through {route} failed: {lane:#}");
            ensure!(ok > failed_count, "calls to the other nodes did not continue: {lane:#}");
            let guest_count = guest_total(cluster)? - total_before;
            ensure!(
                (ok..=ok + unknown).contains(&guest_count),
                "through {route}, {guest_count} calls were counted, {ok} reported and {unknown} unknown: {lane:#}"
            );
            cluster.restart(2)?;
            cluster.wait_for_members(3, READY_TIMEOUT)?;
        }
        Ok(())
    });
}

#[test]
fn interrupted_run_reports_partial_results() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let (child, _) = start_bench(cluster, &["--rate", "50", "--seconds", "3600", "--warm-up", "0"])?;
        tool::run("sh", &["-c", &format!("kill -INT {}", child.id())])?;
        let report = wait_for_report(child)?;
        ensure!(report["interrupted"] == true, "{report:#}");
        let calls = successful_calls(&report)?;
        ensure!(calls > 0 && guest_total(cluster)? == calls, "{calls} were reported: {report:#}");
        ensure!(
            sum(&report, "not_started")? < 50,
            "calls that were not yet due were counted as missed: {report:#}"
        );
        Ok(())
    });
}

#[test]
fn calls_http_components_by_path() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("web-kv", "web", &["--key-from", "path:1"])?;
        let args =
            ["bench", "web", "--keys", "3", "--clients", "4", "--seconds", "1", "--warm-up", "0", "--json"];
        let write_args = ["--path", "/{key}", "--method", "PUT", "--body", "tea"];
        let report: Value = serde_json::from_str(&cluster.cli(&[args.as_slice(), &write_args].concat())?)?;
        successful_calls(&report)?;
        for key in 0..3 {
            let reply = cluster.request(0, "GET", &format!("/w/web/bench-{key}")).send()?.ensure_ok()?;
            ensure!(reply.text() == "tea", "{}", reply.text());
        }
        // A component's own error status is distinguished from a node's error.
        let read_args =
            ["--path", "/{key}/nothing", "--key-prefix", "none-", "--method", "GET:3", "--method", "HEAD:0"];
        let output = cluster.cli_output(&[args.as_slice(), &read_args].concat())?;
        ensure!(!output.status.success(), "the command succeeded although every call failed");
        let report: Value = serde_json::from_slice(&output.stdout)?;
        let failure = &report["lanes"][0]["failures"][0];
        ensure!(failure["code"] == "status-404" && failure["executed"] == "yes", "{report:#}");

        for (args, expected) in [
            (["bench", "web", "--keys", "3"].as_slice(), "--path"),
            (&["bench", "nobody"], "workload \"nobody\" not found"),
            (&["bench", "web", "--path", "/all"], "{key}"),
        ] {
            let output = cluster.cli_output(args)?;
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(!output.status.success() && error.contains(expected), "{args:?}: {error}");
        }
        Ok(())
    });
}
