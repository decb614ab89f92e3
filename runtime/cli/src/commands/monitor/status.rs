//! `shardloom status`: an overview of the cluster.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use shardloom_api::calendar::format_span;
use shardloom_api::credentials::Credentials;
use shardloom_api::health::READYZ;
use shardloom_api::nodes::NodeState;
use shardloom_api::plan::Levelling;
use shardloom_api::status::{Canary, Formats, Health, STATUS, Status as ClusterStatus};
use shardloom_api::text::escape_line;
use shardloom_api::tolerance::FaultTolerance;

use super::{moves, nodes};
use crate::client::{ApiResponse, Client};
use crate::client_error::ClientError;
use crate::commands::access::certificates;
use crate::commands::data::operations;
use crate::global::Global;
use crate::progress;
use crate::refresh::{PollResult, refresh_loop};
use crate::terminal::LineStyle;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Show cluster status.
///
/// Shows any problems first, then the leader, nodes and shards. Exits with 1 if some or all shards cannot
/// serve calls.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom status
  shardloom status --wait 60 --json
  shardloom status --watch")]
pub struct Status {
    /// Wait up to this many seconds until every shard is served and every node can run the deployed
    /// workloads.
    #[arg(long, value_name = "SECONDS")]
    wait: Option<u64>,
    /// With --wait, also wait until every node is up. Use this after each restart in a rolling upgrade.
    #[arg(long, requires = "wait")]
    all_nodes: bool,
    /// Refresh at this interval until interrupted. SECONDS defaults to 2.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2", conflicts_with = "wait",
          value_parser = clap::value_parser!(u64).range(1..))]
    watch: Option<u64>,
}

impl Status {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        if let Some(seconds) = self.watch {
            let poll = || match global.client().and_then(|client| client.read(&STATUS)) {
                Ok(status) => PollResult::Success(status.json, format_status(&status.value)),
                Err(error) => PollResult::Failed(format!("{DOWN:<10} {error}")),
            };
            return refresh_loop(&global.output(), Duration::from_secs(seconds), poll, line_style);
        }
        let (client, status) = match self.wait {
            Some(seconds) => wait_until_served(global, Duration::from_secs(seconds), self.all_nodes)?,
            None => {
                let client = global.client()?;
                let status = client.read(&STATUS)?;
                (client, status)
            }
        };
        let ApiResponse { json, value: status } = status;
        // Save the addresses of the other nodes, in case this one goes away.
        let _ = Credentials::for_current_user().and_then(|user| {
            user.add_servers(client.servers(), &status.cluster_id, &client.cluster_servers(&status))
        });
        global.output().print_colored(&json, || format_status(&status), line_style)?;
        if status.health == Health::Down {
            bail!("the cluster is partly or completely down");
        }
        Ok(())
    }
}

/// Returns the nodes that respond but are not ready, for example because they are still compiling workloads.
fn not_ready(global: &Global, client: &Client, status: &ClusterStatus) -> Result<Vec<String>, ClientError> {
    let mut blockers = Vec::new();
    for server in client.cluster_servers(status) {
        // Ignore nodes that cannot be reached from here. The status reports the ones that are down.
        if !blockers.contains(&server) && global.client_for_server(&server)?.fails_check(&READYZ) {
            blockers.push(server);
        }
    }
    Ok(blockers)
}

