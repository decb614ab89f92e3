//! Fills a node's disk completely with a filler file, and frees the space again.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, Result};

const FILLER: &str = "filler";
/// The initial write size. It is halved whenever a write does not fit.
const CHUNK_BYTES: usize = 1 << 20;

/// Uses up all free space on the file system of `directory`, which must be a dedicated one (see
/// [`crate::mount::DiskKind`]).
pub fn fill(directory: &Path) -> Result<()> {
    let mut file = File::create(directory.join(FILLER)).context("cannot create the filler file")?;
    let mut chunk = vec![7; CHUNK_BYTES];
    while !chunk.is_empty() {
        match file.write(&chunk) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::StorageFull => chunk.truncate(chunk.len() / 2),
            Err(error) => return Err(error).context("cannot create the filler file"),
        }
    }
    Ok(())
}

/// Frees the space taken by [`fill`].
pub fn free(directory: &Path) -> Result<()> {
    fs::remove_file(directory.join(FILLER)).context("cannot create the filler file")
}
