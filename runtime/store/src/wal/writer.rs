//! The log's single writer. It commits everything queued as one batch, with one write and one fdatasync.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::cleaner::{CleanupAction, SegmentCleaner};
use super::core::{PendingRecord, WalCore, WalState};
use super::entries::DiskLocation;
use super::error::WalError;
use super::format::{
    FRAME_ALIGN, FRAME_HEADER_BYTES, FRAMES_START, SegmentHeader, encode_mark, finish_batch,
};
use super::index::CACHE_TTL;
use super::segment::{Segment, SegmentPreparation};
use super::slots;
use super::ticket::{DurabilityState, WriteSeq};

/// Whether this build acknowledges writes without syncing them, to prove that the fault tests would notice.
/// True only if compiled with `SHARDLOOM_BREAK=fdatasync` in the environment.
pub const SKIPS_FDATASYNC: bool = match option_env!("SHARDLOOM_BREAK") {
    Some(broken) => matches!(broken.as_bytes(), b"fdatasync"),
    None => false,
};

/// The delay before retrying after the disk was found full.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);
/// The next segment is prepared once this fraction (1/n) of the active one is used. The rest is the reserve
/// for records that free space when the disk is full.
const PREPARE_AT_FRACTION: u64 = 4;
/// Past this fraction (1/n), the writer waits for the preparation. Otherwise entries could use up the reserve
/// before the disk is found full.
const AWAIT_PREPARED_AT_FRACTION: u64 = 2;
/// How long to wait for more records before a sync, as a fraction (1/n) of the duration of the last
/// fdatasync.
const GATHER_FRACTION: u32 = 4;
/// The upper limit on the wait for more records.
const GATHER_DELAY_MAX: Duration = Duration::from_micros(500);
/// The write buffer is shrunk to this size after a large batch.
const BUFFER_BYTES_MAX: usize = 1 << 20;

/// The preparation state of the next segment.
#[derive(Debug)]
enum NextSegment {
    Unprepared { not_before: Option<Instant> },
    Preparing(SegmentPreparation),
    Ready(File),
}

#[derive(Debug)]
pub(crate) struct WalWriter {
    core: Arc<WalCore>,
    segment: Arc<Segment>,
    end: u64,
    next_sequence: u64,
    next: NextSegment,
    /// Whether the next batch starts a segment, because the active one has expired.
    must_roll_over: bool,
    cleaner: SegmentCleaner,
    buffer: Vec<u8>,
    gather: GatherWindow,
}

/// A short wait for more records. Callers often submit again as soon as their batch is durable. Without the
/// wait, they split into two alternating groups, and the writer syncs twice as often.
#[derive(Debug)]
struct GatherWindow {
    /// The time after which waiting no longer pays off.
    deadline: Instant,
    /// The number of records to wait for: the size of the last batch, plus the records that arrived while it
    /// was written.
    records: usize,
}

/// A batch to be written: the queued records and the relocated ones.
#[derive(Debug)]
struct PendingBatch {
    records: Vec<PendingRecord>,
    cost: usize,
    last_seq: WriteSeq,
    relocated: u64,
    /// Segments below this number are deleted once the batch is durable.
    floor: Option<u32>,
}

impl WalWriter {
    pub(crate) fn new(core: Arc<WalCore>, segment: Arc<Segment>, end: u64, next_sequence: u64) -> WalWriter {
        let next = NextSegment::Unprepared { not_before: None };
        let gather = GatherWindow { deadline: Instant::now(), records: 1 };
        let (cleaner, buffer) = (SegmentCleaner::default(), Vec::new());
        WalWriter { core, segment, end, next_sequence, next, must_roll_over: false, cleaner, buffer, gather }
    }

    /// Writes until the log is closed or fails.
    pub(crate) fn run(mut self) {
        let guard = PanicGuard { core: self.core.clone() };
        let why = match self.write_all() {
            Ok(()) => WalError::Closed,
            Err(why) => why,
        };
        if let NextSegment::Preparing(preparation) = self.next {
            // Join the thread before anyone else can open the directory.
            let _ = preparation.finish();
        }
        if why.is_fatal() {
            tracing::error!(error = %why, "write-ahead log failed");
        }
        guard.core.stop(why);
    }

