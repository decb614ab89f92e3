//! `shardloom nodes`: lists the cluster's members.

use clap::Args;
use shardloom_api::nodes::{Build, NODES, Node};

use crate::global::Global;
use crate::table::{Align, Table};
use crate::terminal::LineStyle;
use crate::terms;

/// List nodes with their state and shard count.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom nodes --json")]
pub struct Nodes {}

impl Nodes {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let nodes = global.client()?.read(&NODES)?;
        global.output().print_colored(&nodes.json, || table(&nodes.value), line_style)
    }
}

/// Returns the highlight for a table row, based on the state in its third column.
pub(crate) fn line_style(line: &str) -> LineStyle {
    match line.split_whitespace().nth(2) {
        Some("STATE") => LineStyle::Heading,
        Some("unreachable") => LineStyle::Failure,
        Some("quarantined" | "pending") => LineStyle::Warning,
        _ => LineStyle::Plain,
    }
}

/// Formats the node table. Also used by `status`.
pub(crate) fn table(nodes: &[Node]) -> String {
    let mut table = Table::new(&[
        ("NODE", Align::Left),
        ("NAME", Align::Left),
        ("STATE", Align::Left),
        ("ROLE", Align::Left),
        ("SHARDS", Align::Right),
        ("CAPACITY", Align::Right),
        ("ZONE", Align::Left),
        ("LABELS", Align::Left),
        ("BUILD", Align::Left),
        ("HTTP", Align::Left),
        ("PEER", Align::Left),
    ]);
    for node in nodes {
        table.row([
            node.id.clone(),
            node.name.clone(),
            if node.is_drained() { "drained".to_owned() } else { terms::node_state(node.state).to_owned() },
            node.role.to_string(),
            node.shards_owned.to_string(),
            node.capacity.to_string(),
            node.zone.clone(),
            labels(node),
            format_build(node.build.as_ref()),
            node.http.clone(),
            node.peer.clone(),
        ]);
    }
    table.to_string()
}

/// Formats a node's version and the format level that it supports, such as `0.2.0/11`.
fn format_build(build: Option<&Build>) -> String {
    let Some(build) = build else { return String::new() };
    format!("{}/{}", build.version.as_deref().unwrap_or("?"), build.formats)
}

fn labels(node: &Node) -> String {
    node.labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}
