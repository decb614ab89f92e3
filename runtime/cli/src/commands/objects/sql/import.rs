//! `shardloom sql --import`. The CLI builds and checks the database, and stores it in one atomic replacement.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::PathBuf;

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::json;
use shardloom_api::Code;
use shardloom_api::objects::{ROWS, RowsQuery};
use shardloom_api::text::escape_line;
use shardloom_host::sql::{READ_HISTORY, SqlValue, mark_applied_script, set_import_mark};
use shardloom_protocol::migrations::MigrationScript;
use shardloom_protocol::objects::CommitMode;

use super::csv_import::CsvFlags;
use super::import_source::{Source, count_pages};
use super::local_copy::{LocalCopy, read_stamp};
use super::migrate::deployed_migrations;
use super::{csv_import, file_header, pasted_text};
use crate::client::{Client, LONG_TIMEOUT};
use crate::commands::data::restore::past::undo_hint;
use crate::commands::durable_objects;
use crate::global::Global;
use crate::prompt::PromptMode;
use crate::staged_object::is_rejection;
use crate::{output, progress};

/// The existing data that an import may replace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replacement {
    Nothing,
    Database,
    Object,
}

pub(super) struct Import {
    pub(super) workload: String,
    pub(super) key: String,
    pub(super) path: PathBuf,
    pub(super) replacement: Replacement,
    /// The number of migrations that the file already has.
    pub(super) applied: Option<u16>,
    pub(super) skip_migrations: bool,
    pub(super) csv: CsvFlags,
}

impl Import {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let Import { workload, key, path, .. } = &self;
        let cannot_import = || format!("cannot import {}", path.display());
        let source = Source::read(path, self.csv.table.as_deref()).with_context(cannot_import)?;
        let is_csv = matches!(source, Source::Csv { .. });
        ensure!(
            is_csv || self.csv == CsvFlags::default(),
            "--table, --append, --text-column and --number-column apply only to CSV files"
        );
        ensure!(
            !is_csv || self.replacement == Replacement::Nothing,
            "a CSV file fills one table, but this flag would replace all tables. Delete the table's rows with \
             --write, or pass --append"
        );
        let client = global.client()?;
        durable_objects::check_key(&client, workload, key)?;
        let (version, listed) = deployed_migrations(&client, workload)?;
        let must_migrate = self.applied.is_none() && !self.skip_migrations;
        let may_lack_migrations = must_migrate && listed.is_none() && version > 1;
        let migrations = listed.filter(|_| must_migrate);

