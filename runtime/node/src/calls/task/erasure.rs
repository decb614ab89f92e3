//! Executes the [erasure](shardloom_objects::erasure) of an object.

use shardloom_host::Write;
use shardloom_objects::erasure::{self, Erasure};
use shardloom_objects::replies;
use shardloom_protocol::live::ObjectName;

use super::changes::CallChanges;
use super::large_values::{wait_for_commit, write};
use super::timer::empty_reply;
use super::{
    CallCompletion, GuestReply, LogEffect, QueuedCall, ShardTask, StateHandle, TaskContext, read_failure,
};
use crate::access::AuthorizedRun;
use crate::cluster::state::ShardWriteError;

impl ShardTask {
    /// Erases an object at an operator's request. The reply says whether the object had any data.
    pub(super) async fn erase(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        key: &str,
    ) -> CallCompletion {
        if let Some(rejection) = self.reject_shard_scope(call, workload, handle) {
            return rejection;
        }
        let reply = match erasure::has_data(&*handle.view, key) {
            Ok(has_data) => GuestReply { body: has_data.to_string().into(), ..empty_reply() },
            Err(error) => {
                return CallCompletion {
                    outcome: read_failure(error, call),
                    wrote: LogEffect::Unchanged,
                    upto: handle.state.last(),
                };
            }
        };
        let changes = CallChanges { writes: vec![erasure::request_write(key)], ..CallChanges::default() };
        let written = write(&self.context, call, handle, changes, (workload.version, &reply)).await;
        let written = self.check_not_deleted(call, written);
        self.complete(
            workload,
            written,
            Ok(Ok(reply)),
            (call.permit.epoch(), workload.version),
            handle.state.last(),
        )
    }
}

/// Completes an erasure in the call that marked the object, so that its rows are gone when the caller gets
/// the reply. Returns whether it completed an erasure.
pub(super) async fn try_finish(
    context: &TaskContext,
    (call, handle): (&QueuedCall, &StateHandle),
    key: &str,
) -> bool {
    // The erasure is already decided. If this fails, a timer or the next call deletes the remaining rows.
    finish(context, (call, handle), key).await.unwrap_or_else(|error| {
        tracing::debug!(shard = %handle.shard, %error, "failed to delete an erased object's rows");
        false
    })
}

/// Runs the remaining steps of an object's erasure, if the object is marked. Returns whether it was marked.
pub(super) async fn finish(
    context: &TaskContext,
    (call, handle): (&QueuedCall, &StateHandle),
    key: &str,
) -> Result<bool, ShardWriteError> {
    let mut erasure = Erasure::new(key);
    if !erasure.is_in_progress(&*handle.view)? {
        return Ok(false);
    }
    context.records.forget(&call.workload.name, key);
    context.records.erased.push(ObjectName { workload: call.workload.name.clone(), key: key.to_owned() });
    while erasure.is_in_progress(&*handle.view)? {
        // Wait for the commit, so that other calls on the shard queue behind at most one step.
        wait_for_commit(call, handle, handle.state.last()).await?;
        let mut shared = handle.lock_shared_rows().await;
        let Some(step) = erasure.step(&*handle.view, context.time.now().unwrap_or(0))? else { break };
        let growth = handle.view.unmetered_growth(&reply_writes(&step.writes))?;
        let changes = CallChanges {
            writes: shared.track_change(&*handle.view, step)?,
            is_auxiliary: true,
            ..CallChanges::default()
        };
        write(context, call, handle, changes, (0, &empty_reply()))
            .await
            .inspect_err(|_| shared.invalidate_counts())?;
        handle.view.add_unmetered(growth);
    }
    Ok(true)
}

/// Returns the writes to idempotency records, which do not count towards the quota.
pub(super) fn reply_writes(writes: &[Write]) -> Vec<Write> {
    let is_reply = |write: &&Write| write.key.first().is_some_and(|kind| replies::KINDS.contains(kind));
    writes.iter().filter(is_reply).cloned().collect()
}
