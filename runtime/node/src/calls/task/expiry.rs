//! Runs one step of the expiry [sweep](shardloom_objects::sweep) before a call, in a separate batch. The log
//! thus decides once that a value has expired, and an owner with a slower clock cannot bring it back (rule
//! 37).

use shardloom_objects::erasure::Erasure;
use shardloom_objects::rows::EXPIRY_WATERMARK_SINCE;
use shardloom_objects::sweep::Sweep;
use shardloom_objects::timers::EXPIRING;
use shardloom_sharding::protocol::rules::AllRules;

use super::changes::CallChanges;
use super::large_values::write;
use super::query_lock::{ObjectLock, RunningCallGuard};
use super::timer::empty_reply;
use super::{CallInput, CallKind, QueuedCall, StateHandle, TaskContext};
use crate::cluster::state::ShardWriteError;
use crate::view::Workload;

/// Deletes expired values before a call. If some remain stored, returns the time up to which values have
/// expired.
pub(super) async fn expire_for_call(
    context: &TaskContext,
    (call, workload, handle): (&QueuedCall, &Workload, &StateHandle),
    input: &CallInput,
) -> Result<(Option<u64>, RunningCallGuard), ShardWriteError> {
    let object = context.object_locks.get(workload, handle.shard, call.key());
    let _guard = object.lock_sweep().await;
    Ok((expire(context, (call, workload, handle), input).await?, object.mark_running()))
}

/// Deletes expired values before a query, unless a call is running. That call has already swept, and its
/// values must not disappear while it runs.
pub(super) async fn expire_for_query(
    context: &TaskContext,
    (call, workload, handle): (&QueuedCall, &Workload, &StateHandle),
    input: &CallInput,
    object: &ObjectLock,
) -> Result<(), ShardWriteError> {
    if !handle.may_expire()? {
        return Ok(());
    }
    let _guard = object.lock_sweep().await;
    if !object.is_running() && !Erasure::new(call.key()).is_in_progress(&*handle.view)? {
        expire(context, (call, workload, handle), input).await?;
    }
    Ok(())
}

async fn expire(
    context: &TaskContext,
    (call, workload, handle): (&QueuedCall, &Workload, &StateHandle),
    input: &CallInput,
) -> Result<Option<u64>, ShardWriteError> {
    // Below this level, an older build may own the shard next and expose the values that remain.
    let may_leave_some = context.cluster.view().format_level.0 >= EXPIRY_WATERMARK_SINCE;
    let is_alarm = matches!(&input.kind, CallKind::Timer(turn) if turn.name == EXPIRING);
    let values_max =
        if may_leave_some && !is_alarm { Sweep::FOREGROUND_VALUES_MAX } else { Sweep::BACKGROUND_VALUES_MAX };
    let sweep = Sweep::new(workload.spec.state_scope, &input.request.key, values_max);
    // Nothing more expires until this node knows the cluster time.
    let now = context.time.now().unwrap_or(0);
    loop {
        let step = sweep.step(AllRules, &*handle.view, now)?;
        if step.is_empty() {
            return Ok(None);
        }
        let gone_until = step.hidden_until;
        let writes = if may_leave_some { step.into_writes() } else { step.removals };
        let changes = CallChanges { writes, is_auxiliary: true, ..CallChanges::default() };
        write(context, call, handle, changes, (workload.version, &empty_reply())).await?;
        if may_leave_some {
            return Ok(gone_until);
        }
    }
}
