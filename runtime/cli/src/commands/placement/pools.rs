//! `shardloom pools` and `shardloom pool`: list, create and change pools.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, Subcommand};
use shardloom_api::pools::{self, CREATE, LIST, PoolChange, SET};
use shardloom_api::text::escape_line;

use crate::client::LONG_TIMEOUT;
use crate::commands::deployment::deploy::parse_key_value;
use crate::global::Global;
use crate::table::{Align, Table};

/// List the pools, with their shards, labels, nodes and workloads.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom pools")]
pub struct Pools {}

/// Create or change a pool of shards.
///
/// A pool's shards run and are stored only on nodes that have its labels.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom pool create eu --shards 64 --label region=eu
  shardloom pool set default --shards 2048")]
pub struct Pool {
    #[command(subcommand)]
    action: PoolAction,
}

#[derive(Subcommand)]
enum PoolAction {
    /// Create a pool.
    #[command(after_help = "Example:
  shardloom pool create eu --shards 64 --label region=eu --replicas 3")]
    Create {
        /// The pool's name.
        name: String,
        /// Number of shards.
        #[arg(long, value_name = "N")]
        shards: u32,
        #[command(flatten)]
        placement: Placement,
    },
    /// Add shards to a pool, or change its labels or replicas.
    ///
    /// Adding shards moves no key. A workload uses them after `shardloom reshard`.
    #[command(
        group = ArgGroup::new("change").args(["shards", "labels", "no_labels", "replicas"]).multiple(true).required(true),
        after_help = "Example:
  shardloom pool set eu --shards 128"
    )]
    Set {
        /// The pool's name.
        name: String,
        /// New number of shards. It can only grow.
        #[arg(long, value_name = "N")]
        shards: Option<u32>,
        #[command(flatten)]
        placement: Placement,
        /// Remove all labels, so that every node can have the shards.
        #[arg(long, conflicts_with = "labels")]
        no_labels: bool,
    },
}

#[derive(Args)]
struct Placement {
    /// Label that the pool's nodes must have. Can be repeated, and replaces all labels.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    labels: Vec<(String, String)>,
    /// Number of replicas per shard. With 0, or in a new pool, it follows the cluster's setting.
    #[arg(long, value_name = "N")]
    replicas: Option<u8>,
}

impl Pools {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let response = global.client()?.read(&LIST)?;
        global.output().print(&response.json, || format_pools(&response.value))
    }
}

impl Pool {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let (endpoint, name, shard_count, placement, no_labels) = match self.action {
            PoolAction::Create { name, shards, placement } => (&CREATE, name, Some(shards), placement, true),
            PoolAction::Set { name, shards, placement, no_labels } => {
                (&SET, name, shards, placement, no_labels)
            }
        };
        let labels =
            Some(BTreeMap::from_iter(placement.labels)).filter(|labels| no_labels || !labels.is_empty());
        let change = PoolChange { shard_count, labels, replicas: placement.replicas };
        let response = global.client()?.request(endpoint, &name, &(), &change, LONG_TIMEOUT)?;
        global.output().print(&response.json, || format_pools(std::slice::from_ref(&response.value)))
    }
}

/// Formats a table, followed by the workloads that do not use all shards.
fn format_pools(pools: &[pools::Pool]) -> String {
    let mut table = Table::new(&[
        ("POOL", Align::Left),
        ("SHARDS", Align::Right),
        ("OWNED", Align::Right),
        ("REPLICAS", Align::Right),
        ("LABELS", Align::Left),
        ("NODES", Align::Right),
        ("WORKLOADS", Align::Right),
    ]);
    let mut notes = String::new();
    for pool in pools {
        let labels = Vec::from_iter(pool.labels.iter().map(|(key, value)| format!("{key}={value}")));
        table.row([
            pool.name.clone(),
            pool.shard_count.to_string(),
            pool.shards_owned.to_string(),
            pool.replicas.to_string(),
            escape_line(&labels.join(",")).to_string(),
            pool.nodes.len().to_string(),
            pool.workloads.len().to_string(),
        ]);
        for (workload, count) in pool.workloads.iter().filter(|(_, count)| **count < pool.shard_count) {
            notes +=
                &format!("{workload} uses {count} of the {} shards of {}\n", pool.shard_count, pool.name);
        }
    }
    if !notes.is_empty() {
        notes += "`shardloom reshard NAME` spreads a workload with object scope over all shards\n";
    }
    format!("{table}{notes}")
}
