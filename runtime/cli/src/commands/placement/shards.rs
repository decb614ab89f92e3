//! `shardloom shards`: lists shards and their owners.

use anyhow::ensure;
use clap::{Args, ValueEnum};
use shardloom_api::nodes::NODES;
use shardloom_api::shards::{SHARDS, Shard, ShardQuery, ShardState};

use crate::client::{ApiResponse, Client, SHORT_TIMEOUT};
use crate::global::Global;
use crate::node_selector;
use crate::table::{Align, Table};

/// List shards with their owner, replicas, epoch and state.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom shards
  shardloom shards --state unavailable
  shardloom shards --busiest 20
  shardloom shards --node 3f09b1c2d4e5f607 --json")]
pub struct Shards {
    /// List only shards in this state.
    #[arg(long, value_enum)]
    state: Option<ShardStateFilter>,
    /// List only shards that this node owns or replicates. Accepts a name, address or ID.
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// List the busiest shards with their load. COUNT defaults to 10.
    #[arg(long, value_name = "COUNT", num_args = 0..=1, default_missing_value = "10", conflicts_with_all = ["state", "node"],
          value_parser = clap::value_parser!(u32).range(1..))]
    busiest: Option<u32>,
}

/// The availability of a shard.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ShardStateFilter {
    /// The owner is serving the shard.
    Served,
    /// The shard is moving to a new owner.
    Resharding,
    /// The shard cannot be served.
    Unavailable,
}

impl ShardStateFilter {
    /// Converts to the API's type.
    fn to_api(self) -> ShardState {
        match self {
            ShardStateFilter::Served => ShardState::Served,
            ShardStateFilter::Resharding => ShardState::Resharding,
            ShardStateFilter::Unavailable => ShardState::Unavailable,
        }
    }
}

impl Shards {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let busiest = self.busiest.map(|count| count as usize);
        let query = ShardQuery { busiest };
        let ApiResponse { mut json, value: shards } =
            client.request(&SHARDS, "", &query, &(), SHORT_TIMEOUT)?;
        if busiest.is_some() {
            return global.output().print(&json, || load_table(shards));
        }
        let node = self.node.as_deref().map(|node| node_selector::resolve(&client, node)).transpose()?;
        if let Some(id) = &node {
            check_node(&client, id, &shards)?;
        }
        let is_wanted = |shard: &Shard| {
            self.state.is_none_or(|state| shard.state == state.to_api())
                && node.as_ref().is_none_or(|id| is_on_node(shard, id))
        };
        let mut filter_results = shards.iter().map(is_wanted);
        if let Some(rows) = json.as_array_mut() {
            rows.retain(|_| filter_results.next().unwrap_or_default());
        }
        global.output().print(&json, || table(shards.iter().filter(|shard| is_wanted(shard))))
    }
}

fn table<'a>(shards: impl Iterator<Item = &'a Shard>) -> String {
    let mut table = Table::new(&[
        ("SHARD", Align::Right),
        ("STATE", Align::Left),
        ("OWNER", Align::Left),
        ("EPOCH", Align::Right),
        ("WEIGHT", Align::Right),
        ("REPLICAS", Align::Left),
    ]);
    for shard in shards {
        table.row([
            shard.shard.to_string(),
            shard.state.to_string(),
            shard.owner.clone().unwrap_or_default(),
            shard.epoch.to_string(),
            shard.weight.to_string(),
            shard.replicas.join(","),
        ]);
    }
    table.to_string()
}

/// Returns whether a node owns the shard or holds a replica of it.
fn is_on_node(shard: &Shard, node: &str) -> bool {
    shard.owner.as_deref() == Some(node) || shard.replicas.iter().any(|replica| replica == node)
}

/// Checks that the node is a member, or a removed node that still has shards.
fn check_node(client: &Client, id: &str, shards: &[Shard]) -> anyhow::Result<()> {
    if shards.iter().any(|shard| is_on_node(shard, id)) {
        return Ok(());
    }
    ensure!(
        client.read(&NODES)?.value.iter().any(|member| member.id == id),
        "no node {id} in this cluster; run `shardloom nodes` to list nodes"
    );
    Ok(())
}

/// Formats shards with their loads, busiest first.
fn load_table(shards: Vec<Shard>) -> String {
    let mut table = Table::new(&[
        ("SHARD", Align::Right),
        ("OWNER", Align::Left),
        ("WEIGHT", Align::Right),
        ("CPU MS/S", Align::Right),
        ("CALLS/S", Align::Right),
        ("QUEUED", Align::Right),
        ("STATE BYTES", Align::Right),
    ]);
    for shard in shards {
        // Leave the load blank if the owner did not report it.
        let load = shard.load.filter(|load| load.load_told);
        let cell = |value: Option<String>| value.unwrap_or_default();
        table.row([
            shard.shard.to_string(),
            shard.owner.unwrap_or_default(),
            shard.weight.to_string(),
            cell(load.as_ref().map(|load| format!("{:.1}", load.busy_ms_per_second))),
            cell(load.as_ref().map(|load| format!("{:.1}", load.calls_per_second))),
            cell(load.as_ref().map(|load| load.queue_depth.to_string())),
            cell(load.as_ref().map(|load| load.state_bytes.to_string())),
        ]);
    }
    table.to_string()
}
