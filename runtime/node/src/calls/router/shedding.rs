//! Refuses a client's call that waits in an [overloaded](crate::calls::overload) queue.

use std::future::pending;

use shardloom_protocol::live::QuerySource;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use tokio::time::{Instant, sleep};

use crate::calls::cancel_handle::CancelHandle;
use crate::calls::overload::{LATE_AFTER, Overload, Scope, shed_after};
use crate::calls::request::{CallKind, CallRequest};
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// Names the call's queue within its workload.
pub(super) fn queue_name(workload: &Workload, shard: ShardId, call: &CallRequest) -> String {
    match workload.spec.state_scope {
        StateScope::Object => call.request.key.clone(),
        StateScope::Shard => shard.to_string(),
    }
}

/// Returns once it has cancelled the call, which it never does to a timer, a message or a socket hook.
pub(super) async fn shed(
    overload: &Overload,
    workload: &Workload,
    shard: ShardId,
    call: &CallRequest,
    handle: &CancelHandle<CallRequest>,
    queued_at: Instant,
) -> Problem {
    let is_from_client = match &call.kind {
        CallKind::Query(source) => **source == QuerySource::Client,
        kind => matches!(kind, CallKind::Call),
    };
    if is_from_client && handle.is_queued() {
        sleep(LATE_AFTER).await;
        let queue = queue_name(workload, shard, call);
        let reported = Scope::from_headers(&call.request.headers);
        let old_at = queued_at + shed_after(call.deadline - queued_at);
        let mut late = None;
        while handle.is_queued() {
            let now = Instant::now();
            let late = late.get_or_insert_with(|| overload.add(&workload.name, &queue, reported, now));
            if let Some(scope) = late.check(now >= old_at, now)
                && handle.cancel()
            {
                let message = format!("calls to this {} arrive faster than they finish", scope.name());
                return Problem { limit: Some("queue_age"), ..Problem::new(Code::Overloaded, message) };
            }
            sleep(LATE_AFTER).await;
        }
    }
    pending().await
}
