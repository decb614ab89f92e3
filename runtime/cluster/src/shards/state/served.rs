//! The state of one shard while this node serves it in one epoch. It consists of the database, and an overlay
//! of later writes, committed or not.
//!
//! A write is visible to later reads immediately, before it is on any disk. Results that depend on it must
//! not leave the node until [`ServedState::committed`] has reached it (rule 25). When the node stops serving
//! the shard, the overlay is dropped and reads fail.

#[cfg(feature = "failpoints")]
mod failpoints;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::batch::{
    BatchError, LARGE_ROW_BYTES_MAX, LARGE_ROWS_BYTES_MAX, LoggedBatch, WORKLOAD_BYTES_MAX, WriteBatch,
    large_row_bytes,
};
use shardloom_sharding::ids::{Position, Tail};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::requests::RequestStatus;
use shardloom_store::state::Direction;
use tokio::sync::{mpsc, watch};

use super::db::StateDb;
use super::error::{BatchWriteError, StateError};
use super::frozen::FrozenState;
use super::keys::{StateCopy, lookup_key};
use super::limits::{
    BATCH_BYTES_MAX, KEY_BYTES_MAX, REPLY_STORED_BYTES_MAX, SCAN_PAGE_ROWS, UNFLUSHED_ROW_BYTES,
    VALUE_BYTES_MAX,
};
use super::overlay::{Overlay, key_range};
use super::scan::{PageRequest, ScanLimit, merge, next_key};
use super::unflushed::Unflushed;
use crate::shards::log_entries::ShardLogReader;

/// A batch that is queued for the log.
#[derive(Clone, Debug)]
pub(crate) struct Submission {
    /// The shard, and the epoch in which the call ran.
    pub(crate) at: ShardEpoch,
    /// The encoded batch.
    pub(crate) batch: Arc<[u8]>,
}

/// The state of a served shard. Calls of one workload on the shard must not overlap, so that each workload
/// has a single writer.
#[derive(Debug)]
pub struct ServedState {
    shard_epoch: ShardEpoch,
    copy: StateCopy,
    db: Arc<StateDb>,
    unflushed: Arc<Unflushed>,
    submit: mpsc::Sender<Submission>,
    log: ShardLogReader,
    committed: watch::Receiver<Position>,
    inner: Mutex<ServedInner>,
    /// The number of reads that failed because the copy has lost rows.
    damaged_reads: AtomicU64,
}

#[derive(Debug)]
struct ServedInner {
    overlay: Overlay,
    last: Position,
    served: bool,
    /// A failpoint that the next write waits for.
    #[cfg(feature = "failpoints")]
    delay: Option<tokio::sync::oneshot::Receiver<()>>,
}

impl ServedInner {
    /// Assigns the next position to a batch, and adds it to the overlay.
    fn add(&mut self, batch: &WriteBatch, growth: i64) -> Position {
        self.last = self.last.next();
        self.overlay.write(self.last, batch, growth);
        self.last
    }
}

impl ServedState {
    /// Creates the state from the database and an overlay of the log entries beyond it. `last` is the end of
    /// the log.
    pub(crate) fn new(
        shard_epoch: ShardEpoch,
        (db, copy, unflushed): (Arc<StateDb>, StateCopy, Arc<Unflushed>),
        (submit, log): (mpsc::Sender<Submission>, ShardLogReader),
        overlay: Overlay,
        last: Position,
    ) -> (ServedState, watch::Sender<Position>) {
        // When serving starts, the whole log is on a write quorum, because committing the assignment depends
        // on the barrier.
        let (sender, committed) = watch::channel(last);
        let inner = Mutex::new(ServedInner {
            overlay,
            last,
            served: true,
            #[cfg(feature = "failpoints")]
            delay: None,
        });
        let damaged_reads = AtomicU64::new(0);
        (
            ServedState { shard_epoch, copy, db, unflushed, submit, log, committed, inner, damaged_reads },
            sender,
        )
    }

