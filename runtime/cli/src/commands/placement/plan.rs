//! `shardloom plan`: previews which shards would move, and why.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use indicatif::HumanBytes;
use shardloom_api::plan::{Levelling, NodeOutlook, PLAN, Plan as Planned, PlanQuery, PlannedMove};
use shardloom_api::weigher::BuiltInWeigher;
use shardloom_sharding::pools::DEFAULT_POOL;

use crate::client::{Client, LONG_TIMEOUT};
use crate::commands::deployment::deploy::{parse_key_value, resolve_and_upload};
use crate::global::Global;
use crate::node_selector;
use crate::project::ProjectKind;
use crate::table::{Align, Table};

/// Maximum number of moves in text output. JSON output lists all.
const LISTED_MAX: usize = 40;

/// Preview the shard moves of a rebalance.
///
/// Shows which shards would move, why, and how much data would be copied. The cluster is not changed. Use the
/// options to simulate a different weigher or set of nodes.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom plan
  shardloom plan --weigher target/guests/by-state-size.wasm
  shardloom plan --built-in by-load --with-nodes 2
  shardloom plan --without web-2 --json")]
pub struct Plan {
    /// Simulate this weigher, given as a component file or a project directory.
    #[arg(long, value_name = "FILE|DIR")]
    weigher: Option<PathBuf>,
    /// Simulate a built-in weigher: `uniform` or `by-load`.
    #[arg(long, value_name = "NAME", conflicts_with = "weigher")]
    built_in: Option<BuiltInWeigher>,
    /// Pass a value to the weigher: the one given with --weigher, or else the current one. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_key_value, conflicts_with = "built_in")]
    config: Vec<(String, String)>,
    /// Simulate draining this node. Can be repeated.
    #[arg(long, value_name = "NODE")]
    without: Vec<String>,
    /// Simulate adding this many empty nodes of average capacity, which every pool admits.
    #[arg(long, value_name = "N", default_value_t = 0)]
    with_nodes: u32,
}

impl Plan {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let plan = client.request(&PLAN, "", &self.query(&client)?, &(), LONG_TIMEOUT)?;
        global.output().print(&plan.json, || format_plan(&plan.value))
    }

    fn query(&self, client: &Client) -> anyhow::Result<PlanQuery> {
        let excluded_nodes = self.without.iter().map(|node| node_selector::resolve(client, node));
        let config: BTreeMap<String, String> = self.config.iter().cloned().collect();
        Ok(PlanQuery {
            without: excluded_nodes.collect::<anyhow::Result<Vec<_>>>()?.join(","),
            with_nodes: self.with_nodes,
            component: self
                .weigher
                .as_ref()
                .map(|file| resolve_and_upload(client, file, ProjectKind::Weigher))
                .transpose()?,
            built_in: self.built_in,
            config: (!config.is_empty()).then(|| serde_json::to_string(&config)).transpose()?,
        })
    }
}

fn format_plan(plan: &Planned) -> String {
    let mut text = format!(
        "moves      {} shard(s), {} replica(s) to copy, {} total{}\n",
        plan.moves.len(),
        plan.copies,
        HumanBytes(plan.copy_bytes),
        match plan.unknown_sizes {
            0 => String::new(),
            unknown => format!(", plus {unknown} shard(s) of unknown size"),
        },
    );
    if let (Some(before), Some(after)) = (plan.busiest_before, plan.busiest_after) {
        let percent = |load: f64| load * 100.0;
        text.push_str(&format!(
            "busiest    node is at {:.0}% of its fair share, {:.0}% after the moves\n",
            percent(before),
            percent(after)
        ));
    }
    if plan.under_way > 0 {
        text.push_str(&format!(
            "pending    {} move(s) already in progress, in addition to this plan\n",
            plan.under_way
        ));
    }
    if plan.resting > 0 {
        text.push_str(&format!(
            "cooldown   {} shard(s) moved recently (see the cool_down setting)\n",
            plan.resting
        ));
    }
    if plan.levelling == Levelling::Paused {
        text.push_str("rebalance  paused; the leader will not rebalance automatically\n");
    }
    if let Some(threshold) = limiting_threshold(plan) {
        text.push_str(&format!(
            "balance    no moves needed: every node is within {threshold}% of its fair share \
             (balance_threshold); run `shardloom rebalance now` to rebalance anyway\n"
        ));
    }
    text.push_str(&format_moves(&plan.moves));
    text.push_str(&format_nodes(&plan.nodes));
    text.push_str(&match (&plan.why_not, plan.moves.is_empty()) {
        (Some(why_not), _) => format!("\npreview only; {why_not}\n"),
        (None, true) => String::new(),
        (None, false) => format!(
            "\nto apply this plan, run: shardloom rebalance now --plan {}{}\n",
            plan.plan,
            crate::hints::target_flags()
        ),
    });
    text
}

