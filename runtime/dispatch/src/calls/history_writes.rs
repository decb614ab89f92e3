//! Writes the history rows that belong to no call: the coverage row, and the deletion of expired points.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;
use shardloom_objects::StateError;
use shardloom_objects::history::{self, Coverage, Floor, HistoryBatch};
use shardloom_protocol::batch::Change;

use super::state_handles::StateHandle;
use crate::cluster::ClusterClient;
use crate::cluster::state::{ShardWriteError, batch, to_changes};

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
            let is_usable = self.is_current(self.epoch, name, &view)
                && !view.restores.holds(name)
                && self.may_write(&view);
            let Some(workload) = view.workloads.get(name).filter(|_| is_usable) else { return Ok(None) };
            // A shard outside the workload's layout must not get a coverage row.
            let is_used = view.pools.of_shard(self.shard).is_some_and(|(name, pool)| {
                let layout = &workload.spec.pools;
                layout.may_use(name) && pool.index_of(self.shard) < Some(layout.shard_count(name, pool))
            });
            let retention_ms =
                workload.spec.history_seconds.filter(|_| is_used).map(|seconds| u64::from(seconds) * 1_000);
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
            self.write_if(&batch(&self.namespace, to_changes(rows.writes)), |_| true).await?;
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

pub(super) fn random_id() -> Result<u64, StateError> {
    getrandom::u64().map_err(|error| StateError::new(error.to_string()))
}
