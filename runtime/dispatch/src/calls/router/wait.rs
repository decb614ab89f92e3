//! Waits for a shard to be served, up to each call's deadline. The number of waiting calls per shard is
//! limited.

use std::sync::atomic::Ordering;
use std::time::Duration;

use shardloom_protocol::call::Executed;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::route::RouteRejection;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::{CallRouter, RouteState};
use crate::calls::slots::ShardSlot;
use crate::problem::{Code, Problem};
use crate::telemetry::metrics::Metrics;
use crate::view::{View, Workload};

/// The retry delay after another node rejected a call. Changes on that node are not reported to this one.
pub(super) const REJECTED_RETRY_DELAY: Duration = Duration::from_millis(25);
/// The interval at which a waiting call checks its shard even if no change was reported. It is long because
/// many calls may be waiting.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Counts one call as waiting for a shard, until drop.
#[derive(Debug)]
struct WaitPermit<'a> {
    slot: &'a ShardSlot,
    metrics: &'a Metrics,
}

impl<'a> WaitPermit<'a> {
    fn acquire(
        slot: &'a ShardSlot,
        metrics: &'a Metrics,
        waiting_max: u32,
    ) -> Result<WaitPermit<'a>, Problem> {
        metrics.calls_waiting.inc();
        let permit = WaitPermit { slot, metrics };
        if slot.waiting.fetch_add(1, Ordering::Relaxed) >= waiting_max {
            return Err(Problem::new(Code::Overloaded, "too many calls are waiting for this shard"));
        }
        Ok(permit)
    }
}

impl Drop for WaitPermit<'_> {
    fn drop(&mut self) {
        self.metrics.calls_waiting.dec();
        self.slot.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CallRouter {
    /// Waits until the workload's reshard has ended. The limits on calls in flight bound the queue.
    pub(super) async fn wait_for_reshard(
        &self,
        view: &View,
        workload: &Workload,
        route_state: &RouteState,
    ) -> Result<(), Problem> {
        self.metrics.calls_waited.inc();
        let has_ended = |now: &View| now.last_reshard_step > view.last_reshard_step;
        if has_ended(&*Box::pin(self.cluster.view_when(has_ended, route_state.call.deadline)).await) {
            return Ok(());
        }
        let message = format!("{} is being resharded: retry the call", workload.name);
        Err(Problem::new(Code::Resharding, message).executed(Executed::No))
    }

    /// Waits for a cluster change, for at most `pause_max`. A call's first wait only subscribes and returns
    /// immediately, because its routing decision may already be outdated.
    ///
    /// Fails with `overloaded` if too many calls are waiting. At the deadline, fails with the reason that the
    /// shard is not served.
    pub(super) async fn wait(
        &self,
        view: &View,
        shard: ShardId,
        route_state: &mut RouteState,
        pause_max: Duration,
    ) -> Result<(), Problem> {
        let slot =
            self.slots(view).slot(shard).ok_or_else(|| Problem::new(Code::Internal, "no such shard"))?;
        let Some(view_changes) = route_state.changed.as_mut() else {
            let mut view_changes = self.cluster.changed();
            view_changes.mark_unchanged();
            route_state.changed = Some(view_changes);
            return Ok(());
        };
        if !route_state.has_waited {
            route_state.has_waited = true;
            self.metrics.calls_waited.inc();
        }
        let waiting_max = u32::try_from(self.limits.shard_queue_calls_max).unwrap_or(u32::MAX);
        let _permit = WaitPermit::acquire(slot, &self.metrics, waiting_max)?;
        let deadline = route_state.call.deadline.min(Instant::now() + pause_max);
        pause(view_changes, deadline).await;
        if Instant::now() >= route_state.call.deadline {
            Err(unavailable_problem(&self.cluster.view(), shard))
        } else {
            Ok(())
        }
    }
}

/// Returns at the next change, or at `deadline`.
async fn pause(view_changes: &mut watch::Receiver<u64>, deadline: Instant) {
    if let Ok(Err(_closed)) = timeout_at(deadline, view_changes.changed()).await {
        // The cluster has shut down and will report no more changes, so fall back to polling.
        tokio::time::sleep_until(deadline).await;
    }
}

/// Returns the error for a call whose deadline passed before its shard was served.
fn unavailable_problem(view: &View, shard: ShardId) -> Problem {
    let status = view.shard(shard, None);
    rejection_problem(status.rejection(), shard).with_epoch(status.epoch)
}

/// Converts a rejection from the pure routing core to an error for the caller.
pub(super) fn rejection_problem(rejection: RouteRejection, shard: ShardId) -> Problem {
    let code = match rejection {
        RouteRejection::NoLeader => Code::NoLeader,
        RouteRejection::Resharding => Code::Resharding,
        RouteRejection::ShardUnavailable => Code::ShardUnavailable,
        RouteRejection::Overloaded => Code::Overloaded,
        RouteRejection::TooManyHops => Code::TooManyHops,
    };
    Problem::new(code, format!("shard {shard}: {rejection}")).executed(Executed::No)
}
