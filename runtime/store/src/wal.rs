//! The node's write-ahead log: many logs and registers in one sequence of segment files.
//!
//! Submissions are queued in order. One writer thread drains the queue, writes it as one batch and syncs
//! once. So the durable records are always a prefix of the submitted ones, and each submission is atomic.
//! Readers see a submission as soon as it is queued. `format` documents the file layout, and how a torn tail
//! is distinguished from damage.
//!
//! In reading order: `record`, `format`, `segment`, `entries`, `index`, `recovery`, `core`, `writer`,
//! `cleaner`, `ticket`. `salvage` reads a damaged log.

mod cleaner;
mod core;
mod entries;
mod error;
mod format;
mod group;
mod index;
mod record;
mod recovery;
mod salvage;
mod segment;
mod slots;
mod ticket;
mod writer;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use bytes::Bytes;
use shardloom_sharding::ids::{Boot, DiskId};

use self::core::{SpaceAccess, WalCore};
use format::{FRAMES_START, SegmentHeader};
use index::{EntrySource, WalIndex};
use segment::Segment;
use writer::WalWriter;

pub use error::WalError;
pub use group::WriteGroup;
pub use record::{LogId, Record};
pub use salvage::SalvagedWal;
pub use slots::FIRST_RESERVED_SLOT;
pub use ticket::{WalProgress, WriteSeq, WriteTicket};
pub use writer::SKIPS_FDATASYNC;

/// The size limits of a write-ahead log.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// The size of a segment file, in bytes. Segments are zero-filled in advance, because fdatasync can skip
    /// the file system's journal after a write to allocated blocks.
    pub segment_bytes: u64,
    /// The limit on bytes that are queued but not yet durable. Each record counts as its payload plus a fixed
    /// cost. This also limits one group commit and one submission. At most a quarter of a segment.
    pub queue_bytes_max: usize,
    /// The limit on bytes of durable entries cached for readers of recent entries. The default is 1.5 times
    /// the amount by which shard states may lag their logs, so that flushes need not read from disk.
    pub cache_bytes_max: usize,
}

impl Default for WalOptions {
    fn default() -> WalOptions {
        WalOptions { segment_bytes: 16 << 20, queue_bytes_max: 4 << 20, cache_bytes_max: 48 << 20 }
    }
}

/// A node's own record of its log.
#[derive(Clone, Copy, Debug)]
pub struct KnownLog {
    pub disk: DiskId,
    /// The log has been opened at least this often.
    pub boot: Boot,
}

/// The result of opening the log.
#[derive(Clone, Debug)]
pub struct RecoveryReport {
    /// The log's identity, generated when it was created.
    pub disk: DiskId,
    /// The number of times the log has been opened, including this time. Durable.
    pub boot: Boot,
    /// The size of the torn tail that was truncated. 0 after a clean shutdown.
    pub torn_bytes: u64,
    /// The number of segment files read.
    pub segments: usize,
}

/// Statistics for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalStats {
    /// Group commits since the log was opened, one fdatasync each.
    pub commits: u64,
    /// Records written since the log was opened.
    pub records: u64,
    /// Records rewritten to free old segments.
    pub relocated: u64,
    /// Bytes written since the log was opened.
    pub written_bytes: u64,
    /// Microseconds spent in fdatasync since the log was opened.
    pub sync_us: u64,
    /// The current number of segment files.
    pub segments: u64,
    /// Bytes in the segments that are still needed.
    pub live_bytes: u64,
}

/// The minimum segment size. The batch limits make no sense below it.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// The fraction (1/n) of the last segment on a full disk that is reserved for essential records: votes,
/// seals, and records that free space.
const ESSENTIAL_FRACTION: u64 = 4;
/// The queue is limited to 1/n of a segment. A batch holds the queued records plus up to as much relocated
/// data, so it takes at most half a segment.
const QUEUE_FRACTION: u64 = 4;

impl WalOptions {
    fn check(&self) -> Result<(), WalError> {
        if self.segment_bytes < SEGMENT_BYTES_MIN || u32::try_from(self.segment_bytes).is_err() {
            return Err(WalError::Options("segment_bytes must be at least 64 KiB and less than 4 GiB"));
        }
        if self.queue_bytes_max as u64 > self.segment_bytes / QUEUE_FRACTION {
            return Err(WalError::Options("queue_bytes_max must be at most a quarter of segment_bytes"));
        }
        Ok(())
    }
}

/// A handle to the write-ahead log. Cheap to clone. Dropping the last handle writes all submitted records and
/// closes the log.
#[derive(Clone, Debug)]
pub struct Wal {
    inner: Arc<WalInner>,
}