    fn inner(&self) -> MutexGuard<'_, ServedInner> {
        self.inner.lock()
    }

    fn served_inner(&self) -> Result<MutexGuard<'_, ServedInner>, StateError> {
        let inner = self.inner();
        if inner.served { Ok(inner) } else { Err(StateError::NotServed) }
    }

    /// Reads from the database. The copy is deleted only after this state has stopped, so a result is valid
    /// if the state is still served afterwards.
    fn read_db<T>(&self, read: impl FnOnce(&StateDb) -> Result<T, StateError>) -> Result<T, StateError> {
        let output = read(&self.db).inspect_err(|error| {
            self.damaged_reads.fetch_add(u64::from(error.is_damage()), Ordering::Relaxed);
        })?;
        self.served_inner().map(|_| output)
    }

    /// Returns the number of reads that have failed because the copy has lost rows. Such a read succeeds once
    /// the copy is repaired, or on the shard's next owner.
    pub fn damaged_reads(&self) -> u64 {
        self.damaged_reads.load(Ordering::Relaxed)
    }

    /// Whether the disk accepts only batches that free space.
    pub fn is_disk_full(&self) -> bool {
        self.db.space().is_full()
    }

    /// Returns the shard, and the epoch in which it is served.
    pub fn at(&self) -> ShardEpoch {
        self.shard_epoch
    }

    /// Returns the value of a key, including all earlier writes. May block on disk I/O.
    pub fn get(&self, workload: &str, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let key = lookup_key(workload, key);
        let overlaid = self.served_inner()?.overlay.get(&key);
        match overlaid {
            Some(value) => Ok(value),
            None => self.read_db(|db| db.get(self.copy, &key)),
        }
    }

    /// Returns the rows from `start` up to but excluding `end`, or to the last row, in byte order of their
    /// keys. Includes all earlier writes. May block on disk I/O.
    pub fn scan(
        &self,
        workload: &str,
        start: &[u8],
        end: Option<&[u8]>,
        limit: ScanLimit,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let keys = key_range(workload, start, end);
        self.scan_workload(workload, PageRequest { keys, direction: Direction::Forward, limit })
    }

    /// Like [`ServedState::scan`], but returns the last rows of the range, in descending order.
    pub fn scan_reverse(
        &self,
        workload: &str,
        start: &[u8],
        end: Option<&[u8]>,
        limit: ScanLimit,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let keys = key_range(workload, start, end);
        self.scan_workload(workload, PageRequest { keys, direction: Direction::Reverse, limit })
    }

    fn scan_workload(
        &self,
        workload: &str,
        mut request: PageRequest,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let (name_bytes, limit) = (1 + workload.len(), &mut request.limit);
        // Every key has the same workload prefix, which does not count towards the guest's byte limit.
        limit.bytes = limit.bytes.saturating_add(name_bytes.saturating_mul(limit.rows));
        let rows = merge(
            request,
            |page| Ok(self.served_inner()?.overlay.page(page)),
            |page| self.read_db(|db| db.page(self.copy, page, false)),
        )?;
        Ok(rows.into_iter().map(|(key, value)| (key.slice(name_bytes..), value)).collect())
    }

    /// Returns the size of a workload's keys and values on this shard, including all writes.
    pub fn bytes(&self, workload: &str) -> u64 {
        self.inner().overlay.bytes(workload)
    }

    /// Like [`ServedState::bytes`], summed over all workloads.
    pub fn total_bytes(&self) -> u64 {
        self.inner().overlay.total_bytes()
    }

    /// Returns the workloads that have a recorded size.
    pub fn workloads(&self) -> Vec<String> {
        self.inner().overlay.workloads()
    }

    /// Returns the position of the newest write submitted in this epoch or, if there is none, the end of the
    /// log when serving started.
    pub fn last(&self) -> Position {
        self.inner().last
    }

    /// Returns a watch of the position up to which a write quorum is known to hold the log. It closes when
    /// the node stops serving the shard.
    pub fn committed(&self) -> watch::Receiver<Position> {
        self.committed.clone()
    }

    /// Returns the outcome of earlier attempts to execute a call. May block on disk I/O.
    pub fn prior_outcome(&self, request: u128) -> Result<PriorOutcome, StateError> {
        let (position, reply) = {
            let recent = &self.served_inner()?.overlay.recent;
            match recent.lookup(request) {
                RequestStatus::New => return Ok(PriorOutcome::NotExecuted),
                RequestStatus::Forgotten => return Ok(PriorOutcome::Unknown),
                RequestStatus::Executed(position) => (position, recent.reply(position).cloned()),
            }
        };
        if let Some(reply) = reply.or_else(|| self.logged_reply(request, position)) {
            return Ok(PriorOutcome::from_reply(position, reply));
        }
        // A call that commits in parts has several records.
        let records = self.db.replies(self.copy)?.into_iter().filter(|record| record.request == request);
        let stored_reply = records.max_by_key(|record| record.position);
        Ok(stored_reply.map_or(PriorOutcome::Executed(position), |record| {
            PriorOutcome::from_reply(record.position, record.reply)
        }))
    }

    /// Returns the reply to a call, if the log still has the call's batch at position `position`.
    fn logged_reply(&self, request: u128, position: Position) -> Option<Bytes> {
        let entry = self.log.read(self.shard_epoch.shard, position, position, BATCH_BYTES_MAX).ok()?.pop()?;
        let LoggedBatch { batch, .. } = LoggedBatch::decode(entry.batch?).ok()?;
        batch.reply.filter(|_| batch.request == request)
    }

    /// Writes a batch. Waits until the database and the log can accept it, then assigns it the next position.
    /// Later reads see it, and it is committed once [`ServedState::committed`] reaches that position. On
    /// error, nothing was written.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, nothing was written.
    pub async fn write(&self, batch: &WriteBatch) -> Result<Position, BatchWriteError> {
        self.write_if(batch, &|_| true).await
    }

    /// Like [`ServedState::write`], but writes only if `condition` holds at the moment when the batch would
    /// become visible. Otherwise fails with [`BatchWriteError::Conflict`]. `condition` receives the position
    /// of the newest write, and must not block.
    ///
    /// # Cancel safety
    ///
    /// Same as [`ServedState::write`].
    pub async fn write_if(
        &self,
        batch: &WriteBatch,
        condition: &(dyn Fn(Position) -> bool + Send + Sync),
    ) -> Result<Position, BatchWriteError> {
        check_limits(batch)?;
        let too_large = |reply: &Bytes| reply.len() > REPLY_STORED_BYTES_MAX;
        let shortened;
        let batch = if batch.reply.as_ref().is_some_and(too_large) {
            shortened = WriteBatch { reply: Some(Bytes::new()), ..batch.clone() };
            &shortened
        } else {
            batch
        };
        // Reject before a position is assigned, so that the batch leaves no trace. A batch that frees space
        // may use what remains.
        if let Some(full_for) = self.db.space().full_for()
            && !(self.db.space().accepts_removals() && batch.frees_space(self.growth(batch)?))
        {
            return Err(BatchWriteError::DiskFull { full_for });
        }
        // On a full disk, flushes may be stuck, and only the removals that get this far can resolve that.
        let bytes = (batch.encoded_bytes() + batch.changes.len() * UNFLUSHED_ROW_BYTES) as u64;
        if !self.db.space().is_full() && !self.unflushed.admit(self.shard_epoch.shard, bytes).await {
            return Err(BatchWriteError::Backlog);
        }
        #[cfg(feature = "failpoints")]
        self.wait_if_delayed().await;
        let permit = self.submit.reserve().await.map_err(|_| BatchWriteError::NotServed)?;
        loop {
            let last_position = self.last();
            let growth = self.growth(batch)?;
            let submission = self.submission(batch, growth)?;
            let mut inner = self.served_inner().map_err(|_| BatchWriteError::NotServed)?;
            if !condition(inner.last) {
                drop(inner);
                self.unflushed.refund(self.shard_epoch.shard, bytes);
                return Err(BatchWriteError::Conflict);
            }
            // If the rows have changed, the growth is stale, so compute it again.
            if !inner.overlay.has_changed(batch, last_position) {
                let position = inner.add(batch, growth);
                // Send under the lock, so that the log receives batches in position order.
                permit.send(submission);
                return Ok(position);
            }
        }
    }

    fn submission(&self, batch: &WriteBatch, growth: i64) -> Result<Submission, BatchWriteError> {
        let encoded_batch = batch.encode(growth).map_err(|error| match error {
            BatchError::TooLong { what, bytes } => {
                BatchWriteError::TooLarge { what, bytes, bytes_max: WORKLOAD_BYTES_MAX }
            }
            _ => BatchWriteError::NotServed,
        })?;
        Ok(Submission { at: self.shard_epoch, batch: Arc::from(&encoded_batch[..]) })
    }

    /// Recomputes the size of a workload's state, and logs a correction if the recorded size differs. Builds
    /// that let a workload's calls overlap have recorded wrong sizes. Fails with
    /// [`BatchWriteError::Conflict`] if the workload wrote in the meantime. On error, nothing was written.
    ///
    /// # Cancel safety
    ///
    /// Same as [`ServedState::write`].
    pub async fn recount(&self, workload: &str) -> Result<(), BatchWriteError> {
        let written = self.inner().overlay.written(workload);
        let counted_size = self.count(workload).await?;
        let permit = self.submit.reserve().await.map_err(|_| BatchWriteError::NotServed)?;
        let mut inner = self.served_inner().map_err(|_| BatchWriteError::NotServed)?;
        if inner.overlay.written(workload) != written {
            return Err(BatchWriteError::Conflict);
        }
        let growth = counted_size as i64 - inner.overlay.bytes(workload) as i64;
        if growth != 0 {
            permit.send(self.record_growth(&mut inner, workload, growth)?);
        }
        Ok(())
    }

    /// Adjusts a workload's recorded size without changing any row. The caller must send the result to the
    /// log.
    fn record_growth(
        &self,
        inner: &mut ServedInner,
        workload: &str,
        growth: i64,
    ) -> Result<Submission, BatchWriteError> {
        let (workload, changes) = (workload.to_owned(), Vec::new());
        let batch = WriteBatch { request: 0, workload, changes, reply: None, idempotency: None };
        let submission = self.submission(&batch, growth)?;
        inner.add(&batch, growth);
        Ok(submission)
    }

    /// Returns the size of a workload's keys and values by scanning all of its rows.
    async fn count(&self, workload: &str) -> Result<u64, StateError> {
        let (mut bytes, mut start) = (0, Bytes::new());
        let limit = ScanLimit { rows: SCAN_PAGE_ROWS, bytes: usize::MAX };
        loop {
            let rows = self.scan(workload, &start, None, limit)?;
            bytes += rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
            match rows.last() {
                Some((last, _)) => start = next_key(last),
                None => return Ok(bytes),
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns the number of bytes by which the batch grows the workload's state.
    fn growth(&self, batch: &WriteBatch) -> Result<i64, StateError> {
        let mut growth = 0_i64;
        let mut previous_sizes: BTreeMap<&[u8], Option<usize>> = BTreeMap::new();
        for change in &batch.changes {
            let old_len = match previous_sizes.get(&change.key[..]) {
                Some(old_len) => *old_len,
                None => self.get(&batch.workload, &change.key)?.map(|value| value.len()),
            };
            let new_len = change.value.as_ref().map(Bytes::len);
            let row = |value: Option<usize>| value.map_or(0, |value| (change.key.len() + value) as i64);
            growth += row(new_len) - row(old_len);
            if batch.changes.len() > 1 {
                previous_sizes.insert(&change.key, new_len);
            }
        }
        Ok(growth)
    }

    /// Returns a snapshot of all workloads' state, including uncommitted writes. Later calls do not affect
    /// it. Cancel safe.
    pub async fn freeze(&self) -> Result<FrozenState, StateError> {
        // Hold off flushes, so that no row is missed while it moves from the overlay to the database.
        let hold = self.unflushed.hold(self.shard_epoch.shard).await;
        let inner = self.served_inner()?;
        // The log of a served shard ends with an entry of this epoch, which is its barrier or a later entry.
        let tail = Tail { stamp: self.shard_epoch.epoch, position: inner.last };
        let rows = inner.overlay.rows();
        drop(inner);
        Ok(FrozenState::new(tail, self.db.clone(), self.copy, rows, hold))
    }

    /// Drops the overlay's writes up to `flushed_position`, which `copy` in the database now contains.
    pub(crate) fn flushed(&self, copy: StateCopy, flushed_position: Position) {
        if copy != self.copy {
            return;
        }
        // Drop them in chunks, so that no call waits long for the lock.
        while !self.inner().overlay.evict_flushed(flushed_position, OVERLAY_TRIM_CHUNK) {}
    }

    /// Stops serving, and discards the overlay, whose writes may never commit.
    pub(crate) fn stop(&self) {
        let overlay = {
            let mut inner = self.inner();
            inner.served = false;
            std::mem::replace(&mut inner.overlay, Overlay::new(Default::default(), Default::default()))
        };
        drop(overlay);
    }
}

/// The outcome of earlier attempts to execute a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PriorOutcome {
    /// The call has not been executed, so it can run now.
    NotExecuted,
    /// The call was executed by the batch at this position, with this reply.
    Replied(Position, Bytes),
    /// The call was executed, but its reply was not retained, because it was too large or there were too
    /// many.
    Executed(Position),
    /// The retry is so late that the record of the call may have been dropped.
    Unknown,
}

impl PriorOutcome {
    /// An oversized reply is stored as an empty one, which shows only that the call was executed.
    fn from_reply(position: Position, reply: Bytes) -> PriorOutcome {
        if reply.is_empty() {
            PriorOutcome::Executed(position)
        } else {
            PriorOutcome::Replied(position, reply)
        }
    }
}

/// The number of flushed writes to drop from the overlay per acquisition of its lock.
const OVERLAY_TRIM_CHUNK: usize = 256;

fn check_limits(batch: &WriteBatch) -> Result<(), BatchWriteError> {
    let check_size = |subject, bytes, bytes_max| {
        if bytes > bytes_max {
            Err(BatchWriteError::TooLarge { what: subject, bytes, bytes_max })
        } else {
            Ok(())
        }
    };
    for change in &batch.changes {
        check_size("a key", change.key.len(), KEY_BYTES_MAX)?;
        match large_row_bytes(&change.key, change.value.as_ref()) {
            0 => check_size("a value", change.value.as_ref().map_or(0, Bytes::len), VALUE_BYTES_MAX)?,
            bytes => check_size("a message with its headers", bytes, LARGE_ROW_BYTES_MAX)?,
        }
    }
    let large_bytes = batch.large_rows_bytes();
    check_size("a batch of large messages", large_bytes, LARGE_ROWS_BYTES_MAX)?;
    let reply = batch.reply.as_ref().map_or(0, Bytes::len);
    // A reply that is too large is not logged, so it does not count.
    let bytes = batch.encoded_bytes() - if reply > REPLY_STORED_BYTES_MAX { reply } else { 0 };
    check_size("a batch of writes", bytes - large_bytes, BATCH_BYTES_MAX)
}
