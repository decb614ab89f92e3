//! `shardloom repair`: recovers from the loss of too many disks. A repair may lose data, and warns about it.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use shardloom_cli::Global;
use shardloom_cli::repair::RepairShards;
use shardloom_cluster::raft::StoppedNode;

use super::salvage::check_data_directory;

/// The data that may be lost when the Raft group is recovered from a single node.
const CONTROL_LOSS: &str = "changes to deploys, members, settings and shard owners that the lost voters \
    committed but this node never received, and any later writes to shards whose owner changed that way";
/// Recover from a permanent loss of quorum.
///
/// A repair can lose acknowledged writes. Use it only if the lost nodes cannot be restarted.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom repair shards
  shardloom repair control --data d1")]
pub(super) struct Repair {
    #[command(subcommand)]
    what: RepairCommand,
}

#[derive(Subcommand)]
enum RepairCommand {
    Shards(RepairShards),
    Control(Control),
}

/// Recover the Raft group after losing a majority of voters.
///
/// Turns a stopped node into the only voter. Use this only if the other voters are permanently lost. Without
/// `--accept-data-loss`, the command only shows the state of the node's Raft log.
///
/// Stop all surviving nodes and run this command on each. Choose the node with the most recent log, comparing
/// terms first and then indexes. On that node, run the command again with `--accept-data-loss`, and start the
/// node. Then start the other nodes from their own disks. They follow the repaired node and keep their
/// shards.
///
/// Never restart a lost node from its old disk, because several such nodes could form the old majority again.
/// Remove the lost nodes with `shardloom node remove ID --force`. Then use `shardloom repair shards` for any
/// shards that have lost too many replicas.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom repair control --data d1
  shardloom repair control --data d1 --accept-data-loss")]
struct Control {
    /// Data directory of the stopped node.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Perform the repair. This discards committed changes that only the lost voters stored.
    #[arg(long)]
    accept_data_loss: bool,
}

impl Repair {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self.what {
            RepairCommand::Shards(shards) => shards.run(global),
            RepairCommand::Control(control) => control.run(global),
        }
    }
}

impl Control {
    fn run(self, global: &Global) -> anyhow::Result<()> {
        check_data_directory(&self.data)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let (report, resume_index) = runtime.block_on(async {
            let stopped_node = StoppedNode::open(&self.data).await?;
            let report = stopped_node.summary();
            let resume_index = match self.accept_data_loss {
                true => Some(stopped_node.become_sole_voter().await?),
                false => None,
            };
            anyhow::Ok((report, resume_index))
        })?;
        let reply = json!({
            "node": report.node,
            "last_term": report.last_term,
            "last_index": report.last_index,
            "voters": report.voters,
            "members": report.members,
            "goes_on_after": resume_index,
            "may_be_lost": CONTROL_LOSS,
        });
        global.output().print(&reply, || {
            let voters: Vec<String> = report.voters.iter().map(ToString::to_string).collect();
            let summary = format!(
                "node {}: Raft log ends at term {}, index {}; {} of {} members are voters: {}\nmay be lost: \
                 {CONTROL_LOSS}",
                report.node,
                report.last_term,
                report.last_index,
                voters.len(),
                report.members.len(),
                voters.join(", ")
            );
            match resume_index {
                None => format!(
                    "{summary}\nNothing was changed. First try to start the voters, including this node: {} \
                     of {} are enough to recover without data loss. Add --accept-data-loss only if fewer \
                     voters still have their disks, and none of them has a more recent Raft log.",
                    voters.len() / 2 + 1,
                    voters.len()
                ),
                Some(index) => format!(
                    "{summary}\nThis node is now the only voter, and its Raft log continues after index \
                     {index}. Start this node first, then the others."
                ),
            }
        })
    }
}
