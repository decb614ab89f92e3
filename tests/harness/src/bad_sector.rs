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
    /// Takes effect at the node's next start. Requires a C compiler.
    pub fn install(node: &mut NodeProcess) -> Result<BadSector> {
        let directory = tempfile::tempdir()?;
        let path = |name| directory.path().join(name).display().to_string();
        compile_library(SOURCE, Path::new(&path("bad-sector.so")))?;

        node.environment = vec![
            ("LD_PRELOAD".to_owned(), path("bad-sector.so")),
            ("BAD_FILE".to_owned(), path("file")),
            ("BAD_OFFSET".to_owned(), path("offset")),
            ("BAD_EVIDENCE".to_owned(), path("evidence")),
        ];
        Ok(BadSector(directory))
    }

    /// Breaks the sector that contains `offset`, in place of any earlier one.
    pub fn move_to(&self, file: &Path, offset: u64) -> Result<()> {
        let path = |name| self.0.path().join(name);
        let _ = fs::remove_file(path("file"));
        let _ = fs::remove_dir(path("evidence"));
        fs::File::create(path("offset"))?.set_len(offset - offset % SECTOR_BYTES)?;
        Ok(fs::hard_link(file, path("file"))?)
    }

    pub fn has_failed_a_read(&self) -> bool {
        self.0.path().join("evidence").exists()
    }
}
