//! Makes one sector of a node's file unreadable, through a small library that is compiled here and preloaded
//! into the node.

use std::fs;
use std::path::Path;

use anyhow::Result;
use tempfile::TempDir;

use crate::process::NodeProcess;
use crate::tool::compile_library;

const SOURCE: &str = include_str!("bad_sector.c");
const SECTOR_BYTES: u64 = 4096;

/// An unreadable sector. Dropping it makes the sector readable again.
pub struct BadSector(TempDir);

impl BadSector {
    /// Breaks the sector that contains `offset`, from the node's next start. Requires a C compiler.
    pub fn install(node: &mut NodeProcess, file: &Path, offset: u64) -> Result<BadSector> {
        let directory = tempfile::tempdir()?;
        let path = |name| directory.path().join(name).display().to_string();
        compile_library(SOURCE, Path::new(&path("bad-sector.so")))?;
        fs::hard_link(file, path("file"))?;
        node.environment = vec![
            ("LD_PRELOAD".to_owned(), path("bad-sector.so")),
            ("BAD_FILE".to_owned(), path("file")),
            ("BAD_OFFSET".to_owned(), (offset - offset % SECTOR_BYTES).to_string()),
            ("BAD_EVIDENCE".to_owned(), path("evidence")),
        ];
        Ok(BadSector(directory))
    }

    pub fn has_failed_a_read(&self) -> bool {
        self.0.path().join("evidence").exists()
    }
}
