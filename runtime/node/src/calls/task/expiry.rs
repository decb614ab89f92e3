//! Runs one step of the expiry [sweep](shardloom_objects::sweep) before a call, in a separate batch. The log
//! thus decides once that a value has expired, and an owner with a slower clock cannot bring it back (rule
//! 37).

use shardloom_objects::erasure::Erasure;
use shardloom_objects::rows::EXPIRY_WATERMARK_SINCE;
use shardloom_objects::sweep::Sweep;
use shardloom_objects::timers::EXPIRING;
use shardloom_sharding::protocol::rules::AllRules;

use super::call::CallContext;
use super::query_lock::{ObjectLock, RunningCallGuard};
use super::reply::empty_reply;
use super::write::CallChanges;
use crate::calls::request::CallKind;
use crate::cluster::state::ShardWriteError;

/// Deletes expired values before a call. If some remain stored, returns the time up to which values have
/// expired.
pub(super) async fn expire_for_call(
    cx: &CallContext<'_>,
) -> Result<(Option<u64>, RunningCallGuard), ShardWriteError> {
    let object = cx.services.object_locks.get(cx.workload, cx.handle.shard, cx.key());
    let _guard = object.lock_sweep().await;
    Ok((expire(cx).await?, object.mark_running()))
}

/// Deletes expired values before a query, unless a call is running. That call has already swept, and its
/// values must not disappear while it runs.
pub(super) async fn expire_for_query(
    cx: &CallContext<'_>,
    object: &ObjectLock,
) -> Result<(), ShardWriteError> {
    if !cx.handle.may_expire()? {
        return Ok(());
    }
    let _guard = object.lock_sweep().await;
    if !object.is_running() && !Erasure::new(cx.key()).is_in_progress(&*cx.handle.view)? {
        expire(cx).await?;
    }
    Ok(())
}

async fn expire(cx: &CallContext<'_>) -> Result<Option<u64>, ShardWriteError> {
    // Below this level, an older build may own the shard next and expose the values that remain.
    let may_leave_some = cx.services.cluster.view().format_level.0 >= EXPIRY_WATERMARK_SINCE;
    let is_sweep_timer = matches!(&cx.input.kind, CallKind::Timer(command) if command.name == EXPIRING);
    let values_max = if may_leave_some && !is_sweep_timer {
        Sweep::FOREGROUND_VALUES_MAX
    } else {
        Sweep::BACKGROUND_VALUES_MAX
    };
    let sweep = Sweep::new(cx.workload.spec.state_scope, cx.key(), values_max);
    // Nothing more expires until this node knows the cluster time.
    let now = cx.cluster_time_ms_or_zero();
    loop {
        let step = sweep.step(AllRules, &*cx.handle.view, now)?;
        if step.is_empty() {
            return Ok(None);
        }
        let hidden_until = step.hidden_until;
        let writes = if may_leave_some { step.into_writes() } else { step.removals };
        let changes = CallChanges { writes, is_internal_write: true, ..CallChanges::default() };
        cx.write(changes, &empty_reply()).await?;
        if may_leave_some {
            return Ok(hidden_until);
        }
    }
}
