//! Runs one step of the expiry [sweep](shardloom_objects::sweep) before a call, in a separate batch. The
//! expiry is logged, so a later owner with a slower clock cannot revive the value (rule 37).

use shardloom_objects::erasure::Erasure;
use shardloom_objects::sweep::Sweep;
use shardloom_objects::timers::EXPIRY_TIMER_NAME;
use shardloom_protocol::operation::Operation;
use shardloom_sharding::protocol::rules::AllRules;

use super::call::CallContext;
use super::query_lock::{ClientQueryGuard, ObjectLock, QueryTier, RunningCallGuard};
use super::reply::empty_reply;
use super::write::{CallChanges, HistoryMode};
use crate::cluster::state::ShardWriteError;

/// Deletes expired values before a call. If there are too many for one batch, returns the expiry watermark:
/// reads must hide the remaining values that expired up to that time.
pub(super) async fn expire_for_call(
    cx: &CallContext<'_>,
) -> Result<(Option<u64>, RunningCallGuard), ShardWriteError> {
    let object = cx.services.object_locks.get(cx.workload, cx.handle.shard, cx.key());
    let _guard = object.lock_sweep().await;
    Ok((expire(cx).await?, object.mark_running()))
}

/// Deletes expired values before a query, unless a call is running. That call has already swept, and its
/// values must not disappear while it runs. An internal query treats a client's query in the same way, so a
/// query that may make one must hold the returned guard.
pub(super) async fn expire_for_query<'a>(
    cx: &CallContext<'_>,
    object: &'a ObjectLock,
) -> Result<Option<ClientQueryGuard<'a>>, ShardWriteError> {
    let tier = QueryTier::of(&cx.input.operation);
    let guard = match tier {
        QueryTier::Client => Some(object.lock_sweep().await),
        QueryTier::Internal if cx.handle.may_expire()? => object.lock_sweep_unless_queried().await,
        QueryTier::Internal => None,
    };
    if guard.is_some()
        && cx.handle.may_expire()?
        && !object.is_running()
        && !Erasure::new(cx.key()).is_in_progress(&*cx.handle.view)?
    {
        expire(cx).await?;
    }
    Ok((tier == QueryTier::Client).then(|| object.mark_client_query()))
}

async fn expire(cx: &CallContext<'_>) -> Result<Option<u64>, ShardWriteError> {
    if cx.handle.is_switching(cx.key())? {
        return Ok(None);
    }
    let is_sweep_timer =
        matches!(&cx.input.operation, Operation::Timer(command) if command.name == EXPIRY_TIMER_NAME);
    let values_max = if is_sweep_timer { Sweep::BACKGROUND_VALUES_MAX } else { Sweep::FOREGROUND_VALUES_MAX };
    let sweep = Sweep::new(cx.workload.spec.state_scope, cx.key(), values_max);
    // Nothing more expires until this node knows the cluster time.
    let now = cx.cluster_time_ms_or_zero();
    let step = sweep.step(AllRules, &*cx.handle.view, now)?;
    if step.is_empty() {
        return Ok(None);
    }
    let expiry_watermark = step.expiry_watermark;
    let changes = CallChanges {
        writes: step.into_writes(),
        is_internal_write: true,
        history: HistoryMode::Skip,
        ..CallChanges::default()
    };
    cx.write(changes, &empty_reply()).await?;
    Ok(expiry_watermark)
}
