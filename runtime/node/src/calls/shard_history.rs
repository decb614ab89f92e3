//! The owner's state for the [history](shardloom_objects::history) of one workload on one shard, and the
//! writes of history rows that belong to no call.

use shardloom_protocol::batch::Change;
use std::collections::HashSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use shardloom_objects::StateError;
use shardloom_objects::history::{self, Coverage, Floor, HistoryBatch};
use tokio::sync::{Notify, RwLock, RwLockReadGuard};

use super::state_handles::StateHandle;
use crate::cluster::ClusterClient;
use crate::cluster::state::{ShardWriteError, batch, to_changes};

/// The time for which `status` reports that a limit has cut history short.
const LOSS_WARNING_PERIOD: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub struct ShardHistory {
    /// A copy of the coverage row, loaded on first use.
    coverage: OnceLock<Mutex<Option<Coverage>>>,
    /// Serializes the writes of that row.
    coverage_writer: tokio::sync::Mutex<()>,
    /// Writes hold this for reading, so that none is in flight when recording starts or stops.
    switch: RwLock<()>,
    /// The objects whose history is being changed.
    locked_keys: Mutex<HashSet<String>>,
    unlocked: Notify,
    has_garbage: AtomicBool,
    last_loss: Mutex<Option<Instant>>,
    last_pruning: Mutex<Option<Instant>>,
}

/// The exclusive right to change one object's history.
pub struct HistoryLock<'a> {
    history: &'a ShardHistory,
    key: &'a str,
}

impl Drop for HistoryLock<'_> {
    fn drop(&mut self) {
        self.history.locked_keys.lock().remove(self.key);
        self.history.unlocked.notify_waiters();
    }
}

impl ShardHistory {
    /// Keeps recording on or off while the guard lives.
    pub async fn hold_setting(&self) -> RwLockReadGuard<'_, ()> {
        self.switch.read().await
    }

    pub async fn lock<'a>(&'a self, key: &'a str) -> HistoryLock<'a> {
        loop {
            let unlocked = self.unlocked.notified();
            if self.locked_keys.lock().insert(key.to_owned()) {
                return HistoryLock { history: self, key };
            }
            unlocked.await;
        }
    }

    /// Records that points were dropped before their retention ended.
    pub fn note_loss(&self) {
        *self.last_loss.lock() = Some(Instant::now());
        self.request_pruning();
    }

    pub fn has_recent_loss(&self) -> bool {
        self.last_loss.lock().is_some_and(|time| time.elapsed() < LOSS_WARNING_PERIOD)
    }

    pub fn request_pruning(&self) {
        self.has_garbage.store(true, Ordering::Relaxed);
    }

    /// Returns whether a pass over the heads is due, and if so, counts it as started.
    pub fn start_pruning(&self, interval: Duration) -> bool {
        let mut last = self.last_pruning.lock();
        let is_due = self.has_garbage.swap(false, Ordering::Relaxed)
            || last.is_none_or(|last| last.elapsed() >= interval);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

impl StateHandle {
    /// Returns the coverage row. The shard records exactly while it exists.
    pub fn coverage(&self) -> Result<Option<Coverage>, StateError> {
        Ok(*self.cached_coverage()?.lock())
    }

    /// Whether a batch changes an object without the lock under which images are recorded. Expiry and erasure
    /// may do so: they only remove rows, and are not calls.
    pub fn bypasses_history(&self, key: &str, changes: &[Change], is_call: bool) -> bool {
        changes.iter().any(|change| history::is_recorded(&change.key) && (is_call || change.value.is_some()))
            && matches!(self.coverage(), Ok(Some(_)))
            && !self.history.locked_keys.lock().contains(key)
    }

    fn cached_coverage(&self) -> Result<&Mutex<Option<Coverage>>, StateError> {
        if let Some(coverage) = self.history.coverage.get() {
            return Ok(coverage);
        }
        let stored = Coverage::read(&*self.view)?;
        Ok(self.history.coverage.get_or_init(|| Mutex::new(stored)))
    }

    /// Makes the coverage row match the workload's setting. An undeployed workload keeps its row.
    pub async fn sync_coverage(
        &self,
        cluster: &ClusterClient,
        name: &str,
        clock: impl Fn() -> u64,
    ) -> Result<(), ShardWriteError> {
        let change = || {
            let (view, old) = (cluster.view(), self.coverage()?);
            let is_usable = self.is_current(self.epoch, name, &view) && !view.restores.holds(name);
            let Some(workload) = view.workloads.get(name).filter(|_| is_usable) else { return Ok(None) };
            let retention_ms = workload.spec.history_seconds.map(|seconds| u64::from(seconds) * 1_000);
            Ok::<_, StateError>(match (old, retention_ms) {
                _ if old.map(|old| old.retention_ms) == retention_ms => None,
                (_, None) => Some(None),
                (Some(old), Some(retention_ms)) => Some(Some(old.with_retention(retention_ms, clock()))),
                (None, Some(retention_ms)) => {
                    let version = workload.retained.last().map_or(workload.version, |newest| newest.version);
                    Some(Some(Coverage {
                        id: random_id()?,
                        retention_ms,
                        floor: Floor { since: clock(), version },
                    }))
                }
            })
        };
        if change()?.is_none() {
            return Ok(());
        }
        let _switch = self.history.switch.write().await;
        let _writer = self.history.coverage_writer.lock().await;
        let Some(coverage) = change()? else { return Ok(()) };
        self.history.request_pruning();
        self.write_coverage(coverage, HistoryBatch::default()).await
    }

    async fn write_coverage(
        &self,
        coverage: Option<Coverage>,
        mut rows: HistoryBatch,
    ) -> Result<(), ShardWriteError> {
        rows.writes.push(Coverage::write(coverage.as_ref()));
        self.write_history(rows).await?;
        *self.cached_coverage()?.lock() = coverage;
        Ok(())
    }

    /// Logs history rows. The caller must hold the lock of their object.
    pub async fn write_history(&self, rows: HistoryBatch) -> Result<(), ShardWriteError> {
        if !rows.writes.is_empty() {
            let bytes = self.view.history_bytes().await?;
            self.state.write(&batch(&self.namespace, to_changes(rows.writes))).await?;
            bytes.fetch_add(rows.growth.cast_unsigned(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Runs one step of deleting an object's expired points, or all of its history if `now` is `None`.
    /// Returns whether there was a step.
    pub async fn prune_history(
        &self,
        key: &str,
        now: Option<u64>,
        cursor: &mut Bytes,
    ) -> Result<bool, ShardWriteError> {
        let _lock = self.history.lock(key).await;
        let _writer = self.history.coverage_writer.lock().await;
        let coverage = now.and(self.coverage()?);
        let Some(step) = history::prune(&*self.view, key, coverage.as_ref(), now.unwrap_or(0), cursor)?
        else {
            return Ok(false);
        };
        match coverage.zip(step.floor) {
            Some((mut coverage, floor)) => {
                coverage.floor.raise(floor);
                self.write_coverage(Some(coverage), step.batch).await?;
            }
            None => self.write_history(step.batch).await?,
        }
        Ok(true)
    }
}

pub fn random_id() -> Result<u64, StateError> {
    getrandom::u64().map_err(|error| StateError::new(error.to_string()))
}
