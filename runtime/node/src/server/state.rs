//! What calls ask of a shard's state: the seam between the shard tasks and the cluster's replicated logs.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use shardloom_cluster::shards::state::Earlier;
use shardloom_host::{StateError, StateView, Write};
use shardloom_objects::feed::is_of_feed;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::timers::DUE;
use shardloom_objects::{replies, rows};
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::{Position, Tail};
use tokio::sync::watch;

use shardloom_objects::parts::{is_value, names_of, whole};

/// Writes as the log takes them.
pub(super) fn to_log(writes: Vec<Write>) -> Vec<Change> {
    writes.into_iter().map(|Write { key, value }| Change { key, value }).collect()
}

/// Whether something may be written, by where the newest write stands ([`ShardState::last`]). It must not
/// wait.
pub type MayWrite<'a> = dyn Fn(Position) -> bool + Send + Sync + 'a;

/// The state of one shard, under the one epoch that it was opened for. Calls of one workload must not overlap.
pub trait ShardState: Send + Sync + 'static {
    /// The value of a key of a workload, uncommitted writes of this epoch included.
    ///
    /// # Errors
    /// The state cannot be read, or is not served any more.
    fn get(&self, workload: &str, key: &[u8]) -> Result<Option<Bytes>, StateError>;

    /// Rows in order from `start` and before `end`: at most `rows`, ending with the one that brings keys and values to `bytes`.
    ///
    /// # Errors
    /// As [`ShardState::get`].
    fn scan(
        &self,
        workload: &str,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError>;

    /// Bytes of keys and values that the workload keeps on the shard.
    fn bytes(&self, workload: &str) -> u64;

    /// As [`ShardState::bytes`], of all workloads together.
    fn bytes_of_all(&self) -> u64;

    /// The names under which something is recorded to be kept on the shard.
    fn namespaces(&self) -> Vec<String>;

    /// Puts a call's writes into the shard's log and says where they stand. Later reads see them at once; they are safe when
    /// [`ShardState::committed`] reaches the position.
    ///
    /// # Errors
    /// Nothing was written.
    fn write<'a>(&'a self, batch: &'a WriteBatch) -> BoxFuture<'a, Result<Position, NotWritten>>;

    /// As [`ShardState::write`], but only if it may be at the moment when later reads begin to see it.
    ///
    /// # Errors
    /// Nothing was written; [`NotWritten::Overtaken`] if it may not be.
    fn write_when<'a>(
        &'a self,
        batch: &'a WriteBatch,
        may: &'a MayWrite<'a>,
    ) -> BoxFuture<'a, Result<Position, NotWritten>>;

    /// Counts what the workload keeps, and has [`ShardState::bytes`] right from then on.
    ///
    /// # Errors
    /// Nothing has changed; [`NotWritten::Overtaken`] if the workload wrote meanwhile.
    fn recount<'a>(&'a self, workload: &'a str) -> BoxFuture<'a, Result<(), NotWritten>>;

    /// The state of all workloads as it is now; it stays so while calls go on, for as long as it is kept.
    ///
    /// # Errors
    /// As [`ShardState::get`].
    fn freeze(&self) -> BoxFuture<'_, Result<Arc<dyn FrozenShard>, StateError>>;

    /// Where the newest write of this epoch stands: what a read has seen is committed once this is.
    fn last(&self) -> Position;

    /// Up to where the log is committed; closed when the shard is not served any more under the epoch.
    fn committed(&self) -> watch::Receiver<Position>;

    /// What earlier attempts to carry out a call have led to, as far as they wrote something.
    ///
    /// # Errors
    /// As [`ShardState::get`].
    fn earlier(&self, request: u128) -> Result<Earlier, StateError>;
}

/// A shard's state at one position of its log.
pub trait FrozenShard: Send + Sync + 'static {
    /// The last entry that it holds; it counts for others only once that is committed.
    fn tail(&self) -> Tail;

    /// Bytes of the shard's log that wait in memory for as long as this is kept.
    fn waiting_bytes(&self) -> u64 {
        0
    }

    /// Rows of all workloads from this key on, in order, ending with the one that brings them to so many bytes.
    ///
    /// # Errors
    /// The state cannot be read.
    fn read(&self, start: Bytes, bytes: usize) -> BoxFuture<'_, Result<Vec<StateRow>, StateError>>;
}

/// Why a call's writes did not reach the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotWritten {
    /// The shard is not served any more under the epoch.
    #[error("the shard is not served any more under this epoch")]
    NotServed,
    /// Something else was written meanwhile, which they were not to follow.
    #[error("something else was written meanwhile")]
    Overtaken,
    /// The state that they are for was deleted.
    #[error("the workload's state was deleted meanwhile")]
    Deleted,
    /// They are over a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The disk of this node is full.
    #[error("the disk of the shard's owner is full: make room there")]
    DiskFull {
        /// For how long.
        full_for: Duration,
    },
    /// They would fit later; why not now.
    #[error("{0}")]
    Busy(String),
    /// A message among them has nowhere to go.
    #[error("{0}")]
    NoReceiver(String),
    /// The state cannot be read.
    #[error("{0}")]
    State(String),
}

