//! Executes the [patch](shardloom_objects::staged_restore::patch) of a call that changes many SQL pages.

use std::time::{Duration, Instant};

use shardloom_objects::Write;
use shardloom_objects::staged_restore::{handle_timeout, next_step, patch};
use tokio::sync::RwLockReadGuard;

use super::call::CallContext;
use super::query_lock::{ObjectLock, QueryTier};
use super::reply::empty_reply;
use super::staged_restore::{run_step, staging_changes};
use super::write::{CallChanges, HistoryMode};
use crate::cluster::state::ShardWriteError;

/// The interval at which a query checks whether a patch is complete. One step takes about as long.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl CallContext<'_> {
    /// Stages the pages of `changes`, and replaces them with the rows that commit them.
    pub(super) async fn stage_patch(&self, changes: &mut CallChanges<'_>) -> Result<(), ShardWriteError> {
        let (view, key) = (&*self.handle.view, self.key());
        if patch::is_blocked(view, key)? {
            let message =
                "a call cannot change this many SQL pages while a restore of its object is uploading";
            return Err(ShardWriteError::Busy(message.into()));
        }
        self.handle.count_quota_exempt().await?;
        self.handle.record_restore()?;
        let now = self.cluster_time_ms_or_zero();
        self.write_staged(handle_timeout(view, key, now)?).await?;
        while let Some(step) = next_step(view, key, now)? {
            self.write_staged(step.update.writes).await?;
        }
        for writes in patch::stage(key, &mut changes.writes, now)? {
            self.write_staged(writes).await?;
        }
        // The steps record the images, so the limit on those of one write does not apply.
        changes.history = HistoryMode::Commit;
        Ok(())
    }

    async fn write_staged(&self, writes: Vec<Write>) -> Result<(), ShardWriteError> {
        self.write_unchunked(staging_changes(writes), &empty_reply()).await?;
        self.wait_for_commit(self.handle.state.last_write_position()).await
    }

    /// Applies a committed patch for at most half of the call's remaining time. A timer or the next call runs
    /// the other steps, also after an error.
    pub(super) async fn apply_patch(&self) {
        let now = Instant::now();
        let stop_at = now + self.call.deadline.saturating_duration_since(now) / 2;
        while Instant::now() < stop_at && run_step(self).await == Ok(true) {}
    }

    /// Takes a query's lock. Unlike a restore, a patch is part of an ordinary call, so the query waits for
    /// it.
    pub(super) async fn lock_for_query<'a>(&self, object: &'a ObjectLock) -> RwLockReadGuard<'a, ()> {
        loop {
            let guard = object.read(QueryTier::of(&self.input.operation)).await;
            if self.handle.is_patching(self.key()) != Ok(true) || Instant::now() >= self.call.deadline {
                return guard;
            }
            drop(guard);
            Box::pin(tokio::time::sleep(POLL_INTERVAL)).await;
        }
    }
}