#[derive(Debug)]
struct WalInner {
    core: Arc<WalCore>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl Drop for WalInner {
    fn drop(&mut self) {
        self.close();
    }
}

impl WalInner {
    fn close(&self) {
        self.core.lock().closing = true;
        self.core.wake.notify_one();
        let writer = self.writer.lock().expect("the writer lock is poisoned").take();
        if let Some(writer) = writer {
            // A writer that panicked has already notified all waiters.
            let _ = writer.join();
        }
    }
}

impl Wal {
    /// Opens or creates the log in `dir`. Blocks on disk I/O. Only one process may open it at a time: see
    /// [`crate::DataDir`].
    ///
    /// [`WalError::Damaged`] and [`WalError::NewerVersion`] leave the directory unchanged.
    pub fn open(dir: &Path, options: WalOptions) -> Result<(Wal, RecoveryReport), WalError> {
        Wal::open_after(dir, options, Boot(0), None)
    }

    /// Like [`Wal::open`], but continues the boot count of an earlier log that was lost, because boot
    /// numbers must never repeat. `known` replaces damaged headers, and reveals a copy from an earlier boot.
    pub fn open_after(
        dir: &Path,
        options: WalOptions,
        earlier: Boot,
        known: Option<KnownLog>,
    ) -> Result<(Wal, RecoveryReport), WalError> {
        options.check()?;
        crate::data_dir::create_dir(dir).map_err(WalError::io("create", dir))?;
        let expected = known
            .map(|KnownLog { disk, .. }| segment::ExpectedHeader { disk, file_bytes: options.segment_bytes });
        let recovered_wal = match recovery::recover(dir, expected)? {
            Some(recovered_wal) => recovered_wal,
            None => create(dir, &options)?,
        };
        if known.is_some_and(|known| {
            known.disk == recovered_wal.disk && slots::boot(&recovered_wal.index) < known.boot
        }) {
            let detail =
                "the log ends before the node's last start, so it is an old copy or lacks its newest file"
                    .to_owned();
            return Err(WalError::Damaged { file: dir.to_owned(), offset: recovered_wal.end, detail });
        }
        let boot = Boot(slots::boot(&recovered_wal.index).max(earlier).0 + 1);
        let recovery = RecoveryReport {
            disk: recovered_wal.disk,
            boot,
            torn_bytes: recovered_wal.torn_bytes,
            segments: recovered_wal.segments.len(),
        };
        let last = recovered_wal.segments.last_key_value().map(|(_, last)| last.clone());
        let last = last.expect("an open log has a segment");
        let core = Arc::new(WalCore::new(dir, options, recovered_wal.index, recovered_wal.segments));
        let mut writer = WalWriter::new(core.clone(), last, recovered_wal.end, recovered_wal.next_sequence);
        core.lock().queue(slots::boot_record(boot));
        writer.flush()?;
        let thread = std::thread::Builder::new().name("wal-writer".to_owned()).spawn(move || writer.run());
        let thread = thread.map_err(WalError::io("start the writer thread for", dir))?;
        Ok((Wal { inner: Arc::new(WalInner { core, writer: Mutex::new(Some(thread)) }) }, recovery))
    }

    /// Submits records atomically, after all earlier submissions. Waits while the queue is full. Readers see
    /// the records when this returns, and the ticket reports when they are durable. If `records` is empty,
    /// returns a ticket for the last submission. Nothing is submitted on error.
    ///
    /// # Cancel safety
    /// If the future is dropped before it completes, nothing is submitted.
    pub async fn submit(&self, records: Vec<Record>) -> Result<WriteTicket, WalError> {
        self.submit_with(records, SpaceAccess::Normal).await
    }

    /// Like [`Wal::submit`], but entries may use the log's reserve when the disk is full. Use it for entries
    /// that are small, limited in number, and must not wait.
    ///
    /// # Cancel safety
    /// Same as [`Wal::submit`].
    pub async fn submit_on_reserve(&self, records: Vec<Record>) -> Result<WriteTicket, WalError> {
        self.submit_with(records, SpaceAccess::Reserve).await
    }

    async fn submit_with(&self, records: Vec<Record>, access: SpaceAccess) -> Result<WriteTicket, WalError> {
        let ticket = self.inner.core.submit(records, access).await?;
        self.inner.core.wake_writer();
        Ok(ticket)
    }

    /// Starts a group of submissions that share one wake-up of the writer, and so usually one sync.
    pub fn group(&self) -> WriteGroup {
        WriteGroup::new(self.inner.core.clone())
    }

    /// Returns the fatal error, if the log has failed. A failed log accepts nothing more, and the process
    /// must exit.
    pub fn failure(&self) -> Option<WalError> {
        self.inner.core.lock().stop_reason.clone().filter(WalError::is_fatal)
    }

    /// Returns whether there is no space for the log's next segment. [`Wal::submit`] rejects entries until
    /// there is.
    pub fn is_disk_full(&self) -> bool {
        self.inner.core.lock().disk_full
    }