impl From<StateError> for NotWritten {
    fn from(error: StateError) -> NotWritten {
        NotWritten::State(error.to_string())
    }
}

/// A workload's part of a shard's state, as a guest sees it.
pub struct WorkloadState {
    rows: Arc<dyn ShardState>,
    namespace: Arc<str>,
    /// Bytes of kept replies and feeds, once they are counted: they are the host's, and no part of the quota.
    replies_bytes: OnceLock<AtomicI64>,
}

/// Rows, and their bytes, that are counted before others get the thread.
const COUNTED_AT_ONCE: (usize, usize) = (500, 1 << 20);

impl WorkloadState {
    /// The part under `namespace`.
    pub fn new(rows: Arc<dyn ShardState>, namespace: Arc<str>) -> WorkloadState {
        WorkloadState { rows, namespace, replies_bytes: OnceLock::new() }
    }

    /// Whether [`StateView::bytes`] leaves kept replies and feeds out.
    pub fn has_counted_replies(&self) -> bool {
        self.replies_bytes.get().is_some()
    }

    /// Has it do so. Nobody may change them meanwhile.
    ///
    /// # Errors
    /// The state cannot be read.
    pub async fn count_replies(&self) -> Result<(), StateError> {
        if self.has_counted_replies() {
            return Ok(());
        }
        let mut bytes = self.count(&[replies::KINDS.start], &[replies::KINDS.end], |_| true).await?;
        let of_feeds = self.count(&rows::HEADS, &rows::WATCHED, |_| true).await?;
        if of_feeds > 0 {
            bytes += of_feeds + self.count(&[TIMERS], &[DUE + 1], is_of_feed).await?;
        }
        let _ = self.replies_bytes.set(AtomicI64::new(bytes));
        Ok(())
    }

    /// Bytes of those rows in a range that count.
    async fn count(&self, start: &[u8], end: &[u8], counts: fn(&[u8]) -> bool) -> Result<i64, StateError> {
        let (mut bytes, mut start) = (0, Bytes::copy_from_slice(start));
        while let page @ [.., (last, _)] =
            &self.scan_keys(&start, Some(end), COUNTED_AT_ONCE.0, COUNTED_AT_ONCE.1)?[..]
        {
            let counted = page.iter().filter(|(key, _)| counts(key));
            bytes += counted.map(|(key, value)| (key.len() + value.len()) as i64).sum::<i64>();
            start = rows::after(last);
            tokio::task::yield_now().await;
        }
        Ok(bytes)
    }

    /// By how many bytes the rows of feeds among these changes raise that count.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn growth_of_feeds(&self, changes: &[Change]) -> Result<i64, StateError> {
        let of_feeds = changes.iter().filter(|change| self.has_counted_replies() && is_of_feed(&change.key));
        let writes = of_feeds.map(|Change { key, value }| Write { key: key.clone(), value: value.clone() });
        self.growth_of_replies(&writes.collect::<Vec<_>>())
    }

    /// By how many bytes these changes of kept replies, each of another row, raise that count.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn growth_of_replies(&self, writes: &[Write]) -> Result<i64, StateError> {
        let mut growth = 0;
        for Write { key, value } in writes.iter().filter(|_| self.has_counted_replies()) {
            let bytes = |value: Option<&Bytes>| value.map_or(0, |value| (key.len() + value.len()) as i64);
            growth += bytes(value.as_ref()) - bytes(self.get(key)?.as_ref());
        }
        Ok(growth)
    }

    /// Notes that they are written.
    pub fn note_replies(&self, growth: i64) {
        if let Some(bytes) = self.replies_bytes.get().filter(|_| growth != 0) {
            bytes.fetch_add(growth, Ordering::Relaxed);
        }
    }
}

impl StateView for WorkloadState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let read = |key: &[u8]| self.rows.get(&self.namespace, key);
        let value = read(key)?;
        let may_be_divided = value.as_ref().is_some_and(Bytes::is_empty) && is_value(key);
        if may_be_divided { whole(&read, key) } else { Ok(value) }
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let mut found = self.scan_keys(start, end, rows, bytes)?;
        let may_be_divided = |(key, value): &&(Bytes, Bytes)| value.is_empty() && is_value(key);
        let (first, last) = (found.iter().find(may_be_divided), found.iter().rfind(may_be_divided));
        let Some(((first, _), (last, _))) = first.zip(last) else { return Ok(found) };
        let (start, end) = names_of(first, last);
        if self.rows.scan(&self.namespace, &start, Some(&end), 1, 0)?.is_empty() {
            return Ok(found);
        }
        let (mut sum, mut full) = (0, found.len());
        for (at, (key, value)) in found.iter_mut().enumerate() {
            if value.is_empty() {
                *value = self.get(key)?.unwrap_or_default();
            }
            sum += key.len() + value.len();
            if sum >= bytes {
                full = at + 1;
                break;
            }
        }
        found.truncate(full);
        Ok(found)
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

    fn bytes(&self) -> u64 {
        let replies = self.replies_bytes.get().map_or(0, |bytes| bytes.load(Ordering::Relaxed));
        self.rows.bytes(&self.namespace).saturating_add_signed(-replies)
    }
}
