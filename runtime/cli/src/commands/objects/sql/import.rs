//! `shardloom sql --import`. The file's pages become the object's rows, in one atomic replacement.

use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::json;
use shardloom_api::Code;
use shardloom_api::objects::{ROWS, RowsQuery};
use shardloom_host::sql::{SqlValue, mark_applied_script, set_import_mark};
use shardloom_objects::sql_pages::{PAGE_BYTES, Page};
use shardloom_protocol::objects::CommitMode;

use super::file_header;
use super::local_copy::{LocalCopy, read_stamp};
use crate::client::{Client, LONG_TIMEOUT};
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
}

impl Import {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let Import { workload, key, path, .. } = &self;
        let cannot_import = || format!("cannot import {}", path.display());
        let page_count = count_pages(path).with_context(cannot_import)?;
        let client = global.client()?;
        let (mode, loss) = self.plan(&client)?;
        let spinner = progress::spinner("checking the file");
        let copy = self.load(page_count);
        spinner.finish_and_clear();
        let copy = copy.with_context(cannot_import)?;
        if let Some(loss) = loss {
            // The flag is the confirmation.
            PromptMode::NonInteractive.guard(&format!("this replaces {loss} of {key:?} in {workload}"))?;
        }
        match copy.upload(&client, workload, mode) {
            Err(error) if is_rejection(&error, &[Code::Conflict]) => return Err(self.conflict(mode)),
            result => result.with_context(cannot_import)?,
        }
        let (path, bytes) = (path.display().to_string(), u64::from(page_count) * PAGE_BYTES as u64);
        global.output().print(&json!({ "file": path, "bytes": bytes }), || {
            format!("imported {path} as the database of {key:?} ({bytes} bytes)")
        })
    }

    /// Returns the condition for the commit, and the data that it discards.
    fn plan(&self, client: &Client) -> anyhow::Result<(CommitMode, Option<&'static str>)> {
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
        ensure!(!exists, self.conflict(CommitMode::IfAbsent));
        Ok((CommitMode::IfAbsent, None))
    }

    fn conflict(&self, mode: CommitMode) -> anyhow::Error {
        let Import { workload, key, .. } = self;
        match (mode, self.replacement) {
            (CommitMode::Database { .. }, _) => anyhow!(
                "the database of {key:?} was written during the import, and was not replaced: try again, or \
                 stop the writes with `shardloom fence {workload}`"
            ),
            (_, Replacement::Database) => anyhow!(
                "{key:?} has data in {workload}, but no database to replace: create an empty one with \
                 --write 'PRAGMA user_version = 1'"
            ),
            _ => anyhow!(
                "{key:?} already has data in {workload}, and is unchanged: choose another key, or pass \
                 --replace-database. To delete its values, timers and messages too, pass --force"
            ),
        }
    }

    /// Copies and checks the file. Fails if another program writes to it meanwhile.
    fn load(&self, page_count: u32) -> anyhow::Result<LocalCopy<'_>> {
        let file = File::open(&self.path)?;
        let modified_at = file.metadata()?.modified()?;
        let mut reader = BufReader::new(&file);
        let mut copy = LocalCopy::load(&self.key, page_count, |number, page| {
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
        check_integrity(&mut copy)?;
        if let Some(count) = self.applied {
            copy.execute(&mark_applied_script(count))?.map_err(|error| anyhow!(error.message))?;
        }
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

/// Returns the number of pages, if the file is a complete database that an object can use.
fn count_pages(path: &Path) -> anyhow::Result<u32> {
    ensure!(path != Path::new("-"), "it must be a file, not standard input");
    let metadata = fs::metadata(path)?;
    ensure!(metadata.is_file(), "it is not a regular file");
    if let Some(journal) = file_header::journals(&fs::canonicalize(path)?).find(|journal| is_in_use(journal))
    {
        bail!("{} may hold some of its changes; {}", journal.display(), file_header::COPY_ADVICE);
    }
    let (mut start, mut first_page): (_, Page) = (Vec::new(), [0; PAGE_BYTES]);
    File::open(path)?.take(PAGE_BYTES as u64).read_to_end(&mut start)?;
    first_page[..start.len()].copy_from_slice(&start);
    file_header::check(&first_page, metadata.len())
}

/// A journal that is empty or starts with zeros holds no transaction.
fn is_in_use(journal: &Path) -> bool {
    let mut magic = [0; 4];
    File::open(journal).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic != [0; 4]
}
