//! Temporary files. They have no name, so they disappear even if the command is killed.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;

/// Describes a failure to write a temporary file.
pub fn write_error() -> String {
    let directory = std::env::temp_dir();
    format!(
        "cannot write a temporary file in {}; set TMPDIR to a directory with free space",
        directory.display()
    )
}

/// An append-only temporary file that threads can share.
pub(super) struct ScratchFile {
    file: File,
    bytes: AtomicU64,
}

impl ScratchFile {
    pub(super) fn create() -> anyhow::Result<ScratchFile> {
        Ok(ScratchFile { file: tempfile::tempfile().with_context(write_error)?, bytes: AtomicU64::new(0) })
    }

    /// Appends bytes, and returns their location.
    pub(super) fn append(&self, bytes: &[u8]) -> anyhow::Result<Range<u64>> {
        let start = self.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.file.write_all_at(bytes, start).with_context(write_error)?;
        Ok(start..start + bytes.len() as u64)
    }

    pub(super) fn read(&self, range: &Range<u64>) -> anyhow::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(range.end - range.start)?];
        self.file.read_exact_at(&mut bytes, range.start).context("cannot read a temporary file")?;
        Ok(bytes)
    }
}
