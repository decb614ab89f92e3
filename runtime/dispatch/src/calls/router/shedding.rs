//! Refuses a client's call that waits in an [overloaded](crate::calls::overload) queue.

use std::future::pending;

use shardloom_protocol::live::QuerySource;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use tokio::time::Instant;

use crate::calls::cancel_handle::CancelHandle;
use crate::calls::overload::{Overload, QueuedCall, Scope};
use crate::calls::request::CallRequest;
use crate::problem::Problem;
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
    let is_from_client = match &call.operation {
        Operation::Query(source) => **source == QuerySource::Client,
        operation => matches!(operation, Operation::Call),
    };
    if is_from_client && handle.is_queued() {
        let queued = QueuedCall {
            workload: &workload.name,
            object: &queue_name(workload, shard, call),
            reported: Scope::from_headers(&call.request.headers),
            queued_at,
            deadline: call.deadline,
        };
        if let Some(scope) = overload.watch(queued, || handle.is_queued()).await
            && handle.cancel()
        {
            return scope.refusal();
        }
    }
    pending().await
}