        let stamp = if is_csv { read_stamp(&client, workload, key)? } else { None };
        let (mode, loss) = stamp
            .map_or_else(|| self.plan(&client, is_csv), |stamp| Ok((CommitMode::Database { stamp }, None)))?;
        ensure!(
            stamp.is_some() || !self.csv.append,
            "{key:?} has no database in {workload} to append to: check the key"
        );
        let mut base = stamp.map(|_| LocalCopy::download(global, workload, key)).transpose()?;
        if let Some(base) = base.as_mut().filter(|_| may_lack_migrations) {
            let count = base.migration_count()?;
            ensure!(
                count == 0,
                "version {version} of {workload} does not list its migrations, so {key:?} may lack some, and nothing \
                 was changed. It has applied {count}. If there are more, first run `shardloom migrate`. Then pass \
                 --skip-migrations"
            );
        }
        let spinner = progress::spinner("checking the file");
        let copy = self.build(&source, base, &migrations.unwrap_or_default());
        spinner.finish_and_clear();
        let mut copy = copy.with_context(cannot_import)?;
        if let Some(loss) = loss {
            ensure!(
                !matches!(source, Source::Dump(_)) || has_rows(&mut copy)?,
                "{} has no rows, so it may be a migration instead of a dump, and nothing was changed. To \
                 import it anyway, first erase the object",
                path.display()
            );
            // The flag is the confirmation.
            PromptMode::NonInteractive.guard(&format!("this replaces {loss} of {key:?} in {workload}"))?;
        }
        let point = match copy.upload(&client, workload, mode) {
            Err(error) if is_rejection(&error, &[Code::Conflict]) => return Err(self.conflict(mode, is_csv)),
            result => result.with_context(cannot_import)?,
        };
        let path = path.display().to_string();
        let bytes = copy.bytes()?;
        if let Source::Csv { file, .. } = &source
            && file.skipped_rows > 0
        {
            output::print_stderr(format!("shardloom: skipped {} blank row(s) of {path}", file.skipped_rows));
        }
        global.output().print(&json!({ "file": path, "bytes": bytes, "restore_point": point }), || {
            let summary = match &source {
                Source::Csv { file, table } => format!(
                    "imported {} row(s) of {path} into the table {table:?} of {key:?}",
                    file.rows.len()
                ),
                _ => format!("imported {path} as the database of {key:?} ({bytes} bytes)"),
            };
            let creation = if is_csv && stamp.is_none() {
                format!("created the database of {key:?}\n")
            } else {
                String::new()
            };
            format!("{creation}{summary}\n{}", undo_hint(workload, key, point))
        })
    }

    /// Builds and checks the new database. `base` is the database that a CSV file extends.
    fn build<'a>(
        &'a self,
        source: &Source,
        base: Option<LocalCopy<'a>>,
        migrations: &[MigrationScript],
    ) -> anyhow::Result<LocalCopy<'a>> {
        let mut copy = match source {
            Source::Database { page_count } => self.load(*page_count)?,
            Source::Dump(dump) => self.load_dump(dump)?,
            Source::Csv { file, table } => {
                let mut copy = base.map_or_else(|| LocalCopy::empty(&self.key), Ok)?;
                // As before a call, so that the rows go into the tables of the workload.
                copy.set_migrations(migrations);
                csv_import::insert(&mut copy, file, table, &self.csv)?;
                copy.mark_as_imported()?;
                copy
            }
        };
        check_integrity(&mut copy)?;
        if !migrations.is_empty() && copy.execute(READ_HISTORY)?.is_err() {
            output::print_stderr(
                "shardloom: warning: the next call runs all migrations. If the file already has some of them, \
                 record that with --mark-applied COUNT",
            );
        }
        if let Some(number) = self.applied {
            copy.execute(&mark_applied_script(number))?.map_err(|error| anyhow!(error.message))?;
        }
        Ok(copy)
    }

    fn load_dump(&self, dump: &str) -> anyhow::Result<LocalCopy<'_>> {
        let mut copy = LocalCopy::empty(&self.key)?;
        let check = copy.load_dump(dump)?.map_err(|error| {
            anyhow!("{}{}; nothing was changed", error.message, pasted_text::hint(&error.message, dump))
        })?;
        if let Some(violation) = check.violation {
            output::print_stderr(format!("shardloom: warning: {}", escape_line(&violation.message)));
        }
        ensure!(
            copy.execute("SELECT 1 FROM sqlite_schema LIMIT 1")?.is_ok_and(|rows| !rows.is_empty()),
            "it creates no table"
        );
        copy.mark_as_imported()?;
        Ok(copy)
    }

    /// Returns the condition for the commit, and the data that it discards.
    fn plan(&self, client: &Client, is_csv: bool) -> anyhow::Result<(CommitMode, Option<&'static str>)> {
        if self.replacement == Replacement::Database
            && let Some(stamp) = read_stamp(client, &self.workload, &self.key)?
        {
            return Ok((CommitMode::Database { stamp }, Some("the database")));
        }
        let query = RowsQuery { key: self.key.clone(), summarize_sql: true, ..RowsQuery::default() };
        let existing = client.request(&ROWS, &self.workload, &query, &(), LONG_TIMEOUT)?.value;
        let exists = !existing.rows.is_empty() || existing.database.is_some();
        if self.replacement == Replacement::Object {
            return Ok((CommitMode::Replace, exists.then_some("the database, values, timers and messages")));
        }
        // This only saves an upload. The commit checks again.
        ensure!(!exists, self.conflict(CommitMode::IfAbsent, is_csv));
        Ok((CommitMode::IfAbsent, None))
    }

    fn conflict(&self, mode: CommitMode, is_csv: bool) -> anyhow::Error {
        let Import { workload, key, .. } = self;
        match (mode, self.replacement) {
            (CommitMode::Database { .. }, _) => anyhow!(
                "the database of {key:?} was written during the import, and was not replaced: try again, or \
                 stop the writes with `shardloom fence {workload}`"
            ),
            (_, replacement) if replacement == Replacement::Database || is_csv => anyhow!(
                "{key:?} has data in {workload}, but no database: create an empty one with \
                 --write 'PRAGMA user_version = 1'"
            ),
            _ => anyhow!(
                "{key:?} already has data in {workload}, and is unchanged: choose another key, or pass \
                 --replace-database. To delete its values, timers and messages too, pass --force"
            ),
        }
    }

    /// Copies an SQLite file. Fails if another program writes to it meanwhile.
    fn load(&self, page_count: u32) -> anyhow::Result<LocalCopy<'_>> {
        let file = File::open(&self.path)?;
        let modified_at = file.metadata()?.modified()?;
        let mut reader = BufReader::new(&file);
        let copy = LocalCopy::load(&self.key, page_count, |number, page| {
            reader.read_exact(page)?;
            if number == 1 {
                file_header::disable_wal(page);
                set_import_mark(page);
            }
            Ok(())
        })?;
        ensure!(
            file.metadata()?.modified()? == modified_at && count_pages(&self.path)? == page_count,
            "the file changed while it was read; {}",
            file_header::COPY_ADVICE
        );
        Ok(copy)
    }
}

fn check_integrity(copy: &mut LocalCopy<'_>) -> anyhow::Result<()> {
    // Only the first check evaluates indexes, which may use an application's own functions and collations.
    for check in ["PRAGMA integrity_check(1)", "PRAGMA ignore_check_constraints = ON; PRAGMA quick_check(1)"]
    {
        let problem = match copy.execute(check)?.as_deref() {
            Ok([SqlValue::Text(verdict)]) if verdict == "ok" => return Ok(()),
            Ok([SqlValue::Text(problem), ..]) => problem.lines().last().unwrap_or_default().to_owned(),
            Ok(_) => "the check returned no result".to_owned(),
            Err(error)
                if ["no such", "unknown function"].iter().any(|text| error.message.starts_with(text)) =>
            {
                continue;
            }
            Err(error) => error.message.clone(),
        };
        bail!("it is damaged or incomplete ({problem}); nothing was changed");
    }
    output::print_stderr(
        "shardloom: warning: the file needs an SQLite extension, so its integrity was not checked",
    );
    Ok(())
}

fn has_rows(copy: &mut LocalCopy<'_>) -> anyhow::Result<bool> {
    let list_probes = r#"SELECT format('SELECT 1 FROM "%w" LIMIT 1', name) FROM sqlite_schema
        WHERE type = 'table' AND name != '_shardloom_migrations'"#;
    for probe in copy.execute(list_probes)?.map_err(|error| anyhow!(error.message))? {
        if let SqlValue::Text(probe) = probe
            && copy.execute(&probe)?.is_ok_and(|row| !row.is_empty())
        {
            return Ok(true);
        }
    }
    Ok(false)
}
