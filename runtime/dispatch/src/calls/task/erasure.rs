//! Executes the [erasure](shardloom_objects::erasure) of an object.

use bytes::Bytes;
use std::time::Instant;

use shardloom_host::Write;
use shardloom_objects::erasure::{self, Erasure};
use shardloom_objects::feed::{self, FeedChange};
use shardloom_objects::history::Head;
use shardloom_objects::replies;
use shardloom_protocol::call::GuestReply;
use shardloom_protocol::live::ObjectName;

use super::call::{AuthorizedCall, CallContext};
use super::reply::CallCompletion;
use super::reply::empty_reply;
use super::write::{CallChanges, HistoryMode};
use crate::calls::outcome::CallOutcome;
use crate::cluster::state::ShardWriteError;

/// The reply to an operator's erasure has this header if no row of the object remains.
pub const ROWS_DELETED_HEADER: &str = "shardloom-rows-deleted";

/// The result of running the steps of an erasure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ErasureProgress {
    /// The object is not being erased, or its steps failed.
    NotMarked,
    /// Rows remain, because the time ran out.
    Partial,
    Complete,
}

impl ErasureProgress {
    /// Adds [`ROWS_DELETED_HEADER`] to the reply if the erasure is complete.
    pub(super) fn report_in(self, outcome: &mut CallOutcome) {
        if let (ErasureProgress::Complete, CallOutcome::Ran { answer: Ok(reply), .. }) = (self, outcome) {
            reply.headers.push((ROWS_DELETED_HEADER.to_owned(), String::new()));
        }
    }
}

impl AuthorizedCall<'_> {
    /// Erases an object at an operator's request. The reply says whether the object had any data.
    pub(super) async fn erase(&self) -> CallCompletion {
        let key = self.key();
        if let Some(rejection) = self.reject_shard_scope() {
            return rejection;
        }
        let view = &*self.handle.view;
        let reply = match erasure::has_data(view, key)
            .and_then(|has_data| Ok(has_data || Head::read(view, key)?.is_some()))
        {
            Ok(has_data) => GuestReply { body: has_data.to_string().into(), ..empty_reply() },
            Err(error) => return self.read_failure(error),
        };
        let changes = CallChanges { writes: vec![erasure::marker_write(key)], ..CallChanges::default() };
        let write_result = self.write(changes, &reply).await;
        let write_result = self.check_not_deleted(write_result);
        self.complete(write_result, Ok(Ok(reply)))
    }
}

/// Runs the steps of an erasure in the call that marked the object, so that its rows are normally gone when
/// the caller gets the reply. Uses at most half of the remaining time, because the reply must not be late.
pub(super) async fn run_before_reply(cx: &CallContext<'_>) -> ErasureProgress {
    let now = Instant::now();
    let stop_at = now + cx.call.deadline.saturating_duration_since(now) / 2;
    // The erasure is already decided. A timer or the next call deletes the remaining rows.
    run_steps(cx, Some(stop_at)).await.unwrap_or_else(|error| {
        tracing::debug!(shard = %cx.handle.shard, %error, "failed to delete an erased object's rows");
        ErasureProgress::NotMarked
    })
}

/// Runs the remaining steps of an object's erasure, if the object is marked.
pub(super) async fn finish(cx: &CallContext<'_>) -> Result<(), ShardWriteError> {
    run_steps(cx, None).await.map(drop)
}

async fn run_steps(
    cx: &CallContext<'_>,
    stop_at: Option<Instant>,
) -> Result<ErasureProgress, ShardWriteError> {
    let has_time = || stop_at.is_none_or(|stop_at| Instant::now() < stop_at);
    let key = cx.key();
    let mut erasure = Erasure::new(key);
    if !erasure.is_in_progress(&*cx.handle.view)? {
        return Ok(ErasureProgress::NotMarked);
    }
    cx.services.records.forget(&cx.call.workload.name, key);
    cx.services
        .records
        .erased
        .push(ObjectName { workload: cx.call.workload.name.clone(), key: key.to_owned() });
    let mut cursor = Bytes::new();
    while has_time() && cx.handle.prune_history(key, None, &mut cursor).await? {
        cx.wait_for_commit(cx.handle.state.last_write_position()).await?;
    }
    while has_time() && feed::has_rows_to_purge(&*cx.handle.view, key)? {
        cx.wait_for_commit(cx.handle.state.last_write_position()).await?;
        let changes =
            CallChanges { feed: Some(FeedChange::Trim), is_internal_write: true, ..CallChanges::default() };
        cx.write(changes, &empty_reply()).await?;
    }
    while has_time() && erasure.is_in_progress(&*cx.handle.view)? {
        // Wait for the commit, so that other calls on the shard queue behind at most one step.
        cx.wait_for_commit(cx.handle.state.last_write_position()).await?;
        let mut shared_rows = cx.handle.lock_shared_rows().await;
        let Some(step) = erasure.step(&*cx.handle.view, cx.cluster_time_ms_or_zero())? else { break };
        let growth = cx.handle.view.quota_exempt_growth(&idempotency_record_writes(&step.writes))?;
        let changes = CallChanges {
            writes: shared_rows.track_change(&*cx.handle.view, step)?,
            is_internal_write: true,
            history: HistoryMode::Skip,
            ..CallChanges::default()
        };
        cx.write(changes, &empty_reply()).await.inspect_err(|_| shared_rows.invalidate_counts())?;
        cx.handle.view.add_quota_exempt_bytes(growth);
    }
    let has_rows = erasure.is_in_progress(&*cx.handle.view)?;
    Ok(if has_rows { ErasureProgress::Partial } else { ErasureProgress::Complete })
}

/// Returns the writes to idempotency records, which do not count towards the quota.
pub(super) fn idempotency_record_writes(writes: &[Write]) -> Vec<Write> {
    let is_reply = |write: &&Write| write.key.first().is_some_and(|kind| replies::KINDS.contains(kind));
    writes.iter().filter(is_reply).cloned().collect()
}
