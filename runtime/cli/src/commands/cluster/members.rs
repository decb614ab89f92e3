//! `shardloom node add|drain|remove|quarantine|release`: manages membership and which nodes may own shards.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Subcommand;
use serde::Serialize;
use shardloom_api::Endpoint;
use shardloom_api::nodes::{self, ChangedNode, Node, NodeRole, NodeState, Quarantine, Removal};
use shardloom_api::status::{STATUS, Status};
use shardloom_api::tolerance::removal_warning;

use crate::client::{ApiResponse, Client, ClientError, LONG_TIMEOUT};
use crate::global::Global;
use crate::prompt::PromptMode;
use crate::{node_selector, output, progress, terms};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The default time to wait for a drain.
const DRAIN_SECONDS: u64 = 600;

/// Subcommands that manage cluster members.
#[derive(Subcommand)]
pub enum MemberCommand {
    /// Admit a waiting node, or return a drained node to service.
    ///
    /// New nodes wait for this command if the cluster has the `manual` join policy.
    #[command(after_help = "Example:
  shardloom node add 3f09b1c2d4e5f607")]
    Add {
        /// Node ID, ID prefix, name or address, as shown by `shardloom nodes`.
        #[arg(value_name = "NODE")]
        id: String,
    },
    /// Move all shards off a node so that it can be stopped.
    ///
    /// Waits until the node owns no shards, holds no replicas that the cluster needs, and is not a voter.
    #[command(after_help = "Example:
  shardloom node drain web-2")]
    Drain {
        /// Node ID, ID prefix, name or address, as shown by `shardloom nodes`.
        #[arg(value_name = "NODE")]
        id: String,
        /// Seconds to wait for the drain to complete, or 0 to return immediately.
        #[arg(long, value_name = "SECONDS", default_value_t = DRAIN_SECONDS)]
        wait: u64,
        /// Do not prompt for confirmation, even if the cluster could not survive a failure after the drain.
        #[arg(long, short)]
        yes: bool,
    },
    /// Permanently remove a node from the cluster.
    ///
    /// Fails if the removal would lose data, unless you pass `--force`.
    #[command(after_help = "Example:
  shardloom node remove 3f09b1c2d4e5f607")]
    Remove {
        /// Node ID, ID prefix, name or address, as shown by `shardloom nodes`.
        #[arg(value_name = "NODE")]
        id: String,
        /// Remove the node even if it holds the last replicas of a shard.
        #[arg(long)]
        force: bool,
        /// Do not prompt for confirmation, even if the cluster could not survive a failure after the removal.
        #[arg(long, short)]
        yes: bool,
    },
    /// Prevent a node from owning shards.
    ///
    /// The node keeps its replicas and its Raft vote. Run `shardloom node release` to end the quarantine.
    ///
    /// The leader automatically quarantines a node that fails repeatedly. See `flap_limit` and `flap_window`
    /// in `shardloom settings`.
    #[command(after_help = "Examples:
  shardloom node quarantine 3f09b1c2d4e5f607
  shardloom node quarantine 3f09b1c2d4e5f607 --reason 'memory errors in its log'")]
    Quarantine {
        /// Node ID, ID prefix, name or address, as shown by `shardloom nodes`.
        #[arg(value_name = "NODE")]
        id: String,
        /// Reason to show in `shardloom status`, `shardloom nodes` and the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Allow a quarantined node to own shards again.
    #[command(after_help = "Example:
  shardloom node release 3f09b1c2d4e5f607")]
    Release {
        /// Node ID, ID prefix, name or address, as shown by `shardloom nodes`.
        #[arg(value_name = "NODE")]
        id: String,
    },
}

impl MemberCommand {
    /// Returns the target node as the user typed it.
    fn node(&self) -> &str {
        let (Self::Add { id }
        | Self::Drain { id, .. }
        | Self::Remove { id, .. }
        | Self::Quarantine { id, .. }
        | Self::Release { id }) = self;
        id
    }

    /// Runs the command. Fails if the cluster rejects it, or if a drain outlasts `--wait`.
    pub fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let mut note = "";
        let node = &match self {
            Self::Add { .. } | Self::Release { .. } => node_selector::resolve(&client, self.node())?,
            _ => node_selector::resolve_strictly(&client, self.node())?,
        };
        let response = match &self {
            Self::Add { .. } => send_change(&client, &nodes::ADD, node, &(), &())?,
            Self::Drain { wait, yes, .. } => {
                let mut last_warning = None;
                confirm_loss(&client, *yes, |status| {
                    last_warning = tolerance_warning(status, node);
                    last_warning.clone()
                })?;
                let bar = progress::spinner(format!(
                    "draining node {node}, after transferring leadership if needed"
                ));
                let response = send_change(&client, &nodes::DRAIN, node, &(), &())?;
                bar.finish_and_clear();
                let status = client.read(&STATUS).ok();
                let loss = status.and_then(|status| warning_after_drain(status.value, node));
                if let Some(loss) = loss.filter(|loss| Some(loss) != last_warning.as_ref()) {
                    output::print_stderr(format!(
                        "shardloom: warning: {loss}. To undo the drain, run `shardloom node add {node}`"
                    ));
                }
                if *wait > 0 {
                    wait_for_drain(&client, node, Duration::from_secs(*wait))?;
                    note = "; the node is drained and can be stopped and removed (`shardloom node add` \
                        returns it to service)";
                }
                response
            }
            Self::Quarantine { reason, .. } => {
                note = "; its shards will move to other owners. Run `shardloom node release` to end the \
                    quarantine";
                send_change(&client, &nodes::QUARANTINE, node, &(), &Quarantine { reason: reason.clone() })?
            }
            Self::Release { .. } => send_change(&client, &nodes::RELEASE, node, &(), &())?,
            Self::Remove { force, yes, .. } => {
                confirm_loss(&client, *yes, |status| {
                    let copies = force.then(|| data_loss_warning(status, node)).flatten();
                    let losses: Vec<String> =
                        copies.into_iter().chain(tolerance_warning(status, node)).collect();
                    (!losses.is_empty()).then(|| losses.join("\n"))
                })?;
                let bar = progress::spinner(format!(
                    "removing node {node}, after transferring leadership if needed"
                ));
                let response = send_change(&client, &nodes::REMOVE, node, &Removal { force: *force }, &())?;
                bar.finish_and_clear();
                response
            }
        };
        let ApiResponse { json, value: ChangedNode { id, state } } = response;
        global.output().print(&json, || format!("{id}: {}{note}", terms::node_state(state)))
    }
}

