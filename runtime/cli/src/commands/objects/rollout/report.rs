//! Summarizes the results of `shardloom migrate`.

use std::collections::BTreeMap;

use serde::Serialize;
use shardloom_protocol::migrations::{LimitUsage, MigrationReport, MigrationScript};

use crate::table::{Align, Table};

/// The number of objects in each table of the text output. `--json` has all of them.
const LISTED_MAX: usize = 100;
const COPY_REMEDY: &str = "calls fail until `shardloom migrate` has migrated a copy: ";

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Mode {
    #[default]
    Status,
    DryRun,
    Apply,
}

#[derive(Default, Serialize)]
pub(super) struct Summary {
    mode: Mode,
    /// The names of the migrations.
    migrations: Vec<String>,
    /// The number of objects, before sampling.
    objects: usize,
    checked: usize,
    without_database: usize,
    up_to_date: usize,
    /// The objects whose pending migrations succeeded.
    pub(super) succeeded: usize,
    /// The number of objects by the number of migrations that they have after the command.
    at_migration: BTreeMap<usize, usize>,
    pub(super) failed: Vec<Failure>,
    near_limits: Vec<NearLimit>,
}

#[derive(Serialize)]
pub(super) struct Failure {
    key: String,
    error: String,
    exceeds_call: bool,
}

#[derive(Serialize)]
struct NearLimit {
    key: String,
    #[serde(flatten)]
    usage: LimitUsage,
}

impl Summary {
    pub(super) fn new(
        mode: Mode,
        migrations: &[MigrationScript],
        objects: usize,
        reports: impl Iterator<Item = (String, MigrationReport)>,
    ) -> Summary {
        let names = migrations.iter().map(|migration| migration.name.clone()).collect();
        let mut summary = Summary { mode, migrations: names, objects, ..Summary::default() };
        for (key, report) in reports {
            summary.checked += 1;
            let Some(mut applied) = report.applied.map(|count| count as usize) else {
                summary.without_database += 1;
                continue;
            };
            if let Some(error) = report.error {
                summary.failed.push(Failure { key, error, exceeds_call: report.exceeds_call });
            } else if applied >= migrations.len() {
                summary.up_to_date += 1;
            } else if mode == Mode::Apply {
                summary.succeeded += 1;
                applied = migrations.len();
            } else {
                summary.succeeded += 1;
                summary.near_limits.extend(
                    report.near_limits.into_iter().map(|usage| NearLimit { key: key.clone(), usage }),
                );
            }
            *summary.at_migration.entry(applied).or_default() += 1;
        }
        summary
    }

    pub(super) fn describe(&self) -> String {
        let mut levels =
            Table::new(&[("AT MIGRATION", Align::Right), ("NAME", Align::Left), ("OBJECTS", Align::Right)]);
        for (number, count) in &self.at_migration {
            let name = number
                .checked_sub(1)
                .map(|index| self.migrations.get(index).map_or("(from a later version)", String::as_str));
            levels.row([number.to_string(), name.unwrap_or_default().to_owned(), count.to_string()]);
        }
        let mut failed = Table::new(&[("FAILS", Align::Left), ("ERROR", Align::Left)]);
        for Failure { key, error, exceeds_call } in self.failed.iter().take(LISTED_MAX) {
            let remedy = if *exceeds_call && self.mode != Mode::Apply { COPY_REMEDY } else { "" };
            failed.row([key.clone(), format!("{remedy}{error}")]);
        }
        let mut near = Table::new(&[
            ("CLOSE TO A LIMIT", Align::Left),
            ("LIMIT", Align::Left),
            ("USED", Align::Right),
            ("OF", Align::Right),
        ]);
        for NearLimit { key, usage } in self.near_limits.iter().take(LISTED_MAX) {
            near.row([key.clone(), usage.limit.clone(), usage.used.to_string(), usage.max.to_string()]);
        }
        let section = |(table, count): (Table, usize)| match count {
            0 => String::new(),
            1..=LISTED_MAX => format!("{table}\n"),
            _ => format!("{table}and {} more; pass --json to see all\n\n", count - LISTED_MAX),
        };
        let tables = [
            (levels, self.at_migration.len().min(1)),
            (near, self.near_limits.len()),
            (failed, self.failed.len()),
        ]
        .map(section)
        .concat();
        let (success, failure) = match self.mode {
            Mode::Status => ("pending", "failing"),
            Mode::DryRun => ("would migrate", "would fail"),
            Mode::Apply => ("migrated", "failed"),
        };
        let Summary { checked, objects, succeeded, up_to_date, without_database, .. } = self;
        format!(
            "{tables}{checked} of {objects} object(s), {} migration(s): {succeeded} {success}, {} {failure}, \
             {up_to_date} up to date, {without_database} without a database",
            self.migrations.len(),
            self.failed.len()
        )
    }
}