/// Waits until every shard is served and every node is ready, and returns the last status.
///
/// A node that is down is ignored, unless `all_nodes` is set.
fn wait_until_served(
    global: &Global,
    timeout: Duration,
    all_nodes: bool,
) -> anyhow::Result<(Client, ApiResponse<ClusterStatus>)> {
    let end = Instant::now() + timeout;
    let mut bar = None;
    let first = progress::spinner("requesting cluster status");
    loop {
        // A cluster that is still starting may not have saved the user's credentials yet.
        let client = global.client()?;
        let result = client.read(&STATUS);
        let is_past_deadline = Instant::now() >= end;
        match result {
            Err(error) if is_past_deadline => return Err(error.into()),
            Err(error) => first.set_message(format!("requesting cluster status: {error}")),
            Ok(status) => {
                first.finish_and_clear();
                let shards = &status.value.shards;
                let bar = bar.get_or_insert_with(|| progress::count("shards served", shards.total.into()));
                bar.set_position(shards.served.into());
                if shards.all_served() {
                    let blockers = not_ready(global, &client, &status.value)?;
                    let message = if !blockers.is_empty() {
                        format!(
                            "{} is not ready; it may not have compiled the deployed workloads",
                            blockers.join(", ")
                        )
                    } else if let Some(absence) = absent_node(&status.value).filter(|_| all_nodes) {
                        absence
                    } else {
                        bar.finish_and_clear();
                        return Ok((client, status));
                    };
                    if is_past_deadline {
                        bar.finish_and_clear();
                        bail!("all shards are served, but {message}");
                    }
                    bar.set_message(message);
                }
                if is_past_deadline {
                    bar.finish_and_clear();
                    bail!("only {} of {} shards are served after {timeout:?}", shards.served, shards.total);
                }
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Describes a member that is down. An exiting node still has its lease, but does not report its build.
fn absent_node(status: &ClusterStatus) -> Option<String> {
    if status.health != Health::Ok {
        return Some(status.warnings.first().cloned().unwrap_or_else(|| "a node is down".to_owned()));
    }
    let is_member = |state: &NodeState| !matches!(state, NodeState::Pending | NodeState::Removed);
    let absent = status.nodes.iter().find(|node| is_member(&node.state) && node.build.is_none())?;
    Some(format!("node {} is not responding", absent.id))
}

/// Returns the style of a status line.
fn line_style(line: &str) -> LineStyle {
    match line.split_whitespace().next() {
        Some(DOWN) => LineStyle::Failure,
        Some(WARNING) => LineStyle::Warning,
        _ => nodes::line_style(line),
    }
}

fn format_status(status: &ClusterStatus) -> String {
    let mut text = String::new();
    for warning in &status.warnings {
        text.push_str(&format!(
            "{:<10} {}\n",
            if text.is_empty() { health_label(status.health) } else { WARNING },
            escape_line(warning),
        ));
    }
    text.push_str(&format!(
        "cluster    {}\nleader     {}{}\nepoch      {} (term {})\nshards     {} total, {} served, {} \
         unavailable; {}\nworkloads  {}\n",
        status.cluster_id,
        status.leader.as_deref().unwrap_or("none: waiting for an election"),
        format_last_election(status.last_election_seconds_ago),
        status.epoch,
        status.term,
        status.shards.total,
        status.shards.served,
        status.shards.unavailable,
        format_replicas(status),
        status.workloads,
    ));
    for pool in status.pools.iter().filter(|_| status.pools.len() > 1) {
        let (name, nodes) = (&pool.name, pool.nodes.len());
        text.push_str(&format!(
            "pool       {name}: {} of {} shards owned, on {nodes} node(s)\n",
            pool.shards_owned, pool.shard_count
        ));
    }
    if let Some(FaultTolerance { node_failures, critical_zones, .. }) = &status.fault_tolerance {
        let zones = if critical_zones.is_empty() { ", or the loss of any one zone" } else { "" };
        text.push_str(&format!("tolerates  {node_failures} node failure(s){zones}\n"));
    }
    for Canary { workload, version, share, .. } in &status.canaries {
        let percent = share.trim_end_matches('%');
        text.push_str(&format!("canary     {workload} version {version} on {percent}% of shards\n"));
    }
    for operation in &status.operations {
        let locks = operations::format_locks(operation);
        let locks = if locks.is_empty() { locks } else { format!(", locks {locks}") };
        text.push_str(&format!("operation  {} {}{locks}\n", operation.id, operation.kind));
    }
    if status.levelling == Levelling::Paused {
        text.push_str("rebalance  paused; run `shardloom rebalance resume` to resume\n");
    }
    text.push_str(&format_level_line(status.formats.as_ref()));
    if let Some(rotation) = &status.certificate_rotation {
        text.push_str(&format!("rotation   of certificates {}\n", certificates::format_rotation(rotation)));
    }
    text.push_str(&moves::summary_line(&status.moves));
    text.push('\n');
    text.push_str(&nodes::table(&status.nodes));
    text.push_str(&moves::table(&status.moves));
    text
}

/// Label of the first line when calls are failing, so that an on-call operator sees it first.
const DOWN: &str = "DOWN";
/// Label of the other problem lines.
const WARNING: &str = "warning";

fn health_label(health: Health) -> &'static str {
    if health == Health::Down { DOWN } else { WARNING }
}

/// Formats the cluster's format level, and the nodes that hold back a higher one.
fn format_level_line(formats: Option<&Formats>) -> String {
    let Some(formats) = formats else { return String::new() };
    let Formats { level, readable, waits_for } = formats;
    match waits_for.as_slice() {
        [] => format!("formats    level {level}\n"),
        nodes => {
            format!("formats    level {level}; level {readable} requires all nodes: {}\n", nodes.join(", "))
        }
    }
}

/// Formats the time since the last election, by the clock of the node that replied.
fn format_last_election(seconds_ago: Option<u64>) -> String {
    seconds_ago.map(|seconds| format!(" (last election {} ago)", format_span(seconds))).unwrap_or_default()
}

fn format_replicas(status: &ClusterStatus) -> String {
    let (replicas_wanted, under_replicated_shards) = (status.replicas, status.shards.under_replicated);
    match status.replicas_possible.filter(|possible| *possible < replicas_wanted) {
        Some(possible) => format!("{replicas_wanted} replicas configured, {possible} possible"),
        None if under_replicated_shards > 0 => {
            format!("{replicas_wanted} replicas configured, {under_replicated_shards} shard(s) have fewer")
        }
        None => {
            let counts = status.pools.iter().map(|pool| pool.replicas);
            match (counts.clone().min(), counts.max()) {
                (Some(min), Some(max)) if min < max => format!("{min} to {max} replicas each, by pool"),
                (count, _) => format!("{} replica(s) each", count.unwrap_or(replicas_wanted)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use shardloom_api::nodes::Node;
    use shardloom_api::pools::Pool;

    use super::*;

    #[test]
    fn problem_lines_are_coloured() {
        let tones =
            ["DOWN       all", "warning    some", "00000000000000a1  n1  unreachable  voter", "leader     a"];
        assert_eq!(
            tones.map(line_style),
            [LineStyle::Failure, LineStyle::Warning, LineStyle::Failure, LineStyle::Plain]
        );
    }

    #[test]
    fn node_without_build_is_absent() {
        let node = Node { id: "a1".into(), state: NodeState::Live, ..Node::default() };
        let mut status = ClusterStatus { health: Health::Ok, nodes: vec![node], ..ClusterStatus::default() };
        assert_eq!(absent_node(&status).as_deref(), Some("node a1 is not responding"));
        status.nodes[0].state = NodeState::Removed;
        assert_eq!(absent_node(&status), None);
    }

    #[test]
    fn missing_replicas_are_reported() {
        let mut status =
            ClusterStatus { replicas: 3, replicas_possible: Some(3), ..ClusterStatus::default() };
        assert_eq!(format_replicas(&status), "3 replica(s) each");
        status.pools = [3, 2].map(|replicas| Pool { replicas, ..Pool::default() }).into();
        assert_eq!(format_replicas(&status), "2 to 3 replicas each, by pool");
        status.shards.under_replicated = 5;
        assert_eq!(format_replicas(&status), "3 replicas configured, 5 shard(s) have fewer");
    }

    #[test]
    fn canary_has_own_line() {
        let canary = Canary { workload: "words".into(), version: 2, share: "5%".into(), ..Canary::default() };
        let output = format_status(&ClusterStatus { canaries: vec![canary], ..ClusterStatus::default() });
        assert!(output.contains("\ncanary     words version 2 on 5% of shards\n"), "{output}");
    }

    #[test]
    fn formats_election_age() {
        let labels = [0, 119, 120, 7_199, 7_200].map(|seconds| format_last_election(Some(seconds)));
        let ago =
            ["0 s", "119 s", "2 min", "119 min", "2 h"].map(|ago| format!(" (last election {ago} ago)"));
        assert_eq!(labels, ago);
        assert_eq!(format_last_election(None), "");
    }
}