/// Returns the balance threshold in percent, if it is the only reason that nothing would move. That requires
/// some node to deviate from its share by more than rounding explains.
fn limiting_threshold(plan: &Planned) -> Option<u32> {
    let threshold = plan.balance_threshold?;
    if !plan.moves.is_empty() || plan.resting > 0 || plan.under_way > 0 || plan.why_not.is_some() {
        return None;
    }
    let loads =
        || plan.nodes.iter().filter_map(|node| Some((node.after.owned_weight as f64, node.after.load?)));
    let is_within_threshold = loads().all(|(_, load)| (load - 1.0).abs() * 100.0 <= f64::from(threshold));
    let is_unbalanced = loads().any(|(weight, load)| load > 0.0 && (weight - weight / load).abs() >= 1.0);
    (is_within_threshold && is_unbalanced).then_some(threshold)
}

fn format_moves(moves: &[PlannedMove]) -> String {
    if moves.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&[
        ("SHARD", Align::Right),
        ("FROM", Align::Left),
        ("TO", Align::Left),
        ("ADD", Align::Left),
        ("REMOVE", Align::Left),
        ("COPY", Align::Right),
        ("REASON", Align::Left),
    ]);
    for planned_move in moves.iter().take(LISTED_MAX) {
        table.row([
            planned_move.shard.to_string(),
            planned_move.from.clone().unwrap_or_default(),
            planned_move.to.clone(),
            planned_move.gains.join(","),
            planned_move.loses.join(","),
            planned_move.copy_bytes.map(|bytes| HumanBytes(bytes).to_string()).unwrap_or_default(),
            match planned_move.pool.as_str() {
                "" | DEFAULT_POOL => planned_move.why.clone(),
                pool => format!("pool {pool}: {}", planned_move.why),
            },
        ]);
    }
    let overflow = moves.len().saturating_sub(LISTED_MAX);
    let overflow =
        if overflow > 0 { format!("and {overflow} more; use --json to list all\n") } else { String::new() };
    format!("\n{table}{overflow}")
}

fn format_nodes(nodes: &[NodeOutlook]) -> String {
    let mut table = Table::new(&[
        ("NODE", Align::Left),
        ("CAPACITY", Align::Right),
        ("OWNED", Align::Right),
        ("AFTER", Align::Right),
        ("WEIGHT", Align::Right),
        ("AFTER", Align::Right),
        ("LOAD", Align::Right),
        ("AFTER", Align::Right),
        ("REPLICAS", Align::Right),
        ("AFTER", Align::Right),
    ]);
    let percent = |load: Option<f64>| load.map(|load| format!("{:.0}%", load * 100.0)).unwrap_or_default();
    for NodeOutlook { node, capacity, before, after, .. } in nodes {
        table.row([
            node.clone(),
            capacity.to_string(),
            before.owned.to_string(),
            after.owned.to_string(),
            before.owned_weight.to_string(),
            after.owned_weight.to_string(),
            percent(before.load),
            percent(after.load),
            before.held.to_string(),
            after.held.to_string(),
        ]);
    }
    format!("\n{table}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn plan_shows_moves_and_apply_command() {
        let node_load =
            |owned, load| json!({ "owned": owned, "owned_weight": owned, "held": owned, "load": load });
        let mut reply = json!({
            "plan": "00000000000000aa", "levelling": "paused", "copies": 1, "copy_bytes": 4096,
            "busiest_before": 1.5, "busiest_after": 1.0,
            "moves": [{ "shard": 7, "from": "aa", "to": "new-1", "gains": ["new-1"], "loses": ["aa"], "why": "node new-1 has no shards yet",
                        "copy_bytes": 4096 }],
            "nodes": [{ "node": "aa", "capacity": 100, "before": node_load(3, 1.5), "after": node_load(2, 1.0) }],
        });
        let output = format_plan(&serde_json::from_value(reply.clone()).unwrap());
        for part in [
            "1 shard(s), 1 replica(s) to copy, 4.00 KiB",
            "150% of its fair share, 100%",
            "paused",
            "has no shards yet",
            "rebalance now --plan 00000000000000aa",
        ] {
            assert!(output.contains(part), "{part:?} is not in {output}");
        }
        let no_moves = json!({ "balance_threshold": 10, "nodes": [
            { "node": "aa", "before": node_load(107, 1.07), "after": node_load(107, 1.07) },
            { "node": "bb", "before": node_load(93, 0.93), "after": node_load(93, 0.93) },
        ]});
        let balanced_output = format_plan(&serde_json::from_value(no_moves).unwrap());
        assert!(
            balanced_output.contains("within 10% of its fair share")
                && balanced_output.contains("rebalance now"),
            "{balanced_output}"
        );
        assert!(!output.contains("balance_threshold"), "{output}");
        reply["why_not"] = json!("the plan assumes nodes that have not joined");
        let output = format_plan(&serde_json::from_value(reply.clone()).unwrap());
        assert!(output.contains("preview only") && !output.contains("rebalance now"), "{output}");
    }
}
