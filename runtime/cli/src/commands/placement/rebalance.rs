//! `shardloom rebalance`: applies a plan, or pauses and resumes automatic rebalancing.

use clap::{Args, Subcommand};
use shardloom_api::plan::{Order, REBALANCE};
use shardloom_api::settings::{self, Value};

use crate::client::SHORT_TIMEOUT;
use crate::global::Global;

/// Start, pause or resume shard rebalancing.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom rebalance now --plan 3f09b1c2d4e5f607
  shardloom rebalance pause")]
pub struct Rebalance {
    #[command(subcommand)]
    action: RebalanceAction,
}

#[derive(Subcommand)]
enum RebalanceAction {
    /// Rebalance shards now.
    ///
    /// Without `--plan`, moves shards to correct any imbalance, however small.
    #[command(after_help = "Examples:
  shardloom rebalance now
  shardloom rebalance now --plan 3f09b1c2d4e5f607")]
    Now {
        /// Apply exactly this plan from `shardloom plan`. Fails if the shard map has changed since the plan
        /// was created.
        #[arg(long, value_name = "ID")]
        plan: Option<String>,
    },
    /// Pause rebalancing.
    ///
    /// The cluster still replaces lost replicas and drains nodes.
    #[command(after_help = "Example:
  shardloom rebalance pause")]
    Pause,
    /// Resume rebalancing.
    #[command(after_help = "Example:
  shardloom rebalance resume")]
    Resume,
}

impl Rebalance {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let set = |value: &str| {
            let settings = [("levelling".to_owned(), Value::Text(value.to_owned()))].into();
            client.request(&settings::SET, "", &(), &settings, SHORT_TIMEOUT)
        };
        let (json, text) = match self.action {
            RebalanceAction::Now { plan } => {
                let plan = plan.map(|plan| plan.parse()).transpose()?;
                let response = client.request(&REBALANCE, "", &(), &Order { plan }, SHORT_TIMEOUT)?;
                (response.json, format_moves(response.value.moves))
            }
            RebalanceAction::Pause => (set("off")?.json, "paused rebalancing".into()),
            RebalanceAction::Resume => (set("on")?.json, "resumed rebalancing".into()),
        };
        global.output().print(&json, || text)
    }
}

fn format_moves(moves: u32) -> String {
    match moves {
        0 => "no shards need to move".into(),
        moves => format!("moving {moves} shard(s); run `shardloom status` to see progress"),
    }
}
