//! Writes a call's changes. The chunks of large values go first, in batches that leave space in the log for
//! other calls (rule 38).

use std::mem::take;

use shardloom_host::{StateError, StateView};
use shardloom_objects::limits::ENTRY_BYTES_MAX;
use shardloom_objects::parts::{
    PART_BYTES, Parts, SplitBatch, UNSPLIT_BYTES_MAX, fit, next_batch, split_values, total_bytes,
};
use shardloom_objects::rows::RowKind;
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::AllRules;
use tokio::time::timeout_at;

use super::changes::{CallChanges, write_unchunked};
use super::submit::{WriteOrder, submit};
use super::{GuestReply, LogEffect, QueuedCall, StateHandle, TaskContext};
use crate::cluster::state::{ShardWriteError, to_changes};
use crate::cluster::workload_state::StagedBytes;

/// The number of chunks that one batch removes after an overwrite, which equals the number that one batch
/// writes.
const STAGED_REMOVAL_ROWS_MAX: usize = 2;

/// Writes a call's changes and its reply.
pub(super) async fn write(
    context: &TaskContext,
    call: &QueuedCall,
    handle: &StateHandle,
    changes: CallChanges<'_>,
    reply: (u64, &GuestReply),
) -> Result<LogEffect, ShardWriteError> {
    if fit(&changes.writes, UNSPLIT_BYTES_MAX) && !handle.may_have_chunks()? {
        return write_unchunked((context, call, handle), changes, reply).await;
    }
    if context.cluster.view().format_level.0 < RowKind::Auxiliary.level() {
        let entry_max = ENTRY_BYTES_MAX as usize;
        if fit(&changes.writes, entry_max) {
            return write_unchunked((context, call, handle), changes, reply).await;
        }
        let message = format!(
            "until all nodes are upgraded, a value is limited to {PART_BYTES} bytes and a call's writes to \
             {entry_max} bytes"
        );
        return Err(ShardWriteError::TooLarge(message));
    }
    // Boxed because this path is rare.
    Box::pin(write_chunked((context, call, handle), changes, reply)).await
}

/// Writes a call's changes when a value is chunked or needs to be.
async fn write_chunked(
    (context, call, handle): (&TaskContext, &QueuedCall, &StateHandle),
    mut changes: CallChanges<'_>,
    reply: (u64, &GuestReply),
) -> Result<LogEffect, ShardWriteError> {
    let read = |key: &[u8]| handle.view.get(key);
    let divided = split_values(&read, take(&mut changes.writes), random_id)?;
    let new: Vec<Parts> = divided.values.iter().map(|(parts, _)| *parts).collect();
    if !new.is_empty() {
        handle.record_chunks()?;
    }
    let mut staged = handle.view.stage();
    let written = async {
        let mut wrote = LogEffect::Unchanged;
        for batch in divided.batches(AllRules) {
            match batch {
                SplitBatch::Parts(rows) => {
                    let bytes = total_bytes(&rows) as u64;
                    submit((context, call, handle), to_changes(rows), None, WriteOrder::Any).await?;
                    staged.add(bytes);
                    wait_for_commit(call, handle, handle.state.last()).await?;
                }
                SplitBatch::Call(writes) => {
                    let changes = CallChanges { writes, ..take(&mut changes) };
                    wrote = write_unchunked((context, call, handle), changes, reply).await?;
                }
            }
        }
        Ok(wrote)
    }
    .await;
    let unused = if written.is_ok() { &divided.replaced } else { &new };
    remove_staged(context, call, handle, unused, staged).await;
    written
}

/// Deletes chunks that no value refers to. If this fails, the rest are deleted at the start of the next
/// epoch.
pub(super) async fn remove_chunks(
    context: &TaskContext,
    call: &QueuedCall,
    handle: &StateHandle,
    parts: &[Parts],
) {
    remove_staged(context, call, handle, parts, handle.view.stage()).await;
}

async fn remove_staged(
    context: &TaskContext,
    call: &QueuedCall,
    handle: &StateHandle,
    parts: &[Parts],
    mut staged: StagedBytes<'_>,
) {
    let mut rows = parts.iter().flat_map(Parts::removal);
    // The quota briefly counts the parts of the batch that is being submitted, so keep that batch small.
    let batch_rows = if staged.is_empty() { usize::MAX } else { STAGED_REMOVAL_ROWS_MAX };
    while let Some(next) = next_batch(&mut rows.by_ref().take(batch_rows)) {
        staged.subtract((total_bytes(&next) + next.len() * PART_BYTES) as u64);
        if let Err(error) = submit((context, call, handle), to_changes(next), None, WriteOrder::Any).await {
            tracing::debug!(shard = %handle.shard, %error, "failed to delete chunks of a value");
            return;
        }
    }
}

/// Waits until the log is committed up to `upto`.
pub(super) async fn wait_for_commit(
    call: &QueuedCall,
    handle: &StateHandle,
    upto: Position,
) -> Result<(), ShardWriteError> {
    let mut committed = handle.state.committed();
    let committed = committed.wait_for(|committed| *committed >= upto);
    match timeout_at(call.deadline.into(), committed).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(ShardWriteError::NotServed),
    }
}

fn random_id() -> Result<[u8; 16], StateError> {
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(|error| StateError::new(error.to_string()))?;
    Ok(id)
}
