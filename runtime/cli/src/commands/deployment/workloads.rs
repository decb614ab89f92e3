//! `shardloom workloads`: lists deployed workloads, or the versions and statistics of one.

use std::collections::BTreeMap;

use clap::Args;
use shardloom_api::operations::{OperationSummary, OperationType};
use shardloom_api::status::STATUS;
use shardloom_api::workloads::{LIST, OTHER_METHOD, SHOW, Version, Workload, WorkloadDetails};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::workload::{BodyMode, DeploySetting, HttpSpec, InstanceReuse, WorkloadSpec};

use crate::client::Client;
use crate::commands::data::operations;
use crate::duration::{Retention, Timeout};
use crate::global::Global;
use crate::table::{Align, Table};

/// Number of digest characters shown in tables.
const DIGEST_PREFIX_CHARS: usize = 12;

/// Maximum number of canary shards listed.
const SHARDS_LISTED_MAX: usize = 8;

/// List workloads, or the versions of one workload.
///
/// For a single workload, the output includes calls, errors and latencies from all nodes. These statistics
/// cover the time since the workload's last deploy, canary, promotion or rollback. Latency is measured from
/// when the shard starts processing a call until the reply can be sent. The calls of a TypeScript class are
/// also listed by method.
///
/// Errors include traps, exceeded limits, timeouts, failures reported by the handler, HTTP statuses of 500
/// and above, and failed attempts to run a message or timer.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workloads
  shardloom workloads shop")]
pub struct Workloads {
    /// Show the versions and statistics of this workload.
    name: Option<String>,
}

impl Workloads {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        match &self.name {
            None => {
                let workloads = client.read(&LIST)?;
                global
                    .output()
                    .print(&workloads.json, || format_list(workloads.value) + &format_lock_lines(&client))
            }
            Some(name) => {
                let workload = client.read_resource(&SHOW, name)?;
                global.output().print(&workload.json, || format_details(workload.value))
            }
        }
    }
}

fn format_list(workloads: Vec<Workload>) -> String {
    let mut table = Table::new(&[
        ("WORKLOAD", Align::Left),
        ("VERSION", Align::Right),
        ("COMPONENT", Align::Left),
        ("SHARD FUNCTION", Align::Left),
        ("HTTP", Align::Left),
        ("CANARY", Align::Left),
        ("SINCE", Align::Left),
        ("CONFIG", Align::Left),
    ]);
    for workload in workloads {
        let spec = workload.spec;
        let function = spec.shard_function.as_ref().map_or("built-in".into(), short_digest);
        let canary = workload.canary.map(|canary| format!("{} on {}", canary.version, canary.share));
        table.row([
            workload.name,
            workload.version.to_string(),
            short_digest(&spec.component),
            function,
            spec.http.map_or_else(|| "-".to_owned(), |http| format_http(&http)),
            canary.unwrap_or_default(),
            workload.since.since_at.unwrap_or_default(),
            format_config(&spec.config),
        ]);
    }
    table.to_string()
}

/// Formats one line for each operation that has taken workloads out of service. Those workloads may be
/// missing from the list.
fn format_lock_lines(client: &Client) -> String {
    let operations = client.read(&STATUS).map(|status| status.value.operations).unwrap_or_default();
    let line = |operation: &OperationSummary| {
        let (id, kind, names) = (operation.id, operation.kind, operations::format_locks(operation));
        format!("operation {id} ({kind}) locks {names}; run `shardloom operations` for details\n")
    };
    operations.iter().filter(|operation| operation.kind != OperationType::Backup).map(line).collect()
}

