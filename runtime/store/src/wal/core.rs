//! State shared by the log's handles and its writer thread.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};

use super::entries::RecordLocation;
use super::error::WalError;
use super::index::WalIndex;
use super::record::{DiskRecord, Record};
use super::segment::Segment;
use super::ticket::{DurabilityState, WalProgress, WriteSeq, WriteTicket};
use super::{WalOptions, WalStats};

/// A record waiting to be written, and its current location in the index.
pub(crate) type PendingRecord = (DiskRecord, RecordLocation);

/// The space that a submission may use when the next segment cannot be allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpaceAccess {
    /// Submissions that contain entries are rejected.
    Normal,
    /// The submission may use the rest of the active segment.
    Reserve,
}

#[derive(Debug)]
pub(crate) struct WalCore {
    pub(crate) dir: Arc<Path>,
    pub(crate) options: WalOptions,
    /// One permit for each byte that may still be queued.
    pub(crate) queue_permits: Semaphore,
    pub(crate) durability: watch::Sender<DurabilityState>,
    /// The writer waits here for work.
    pub(crate) wake: Condvar,
    state: Mutex<WalState>,
}

#[derive(Debug)]
pub(crate) struct WalState {
    pub(crate) index: WalIndex,
    pub(crate) segments: BTreeMap<u32, Arc<Segment>>,
    pub(crate) queue: Vec<PendingRecord>,
    pub(crate) queue_cost: usize,
    pub(crate) submitted: WriteSeq,
    pub(crate) closing: bool,
    pub(crate) stop_reason: Option<WalError>,
    /// There is no space for the next segment. Entries are rejected, but records that may free space are
    /// accepted.
    pub(crate) disk_full: bool,
    /// Segments up to this number are replaced, however little garbage they have.
    pub(crate) expired_segment: Option<u32>,
    /// Free bytes in the active segment.
    pub(crate) segment_free_bytes: u64,
    pub(crate) stats: WalStats,
    /// The queue length at which to wake the writer.
    pub(crate) wake_at: usize,
    next_number: u64,
}

impl WalState {
    /// Applies a record and queues it.
    pub(crate) fn queue(&mut self, record: DiskRecord) {
        self.next_number += 1;
        let location = RecordLocation::Queued(self.next_number);
        let applied = self.index.apply(&record, location);
        debug_assert!(applied, "the record was checked before");
        self.queue.push((record, location));
    }
}

impl WalCore {
    pub(crate) fn new(
        dir: &Path,
        options: WalOptions,
        index: WalIndex,
        segments: BTreeMap<u32, Arc<Segment>>,
    ) -> WalCore {
        let state = WalState {
            index,
            segments,
            queue: Vec::new(),
            queue_cost: 0,
            submitted: WriteSeq(0),
            closing: false,
            stop_reason: None,
            disk_full: false,
            expired_segment: None,
            segment_free_bytes: 0,
            stats: WalStats::default(),
            wake_at: usize::MAX,
            next_number: 0,
        };
        WalCore {
            dir: Arc::from(dir),
            queue_permits: Semaphore::new(options.queue_bytes_max),
            durability: watch::Sender::new(DurabilityState::Durable(WriteSeq(0))),
            wake: Condvar::new(),
            state: Mutex::new(state),
            options,
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, WalState> {
        self.state.lock().expect("the WAL state lock is poisoned")
    }

    /// Blocks the writer until `records` are queued, the log is closing, or the timeout expires.
    pub(crate) fn sleep<'a>(
        &self,
        mut state: MutexGuard<'a, WalState>,
        records: usize,
        timeout: Duration,
    ) -> MutexGuard<'a, WalState> {
        state.wake_at = records;
        let (mut state, _) = self.wake.wait_timeout(state, timeout).expect("the WAL state lock is poisoned");
        // While awake, the writer checks the queue itself.
        state.wake_at = usize::MAX;
        state
    }

    pub(crate) fn progress(&self) -> WalProgress {
        WalProgress::new(self.durability.subscribe())
    }

    /// Returns the cost of a submission. Fails if it exceeds the queue limit.
    pub(crate) fn cost(&self, records: &[Record]) -> Result<u32, WalError> {
        let (bytes, bytes_max) = (records.iter().map(Record::cost).sum(), self.options.queue_bytes_max);
        match u32::try_from(bytes) {
            Ok(cost) if bytes <= bytes_max => Ok(cost),
            _ => Err(WalError::TooLarge { bytes, bytes_max }),
        }
    }

    /// Waits for space in the queue, and queues the records. The caller must then wake the writer.
    pub(crate) async fn submit(
        &self,
        records: Vec<Record>,
        access: SpaceAccess,
    ) -> Result<WriteTicket, WalError> {
        let cost = self.cost(&records)?;
        let permit = match self.queue_permits.try_acquire_many(cost) {
            Ok(permit) => permit,
            Err(_) => {
                // An open group may have filled the queue while the writer sleeps.
                self.wake_writer();
                self.queue_permits.acquire_many(cost).await.map_err(|_| self.stop_reason())?
            }
        };
        let ticket = self.enqueue(records, cost, access)?;
        // The writer releases the permits.
        permit.forget();
        Ok(ticket)
    }

    /// Queues records for which the caller holds queue permits. The caller must then wake the writer.
    pub(crate) fn enqueue(
        &self,
        records: Vec<Record>,
        cost: u32,
        access: SpaceAccess,
    ) -> Result<WriteTicket, WalError> {
        let mut state = self.lock();
        if let Some(error) = &state.stop_reason {
            return Err(error.clone());
        }
        if state.closing {
            return Err(WalError::Closed);
        }
        let should_reject = state.disk_full && access == SpaceAccess::Normal;
        if should_reject && records.iter().any(|record| matches!(record, Record::Append { .. })) {
            return Err(WalError::DiskFull { dir: self.dir.to_path_buf(), fatal: false });
        }
        state.index.check(&records)?;
        if !records.is_empty() {
            state.submitted.0 += 1;
            state.queue_cost += cost as usize;
        }
        for record in records {
            state.queue(DiskRecord::from(record));
        }
        Ok(WriteTicket::new(state.submitted, self.progress()))
    }

    /// Wakes the writer if the records that it waits for are queued.
    pub(crate) fn wake_writer(&self) {
        let state = self.lock();
        let is_due = state.queue.len() >= state.wake_at;
        drop(state);
        if is_due {
            self.wake.notify_one();
        }
    }

    /// Returns the reason that the log no longer accepts submissions.
    pub(crate) fn stop_reason(&self) -> WalError {
        self.lock().stop_reason.clone().unwrap_or(WalError::Closed)
    }

    /// Stops the log. Current and future callers get `error`.
    pub(crate) fn stop(&self, error: WalError) {
        let mut state = self.lock();
        state.queue.clear();
        state.stop_reason = Some(error.clone());
        drop(state);
        self.queue_permits.close();
        self.durability.send_modify(|durability| {
            if let DurabilityState::Durable(seq) = *durability {
                *durability = DurabilityState::Stopped(seq, error);
            }
        });
    }
}
