//! `shardloom shard-function try`: runs a shard function over a user's keys, on this machine.
//!
//! The keys come from a [`key_file`] or from a [`workload`]. [`function`] runs the function, [`distribution`]
//! summarizes its results, and [`report`] formats them.

mod distribution;
mod function;
pub(super) mod key_file;
mod report;
mod workload;

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args, Subcommand};
use shardloom_api::status::STATUS;
use shardloom_sharding::map::SHARD_COUNT_MAX;
use shardloom_sharding::pools::{DEFAULT_POOL, Pool};

use self::distribution::Distribution;
use self::function::LocalFunction;
use self::key_file::{Column, KeyFormat};
use crate::global::Global;

/// Test a shard function before you deploy it.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom shard-function try by-tenant.wasm --keys keys.txt --shards 64")]
pub struct ShardFunction {
    #[command(subcommand)]
    action: ShardFunctionAction,
}

#[derive(Subcommand)]
enum ShardFunctionAction {
    Try(Trial),
}

/// Show how a shard function distributes your keys.
///
/// Prints a histogram, the fullest shards, and any keys on which the function fails, and warns about heavy
/// skew. The function runs on this machine with a node's limits, and nothing in the cluster changes. With
/// `--keys` and `--shards`, no cluster is needed. Exits with 1 if the function fails on any key.
#[derive(Args)]
#[command(group = ArgGroup::new("source").required(true), after_help = "Examples:
  shardloom shard-function try by-tenant.wasm --keys keys.txt --shards 64
  shardloom shard-function try built-in --keys customers.csv --column email
  shardloom shard-function try by-tenant.wasm --workload carts --json")]
struct Trial {
    /// Component file, project directory, or `built-in` for the default function.
    function: PathBuf,
    /// File with one key per line, or a CSV file. Use `-` for standard input.
    ///
    /// Blank lines, duplicates and spaces around a key are ignored.
    #[arg(long, value_name = "FILE", group = "source")]
    keys: Option<PathBuf>,
    /// CSV column that contains the keys, by its header or by its number, starting at 1.
    ///
    /// Columns can be separated by commas, semicolons, tabs or `|`.
    #[arg(long, value_name = "NAME_OR_NUMBER", conflicts_with = "workload")]
    column: Option<Column>,
    /// Whether the file starts with a header row. By default, this is detected.
    #[arg(long, value_name = "BOOL", conflicts_with = "workload")]
    header: Option<bool>,
    /// Use the objects of this deployed workload, and count those that would move. Requires the admin role.
    #[arg(long, value_name = "NAME", group = "source")]
    workload: Option<String>,
    /// Number of shards. Defaults to that of the workload, or of the pool `default`.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(SHARD_COUNT_MAX)))]
    shards: Option<u32>,
}

impl ShardFunction {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let ShardFunctionAction::Try(trial) = self.action;
        let (mut distribution, function) = match &trial.workload {
            Some(name) => trial.on_workload(global, name)?,
            None => trial.on_file(global)?,
        };
        let deploy_warning = function.deploy_warning();
        distribution.warnings.extend(deploy_warning.clone());
        let json = serde_json::to_value(&distribution)?;
        global.output().print(&json, || report::format(&distribution))?;
        let failures = distribution.failures.count;
        ensure!(failures == 0, "the shard function failed on {failures} key(s)");
        ensure!(deploy_warning.is_none(), "the shard function failed on the empty key");
        Ok(())
    }
}

impl Trial {
    fn on_file(&self, global: &Global) -> anyhow::Result<(Distribution, LocalFunction)> {
        let path = self.keys.as_deref().context("pass --keys or --workload")?;
        let file = key_file::read(path, &KeyFormat { column: self.column.clone(), has_header: self.header })?;
        let shard_count = match self.shards {
            Some(shards) => shards,
            None => cluster_shard_count(global).context(
                "cannot get the number of shards from a cluster; pass --shards N to work without one",
            )?,
        };
        let function = LocalFunction::open(&self.function)?;
        let mut distribution = Distribution::new(&function.run(&file.keys, shard_count), shard_count);
        distribution.notes.extend(file.notes);
        Ok((distribution, function))
    }

    fn on_workload(&self, global: &Global, name: &str) -> anyhow::Result<(Distribution, LocalFunction)> {
        let client = global.client()?;
        let deployed = workload::read(&client, name)?;
        let shard_count = self.shards.unwrap_or(deployed.shard_count);
        let function = LocalFunction::open(&self.function)?;
        let results = function.run(&deployed.keys, shard_count);
        let mut distribution = Distribution::new(&results, shard_count);
        let current = match deployed.function {
            digest if digest == function.digest() => None,
            digest => Some(LocalFunction::download(&client, digest)?),
        };
        let before = current.as_ref().unwrap_or(&function).run(&deployed.keys, deployed.shard_count);
        let moved = distribution::moves(&before, &results);
        if shard_count != deployed.shard_count {
            distribution.notes.push(format!(
                "{name} uses {} shards. To change that, grow its pool and run `shardloom reshard {name}`",
                deployed.shard_count
            ));
        } else if moved.count > 0 {
            distribution.notes.push(format!(
                "a deploy would reject this function. To move the objects, run `shardloom reshard {name} \
                 --shard-function FILE`"
            ));
        }
        distribution.moved = Some(moved);
        Ok((distribution, function))
    }
}

fn cluster_shard_count(global: &Global) -> anyhow::Result<u32> {
    let pools = global.client()?.read(&STATUS)?.value.pool_table();
    let shard_count = pools.get(DEFAULT_POOL).map_or(0, Pool::shard_count);
    ensure!(shard_count > 0, "the node did not report a shard count");
    Ok(shard_count)
}