fn format_details(details: WorkloadDetails) -> String {
    let WorkloadDetails { workload, counted_since, not_counted_on, shard_count, versions } = details;
    let mut table = Table::new(&[
        ("VERSION", Align::Right),
        ("STATE", Align::Left),
        ("SHARDS", Align::Right),
        ("CALLS", Align::Right),
        ("ERRORS", Align::Right),
        ("RATE", Align::Right),
        ("P50", Align::Right),
        ("P99", Align::Right),
        ("DEPLOYED", Align::Left),
        ("COMPONENT", Align::Left),
        ("CONFIG", Align::Left),
    ]);
    let ms = |ms: Option<f64>| ms.map(|ms| format!("{ms:.1} ms")).unwrap_or_default();
    let has_errors = versions.iter().any(|version| version.errors > 0);
    let methods = format_methods(&versions);
    for version in versions {
        let is_running = version.shards > 0;
        let count = |count: u64| if is_running { count.to_string() } else { String::new() };
        table.row([
            version.version.to_string(),
            version.state.to_string(),
            count(version.shards as u64),
            count(version.calls),
            count(version.errors),
            version.error_rate.map(|rate| format!("{:.1}%", rate * 100.0)).unwrap_or_default(),
            ms(version.p50_ms),
            ms(version.p99_ms),
            version.deployed.display(),
            short_digest(&version.spec.component),
            format_config(&version.spec.config),
        ]);
    }
    let (name, current) = (&workload.name, workload.version);
    let since_text = workload.since.display();
    let mut text = format!("{name}: version {current}, current since {since_text}\n");
    if let Some(canary) = &workload.canary {
        let shards = canary.shards.as_deref().unwrap_or_default();
        let shard_list =
            shards.iter().take(SHARDS_LISTED_MAX).map(u32::to_string).collect::<Vec<_>>().join(", ");
        let ellipsis = if shards.len() > SHARDS_LISTED_MAX { ", ..." } else { "" };
        text.push_str(&format!(
            "version {} is a canary on {}: {} of {} shards ({shard_list}{ellipsis})\n",
            canary.version,
            canary.share,
            shards.len(),
            shard_count
        ));
    }
    if !workload.spec.state_scope.is_default() {
        text.push_str(&format!("uses object scope; run `shardloom objects {name}` to list its objects\n"));
    }
    let flags = deploy_flags(&workload.spec);
    if !flags.is_empty() {
        text.push_str(&format!("deployed with {}\n", flags.join(" ")));
    }
    if workload.paused {
        text.push_str(&format!("timers and message delivery are paused; run `shardloom resume {name}`\n"));
    }
    if has_errors {
        text.push_str(&format!("for error details, run `shardloom logs {name} --level error`\n"));
    }
    text.push_str(&format!("call statistics since {}", counted_since.display()));
    if !not_counted_on.is_empty() {
        text.push_str(&format!(", excluding {} (no response)", not_counted_on.join(", ")));
    }
    format!("{text}\n\n{table}{methods}")
}

/// Formats the calls by method. Returns nothing unless a declared method has had calls.
fn format_methods(versions: &[Version]) -> String {
    let rows = versions.iter().flat_map(|version| version.methods.iter().map(|row| (version.version, row)));
    if rows.clone().all(|(_, row)| row.method == OTHER_METHOD) {
        return String::new();
    }
    let mut table = Table::new(&[
        ("METHOD", Align::Left),
        ("VERSION", Align::Right),
        ("CALLS", Align::Right),
        ("ERRORS", Align::Right),
    ]);
    for (version, row) in rows {
        table.row([row.method.clone(), version.to_string(), row.calls.to_string(), row.errors.to_string()]);
    }
    format!("\n{table}")
}

fn short_digest(digest: &Digest) -> String {
    digest.to_string().chars().take(DIGEST_PREFIX_CHARS).collect()
}

/// Returns the deploy flags that control how the workload is called and what it can reach.
fn deploy_flags(spec: &WorkloadSpec) -> Vec<String> {
    let mut flags = Vec::new();
    if let Some(http) = &spec.http {
        flags.push(format!("--key-from {}", http.key_from));
    }
    for DeploySetting { flag, value, .. } in spec.settings() {
        let value = match flag {
            // These concern state, not access.
            "state-scope" | "read-only" | "resident" | "interrupting" => continue,
            "timeout" => value.parse().map_or(value, |ms| Timeout { ms }.to_string()),
            "history" => value.parse::<Retention>().map_or(value, String::from),
            "callers" | "host" => value,
            _ => format!("'{value}'"),
        };
        flags.push(format!("--{flag} {value}"));
    }
    flags.extend(spec.grants.iter().map(|grant| format!("--grant {grant}")));
    flags
}

/// Formats the key source and any non-default HTTP options.
fn format_http(http: &HttpSpec) -> String {
    let reuse = if http.reuse == InstanceReuse::Always { ", reuse" } else { "" };
    let bodies = if http.bodies == BodyMode::Streamed { ", stream" } else { "" };
    let kind = if http.key_from == KeyFrom::None { "gateway".to_owned() } else { http.key_from.to_string() };
    format!("{kind}{reuse}{bodies}")
}

fn format_config(config: &BTreeMap<String, String>) -> String {
    config.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_match_deploy_syntax() {
        let spec = WorkloadSpec {
            callers: "token".parse().unwrap(),
            key_limits: vec!["*/=100/s".parse().unwrap()],
            timeout_ms: Some(300),
            hosts: ["shop.example".parse().unwrap()].into(),
            host_only: ["release".to_owned()].into(),
            origins: ["*".parse().unwrap()].into(),
            ..WorkloadSpec::default()
        };
        let expected = "--callers token --key-limit '*/=100/s' --timeout 300ms --host shop.example --host-only 'release' \
                     --origin '*'";
        assert_eq!(deploy_flags(&spec).join(" "), expected);
        assert!(deploy_flags(&WorkloadSpec::default()).is_empty());
    }
}
