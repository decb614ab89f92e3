//! `shardloom pool-function try`: runs a pool function over a user's keys, on this machine.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use serde::Serialize;
use shardloom_api::text::escape_line;
use shardloom_host::PoolFunction as Function;
use shardloom_sharding::pools::check_pool_name;

use super::shard_function::key_file::{self, Column, KeyFormat};
use super::top::visible_key;
use crate::commands::develop::build::{BuildPolicy, resolve_component};
use crate::compiled_function::CompiledFunction;
use crate::global::Global;
use crate::project::ProjectKind;
use crate::table::{Align, Table};

/// The number of failures that are listed, so that a broken function does not fill the terminal.
const FAILURES_LISTED: usize = 10;

/// Test a pool function before you deploy it.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom pool-function try by-region.wasm --keys keys.txt")]
pub struct PoolFunction {
    #[command(subcommand)]
    action: PoolFunctionAction,
}

#[derive(Subcommand)]
enum PoolFunctionAction {
    Try(Trial),
}

/// Show which pools a pool function chooses for your keys.
///
/// The function runs on this machine with a node's limits, and no cluster is needed. Exits with 1 if the
/// function fails on any key.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom pool-function try by-region.wasm --keys keys.txt
  shardloom pool-function try ./by-region --keys customers.csv --column id")]
struct Trial {
    /// Component file or project directory.
    function: PathBuf,
    /// File with one key per line, or a CSV file. Use `-` for standard input.
    #[arg(long, value_name = "FILE")]
    keys: PathBuf,
    /// CSV column that contains the keys, by its header or by its number, starting at 1.
    #[arg(long, value_name = "NAME_OR_NUMBER")]
    column: Option<Column>,
    /// Whether the file starts with a header row. By default, this is detected.
    #[arg(long, value_name = "BOOL")]
    header: Option<bool>,
}

#[derive(Default, Serialize)]
struct Report {
    /// The empty name stands for the workload's own pool.
    pools: BTreeMap<String, ChosenPool>,
    failed_keys: usize,
    /// The errors of the first failed keys.
    failures: BTreeMap<String, String>,
    notes: Vec<String>,
}

#[derive(Serialize)]
struct ChosenPool {
    keys: usize,
    example: String,
}

impl PoolFunction {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let PoolFunctionAction::Try(trial) = self.action;
        let file =
            key_file::read(&trial.keys, &KeyFormat { column: trial.column, has_header: trial.header })?;
        let path = resolve_component(&trial.function, ProjectKind::PoolFunction, BuildPolicy::IfNeeded)?;
        let bytes = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let compiled = CompiledFunction::compile_pool_function(&bytes)?;
        let report = Report { notes: file.notes, ..Report::new(&compiled.function, file.keys) };
        global.output().print(&serde_json::to_value(&report)?, || report.format())?;
        ensure!(report.failed_keys == 0, "the pool function failed on {} key(s)", report.failed_keys);
        Ok(())
    }
}

impl Report {
    fn new(function: &Function, keys: Vec<String>) -> Report {
        let mut report = Report::default();
        for key in keys {
            let check =
                |pool: String| if pool.is_empty() { Ok(pool) } else { check_pool_name(&pool).map(|()| pool) };
            match function.pool_of(&key).map_err(|error| error.to_string()).and_then(check) {
                Ok(pool) => {
                    report.pools.entry(pool).or_insert(ChosenPool { keys: 0, example: key }).keys += 1
                }
                Err(error) => {
                    report.failed_keys += 1;
                    if report.failures.len() < FAILURES_LISTED {
                        report.failures.insert(key, error);
                    }
                }
            }
        }
        report
    }

    fn format(&self) -> String {
        let mut table =
            Table::new(&[("POOL", Align::Left), ("KEYS", Align::Right), ("EXAMPLE", Align::Left)]);
        for (pool, ChosenPool { keys, example }) in &self.pools {
            let pool = if pool.is_empty() { "(the workload's own)" } else { pool };
            table.row([pool.to_owned(), keys.to_string(), escape_line(&visible_key(example)).to_string()]);
        }
        let failures = self.failures.iter().map(|(key, error)| format!("failed: {key:?}: {error}"));
        let notes = self.notes.iter().map(|note| format!("note: {note}"));
        failures.chain(notes).fold(table.to_string(), |text, line| format!("{text}{}\n", escape_line(&line)))
    }
}