    fn write_all(&mut self) -> Result<(), WalError> {
        while let Some(batch) = self.next_batch()? {
            self.commit(batch)?;
        }
        self.write_mark()?;
        self.sync()
    }

    /// Writes the queued records on the calling thread. Used for records that must be durable before any
    /// other write.
    pub(crate) fn flush(&mut self) -> Result<(), WalError> {
        let core = self.core.clone();
        let batch = self.build_batch(&mut core.lock(), CleanupAction::Nothing);
        self.commit(batch)
    }

    /// Waits for the next batch. Returns `None` when the log is closing and everything is written.
    fn next_batch(&mut self) -> Result<Option<PendingBatch>, WalError> {
        let core = self.core.clone();
        // Wait without the lock, so that readers are not blocked.
        let mut awaited_segment = self.take_prepared(true);
        let mut state = core.lock();
        loop {
            let prepared_segment = awaited_segment.take().or_else(|| self.take_prepared(false));
            self.update_next_segment(&mut state, prepared_segment)?;
            if self.is_expired(&state) && matches!(self.next, NextSegment::Ready(_)) && !self.must_roll_over {
                // An idle log needs a record to start the segment with. This one changes nothing.
                let oldest = state.segments.keys().next().copied().unwrap_or(self.segment.header.number);
                state.queue(slots::oldest_segment_record(oldest));
                self.must_roll_over = true;
            }
            let available = self.segment.header.file_bytes.saturating_sub(self.end);
            state.segment_free_bytes = available;
            let action = SegmentCleaner::next_action(&state, core.options.segment_bytes, available);
            if action == CleanupAction::Relocate && !self.cleaner.is_loaded() {
                let oldest = state.segments.first_key_value().map(|(_, oldest)| oldest.clone());
                drop(state);
                if let Some(oldest) = oldest {
                    self.cleaner.load(&oldest)?;
                }
                state = core.lock();
            }
            let wait = self.gather.deadline.saturating_duration_since(Instant::now());
            if !state.queue.is_empty()
                && state.queue.len() < self.gather.records
                && !wait.is_zero()
                && !state.closing
            {
                state = core.sleep(state, self.gather.records, wait);
                continue;
            }
            if !state.queue.is_empty() || (action != CleanupAction::Nothing && !state.closing) {
                return Ok(Some(self.build_batch(&mut state, action)));
            }
            if state.closing {
                return Ok(None);
            }
            state = core.sleep(state, 1, self.idle_wait_max());
            if state.queue.is_empty() {
                state.index.evict(core.options.cache_bytes_max, Instant::now());
            }
        }
    }

    fn is_expired(&self, state: &WalState) -> bool {
        Some(self.segment.header.number) <= state.expired_segment
    }

    /// Returns how long to sleep while the queue is empty.
    fn idle_wait_max(&self) -> Duration {
        match &self.next {
            NextSegment::Unprepared { not_before: Some(_) } | NextSegment::Preparing(_) => DISK_FULL_RETRY,
            _ => CACHE_TTL,
        }
    }

    fn build_batch(&mut self, state: &mut WalState, action: CleanupAction) -> PendingBatch {
        let (mut live, mut floor) = (Vec::new(), None);
        match action {
            CleanupAction::Relocate => {
                live = self.cleaner.take_live_records(state, self.core.options.queue_bytes_max)
            }
            CleanupAction::Retire => floor = self.cleaner.retire(state),
            CleanupAction::Nothing => {}
        }
        let mut records = std::mem::take(&mut state.queue);
        let relocated_count = live.len() as u64;
        records.extend(live);
        PendingBatch {
            records,
            cost: std::mem::take(&mut state.queue_cost),
            last_seq: state.submitted,
            relocated: relocated_count,
            floor,
        }
    }

