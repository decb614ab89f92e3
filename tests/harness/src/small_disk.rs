//! A small in-memory file system for a data directory, for disk-full tests.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::capability::Capability;
use crate::disk_filler;
use crate::mount::Mount;

/// A dedicated file system, which is unmounted on drop.
pub struct SmallDisk {
    path: PathBuf,
    _mount: Mount,
}

impl SmallDisk {
    /// Creates the directory and mounts a file system of `mib` MiB on it. Prints a message and returns `None`
    /// if the machine does not support this.
    pub fn mount(path: &Path, mib: u32) -> Result<Option<SmallDisk>> {
        if !Capability::all_available(&[Capability::Tmpfs]) {
            return Ok(None);
        }
        let mount = Mount::tmpfs(path, u64::from(mib) << 20)?;
        Ok(Some(SmallDisk { path: path.to_owned(), _mount: mount }))
    }

    /// Uses up all free space.
    pub fn fill(&self) -> Result<()> {
        disk_filler::fill(&self.path)
    }

    /// Frees the space taken by [`SmallDisk::fill`].
    pub fn free(&self) -> Result<()> {
        disk_filler::free(&self.path)
    }
}
