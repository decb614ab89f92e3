//! Checks the monitoring dashboard, alert rules and manual against the metrics of a running node.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::{ClusterOptions, artefacts, tool};

use crate::packages::{package, stdout_of};

/// Returns the metric names in a text.
fn metric_names(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("shardloom_")).map(str::to_owned).collect()
}

#[test]
fn referenced_metrics_exist() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("counter", "c", &[])?;
        cluster.call(0, "c", "key", "add", b"1")?.ensure_ok()?;
        let metrics = cluster.admin(0, "GET", "/metrics").send()?.ensure_ok()?.text();
        let samples = metrics.lines().filter(|line| !line.starts_with('#'));
        let names = samples.filter_map(|line| line.split(['{', ' ']).next());
        // These have no series until the first move or refusal, and this node has neither.
        let exported_metrics: BTreeSet<String> = names
            .chain(["shardloom_moves_total", "shardloom_calls_refused_total"])
            .map(str::to_owned)
            .collect();
        let alerts = package("monitoring", "monitoring")?;
        let manual = artefacts::workspace().join("docs/reference/metrics.md");
        for path in [alerts.with_file_name("shardloom-dashboard.json"), alerts, manual] {
            let used = metric_names(&fs::read_to_string(&path)?);
            ensure!(used.len() > 5, "{} uses too few metrics: {used:?}", path.display());
            let unknown: Vec<&String> = used.difference(&exported_metrics).collect();
            ensure!(unknown.is_empty(), "{}: no node exports {unknown:?}", path.display());
        }
        Ok(())
    });
}

#[test]
fn alert_rules_pass_promtool() -> Result<()> {
    if let Err(error) = tool::run("promtool", &["--version"]) {
        shardloom_harness::capability::skip(format!(
            "this machine has no promtool (Debian's prometheus): {error:#}"
        ));
        return Ok(());
    }
    let alerts = package("monitoring", "alerts")?;
    stdout_of(Command::new("promtool").args(["check", "rules"]).arg(&alerts))?;
    let cases = alerts.with_file_name("cases.yaml");
    fs::write(&cases, include_str!("alerts.cases.yaml"))?;
    stdout_of(Command::new("promtool").args(["test", "rules"]).arg(&cases))?;
    Ok(())
}