    fn commit(&mut self, batch: PendingBatch) -> Result<(), WalError> {
        if batch.records.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let locations = self.write_batch(&batch.records)?;
        let sync_started = Instant::now();
        self.sync()?;
        let sync = sync_started.elapsed();
        tracing::trace!(
            records = batch.records.len(),
            micros = started.elapsed().as_micros() as u64,
            "batch"
        );
        self.end += self.buffer.len() as u64;
        self.next_sequence += 1;
        self.finish_commit(&batch, &locations, sync)?;
        self.buffer.shrink_to(BUFFER_BYTES_MAX);
        Ok(())
    }

    fn sync(&self) -> Result<(), WalError> {
        if SKIPS_FDATASYNC {
            return Ok(());
        }
        self.segment.file.sync_data().map_err(WalError::failed("fdatasync of", &self.segment.path))
    }

    /// Writes the records as one batch, and returns their locations.
    fn write_batch(&mut self, pending: &[PendingRecord]) -> Result<Vec<DiskLocation>, WalError> {
        let records = u32::try_from(pending.len()).expect("the queue is bounded");
        self.buffer.clear();
        self.buffer.resize(FRAME_HEADER_BYTES, 0);
        let mut locations = Vec::with_capacity(pending.len());
        for (record, _) in pending {
            locations.push((self.buffer.len(), record.disk_bytes()));
            record.encode(&mut self.buffer);
        }
        let bytes = self.buffer.len().next_multiple_of(FRAME_ALIGN) as u64;
        let fits = self.end + bytes + FRAME_HEADER_BYTES as u64 <= self.segment.header.file_bytes;
        if std::mem::take(&mut self.must_roll_over) || !fits {
            self.roll_over()?;
        }
        finish_batch(self.segment.frame_location(self.end), self.next_sequence, records, &mut self.buffer);
        let write = self.segment.file.write_all_at(&self.buffer, self.end);
        write.map_err(WalError::failed("writing", &self.segment.path))?;
        let (segment, end) = (self.segment.header.number, self.end);
        let to_location = |(offset, bytes): (usize, usize)| DiskLocation {
            segment,
            offset: u32::try_from(end + offset as u64).expect("a segment is smaller than 4 GiB"),
            bytes: u32::try_from(bytes).expect("a record is smaller than its segment"),
        };
        Ok(locations.into_iter().map(to_location).collect())
    }

    /// Announces that a batch is durable, and deletes the segments that it retired.
    fn finish_commit(
        &mut self,
        batch: &PendingBatch,
        locations: &[DiskLocation],
        sync: Duration,
    ) -> Result<(), WalError> {
        let core = self.core.clone();
        let mut state = core.lock();
        for ((record, old), new) in batch.records.iter().zip(locations) {
            state.index.mark_written(record, *old, *new);
        }
        state.index.evict(core.options.cache_bytes_max, Instant::now());
        let mut retired_segments = Vec::new();
        while let Some(oldest) =
            state.segments.first_entry().filter(|oldest| Some(*oldest.key()) < batch.floor)
        {
            retired_segments.push(oldest.remove());
        }
        state.stats.commits += 1;
        state.stats.records += batch.records.len() as u64 - batch.relocated;
        state.stats.relocated += batch.relocated;
        state.stats.written_bytes += self.buffer.len() as u64;
        state.stats.sync_us += sync.as_micros() as u64;
        let deadline = Instant::now() + (sync / GATHER_FRACTION).min(GATHER_DELAY_MAX);
        self.gather = GatherWindow { deadline, records: batch.records.len() + state.queue.len() };
        let idle = state.queue.is_empty();
        drop(state);
        core.queue_permits.add_permits(batch.cost);
        core.durability.send_replace(DurabilityState::Durable(batch.last_seq));
        if idle {
            self.write_mark()?;
        }
        for segment in retired_segments {
            if let Err(error) = std::fs::remove_file(&segment.path) {
                // The segment is retired, so the next start retries the deletion.
                tracing::warn!(file = %segment.path.display(), %error, "cannot delete an old segment");
            }
        }
        Ok(())
    }

