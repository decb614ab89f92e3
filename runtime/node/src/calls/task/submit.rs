//! Appends a call's changes to the log, unless the workload's keys have moved in the meantime.

use std::sync::Arc;

use bytes::Bytes;
use shardloom_control::ControlCommand;
use shardloom_control::operations::SetMovable;
use shardloom_protocol::batch::{Change, WriteBatch};
use tokio::time::timeout_at;

use super::query_lock::ExclusiveGuard;
use super::{LogEffect, QueuedCall, StateHandle, TaskContext, is_deleted};
use crate::access::{ClusterAction, Identity, check_access};
use crate::cluster::state::ShardWriteError;
use crate::view::{View, Workload};

/// Returns whether the call's writes would be unreachable here, because its workload was undeployed (with or
/// without its state) or now maps keys differently.
fn is_misplaced(call: &QueuedCall, view: &View) -> bool {
    let stays = |now: &Arc<Workload>| now.spec.placement().is_compatible_with(call.workload.spec.placement());
    !view.workloads.get(&call.workload.name).is_some_and(stays) || is_deleted(call, view)
}

/// Returns whether the call may write, according to `view`.
fn may_write(call: &QueuedCall, view: &View) -> bool {
    !is_misplaced(call, view) && !view.movable.contains(&call.workload.name)
}

/// The ordering constraint for logging a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOrder {
    /// Only while no query of its object is running (rule 39).
    BetweenQueries,
    /// At any time, because no query reads its rows or the writer already holds the lock.
    Any,
}

/// Waits until no query of the call's object is running.
pub(super) async fn exclude_queries(
    context: &TaskContext,
    call: &QueuedCall,
    handle: &StateHandle,
) -> ExclusiveGuard {
    // Boxed to keep the future of every call small.
    Box::pin(context.object_locks.get(&call.workload, handle.shard, call.key()).lock_exclusive()).await
}

/// Appends the changes to the log. Without a `reply`, the batch is not attributed to the call.
pub(super) async fn submit(
    (context, call, handle): (&TaskContext, &QueuedCall, &StateHandle),
    changes: Vec<Change>,
    reply: Option<Bytes>,
    order: WriteOrder,
) -> Result<LogEffect, ShardWriteError> {
    let workload = handle.namespace.to_string();
    let request = if reply.is_some() { call.id } else { 0 };
    let growth = handle.view.feed_growth(&changes)?;
    let batch = WriteBatch { request, workload, changes, reply, idempotency: None };
    let (changed, mut exclusive) = (context.cluster.changed(), None);
    loop {
        // Read the change count first, so that the view is at least as new.
        let change_count = *changed.borrow();
        let view = context.cluster.view();
        if is_deleted(call, &view) {
            return Err(ShardWriteError::Deleted);
        }
        if is_misplaced(call, &view) {
            return Err(ShardWriteError::NotServed);
        }
        if view.movable.contains(&call.workload.name) {
            pin_keys(context, call).await?;
            continue;
        }
        // If anything has changed, check again at the moment the write becomes visible. A deploy that asks
        // this node whether the workload has state then either sees the write, or is seen here.
        let is_placed = || *changed.borrow() == change_count || may_write(call, &context.cluster.view());
        // A query that is registered after this check reads after the batch.
        let must_wait = || {
            order == WriteOrder::BetweenQueries && exclusive.is_none() && context.object_locks.has_queries()
        };
        let written = handle.state.write_when(&batch, &|_| is_placed() && !must_wait()).await;
        match written {
            Err(ShardWriteError::Conflict) if must_wait() => {
                exclusive = Some(exclude_queries(context, call, handle).await)
            }
            Err(ShardWriteError::Conflict) => {}
            written => {
                written?;
                handle.view.add_unmetered(growth);
                context.timer_queue.observe_changes(handle.shard, &call.workload.name, &batch.changes);
                context.deliveries.observe_changes(handle.shard, &call.workload.name, &batch.changes);
                return Ok(LogEffect::Appended);
            }
        }
    }
}

/// Pins the workload's keys to their shards. The deploy that was about to move them detects this.
async fn pin_keys(context: &TaskContext, call: &QueuedCall) -> Result<(), ShardWriteError> {
    let until = call.deadline.into();
    let command = ControlCommand::SetMovable(SetMovable { name: call.workload.name.clone(), movable: false });
    let view = context.cluster.view();
    let authorized = check_access(&Identity::Node(context.node), ClusterAction::PinKeys, &view.access)
        .expect("it is for nodes");
    match timeout_at(until, context.cluster.write(&authorized, command)).await {
        Ok(Ok(written)) => {
            context.cluster.view_when(|view| view.applied >= written.index, until).await;
            Ok(())
        }
        // The call counts as not run, so the router retries it until its deadline.
        Ok(Err(_)) | Err(_) => Err(ShardWriteError::NotServed),
    }
}
