//! `shardloom weigher`: manages the function that computes shard weights.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::client::{Client, LONG_TIMEOUT};
use crate::commands::deployment::deploy::parse_key_value;
use crate::commands::deployment::deploy::resolve_and_upload;
use crate::global::Global;
use crate::project::ProjectKind;
use crate::table::{Align, Table};
use shardloom_api::plan::{Levelling, PLAN, Plan, PlanQuery};
use shardloom_api::text::escape_line;
use shardloom_api::weigher::{self, BuiltInWeigher, Run, RunQuery, Weights};

/// Maximum number of shards in a dry run's text output, largest change first. JSON output lists all.
const LISTED_MAX: usize = 20;

/// Manage the weigher that estimates shard load.
///
/// A weigher assigns each shard a weight, which the cluster uses for rebalancing. You can supply your own
/// weigher component or use a built-in weigher.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom weigher set --built-in by-load")]
pub struct Weigher {
    #[command(subcommand)]
    action: WeigherAction,
}

#[derive(Subcommand)]
enum WeigherAction {
    /// Set the weigher.
    ///
    /// The weigher runs immediately, and then every 30 seconds.
    #[command(after_help = "Examples:
  shardloom weigher set target/guests/by-busy-time.wasm
  shardloom weigher set --built-in by-load")]
    Set {
        #[command(flatten)]
        choice: WeigherArgs,
    },
    /// Remove the weigher, so that all shards have equal weight.
    #[command(after_help = "Example:
  shardloom weigher unset")]
    Unset,
    /// Show the current weigher and its latest result.
    #[command(after_help = "Example:
  shardloom weigher show --json")]
    Show,
    /// Run the weigher now.
    #[command(after_help = "Examples:
  shardloom weigher run
  shardloom weigher run --dry-run
  shardloom weigher run --dry-run target/guests/by-state-size.wasm
  shardloom weigher run --dry-run --built-in by-load --json")]
    Run {
        /// Show the weights and their effect without applying them. A dry run can use any weigher, not only
        /// the current one.
        #[arg(long = "dry-run")]
        dry: bool,
        #[command(flatten)]
        choice: WeigherArgs,
    },
}

/// A weigher component or the name of a built-in weigher.
#[derive(Args)]
struct WeigherArgs {
    /// Weigher component file or project directory. A project is built first if it is out of date.
    file: Option<PathBuf>,
    /// Use a built-in weigher: `uniform` (equal weights) or `by-load` (calls and CPU time).
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    built_in: Option<BuiltInWeigher>,
    /// Pass a value to the weigher. Can be repeated. Values from earlier commands are not kept.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_key_value, conflicts_with = "built_in")]
    config: Vec<(String, String)>,
}

impl WeigherArgs {
    /// Uploads the component, if any, and returns the choice in the API's form.
    fn upload(&self, client: &Client) -> anyhow::Result<weigher::Choice> {
        let component = self
            .file
            .as_ref()
            .map(|file| resolve_and_upload(client, file, ProjectKind::Weigher))
            .transpose()?;
        Ok(weigher::Choice {
            component,
            built_in: self.built_in,
            config: self.config.iter().cloned().collect(),
        })
    }
}

impl Weigher {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let output = global.output();
        match self.action {
            WeigherAction::Set { choice } => {
                let choice = choice.upload(&client)?;
                anyhow::ensure!(
                    choice.component.is_some() || choice.built_in.is_some(),
                    "specify a weigher component file or project directory, or --built-in uniform|by-load"
                );
                let run = client.request(&weigher::SET, "", &(), &choice, LONG_TIMEOUT)?;
                output.print(&run.json, || {
                    // The weigher is set, so a failed preview is not an error.
                    let plan = client.request(&PLAN, "", &PlanQuery::default(), &(), LONG_TIMEOUT);
                    let outlook = plan.map(|plan| format!("\n{}", format_outlook(&plan.value)));
                    format_weights(&run.value.weights) + &outlook.unwrap_or_default()
                })
            }
            WeigherAction::Unset => {
                let response = client.request(&weigher::UNSET, "", &(), &(), LONG_TIMEOUT)?;
                output.print(&response.json, || "removed the weigher; all shards have equal weight".into())
            }
            WeigherAction::Show => {
                let weigher = client.read(&weigher::SHOW)?;
                output.print(&weigher.json, || format_weigher(weigher.value))
            }
            WeigherAction::Run { dry, choice } => {
                let choice = choice.upload(&client)?;
                anyhow::ensure!(
                    dry || choice == weigher::Choice::default(),
                    "only a dry run can use another weigher or config; add --dry-run, or use `shardloom weigher \
                     set`"
                );
                let run = client.request(&weigher::RUN, "", &RunQuery { dry }, &choice, LONG_TIMEOUT)?;
                output.print(&run.json, || {
                    if dry { format_dry_run(run.value) } else { format_weights(&run.value.weights) }
                })
            }
        }
    }
}

fn format_weights(weights: &Weights) -> String {
    format!("weights from {} to {}, {} total", weights.min, weights.max, weights.sum)
}

