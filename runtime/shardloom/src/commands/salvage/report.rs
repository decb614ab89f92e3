//! The findings of a salvage, as JSON and as text.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use shardloom_cli::table::{Align, Table};
use shardloom_cluster::salvage::SalvagedNode;
use shardloom_cluster::shards::state::salvage::{SalvagedStates, ShardCondition};
use shardloom_sharding::ids::ShardId;
use shardloom_store::state::TableCondition;

#[derive(Default, Serialize)]
pub(super) struct Report {
    tables: Vec<TableRow>,
    pub(super) shard_count: u32,
    /// The shard count of each pool, unless the cluster has only its initial shards.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pools: BTreeMap<String, u32>,
    shards: BTreeMap<ShardCondition, Vec<u32>>,
    pub(super) warnings: Vec<String>,
    /// The backup, if one was written.
    pub(super) directory: Option<String>,
    /// The number of rows in that backup.
    pub(super) rows: u64,
    #[serde(skip)]
    pub(super) namespaces: BTreeSet<String>,
}

#[derive(Serialize)]
struct TableRow {
    file: String,
    bytes: u64,
    shards: BTreeSet<u32>,
    condition: TableCondition,
}

impl Report {
    pub(super) fn new(node: &SalvagedNode) -> anyhow::Result<Report> {
        let states = &node.states;
        let tables = states.tables.iter().map(|table| TableRow {
            file: format!("state/{}.table", table.id),
            bytes: table.bytes,
            shards: SalvagedStates::shards_in(table),
            condition: table.condition,
        });
        let shard_count = match &node.control {
            Some(control) => control.pools.shard_count(),
            None => states.last_shard().map_or(0, |shard| shard.0 + 1),
        };
        let mut report =
            Report { tables: tables.collect(), shard_count, warnings: warnings(node), ..Report::default() };
        if let Some(control) = node.control.as_ref().filter(|control| !control.pools.is_initial()) {
            report
                .pools
                .extend(control.pools.iter().map(|(name, pool)| (name.to_owned(), pool.shard_count())));
        }
        for number in 0..shard_count {
            let shard = states.shard(ShardId(number))?;
            report.shards.entry(shard.condition).or_default().push(number);
            report.namespaces.extend(shard.namespaces().cloned());
        }
        Ok(report)
    }

    pub(super) fn has_state(&self) -> bool {
        self.shards.keys().any(|condition| condition.has_state())
    }

    /// Returns the findings that a restore must repeat.
    pub(super) fn losses(&self) -> Vec<String> {
        self.shards
            .range(ShardCondition::Unverified..)
            .map(describe_shards)
            .chain(self.warnings.clone())
            .collect()
    }

    fn format_shards(&self) -> String {
        if self.pools.is_empty() {
            return format!("--shards {}", self.shard_count);
        }
        let pools = Vec::from_iter(self.pools.iter().map(|(name, count)| format!("{name} ({count} shards)")));
        format!("the pools {}", pools.join(", "))
    }

    pub(super) fn to_text(&self) -> String {
        let mut tables = Table::new(&[
            ("TABLE", Align::Left),
            ("BYTES", Align::Right),
            ("SHARDS", Align::Right),
            ("CONDITION", Align::Left),
        ]);
        for TableRow { file, bytes, shards, condition } in &self.tables {
            tables.row([
                file.clone(),
                bytes.to_string(),
                shards.len().to_string(),
                format!("{condition:?}").to_lowercase(),
            ]);
        }
        let mut lines =
            vec![if self.tables.is_empty() { "no tables".to_owned() } else { tables.to_string() }];
        lines.extend(self.shards.iter().map(describe_shards));
        let is_lost =
            |table: &TableRow| matches!(table.condition, TableCondition::Damaged | TableCondition::Missing);
        if self.tables.iter().any(is_lost) && self.shards.keys().eq([&ShardCondition::Intact]) {
            lines.push("the damage has cost no rows, or the write-ahead log still has them".to_owned());
        }
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        let flag =
            if self.shards.keys().all(|condition| condition.has_state()) { "" } else { " --allow-partial" };
        lines.push(match &self.directory {
            Some(directory) if self.rows == 0 => {
                format!("backup written to {directory}, but no rows were found")
            }
            Some(directory) => format!(
                "backup of {} row(s) written to {directory}. Start a new cluster with {}, and pass it to \
                 `shardloom restore{flag}`",
                self.rows,
                self.format_shards()
            ),
            None if self.has_state() => "to save the readable shards as a backup, add --to DIR".to_owned(),
            None => "no shard can be salvaged".to_owned(),
        });
        lines.join("\n")
    }
}

fn warnings(node: &SalvagedNode) -> Vec<String> {
    let mut warnings = Vec::new();
    if !node.states.is_log_intact() {
        warnings.push(
            "the write-ahead log is incomplete, so the newest writes, deploys and deletions may be missing",
        );
    }
    if !node.states.has_manifest {
        warnings.push("the manifest is lost, so the rows could be checked only against their total size");
    }
    match &node.control {
        None => warnings.push(
            "the shard count is inferred from the highest shard: compare it with the cluster's --shards",
        ),
        Some(control) if control.members.len() > 1 => {
            warnings.push("the cluster has other nodes, which may have newer data")
        }
        Some(_) => {}
    }
    warnings.into_iter().map(str::to_owned).collect()
}

fn describe_shards((condition, shards): (&ShardCondition, &Vec<u32>)) -> String {
    let condition = match condition {
        ShardCondition::Intact => "intact",
        ShardCondition::Unverified => {
            "unverified (the log or the manifest is incomplete, so writes may be missing)"
        }
        ShardCondition::Outdated => "outdated (the newest writes are lost)",
        ShardCondition::Damaged => "damaged (cannot be saved)",
        ShardCondition::Absent => "absent (cannot be saved)",
    };
    format!("{} shard(s) {condition}: {}", shards.len(), format_ranges(shards))
}

/// Formats ascending numbers, such as `0-3, 7`.
fn format_ranges(numbers: &[u32]) -> String {
    let ranges = numbers.chunk_by(|left, right| left + 1 == *right).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    Vec::from_iter(ranges).join(", ")
}
