//! Tracks free disk space, and whether it is enough to accept more work.
//!
//! The two watermarks provide hysteresis, so that a node does not flap between full and not full. Work that
//! was already accepted is written to the space below the low watermark. [`DiskSpace::leaves_wal_reserve`]
//! checks how much of that space is left for work that can wait.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Bytes reserved for the write-ahead log, which must make progress even when other work waits. Enough for a
/// few segments of the default size.
pub const LOG_RESERVE_BYTES: u64 = 64 << 20;

/// Bytes that even work that frees space must leave for the log: twice the default segment size.
const LAST_RESERVE_BYTES: u64 = 32 << 20;

/// The disk counts as full with fewer free inodes, and until it has twice as many. They cover the tables and
/// segments of the work that was already accepted.
const FREE_INODES_MIN: u64 = 64;

/// The free space thresholds for a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceWatermarks {
    /// The disk counts as full when it has fewer free bytes than this.
    pub low_bytes: u64,
    /// A full disk counts as full until it has this many free bytes.
    pub high_bytes: u64,
}

impl Default for SpaceWatermarks {
    fn default() -> SpaceWatermarks {
        // Four times the log's reserve. It covers work in progress when the low watermark is crossed, a round
        // of flushes, and the node's other databases.
        SpaceWatermarks { low_bytes: 256 << 20, high_bytes: 512 << 20 }
    }
}

/// The result of the last free space check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceReport {
    /// Bytes that this process could still write.
    pub free_bytes: u64,
    /// Whether the disk counts as full.
    pub full: bool,
}

/// A monitor of the free space on a data directory's disk. Cheap to clone.
#[derive(Clone, Debug)]
pub struct DiskSpace {
    inner: Arc<DiskSpaceInner>,
}

#[derive(Debug)]
struct DiskSpaceInner {
    dir: PathBuf,
    marks: SpaceWatermarks,
    free: AtomicU64,
    full: AtomicBool,
    /// The time at which the disk became full, in milliseconds after `opened`.
    full_since_ms: AtomicU64,
    opened_at: Instant,
    /// A write ran out of space, whatever the file system reports.
    log_out_of_space: AtomicBool,
    /// There is not even enough space for deletions.
    is_exhausted: AtomicBool,
}

impl DiskSpace {
    /// Starts monitoring the disk of `dir`, which must exist.
    pub fn open(dir: &Path, marks: SpaceWatermarks) -> io::Result<DiskSpace> {
        let inner = DiskSpaceInner {
            dir: dir.to_path_buf(),
            marks,
            free: AtomicU64::new(0),
            full: AtomicBool::new(false),
            full_since_ms: AtomicU64::new(0),
            opened_at: Instant::now(),
            log_out_of_space: AtomicBool::new(false),
            is_exhausted: AtomicBool::new(false),
        };
        let space = DiskSpace { inner: Arc::new(inner) };
        space.refresh()?;
        Ok(space)
    }

    /// Checks the free space again. Blocks on disk I/O. Keeps the previous result on error.
    pub fn refresh(&self) -> io::Result<SpaceReport> {
        let inner = &self.inner;
        let stat = rustix::fs::statvfs(&inner.dir)?;
        let free = stat.f_bavail.saturating_mul(stat.f_frsize);
        inner.free.store(free, Ordering::Release);
        let mark =
            if inner.full.load(Ordering::Acquire) { inner.marks.high_bytes } else { inner.marks.low_bytes };
        let inode_mark = if self.is_full() { 2 * FREE_INODES_MIN } else { FREE_INODES_MIN };
        // A file system that allocates inodes on demand reports a total of 0.
        let lacks_inodes = stat.f_files > 0 && stat.f_favail < inode_mark;
        let is_full = free < mark || lacks_inodes || inner.log_out_of_space.load(Ordering::Acquire);
        inner.set_full(is_full);
        Ok(SpaceReport { free_bytes: free, full: is_full })
    }

    /// Records whether the write-ahead log has space for its next segment.
    pub fn set_log_space(&self, log_space: LogSpace) {
        self.inner.log_out_of_space.store(log_space != LogSpace::Enough, Ordering::Release);
        self.inner.is_exhausted.store(log_space == LogSpace::Exhausted, Ordering::Release);
        if log_space != LogSpace::Enough {
            self.inner.set_full(true);
        }
    }

