//! Makes a node's fdatasync fail on demand, through a small library that is compiled here and preloaded into
//! the node.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::tool::compile_library;

const SOURCE: &str = include_str!("failing_sync.c");

/// The paths of the library and its trigger files.
#[derive(Debug)]
pub struct FailingSync {
    library: PathBuf,
    trigger: PathBuf,
    hang_trigger: PathBuf,
}

impl FailingSync {
    /// Compiles the library into `directory`. Requires a C compiler.
    pub fn compile(directory: &Path) -> Result<Self> {
        let this = Self::in_directory(directory);
        compile_library(SOURCE, &this.library)?;
        Ok(this)
    }

    /// Refers to a library that was already compiled into `directory`.
    pub fn in_directory(directory: &Path) -> Self {
        Self {
            library: directory.join("failing-sync.so"),
            trigger: directory.join("fsync-fails"),
            hang_trigger: directory.join("fsync-hangs"),
        }
    }

    /// Returns the environment variables that preload the library into a process.
    pub fn environment(&self) -> Vec<(String, String)> {
        let text = |path: &Path| path.to_string_lossy().into_owned();
        vec![
            ("LD_PRELOAD".to_owned(), text(&self.library)),
            ("FSYNC_FAILS_IF".to_owned(), text(&self.trigger)),
            ("FSYNC_HANGS_IF".to_owned(), text(&self.hang_trigger)),
        ]
    }

    /// Makes every later fdatasync of the process fail.
    pub fn fail(&self) -> Result<()> {
        fs::write(&self.trigger, "").context("cannot write the trigger file")
    }

    /// Blocks every fdatasync of the process until [`FailingSync::resume`].
    pub fn hang(&self) -> Result<()> {
        fs::write(&self.hang_trigger, "").context("cannot write the trigger file")
    }

    /// Lets blocked calls complete.
    pub fn resume(&self) -> Result<()> {
        fs::remove_file(&self.hang_trigger).context("cannot write the trigger file")
    }

    /// Undoes [`FailingSync::fail`].
    pub fn heal(&self) -> Result<()> {
        fs::remove_file(&self.trigger).context("cannot write the trigger file")
    }
}
