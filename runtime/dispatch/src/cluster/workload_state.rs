//! A workload's part of a shard's state, as a guest sees it. Large values are reassembled, and the host's own
//! rows do not count towards the quota.

use quick_cache::sync::Cache;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::OnceCell;

use bytes::Bytes;
use shardloom_host::{StateError, StateView, Write};
use shardloom_objects::feed::is_feed_row;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::parts::{is_value, manifest_range, read_split_value};
use shardloom_objects::staged_restore::is_staging_row;
use shardloom_objects::timers::DUE;
use shardloom_objects::{history, object_size};
use shardloom_objects::{replies, rows};
use shardloom_protocol::batch::Change;

use super::state::ShardState;

/// A workload's part of a shard's state, as a guest sees it.
pub struct WorkloadState {
    rows: Arc<ShardState>,
    namespace: Arc<str>,
    /// The size of stored replies, feeds and staged restores, once counted. They belong to the host and do
    /// not count towards the quota.
    quota_exempt_bytes: OnceLock<AtomicI64>,
    /// The sum of all [`StagedBytes`].
    staged_bytes: AtomicU64,
    /// The size of the workload's history, once counted. It does not count towards the quota either.
    history_bytes: OnceCell<AtomicU64>,
    /// The sizes of objects that have a quota.
    object_sizes: OnceLock<Cache<String, u64>>,
}

/// Bytes of a large write in progress, which are left out of the quota until this is dropped. The old and the
/// new value are both stored for a while, and the call has already reserved their difference.
pub struct StagedBytes<'a> {
    total: &'a AtomicU64,
    own: u64,
}