/// Says whether shards will move under the new weights and, if not, why.
fn format_outlook(plan: &Plan) -> String {
    let move_count = plan.moves.len() + plan.under_way as usize;
    if plan.levelling == Levelling::Paused {
        "no shards will move while rebalancing is paused; run `shardloom rebalance resume`".into()
    } else if move_count > 0 {
        format!("{move_count} shard(s) will move; run `shardloom events` to see the moves")
    } else if plan.resting > 0 {
        format!(
            "{} shard(s) moved recently and will not move again until their cooldown ends (the cool_down \
             setting); run `shardloom plan` for details",
            plan.resting
        )
    } else {
        "no further moves improve the balance; run `shardloom plan` to see each node's share".into()
    }
}

fn format_weigher(weigher: weigher::Weigher) -> String {
    let mut text = match (weigher.component, weigher.built_in) {
        (Some(component), _) => format!("component  {component}\n"),
        (None, Some(name)) => format!("built-in   {name}\n"),
        (None, None) => return "no weigher is set; all shards have equal weight".into(),
    };
    for (name, value) in &weigher.config {
        text.push_str(&format!("config     {}={}\n", escape_line(name), escape_line(value)));
    }
    let weights = weigher.weights.as_ref().map_or_else(|| "not yet set".to_owned(), format_weights);
    text.push_str(&format!("weights    {}\n", weights.trim_start_matches("weights ")));
    if let Some(run) = weigher.last_run {
        text.push_str(&format!("updated    {}\n", run.display()));
    }
    if let Some(alarm) = weigher.alarm {
        text.push_str(&format!("alarm      {alarm}; keeping the previous weights\n"));
    }
    text
}

/// Formats the result of a dry run.
fn format_dry_run(run: Run) -> String {
    let (mut changes, nodes) = run.found.map(|dry_run| (dry_run.changes, dry_run.nodes)).unwrap_or_default();
    let mut text = format!("dry run    {}; nothing was changed\n", format_weights(&run.weights));
    text.push_str(&format!("changes    {} shard(s)\n", changes.len()));
    if !changes.is_empty() {
        changes.sort_by_key(|change| std::cmp::Reverse(change.would_be.abs_diff(change.weight)));
        let mut table = Table::new(&[
            ("SHARD", Align::Right),
            ("OWNER", Align::Left),
            ("WEIGHT", Align::Right),
            ("PROPOSED", Align::Right),
            ("CALLS/S", Align::Right),
            ("CPU MS/S", Align::Right),
            ("STATE BYTES", Align::Right),
            ("QUEUED", Align::Right),
        ]);
        let omitted_count = changes.len().saturating_sub(LISTED_MAX);
        for change in changes.into_iter().take(LISTED_MAX) {
            table.row([
                change.shard.to_string(),
                change.owner.unwrap_or_default(),
                change.weight.to_string(),
                change.would_be.to_string(),
                format!("{:.1}", change.calls_per_second),
                format!("{:.1}", change.busy_ms_per_second),
                change.state_bytes.to_string(),
                change.queue_depth.to_string(),
            ]);
        }
        text.push_str(&format!("\n{table}"));
        if omitted_count > 0 {
            text.push_str(&format!("and {omitted_count} more; use --json to list all\n"));
        }
    }
    let mut table =
        Table::new(&[("NODE", Align::Left), ("WEIGHT", Align::Right), ("PROPOSED", Align::Right)]);
    for node in nodes {
        table.row([node.node, node.weight.to_string(), node.would_be.to_string()]);
    }
    text.push_str(&format!("\n{table}"));
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn dry_run_shows_proposed_weights() {
        let reply = json!({
            "weights": { "min": 1, "max": 90, "sum": 92 },
            "changes": [
                { "shard": 1, "owner": "aa", "weight": 1, "would_be": 2, "busy_ms_per_second": 0.5 },
                { "shard": 7, "owner": "bb", "weight": 1, "would_be": 90, "calls_per_second": 80.04, "state_bytes": 12 },
            ],
            "nodes": [{ "node": "aa", "weight": 1, "would_be": 2 }, { "node": "bb", "weight": 1, "would_be": 90 }],
        });
        let text = format_dry_run(serde_json::from_value(reply).unwrap());
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "dry run    weights from 1 to 90, 92 total; nothing was changed");
        assert!(lines[4].trim_start().starts_with("7  bb") && lines[4].contains("80.0"), "{text}");
        assert!(lines.last().unwrap().starts_with("bb"), "{text}");
    }

    #[test]
    fn show_includes_weigher_and_alarm() {
        let reply = json!({ "built_in": "by-load", "weights": { "min": 1, "max": 2, "sum": 3 }, "last_run": { "index": 9, "at": "2024-02-29T00:00:00.000Z" },
            "alarm": "the weigher trapped" });
        let text = format_weigher(serde_json::from_value(reply).unwrap());
        assert_eq!(
            text,
            "built-in   by-load\nweights    from 1 to 2, 3 total\nupdated    \
             2024-02-29T00:00:00.000Z\nalarm      the weigher trapped; keeping the previous weights\n"
        );
        assert_eq!(
            format_weigher(weigher::Weigher::default()),
            "no weigher is set; all shards have equal weight"
        );
    }
}
