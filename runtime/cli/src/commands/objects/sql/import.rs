//! `shardloom sql --import`. The file's pages become the object's rows, in one atomic replacement.

use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::json;
use shardloom_api::Code;
use shardloom_api::objects::{ROWS, RowsQuery};
use shardloom_backup::files::RowSink;
use shardloom_objects::sql_pages::{PAGE_BYTES, Page};
use shardloom_protocol::objects::CommitMode;

use super::{file_header, page_rows};
use crate::client::LONG_TIMEOUT;
use crate::global::Global;
use crate::staged_object::{ObjectContents, StagedRestore, is_rejection};

pub(super) struct Import {
    pub(super) workload: String,
    pub(super) key: String,
    pub(super) path: PathBuf,
    pub(super) may_replace: bool,
}

impl Import {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let Import { workload, key, path, may_replace } = &self;
        let cannot_import = || format!("cannot import {}", path.display());
        let page_count = count_pages(path).with_context(cannot_import)?;
        let client = global.client()?;
        let query = RowsQuery { key: key.clone(), summarize_sql: true, ..RowsQuery::default() };
        let existing = client.request(&ROWS, workload, &query, &(), LONG_TIMEOUT)?.value;
        let conflict = || {
            anyhow!(
                "{key:?} already has data in {workload}, and is unchanged: choose another key, or pass --force to \
                 replace its database, values, timers and messages"
            )
        };
        // This only saves an upload. The commit checks again.
        ensure!(*may_replace || existing.rows.is_empty() && existing.database.is_none(), conflict());
        let (read, row_count) =
            (|sink: &mut RowSink<'_>| self.read_rows(page_count, sink), page_count as usize + 1);
        let mode = if *may_replace { CommitMode::Replace } else { CommitMode::IfAbsent };
        let contents = ObjectContents { workload, key, mode, row_count, read: &read };
        match StagedRestore::begin(&client, contents).and_then(StagedRestore::complete) {
            Err(error) if is_rejection(&error, &[Code::Conflict]) => return Err(conflict()),
            result => result.with_context(cannot_import)?,
        }
        let (path, bytes) = (path.display().to_string(), u64::from(page_count) * PAGE_BYTES as u64);
        global.output().print(&json!({ "file": path, "bytes": bytes }), || {
            format!("imported {path} as the database of {key:?} ({bytes} bytes)")
        })
    }

    /// Passes the file's rows to `sink`, in key order. Fails if another program has written to the file.
    fn read_rows(&self, page_count: u32, sink: &mut RowSink<'_>) -> anyhow::Result<()> {
        let file = File::open(&self.path)?;
        let (modified_at, mut reader) = (file.metadata()?.modified()?, BufReader::new(&file));
        let read_page = |number, page: &mut Page| {
            reader.read_exact(page)?;
            if number == 1 {
                file_header::disable_wal(page);
            }
            Ok(())
        };
        page_rows::encode(page_count, read_page, sink)?;
        ensure!(
            file.metadata()?.modified()? == modified_at && count_pages(&self.path)? == page_count,
            "the file changed while it was read; {}",
            file_header::COPY_ADVICE
        );
        Ok(())
    }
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
