//! The size of a node's files, and their presence in the page cache.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use rustix::fs::{Advice, fadvise};

/// Returns the directory of the shards' state.
pub(super) fn state_directory(data: &Path) -> PathBuf {
    data.join("state")
}

/// Returns the allocated size of the files below a directory.
pub(super) fn disk_bytes(directory: &Path) -> Result<u64> {
    Ok(list(directory)?.iter().filter_map(|path| Some(path.metadata().ok()?.blocks() * 512)).sum())
}

/// Removes the files below a directory from the page cache, except for pages that are not yet written.
pub(super) fn evict(directory: &Path) -> Result<()> {
    // A running node may have deleted a file since it was listed.
    for file in list(directory)?.iter().filter_map(|path| File::open(path).ok()) {
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}

fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            paths.extend(list(&entry.path())?);
        } else {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}