    /// Like [`Wal::submit`], but fails with [`WalError::QueueFull`] instead of waiting.
    pub fn try_submit(&self, records: Vec<Record>) -> Result<WriteTicket, WalError> {
        let core = &self.inner.core;
        let cost = core.cost(&records)?;
        let permit = core.queue_permits.try_acquire_many(cost).map_err(|error| match error {
            tokio::sync::TryAcquireError::NoPermits => WalError::QueueFull,
            tokio::sync::TryAcquireError::Closed => core.stop_reason(),
        })?;
        let ticket = core.enqueue(records, cost, SpaceAccess::Normal)?;
        permit.forget();
        core.wake_writer();
        Ok(ticket)
    }

    /// Returns a watcher of the log's durable position.
    pub fn progress(&self) -> WalProgress {
        self.inner.core.progress()
    }

    /// Returns consecutive entries of `log` in `range`, from the first that exists, up to `bytes_max` of
    /// payload. Returns at least one entry if there is any. May block on disk I/O for entries that are not
    /// cached.
    ///
    /// Fails if the log has failed, or if an entry on disk is damaged.
    pub fn read(
        &self,
        log: LogId,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<(u64, Bytes)>, WalError> {
        let state = self.inner.core.lock();
        if let Some(error) = state.stop_reason.as_ref().filter(|error| error.is_fatal()) {
            return Err(error.clone());
        }
        // An open file can be read even if the segment is deleted meanwhile.
        let sources: Vec<_> = state
            .index
            .find(log, range, bytes_max)
            .into_iter()
            .map(|(index, source)| {
                let segment = match &source {
                    EntrySource::Disk(location) => state.segments.get(&location.segment).cloned(),
                    EntrySource::Memory(_) => None,
                };
                (index, source, segment)
            })
            .collect();
        drop(state);
        let mut entries = Vec::with_capacity(sources.len());
        for (index, source, segment) in sources {
            let payload = match (source, segment) {
                (EntrySource::Memory(payload), _) => payload,
                (EntrySource::Disk(location), Some(segment)) => segment.read(location, log, index)?,
                (EntrySource::Disk(_), None) => unreachable!("a segment that holds an entry is not deleted"),
            };
            entries.push((index, payload));
        }
        Ok(entries)
    }

    /// Returns whether the payloads of the entries in `range` take more than `bytes`. Reads nothing from
    /// disk.
    pub fn exceeds(&self, log: LogId, range: Range<u64>, bytes: usize) -> bool {
        let sources = self.inner.core.lock().index.find(log, range, usize::MAX);
        sources.iter().map(|(_, source)| source.payload_bytes()).sum::<usize>() > bytes
    }

    /// Returns the index of the first entry, if there is one.
    pub fn first_index(&self, log: LogId) -> Option<u64> {
        self.inner.core.lock().index.first(log)
    }

    /// Returns the index of the last entry, or the last purged index if all entries were purged.
    pub fn last_index(&self, log: LogId) -> Option<u64> {
        self.inner.core.lock().index.last(log)
    }

    /// Returns the last purged index, if any. For a log that started above 1, this is the index before its
    /// first entry.
    pub fn purged_index(&self, log: LogId) -> Option<u64> {
        self.inner.core.lock().index.purged(log)
    }

    /// Returns the index to purge up to so that the remaining entries take at most `bytes_max` on disk, or 0
    /// if there is none.
    pub fn purge_index_to_fit(&self, log: LogId, bytes_max: u64) -> u64 {
        self.inner.core.lock().index.purge_index_to_fit(log, bytes_max)
    }

    /// Returns the logs that start in the oldest segment, each with its last entry there. Purging those
    /// entries lets the segment be deleted.
    pub fn logs_in_oldest_segment(&self) -> Vec<(LogId, u64)> {
        let state = self.inner.core.lock();
        let oldest = state.segments.first_key_value().map(|(number, _)| *number);
        oldest.map(|oldest| state.index.logs_starting_in(oldest)).unwrap_or_default()
    }

    /// Returns whether `bytes` fit in the log's reserve and leave enough of it for essential records.
    pub fn leaves_wal_reserve(&self, bytes: u64) -> bool {
        let core = &self.inner.core;
        core.lock().segment_free_bytes >= bytes + core.options.segment_bytes / ESSENTIAL_FRACTION
    }

    /// Returns the IDs of all logs, in order.
    pub fn logs(&self) -> Vec<LogId> {
        self.inner.core.lock().index.logs()
    }

    /// Returns the value of a register.
    pub fn register(&self, slot: u64) -> Option<Bytes> {
        self.inner.core.lock().index.register(slot)
    }

    /// Returns all registers in `slots`, in order.
    pub fn registers(&self, slots: Range<u64>) -> Vec<(u64, Bytes)> {
        let slots = slots.start..slots.end.min(FIRST_RESERVED_SLOT);
        self.inner.core.lock().index.registers(slots)
    }

    /// Starts replacing all current segments in the background, so that purged entries leave the disk.
    pub fn expire_segments(&self) {
        let core = &self.inner.core;
        let mut state = core.lock();
        state.expired_segment = state.segments.keys().next_back().copied();
        core.wake.notify_one();
    }

    pub fn stats(&self) -> WalStats {
        let state = self.inner.core.lock();
        let (segments, live_bytes) = (state.segments.len() as u64, state.index.live_bytes());
        WalStats { segments, live_bytes, ..state.stats }
    }

    /// Makes all submissions durable and closes the log. Later submissions are rejected. Blocks. If the log
    /// had already failed, returns that error.
    pub fn close(&self) -> Result<(), WalError> {
        self.inner.close();
        match self.inner.core.stop_reason() {
            WalError::Closed => Ok(()),
            error => Err(error),
        }
    }
}

/// Creates an empty log.
fn create(dir: &Path, options: &WalOptions) -> Result<recovery::RecoveredLog, WalError> {
    let disk = getrandom::u64().map_err(|error| std::io::Error::other(error.to_string()));
    let disk = DiskId(disk.map_err(WalError::io("generate a disk ID for", dir))?);
    let header = SegmentHeader {
        number: slots::FIRST_SEGMENT,
        disk,
        file_bytes: options.segment_bytes,
        first_sequence: 1,
    };
    let file = segment::prepare(dir, options.segment_bytes);
    let file = file.map_err(WalError::failed("preparing", &segment::segment_path(dir, header.number)))?;
    let segment = Segment::activate(dir, file, header)?;
    Ok(recovery::RecoveredLog {
        index: WalIndex::default(),
        segments: BTreeMap::from([(header.number, Arc::new(segment))]),
        disk,
        end: FRAMES_START,
        next_sequence: 1,
        torn_bytes: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::{EXIT_DISK_FAILED, EXIT_DISK_FULL};

    /// Opens a log whose active segment is a device that cannot persist writes.
    fn open_on_device(dir: &Path, device: &str) -> Wal {
        let options = WalOptions::default();
        let mut recovery = create(dir, &options).unwrap();
        let device = std::fs::OpenOptions::new().read(true).write(true).open(device).unwrap();
        let first_segment = recovery.segments.remove(&slots::FIRST_SEGMENT).unwrap();
        let segment = Arc::new(Segment {
            header: first_segment.header,
            path: first_segment.path.clone(),
            file: device,
        });
        recovery.segments.insert(slots::FIRST_SEGMENT, segment.clone());
        let core = Arc::new(WalCore::new(dir, options, recovery.index, recovery.segments));
        let writer = WalWriter::new(core.clone(), segment, recovery.end, recovery.next_sequence);
        let thread = std::thread::spawn(move || writer.run());
        Wal { inner: Arc::new(WalInner { core, writer: Mutex::new(Some(thread)) }) }
    }

    async fn expect_fatal_error(wal: &Wal) -> WalError {
        let set = |slot| vec![Record::Set { slot, value: Bytes::from_static(b"x") }];
        let (first, second) = (wal.submit(set(1)).await.unwrap(), wal.submit(set(2)).await);
        let error = first.durable().await.unwrap_err();
        if let Ok(second) = second {
            assert!(second.durable().await.is_err());
        }
        assert!(wal.submit(set(3)).await.unwrap_err().is_fatal());
        assert!(wal.try_submit(set(3)).unwrap_err().is_fatal());
        assert!(wal.read(LogId::CONTROL, 0..1, 1).unwrap_err().is_fatal());
        assert!(wal.progress().changed().await.unwrap_err().is_fatal());
        assert!(wal.close().unwrap_err().is_fatal());
        assert_eq!(wal.progress().durable(), WriteSeq(0));
        error
    }

    #[tokio::test]
    async fn failed_fdatasync_is_fatal() {
        let dir = tempfile::tempdir().unwrap();
        // The null device accepts every write, but does not support fdatasync.
        let error = expect_fatal_error(&open_on_device(dir.path(), "/dev/null")).await;
        assert!(matches!(error, WalError::Failed { step: "fdatasync of", .. }), "{error}");
        assert!(error.is_fatal() && !error.is_retryable());
        assert_eq!(error.exit_code(), EXIT_DISK_FAILED);
    }

    #[tokio::test]
    async fn full_disk_in_active_segment_is_fatal() {
        let dir = tempfile::tempdir().unwrap();
        let error = expect_fatal_error(&open_on_device(dir.path(), "/dev/full")).await;
        assert!(matches!(error, WalError::DiskFull { fatal: true, .. }), "{error}");
        assert_eq!(error.exit_code(), EXIT_DISK_FULL);
    }
}
