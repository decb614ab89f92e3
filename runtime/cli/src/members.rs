//! `shardloom node add|drain|remove|quarantine|release`: who is a member, and who may own shards.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Subcommand;
use serde::Serialize;
use shardloom_api::Endpoint;
use shardloom_api::nodes::{self, Changed, Node, NodeRole, NodeState, Quarantine, Removal};
use shardloom_api::status::{STATUS, Status};
use shardloom_api::tolerance::removal_warning;

use super::client::{Answer, Client, ClientError, SLOW};
use super::global::Global;
use super::question::{self, Reader};
use super::{output, progress, which_node};

/// How often a wait looks again.
const POLL: Duration = Duration::from_millis(300);
/// How long a drain is waited for.
const DRAIN_SECONDS: u64 = 600;

/// Subcommands that manage cluster members.
#[derive(Subcommand)]
pub enum Member {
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

impl Member {
    /// The node that it is about, as it was typed.
    fn node(&self) -> &str {
        let (Self::Add { id }
        | Self::Drain { id, .. }
        | Self::Remove { id, .. }
        | Self::Quarantine { id, .. }
        | Self::Release { id }) = self;
        id
    }

    /// Does it.
    ///
    /// # Errors
    /// The cluster refuses, or a drain takes longer than it was waited for.
    pub fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let mut note = "";
        let node = &which_node::meant(&client, self.node())?;
        let changed = match &self {
            Self::Add { .. } => act(&client, &nodes::ADD, node, &(), &())?,
            Self::Drain { wait, yes, .. } => {
                let mut warned = None;
                ask_first(&client, *yes, |status| {
                    warned = tolerance_warning(status, node);
                    warned.clone()
                })?;
                let bar =
                    progress::wait(format!("draining node {node}, after transferring leadership if needed"));
                let changed = act(&client, &nodes::DRAIN, node, &(), &())?;
                bar.finish_and_clear();
                let status = client.read(&STATUS).ok();
                let loss = status.and_then(|status| warning_after_drain(status.value, node));
                if let Some(loss) = loss.filter(|loss| Some(loss) != warned.as_ref()) {
                    output::say(format!(
                        "shardloom: warning: {loss}. To undo the drain, run `shardloom node add {node}`"
                    ));
                }
                if *wait > 0 {
                    drained(&client, node, Duration::from_secs(*wait))?;
                    note = "; the node is drained and can be stopped and removed (`shardloom node add` \
                        returns it to service)";
                }
                changed
            }
            Self::Quarantine { reason, .. } => {
                note = "; its shards will move to other owners. Run `shardloom node release` to end the \
                    quarantine";
                act(&client, &nodes::QUARANTINE, node, &(), &Quarantine { reason: reason.clone() })?
            }
            Self::Release { .. } => act(&client, &nodes::RELEASE, node, &(), &())?,
            Self::Remove { force, yes, .. } => {
                ask_first(&client, *yes, |status| {
                    let copies = force.then(|| last_copies(status, node)).flatten();
                    let losses: Vec<String> =
                        copies.into_iter().chain(tolerance_warning(status, node)).collect();
                    (!losses.is_empty()).then(|| losses.join("\n"))
                })?;
                let bar =
                    progress::wait(format!("removing node {node}, after transferring leadership if needed"));
                let changed = act(&client, &nodes::REMOVE, node, &Removal { force: *force }, &())?;
                bar.finish_and_clear();
                changed
            }
        };
        let Answer { json, value: Changed { id, state } } = changed;
        global.output().print(&json, || format!("{id}: {state}{note}"))
    }
}

fn act<Q: Serialize + 'static, B: Serialize + 'static>(
    client: &Client,
    endpoint: &Endpoint<Q, B, Changed>,
    node: &str,
    query: &Q,
    body: &B,
) -> Result<Answer<Changed>, ClientError> {
    client.ask(endpoint, node, query, body, SLOW)
}

/// Computed here rather than read from the reply, so that it also works with nodes of older builds.
fn tolerance_warning(status: &Status, id: &str) -> Option<String> {
    removal_warning(&status.nodes, status.replicas, id).map(|loss| format!("without node {id}, {loss}"))
}

/// Repeats the check once the drain has started, because concurrent drains do not see each other before that.
fn warning_after_drain(mut status: Status, id: &str) -> Option<String> {
    status.nodes.iter_mut().find(|node| node.id == id)?.state = NodeState::Live;
    tolerance_warning(&status, id)
}

/// What goes with a node that is removed though it has copies of shards.
fn last_copies(status: &Status, id: &str) -> Option<String> {
    let held = status.nodes.iter().find(|node| node.id == id)?.shards_held;
    (held > 0).then(|| {
        format!(
            "node {id} holds replicas of {held} shard(s); any data that exists only on this node will \
            be permanently lost"
        )
    })
}

/// Says what a cluster loses with a node, before it goes; whoever is there to answer is asked.
fn ask_first(
    client: &Client,
    yes: bool,
    loses: impl FnOnce(&Status) -> Option<String>,
) -> anyhow::Result<()> {
    // Where that cannot be known, the act itself says why not.
    let Ok(status) = client.read(&STATUS) else { return Ok(()) };
    match (loses(&status.value), Reader::of(yes)) {
        (Some(loss), Reader::Person) => question::go_on(&loss),
        (Some(loss), Reader::Nobody) => {
            output::say(format!("shardloom: {loss}"));
            Ok(())
        }
        (None, _) => Ok(()),
    }
}

/// Waits until a node owns no shard, holds no replica and has no vote.
fn drained(client: &Client, id: &str, within: Duration) -> anyhow::Result<()> {
    let end = Instant::now() + within;
    let (mut bar, mut reported) = (None, BTreeSet::new());
    loop {
        let nodes = client.read(&nodes::NODES)?.value;
        let left = nodes.iter().find(|node| node.id == id);
        let (owned, held) = left.map_or((0, 0), |node| (node.shards_owned, node.shards_held));
        let votes = left.is_some_and(|node| node.role != NodeRole::Learner);
        let (bar, first) =
            bar.get_or_insert_with(|| (progress::count("shards moved off the node", held.into()), held));
        bar.set_position(first.saturating_sub(held).into());
        if left.is_none_or(Node::is_drained) {
            bar.finish_and_clear();
            return Ok(());
        }
        for node in nodes.iter().filter(|node| node.state == NodeState::Silent) {
            if reported.insert(node.id.clone()) {
                bar.suspend(|| output::say(unreachable_notice(&node.id)));
            }
        }
        if Instant::now() >= end {
            bar.finish_and_clear();
            let vote = if votes { ", and is still a voter" } else { "" };
            bail!(
                "after {within:?}, {id} still owns {owned} shard(s) and holds {held} replica(s){vote}; do \
                 not stop it yet. The drain continues; check `shardloom status` and `shardloom nodes`"
            );
        }
        thread::sleep(POLL);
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
        assert_eq!(last_copies(&status, "a1"), None);
        status.nodes[0].shards_held = 7;
        assert!(last_copies(&status, "a1").unwrap().contains("replicas of 7 shard(s)"));
    }
}