    /// Returns the result of the last check.
    pub fn report(&self) -> SpaceReport {
        SpaceReport { free_bytes: self.inner.free.load(Ordering::Acquire), full: self.is_full() }
    }

    /// Returns whether the disk was full at the last check. No new work is accepted while it is full.
    pub fn is_full(&self) -> bool {
        self.inner.full.load(Ordering::Acquire)
    }

    /// Returns whether work that frees space can be accepted, even though the disk is full.
    pub fn accepts_removals(&self) -> bool {
        !self.inner.is_exhausted.load(Ordering::Acquire)
    }

    /// Returns how long the disk has been full, or `None` if it is not full.
    pub fn full_for(&self) -> Option<Duration> {
        let full_since = Duration::from_millis(self.inner.full_since_ms.load(Ordering::Acquire));
        self.is_full().then(|| self.inner.opened_at.elapsed().saturating_sub(full_since))
    }

    /// Returns whether `bytes` can be written now without using the log's reserve. Blocks on disk I/O.
    pub fn leaves_wal_reserve(&self, bytes: u64) -> bool {
        let reserve_bytes = LOG_RESERVE_BYTES.min(self.inner.marks.low_bytes / 2);
        self.refresh().is_ok_and(|report| report.free_bytes >= reserve_bytes.saturating_add(bytes))
    }

    /// Returns whether `bytes` can be written by work that frees space, while leaving space for the log's
    /// next segment. Blocks on disk I/O.
    pub fn leaves_minimum_wal_space(&self, bytes: u64) -> bool {
        let reserve_bytes = LAST_RESERVE_BYTES.min(self.inner.marks.low_bytes / 4);
        self.refresh().is_ok_and(|report| report.free_bytes >= reserve_bytes.saturating_add(bytes))
    }

    /// Returns whether `bytes` can be written without making the disk full. Blocks on disk I/O.
    pub fn has_space_for(&self, bytes: u64) -> bool {
        let low_bytes = self.inner.marks.low_bytes;
        self.refresh()
            .is_ok_and(|report| !report.full && report.free_bytes >= low_bytes.saturating_add(bytes))
    }

    pub fn marks(&self) -> SpaceWatermarks {
        self.inner.marks
    }

    pub fn dir(&self) -> &Path {
        &self.inner.dir
    }
}

impl DiskSpaceInner {
    fn set_full(&self, is_full: bool) {
        if is_full && !self.full.load(Ordering::Acquire) {
            self.full_since_ms.store(self.opened_at.elapsed().as_millis() as u64, Ordering::Release);
        }
        self.full.store(is_full, Ordering::Release);
    }
}

/// The availability of space for the log's next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogSpace {
    /// There is space, or the log does not need another segment yet.
    Enough,
    /// The next segment could not be created. The remaining space is for deletions.
    Scarce,
    /// There is not even enough space for deletions.
    Exhausted,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_watermark_decides_initial_state() {
        let dir = tempfile::tempdir().unwrap();
        let free = DiskSpace::open(dir.path(), SpaceWatermarks::default()).unwrap().report().free_bytes;
        let open = |low_bytes, high_bytes| {
            DiskSpace::open(dir.path(), SpaceWatermarks { low_bytes, high_bytes }).unwrap()
        };
        assert!(!open(free / 2, free.saturating_mul(2)).is_full(), "above the low mark");
        let full_disk = open(free.saturating_mul(2), free.saturating_mul(2));
        assert!(full_disk.is_full() && full_disk.full_for().is_some());
        assert!(!full_disk.has_space_for(0));
    }

    #[test]
    fn log_without_space_marks_disk_full() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpace::open(dir.path(), SpaceWatermarks { low_bytes: 1, high_bytes: 1 }).unwrap();
        space.set_log_space(LogSpace::Scarce);
        assert!(space.is_full() && space.accepts_removals());
        assert!(space.refresh().unwrap().full, "reported free space alone must not end the full state");
        space.set_log_space(LogSpace::Exhausted);
        assert!(space.is_full() && !space.accepts_removals());
        space.set_log_space(LogSpace::Enough);
        assert!(space.is_full(), "not before the next poll");
        assert!(!space.refresh().unwrap().full);
    }
}