fn send_change<Q: Serialize + 'static, B: Serialize + 'static>(
    client: &Client,
    endpoint: &Endpoint<Q, B, ChangedNode>,
    node: &str,
    query: &Q,
    body: &B,
) -> Result<ApiResponse<ChangedNode>, ClientError> {
    client.request(endpoint, node, query, body, LONG_TIMEOUT)
}

fn tolerance_warning(status: &Status, id: &str) -> Option<String> {
    removal_warning(&status.nodes, status.replicas, id).map(|loss| format!("without node {id}, {loss}"))
}

/// Repeats the check once the drain has started, because concurrent drains do not see each other before that.
fn warning_after_drain(mut status: Status, id: &str) -> Option<String> {
    status.nodes.iter_mut().find(|node| node.id == id)?.state = NodeState::Live;
    tolerance_warning(&status, id)
}

/// Describes the possible data loss from removing a node that still holds replicas.
fn data_loss_warning(status: &Status, id: &str) -> Option<String> {
    let shards_held = status.nodes.iter().find(|node| node.id == id)?.shards_held;
    (shards_held > 0).then(|| {
        format!(
            "node {id} holds replicas of {shards_held} shard(s); any data that exists only on this node will \
            be permanently lost"
        )
    })
}

/// Warns about what the cluster loses without a node, and prompts for confirmation if the session is
/// interactive.
fn confirm_loss(
    client: &Client,
    yes: bool,
    describe_loss: impl FnOnce(&Status) -> Option<String>,
) -> anyhow::Result<()> {
    // If the status is unavailable, the request itself reports the problem.
    let Ok(status) = client.read(&STATUS) else { return Ok(()) };
    describe_loss(&status.value).map_or(Ok(()), |loss| PromptMode::detect(yes).guard(&loss))
}

/// Waits until a node owns no shard, holds no replica and has no vote.
fn wait_for_drain(client: &Client, id: &str, timeout: Duration) -> anyhow::Result<()> {
    let end = Instant::now() + timeout;
    let (mut bar, mut reported) = (None, BTreeSet::new());
    loop {
        let nodes = client.read(&nodes::NODES)?.value;
        let target = nodes.iter().find(|node| node.id == id);
        let (shards_owned, shards_held) = target.map_or((0, 0), |node| (node.shards_owned, node.shards_held));
        let votes = target.is_some_and(|node| node.role != NodeRole::Learner);
        let (bar, initial) = bar.get_or_insert_with(|| {
            (progress::count("shards moved off the node", shards_held.into()), shards_held)
        });
        bar.set_position(initial.saturating_sub(shards_held).into());
        if target.is_none_or(Node::is_drained) {
            bar.finish_and_clear();
            return Ok(());
        }
        for node in nodes.iter().filter(|node| node.state == NodeState::Silent) {
            if reported.insert(node.id.clone()) {
                bar.suspend(|| output::print_stderr(unreachable_notice(&node.id)));
            }
        }
        if Instant::now() >= end {
            bar.finish_and_clear();
            let vote = if votes { ", and is still a voter" } else { "" };
            bail!(
                "after {timeout:?}, {id} still owns {shards_owned} shard(s) and holds {shards_held} replica(s){vote}; do \
                 not stop it yet. The drain continues; check `shardloom status` and `shardloom nodes`"
            );
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn unreachable_notice(id: &str) -> String {
    format!(
        "shardloom: node {id} is unreachable. The drain may wait until that node is started or removed, or \
         until replica_grace expires"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_drains_are_counted_together() {
        let node = |(id, state): (usize, NodeState)| Node {
            id: id.to_string(),
            state,
            capacity: 100,
            ..Node::default()
        };
        let warning = |second| {
            let states = [NodeState::Draining, second, NodeState::Live, NodeState::Live];
            let nodes = states.into_iter().enumerate().map(node).collect();
            warning_after_drain(Status { nodes, replicas: 3, ..Status::default() }, "0")
        };
        assert_eq!(warning(NodeState::Live), None);
        assert!(warning(NodeState::Draining).unwrap().contains("2 of 3 replicas"));
    }

    #[test]
    fn forced_removal_warns_about_last_copies() {
        let mut status =
            Status { nodes: vec![Node { id: "a1".into(), ..Node::default() }], ..Status::default() };
        assert_eq!(data_loss_warning(&status, "a1"), None);
        status.nodes[0].shards_held = 7;
        assert!(data_loss_warning(&status, "a1").unwrap().contains("replicas of 7 shard(s)"));
    }
}
