//! Disk space for writes. A preallocated file holds back enough to flush and to merge on a full disk, because
//! deleting rows needs both before it frees anything.

use std::fs::File;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::FallocateFlags;

use crate::db::DbError;
use crate::space::DiskSpace;

const FILE: &str = "reserve";
/// The size of the reserve: a segment of the write-ahead log, a table, and a margin. It is at most half of
/// the disk's low watermark.
const RESERVE_BYTES: u64 = 64 << 20;
/// The space that a claim leaves for the file system's own metadata, in bytes.
const MARGIN_BYTES: u64 = 256 << 10;

/// The space that a start needs for sled's snapshots and for small files, in bytes.
const STARTUP_BYTES: u64 = 2 << 20;

/// Releases enough of the reserve in `dir`, if there is one, for a node to start on a full disk.
pub fn release_for_startup(dir: &Path, space: &DiskSpace) {
    if dir.join(FILE).exists() {
        // A later write reports the lack of space.
        let _ = Reserve::open(dir, space).and_then(|reserve| reserve.claim(Purpose::Cleanup, STARTUP_BYTES));
    }
}

/// The reason for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The write adds data, and must leave the space that the write-ahead log needs.
    Import,
    /// The write lets the store or the log free space, and may use all that there is.
    Cleanup,
}

#[derive(Debug)]
pub(super) struct Reserve {
    dir: PathBuf,
    space: DiskSpace,
    file: Mutex<File>,
}

impl Reserve {
    pub(super) fn open(dir: &Path, space: &DiskSpace) -> Result<Reserve, DbError> {
        let file = File::options().write(true).create(true).truncate(false).open(dir.join(FILE));
        let file = Mutex::new(file.map_err(DbError::io("reserve space for", dir))?);
        Ok(Reserve { dir: dir.to_owned(), space: space.clone(), file })
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.space.is_full()
    }

    /// Returns the number of bytes that a cleanup could write.
    pub(super) fn available_bytes(&self) -> u64 {
        self.space.report().free_bytes.saturating_add(length(&self.file.lock()))
    }

    /// Checks that `bytes` can be written, and releases a part of the reserve if necessary. Another process
    /// can still take the space first.
    pub(super) fn claim(&self, purpose: Purpose, bytes: u64) -> Result<(), DbError> {
        let no_space = || DbError::NoSpace { dir: self.dir.clone() };
        if purpose == Purpose::Import {
            return self.space.leaves_wal_reserve(bytes).then_some(()).ok_or_else(no_space);
        }
        let file = self.file.lock();
        let report = self.space.refresh().map_err(DbError::io("check the free space of", &self.dir))?;
        match (bytes + MARGIN_BYTES).saturating_sub(report.free_bytes) {
            0 => Ok(()),
            missing => {
                let remaining = length(&file).checked_sub(missing).ok_or_else(no_space)?;
                file.set_len(remaining).map_err(DbError::io("release the reserve of", &self.dir))
            }
        }
    }

    /// Creates or restores the reserve, if the disk has space and the file system can preallocate.
    pub(super) fn refill(&self) {
        let file = self.file.lock();
        let (target, current) = (RESERVE_BYTES.min(self.space.marks().low_bytes / 2), length(&file));
        if current < target && self.space.leaves_minimum_wal_space(target - current) {
            // The next call tries again.
            let _ = rustix::fs::fallocate(&*file, FallocateFlags::empty(), current, target - current);
        }
    }
}

fn length(file: &File) -> u64 {
    file.metadata().map_or(0, |metadata| metadata.len())
}