impl StagedBytes<'_> {
    /// Returns whether no bytes are staged.
    pub fn is_empty(&self) -> bool {
        self.own == 0
    }

    /// Records that the write has stored `bytes` more.
    pub fn add(&mut self, bytes: u64) {
        self.own += bytes;
        self.total.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records that the write is about to remove `bytes`.
    pub fn subtract(&mut self, bytes: u64) {
        let bytes = bytes.min(self.own);
        self.own -= bytes;
        self.total.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for StagedBytes<'_> {
    fn drop(&mut self) {
        self.subtract(self.own);
    }
}

/// The rows and bytes to count before yielding to other tasks.
const COUNT_PAGE: (usize, usize) = (500, 1 << 20);
/// The number of object sizes that are cached per workload and shard. An evicted one is measured again.
const OBJECT_SIZES_MAX: usize = 256;

impl WorkloadState {
    pub fn new(rows: Arc<ShardState>, namespace: Arc<str>) -> WorkloadState {
        WorkloadState {
            rows,
            namespace,
            quota_exempt_bytes: OnceLock::new(),
            staged_bytes: AtomicU64::new(0),
            history_bytes: OnceCell::new(),
            object_sizes: OnceLock::new(),
        }
    }

    /// Returns the size of the workload's history. A writer of history rows calls this first, and updates it.
    pub async fn history_bytes(&self) -> Result<&AtomicU64, StateError> {
        let count = async {
            let mut bytes = 0;
            let mut start = String::new();
            while let page @ [.., (last, _)] = &history::heads(self, &start, COUNT_PAGE.0)?[..] {
                bytes += page.iter().map(|(key, head)| head.stored_bytes(key)).sum::<u64>();
                start = format!("{last}\0");
                tokio::task::yield_now().await;
            }
            Ok(AtomicU64::new(bytes))
        };
        self.history_bytes.get_or_try_init(|| count).await
    }

    /// Returns the size of all rows except history.
    pub fn bytes_without_history(&self) -> u64 {
        let history_bytes = self.history_bytes.get().map_or(0, |bytes| bytes.load(Ordering::Relaxed));
        self.rows.bytes(&self.namespace).saturating_sub(history_bytes)
    }

    /// Returns the size that an object will have after `writes`, if its size is cached.
    pub fn size_after(&self, key: &str, writes: &[Write]) -> Result<Option<u64>, StateError> {
        let Some(bytes) = self.object_sizes.get().and_then(|sizes| sizes.get(key)) else { return Ok(None) };
        Ok(Some(bytes.saturating_add_signed(object_size::growth(self, key, writes)?)))
    }

    /// Stores the result of [`Self::size_after`] once the writes are logged.
    pub fn update_size(&self, key: &str, bytes: Option<u64>) {
        match (self.object_sizes.get(), bytes) {
            (Some(sizes), Some(bytes)) => sizes.insert(key.to_owned(), bytes),
            (Some(sizes), None) => drop(sizes.remove(key)),
            (None, _) => {}
        }
    }

    /// Starts the accounting for a large write.
    pub fn stage(&self) -> StagedBytes<'_> {
        StagedBytes { total: &self.staged_bytes, own: 0 }
    }

    /// Returns whether [`StateView::bytes`] excludes the rows that do not count towards the quota.
    pub fn has_counted_unmetered(&self) -> bool {
        self.quota_exempt_bytes.get().is_some()
    }

    /// Counts stored replies, feeds and staged restores, so that [`StateView::bytes`] excludes them. They
    /// must not change in the meantime.
    pub async fn count_unmetered(&self) -> Result<(), StateError> {
        if self.has_counted_unmetered() {
            return Ok(());
        }
        let mut bytes = self.count(&[replies::KINDS.start], &[replies::KINDS.end], |_| true).await?;
        let feed_bytes = self.count(&rows::HEADS, &rows::WATCHED, |_| true).await?;
        if feed_bytes > 0 {
            bytes += feed_bytes + self.count(&[TIMERS], &[DUE + 1], is_feed_row).await?;
        }
        bytes += self.count(&rows::STAGED, &rows::STAGED_END, |_| true).await?;
        self.history_bytes().await?;
        let _ = self.quota_exempt_bytes.set(AtomicI64::new(bytes));
        Ok(())
    }

    /// Returns the size of the rows in a range whose keys satisfy `include`.
    async fn count(&self, start: &[u8], end: &[u8], include: fn(&[u8]) -> bool) -> Result<i64, StateError> {
        let (mut bytes, mut start) = (0, Bytes::copy_from_slice(start));
        while let page @ [.., (last, _)] = &self.scan_keys(&start, Some(end), COUNT_PAGE.0, COUNT_PAGE.1)?[..]
        {
            let included_rows = page.iter().filter(|(key, _)| include(key));
            bytes += included_rows.map(|(key, value)| (key.len() + value.len()) as i64).sum::<i64>();
            start = rows::next_key(last);
            tokio::task::yield_now().await;
        }
        Ok(bytes)
    }

    /// Returns how many bytes the feed rows and staged rows among `changes` add to the quota-exempt size.
    pub fn feed_and_staging_growth(&self, changes: &[Change]) -> Result<i64, StateError> {
        let is_exempt = |row: &[u8]| is_feed_row(row) || is_staging_row(row);
        let exempt_changes =
            changes.iter().filter(|change| self.has_counted_unmetered() && is_exempt(&change.key));
        let writes =
            exempt_changes.map(|Change { key, value }| Write { key: key.clone(), value: value.clone() });
        self.quota_exempt_growth(&writes.collect::<Vec<_>>())
    }

    /// Returns how many bytes these writes to stored replies add to the quota-exempt size. Each write must
    /// be to a different row.
    pub fn quota_exempt_growth(&self, writes: &[Write]) -> Result<i64, StateError> {
        let mut growth = 0;
        for Write { key, value } in writes.iter().filter(|_| self.has_counted_unmetered()) {
            let bytes = |value: Option<&Bytes>| value.map_or(0, |value| (key.len() + value.len()) as i64);
            growth += bytes(value.as_ref()) - bytes(self.get(key)?.as_ref());
        }
        Ok(growth)
    }

    /// Adds `growth` to the quota-exempt size after the rows are written.
    pub fn add_quota_exempt_bytes(&self, growth: i64) {
        if let Some(bytes) = self.quota_exempt_bytes.get().filter(|_| growth != 0) {
            bytes.fetch_add(growth, Ordering::Relaxed);
        }
    }

    /// Reassembles the large values in a page of either direction, and ends the page at the row that brings
    /// its size to `bytes`.
    fn reassemble(
        &self,
        mut page: Vec<(Bytes, Bytes)>,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let may_be_chunked = |(key, value): &&(Bytes, Bytes)| value.is_empty() && is_value(key);
        let (first, last) = (page.iter().find(may_be_chunked), page.iter().rfind(may_be_chunked));
        let Some(((first, _), (last, _))) = first.zip(last) else { return Ok(page) };
        let (start, end) = manifest_range(first.min(last), first.max(last));
        if self.rows.scan(&self.namespace, &start, Some(&end), 1, 0)?.is_empty() {
            return Ok(page);
        }
        let (mut sum, mut full) = (0, page.len());
        for (index, (key, value)) in page.iter_mut().enumerate() {
            if value.is_empty() {
                *value = self.get(key)?.unwrap_or_default();
            }
            sum += key.len() + value.len();
            if sum >= bytes {
                full = index + 1;
                break;
            }
        }
        page.truncate(full);
        Ok(page)
    }
}

impl StateView for WorkloadState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let read_row = |key: &[u8]| self.rows.get(&self.namespace, key);
        let value = read_row(key)?;
        let may_be_chunked = value.as_ref().is_some_and(Bytes::is_empty) && is_value(key);
        if may_be_chunked { read_split_value(&read_row, key) } else { Ok(value) }
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.reassemble(self.scan_keys(start, end, rows, bytes)?, bytes)
    }

    fn scan_reverse(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.reassemble(self.rows.scan_reverse(&self.namespace, start, end, rows, bytes)?, bytes)
    }

    fn scan_keys(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.rows.scan(&self.namespace, start, end, rows, bytes)
    }

    fn object_bytes(&self, key: &str) -> Result<u64, StateError> {
        self.object_sizes
            .get_or_init(|| Cache::new(OBJECT_SIZES_MAX))
            .get_or_insert_with(key, || object_size::measure(self, key))
    }

    fn bytes(&self) -> u64 {
        let replies = self.quota_exempt_bytes.get().map_or(0, |bytes| bytes.load(Ordering::Relaxed));
        let stored_bytes = self.bytes_without_history().saturating_add_signed(-replies);
        stored_bytes.saturating_sub(self.staged_bytes.load(Ordering::Relaxed))
    }
}
