//! Access to the files of an open directory.
//!
//! A user can delete or rename a directory while a command is using it, and put another backup at its path.
//! Access through the descriptor never reaches that other backup.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Mode, OFlags};

/// Owner-only access to directories.
pub(crate) const DIRECTORY_MODE: u32 = 0o700;
/// Owner-only access to files.
pub(crate) const FILE_MODE: u32 = 0o600;

/// An open directory. The methods take paths relative to it.
#[derive(Debug)]
pub(crate) struct DirHandle(File);

impl DirHandle {
    pub(crate) fn new(path: &Path) -> io::Result<DirHandle> {
        File::open(path).map(DirHandle)
    }

    pub(crate) fn as_file(&self) -> &File {
        &self.0
    }

    /// Returns whether `path` leads to this directory.
    pub(crate) fn is_at(&self, path: &Path) -> io::Result<bool> {
        let own = self.0.metadata()?;
        match fs::metadata(path) {
            Ok(other) => Ok((own.dev(), own.ino()) == (other.dev(), other.ino())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the ID of the process that has locked this directory, if the kernel lists one.
    pub(crate) fn lock_holder(&self) -> Option<u32> {
        let inode = format!(":{} ", self.0.metadata().ok()?.ino());
        // A line has the form `1: FLOCK ADVISORY WRITE PID MAJOR:MINOR:INODE 0 EOF`. On some file systems,
        // that device differs from the one in the metadata, so check the process's open files instead.
        let locks = fs::read_to_string("/proc/locks").ok()?;
        let lines = locks.lines().filter(|line| line.contains(&inode));
        lines.filter_map(|line| line.split_whitespace().nth(4)?.parse().ok()).find(|id| self.is_open_in(*id))
    }

    fn is_open_in(&self, process: u32) -> bool {
        let Ok(descriptors) = fs::read_dir(format!("/proc/{process}/fd")) else { return false };
        descriptors.flatten().any(|descriptor| self.is_at(&descriptor.path()).unwrap_or(false))
    }

    /// Returns whether `directory` is a directory whose entries are all among `names`.
    pub(crate) fn has_only(&self, directory: &str, names: &[&str]) -> io::Result<bool> {
        if !self.contains(&format!("{directory}/")) {
            return Ok(false);
        }
        for entry in Dir::new(self.open(directory)?)? {
            let entry = entry?;
            if ![".", ".."].iter().chain(names).any(|name| name.as_bytes() == entry.file_name().to_bytes()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        rustix::fs::statat(&self.0, name, AtFlags::empty()).is_ok()
    }

    pub(crate) fn open(&self, name: &str) -> io::Result<File> {
        Ok(rustix::fs::openat(&self.0, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    /// Creates or truncates a file.
    pub(crate) fn create(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(&self.0, name, flags, Mode::from_raw_mode(FILE_MODE))?.into())
    }

    pub(crate) fn create_dir(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::mkdirat(&self.0, name, Mode::from_raw_mode(DIRECTORY_MODE))?)
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.0, from, &self.0, to)?)
    }

    pub(crate) fn remove_file(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::empty())?)
    }

    pub(crate) fn remove_dir(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::REMOVEDIR)?)
    }
}
