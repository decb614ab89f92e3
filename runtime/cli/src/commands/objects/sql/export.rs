//! `shardloom sql --export`. The download goes to a file without a name, so that even a killed command leaves
//! nothing behind. Only a complete database is copied to the destination.

use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde_json::json;
use shardloom_host::sql::clear_import_mark;
use shardloom_objects::sql_pages::PAGE_BYTES;

use super::download::download;
use super::file_header;
use super::past_database;
use crate::commands::data::restore::past::PastFlags;
use crate::global::Global;

pub(super) struct Export {
    pub(super) workload: String,
    pub(super) key: String,
    pub(super) path: PathBuf,
    pub(super) may_replace: bool,
    pub(super) past: PastFlags,
}

impl Export {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        if self.path == Path::new("-") {
            ensure!(!io::stdout().is_terminal(), "the export is binary: redirect it, or name a file");
            let mut file = tempfile::tempfile().context("cannot create a temporary file")?;
            self.download_unmarked(global, &mut file)?;
            io::copy(&mut file, &mut io::stdout().lock())?;
            return Ok(());
        }
        self.check_destination()?;
        let cannot_write = || format!("cannot write {}", self.path.display());
        let directory =
            self.path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        let mut file = tempfile::tempfile_in(directory).with_context(cannot_write)?;
        let bytes = self.download_unmarked(global, &mut file)?;
        self.save(&mut file, directory).with_context(cannot_write)?;
        let path = self.path.display().to_string();
        global.output().print(&json!({ "file": path, "bytes": bytes }), || {
            format!("exported the database of {:?} to {path} ({bytes} bytes)", self.key)
        })
    }

    /// Downloads the database as it was imported or written, and returns its size.
    fn download_unmarked(&self, global: &Global, file: &mut File) -> anyhow::Result<u64> {
        let bytes = if self.past.is_set() {
            past_database::write(&self.past.read(global, &self.workload, &self.key)?, file)?
        } else {
            download(global, &self.workload, &self.key, file)?
        };
        let mut first_page = [0; PAGE_BYTES];
        file.read_exact_at(&mut first_page, 0)?;
        clear_import_mark(&mut first_page);
        file.write_all_at(&first_page, 0)?;
        Ok(bytes)
    }

    fn check_destination(&self) -> anyhow::Result<()> {
        let path = self.path.display();
        if let Ok(metadata) = fs::symlink_metadata(&self.path) {
            ensure!(
                metadata.is_file(),
                "{path} is not a regular file: name a file, or `-` for standard output"
            );
            ensure!(self.may_replace, "{path} already exists: choose another name, or pass --force");
        }
        for journal in file_header::journals(&self.path) {
            ensure!(
                !journal.exists(),
                "{} belongs to another database, and SQLite would apply it to the export: choose \
                 another name, or close that database and remove the file",
                journal.display()
            );
        }
        Ok(())
    }

    fn save(&self, download: &mut File, directory: &Path) -> io::Result<()> {
        let mut copy =
            tempfile::Builder::new().prefix(".export-").suffix(".partial").tempfile_in(directory)?;
        io::copy(download, copy.as_file_mut())?;
        copy.as_file().sync_all()?;
        if self.may_replace { copy.persist(&self.path) } else { copy.persist_noclobber(&self.path) }?;
        File::open(directory)?.sync_all()
    }
}
