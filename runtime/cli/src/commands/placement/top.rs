//! `shardloom top`: lists the busiest workloads, nodes, shards and keys.

use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use shardloom_api::load::{CallRates, LOAD, LoadQuery, ROWS_DEFAULT, ROWS_MAX, TopKey, TopLoad};

use crate::client::SHORT_TIMEOUT;
use crate::global::Global;
use crate::refresh::{PollResult, refresh_loop};
use crate::table::{Align, Table};
use crate::terminal::LineStyle;

const READS: (&str, Align) = ("READS/S", Align::Right);
const WRITES: (&str, Align) = ("WRITES/S", Align::Right);
const CPU: (&str, Align) = ("CPU MS/S", Align::Right);
const STATE: (&str, Align) = ("STATE", Align::Right);
const STATE_NOTE: &str =
    "STATE includes retained events and stored replies, which do not count towards limits.";

/// Show the busiest workloads, nodes, shards and keys.
///
/// Rates are averages over about ten seconds. A write is a call that changes state, and a read is any other
/// call. Rows are ranked by CPU time plus 0.1 ms per call. Keys are shown only to the `admin` role, and their
/// rates are lower bounds.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom top
  shardloom top carts --watch
  shardloom top --shard 17 --json")]
pub struct Top {
    /// Count only this workload.
    workload: Option<String>,
    /// Count only this shard.
    #[arg(long)]
    shard: Option<u32>,
    /// Number of rows in each table.
    #[arg(long, value_name = "COUNT", default_value_t = ROWS_DEFAULT,
          value_parser = clap::value_parser!(u32).range(1..=i64::from(ROWS_MAX)))]
    limit: u32,
    /// Refresh at this interval until interrupted. SECONDS defaults to 2.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2",
          value_parser = clap::value_parser!(u64).range(1..))]
    watch: Option<u64>,
}

impl Top {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let query = LoadQuery { workload: self.workload, shard: self.shard, limit: Some(self.limit) };
        let fetch =
            || global.client().and_then(|client| client.request(&LOAD, "", &query, &(), SHORT_TIMEOUT));
        let Some(seconds) = self.watch else {
            let response = fetch()?;
            global.output().print(&response.json, || format_load(&response.value))?;
            let missing = response.value.missing_nodes.len();
            anyhow::ensure!(missing == 0, "the figures are incomplete: {missing} node(s) did not report");
            return Ok(());
        };
        let poll = || match fetch() {
            Ok(response) => PollResult::Success(response.json, format_load(&response.value)),
            Err(error) => PollResult::Failed(error.to_string()),
        };
        refresh_loop(&global.output(), Duration::from_secs(seconds), poll, |_| LineStyle::Plain)
    }
}

fn format_load(load: &TopLoad) -> String {
    let mut text = format!("total      {}\n", format_rates(load.total));
    if !load.missing_nodes.is_empty() {
        text.push_str(&format!(
            "warning    no report from {}; run `shardloom status` to check these nodes\n",
            load.missing_nodes.join(", ")
        ));
    }
    match &load.keys {
        None => text.push_str("keys       hidden; they require the admin role\n"),
        Some(keys) if keys.is_empty() => {}
        Some(keys) => text.push_str(&format!("\n{}", key_table(keys))),
    }
    if !load.workloads.is_empty() {
        let mut table = Table::new(&[
            ("WORKLOAD", Align::Left),
            READS,
            WRITES,
            CPU,
            STATE,
            ("FULLEST SHARD", Align::Left),
        ]);
        for row in &load.workloads {
            let [reads, writes, cpu] = cells(row.rates);
            let fullest = match row.fullest_shard_bytes {
                0 => String::new(),
                bytes => format!("{} ({})", row.fullest_shard, HumanBytes(bytes)),
            };
            table.row([
                row.name.clone(),
                reads,
                writes,
                cpu,
                HumanBytes(row.state_bytes).to_string(),
                fullest,
            ]);
        }
        text.push_str(&format!("\n{table}{STATE_NOTE}\n"));
    }
    if load.shards.is_empty() {
        return text;
    }
    let mut shards =
        Table::new(&[("SHARD", Align::Right), ("OWNER", Align::Left), READS, WRITES, CPU, STATE]);
    for row in &load.shards {
        let ([reads, writes, cpu], owner) = (cells(row.rates), row.owner.clone().unwrap_or_default());
        shards.row([
            row.shard.to_string(),
            owner,
            reads,
            writes,
            cpu,
            HumanBytes(row.state_bytes).to_string(),
        ]);
    }
    let mut nodes = Table::new(&[("NODE", Align::Left), READS, WRITES, CPU]);
    for row in &load.nodes {
        let [reads, writes, cpu] = cells(row.rates);
        nodes.row([row.node.clone(), reads, writes, cpu]);
    }
    format!("{text}\n{shards}\n{nodes}")
}

fn key_table(keys: &[TopKey]) -> Table {
    let mut table = Table::new(&[
        ("KEY", Align::Left),
        ("WORKLOAD", Align::Left),
        ("SHARD", Align::Right),
        READS,
        WRITES,
        CPU,
    ]);
    for row in keys {
        let [reads, writes, cpu] = cells(row.rates);
        let key = if row.truncated { format!("{}...", row.key) } else { visible_key(&row.key) };
        table.row([key, row.workload.clone(), row.shard.to_string(), reads, writes, cpu]);
    }
    table
}

/// Quotes a key that is empty, or that starts or ends with a space.
pub(super) fn visible_key(key: &str) -> String {
    if key.is_empty() || key.trim() != key { format!("\"{key}\"") } else { key.to_owned() }
}

pub(super) fn format_rates(rates: CallRates) -> String {
    let [reads, writes, cpu] = cells(rates);
    format!("{reads} reads/s, {writes} writes/s, {cpu} CPU ms/s")
}

fn cells(rates: CallRates) -> [String; 3] {
    [rates.reads_per_second, rates.writes_per_second, rates.cpu_ms_per_second]
        .map(|rate| format!("{rate:.1}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn escapes_keys_and_reports_gaps() {
        let key =
            json!({ "workload": "w", "key": "a\u{1b}[2J\nb", "truncated": true, "reads_per_second": 2.04 });
        let text = format_load(&serde_json::from_value(json!({ "keys": [key] })).unwrap());
        assert!(!text.contains('\u{1b}') && text.contains("b...  w") && text.contains("2.0"), "{text}");
        let text = format_load(&serde_json::from_value(json!({ "missing_nodes": ["a1"] })).unwrap());
        assert!(text.contains("no report from a1") && text.contains("admin role"), "{text}");
    }
}
