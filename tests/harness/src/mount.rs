//! Per-node file systems that the harness creates and removes, in memory or in an image file.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::orphans;
use crate::tool::run;
use crate::wait::until;

/// The journal commit interval in seconds. It is longer than any test, so that only an fsync writes data to
/// the image.
const JOURNAL_COMMIT_INTERVAL_SECS: u32 = 3600;
/// How long a file system may stay busy after its node has exited.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// The storage for a node's data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskKind {
    /// A directory on the existing file system.
    #[default]
    Directory,
    /// A dedicated in-memory file system.
    Tmpfs {
        /// The size of the file system.
        bytes: u64,
    },
    /// A dedicated ext4 file system in an image file next to the data directory.
    Ext4Image {
        /// The size of the file system.
        bytes: u64,
    },
}

impl DiskKind {
    /// Creates and mounts the file system for a new node, if it needs one.
    pub fn mount(self, data: &Path) -> Result<Option<Mount>> {
        if self != DiskKind::Directory {
            orphans::sweep_mounts();
        }
        match self {
            DiskKind::Directory => Ok(None),
            DiskKind::Tmpfs { bytes } => Mount::tmpfs(data, bytes).map(Some),
            DiskKind::Ext4Image { bytes } => Mount::new_image(&image_path(data), data, bytes).map(Some),
        }
    }
}

/// Returns the path of the image file for a data directory.
pub fn image_path(data: &Path) -> PathBuf {
    data.with_extension("image")
}

/// A mounted file system, which is unmounted on drop.
#[derive(Debug)]
pub struct Mount {
    path: PathBuf,
}

impl Mount {
    /// Mounts an in-memory file system.
    pub fn tmpfs(path: &Path, bytes: u64) -> Result<Self> {
        Self::from_args(path, &["-t", "tmpfs", "-o", &format!("size={bytes},mode=0700"), "shardloom"])
    }

    /// Creates an ext4 image and mounts it.
    pub fn new_image(image: &Path, path: &Path, bytes: u64) -> Result<Self> {
        let file = File::create_new(image).with_context(|| format!("{}", image.display()))?;
        file.set_len(bytes)?;
        drop(file);
        // Initialize all tables now. Otherwise the kernel would write them in the background while the image
        // is being copied.
        let options = "lazy_itable_init=0,lazy_journal_init=0";
        run("mkfs.ext4", &["-q", "-m", "0", "-E", options, &image.to_string_lossy()])?;
        Self::image(image, path)
    }

    /// Mounts an existing image.
    pub fn image(image: &Path, path: &Path) -> Result<Self> {
        let options = format!("loop,commit={JOURNAL_COMMIT_INTERVAL_SECS}");
        let mount = Self::from_args(path, &["-t", "ext4", "-o", &options, &image.to_string_lossy()])?;
        // Every ext4 root has this directory, but a data directory does not.
        let _ = fs::remove_dir(path.join("lost+found"));
        Ok(mount)
    }

    fn from_args(path: &Path, args: &[&str]) -> Result<Self> {
        fs::create_dir_all(path)?;
        let mount_point = path.to_string_lossy();
        run("mount", &[args, &[mount_point.as_ref()]].concat())?;
        Ok(Self { path: path.to_owned() })
    }

    /// Unmounts the file system, retrying while it is busy.
    pub fn unmount(self) -> Result<()> {
        let path = self.path.clone();
        // The drop that follows finds nothing mounted, which is harmless.
        until("the file system to be unmounted", UNMOUNT_TIMEOUT, || {
            run("umount", &[&path.to_string_lossy()]).map(drop)
        })
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Unmount lazily, so that it completes when the last file is closed. Errors cannot be reported here.
        let _ = run("umount", &["-l", &self.path.to_string_lossy()]);
    }
}