    /// Writes a mark after the last batch, to record that it is durable.
    fn write_mark(&mut self) -> Result<(), WalError> {
        if self.next_sequence == 1 || self.end + FRAME_HEADER_BYTES as u64 > self.segment.header.file_bytes {
            return Ok(());
        }
        let mark = encode_mark(self.segment.frame_location(self.end), self.next_sequence - 1);
        let write = self.segment.file.write_all_at(&mark, self.end);
        write.map_err(WalError::failed("writing", &self.segment.path))
    }

    fn roll_over(&mut self) -> Result<(), WalError> {
        let options = &self.core.options;
        let prepared_file =
            match std::mem::replace(&mut self.next, NextSegment::Unprepared { not_before: None }) {
                NextSegment::Ready(file) => Ok(file),
                NextSegment::Preparing(preparation) => preparation.finish(),
                NextSegment::Unprepared { .. } => {
                    super::segment::prepare(&self.core.dir, options.segment_bytes)
                }
            };
        let header = SegmentHeader {
            number: self.segment.header.number + 1,
            disk: self.segment.header.disk,
            file_bytes: options.segment_bytes,
            first_sequence: self.next_sequence,
        };
        let prepared_file =
            prepared_file.map_err(WalError::failed("preparing a segment after", &self.segment.path))?;
        let segment = Arc::new(Segment::activate(&self.core.dir, prepared_file, header)?);
        self.core.lock().segments.insert(header.number, segment.clone());
        self.segment = segment;
        self.end = FRAMES_START;
        Ok(())
    }

    /// Returns the result of preparing the next segment, if it has finished or is overdue and `may_wait` is
    /// set.
    fn take_prepared(&mut self, may_wait: bool) -> Option<io::Result<File>> {
        let must_wait = may_wait && self.end > self.segment.header.file_bytes / AWAIT_PREPARED_AT_FRACTION;
        if !matches!(&self.next, NextSegment::Preparing(preparation) if must_wait || preparation.is_finished())
        {
            return None;
        }
        let retry_state = NextSegment::Unprepared { not_before: Some(Instant::now() + DISK_FULL_RETRY) };
        match std::mem::replace(&mut self.next, retry_state) {
            NextSegment::Preparing(preparation) => Some(preparation.finish()),
            NextSegment::Ready(_) | NextSegment::Unprepared { .. } => None,
        }
    }

    /// Starts preparing the next segment when it is due, and records whether the disk has space for it.
    fn update_next_segment(
        &mut self,
        state: &mut WalState,
        prepare_result: Option<io::Result<File>>,
    ) -> Result<(), WalError> {
        let to_wal_error = WalError::failed("preparing a segment after", &self.segment.path);
        match prepare_result.map(|prepare_result| prepare_result.map_err(&to_wal_error)) {
            Some(Ok(file)) => {
                self.next = NextSegment::Ready(file);
                state.disk_full = false;
            }
            Some(Err(WalError::DiskFull { dir, .. })) => {
                if !state.disk_full {
                    tracing::warn!(dir = %dir.display(), "the disk is full: rejecting new log entries");
                }
                state.disk_full = true;
            }
            Some(Err(error)) => return Err(error),
            None => {}
        }
        let due = self.end > self.segment.header.file_bytes / PREPARE_AT_FRACTION || self.is_expired(state);
        if let NextSegment::Unprepared { not_before } = &self.next
            && due
            && not_before.is_none_or(|earliest| Instant::now() >= earliest)
        {
            let start = SegmentPreparation::start(self.core.dir.clone(), self.core.options.segment_bytes);
            self.next = NextSegment::Preparing(start.map_err(&to_wal_error)?);
        }
        Ok(())
    }
}

/// A guard that stops the log if the writer panics, so that no caller waits forever.
struct PanicGuard {
    core: Arc<WalCore>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let source = Arc::new(io::Error::other("the writer panicked"));
            self.core.stop(WalError::Failed { step: "writing", file: self.core.dir.to_path_buf(), source });
        }
    }
}
