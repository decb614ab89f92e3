//! Dispatches a call to a shard task on this node.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use shardloom_cluster::clock;
use shardloom_cluster::shards::serving::CallPermit;
use shardloom_protocol::call::Executed;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::requests::attempts::StartLimit;
use shardloom_sharding::tasks::TaskName;
use shardloom_threads::stages;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::calls::attempt::Attempt;
use crate::calls::call_kind::CallKind;
use crate::calls::cancel_handle::{CallInput, CancelHandle};
use crate::calls::outcome::{CallLocation, CallOutcome, CallResponse};
use crate::calls::route_state::{CallRequest, RouteStep};
use crate::calls::slots::{QueueFull, ShardSlots};
use crate::calls::task::QueuedCall;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// A queued call is cancelled this long before its deadline, so that the forwarding node learns in time that
/// it did not run.
const CANCEL_MARGIN: Duration = Duration::from_millis(100);

/// Queues the call and waits for its outcome, at most until the call's deadline.
///
/// # Cancel safety
/// If the future is dropped, a call that has started runs to completion, and a queued call never starts.
pub async fn dispatch(
    slots: &ShardSlots,
    shard: ShardId,
    permit: CallPermit,
    workload: &Arc<Workload>,
    call: &CallRequest,
    attempt: Attempt,
    limit: Option<StartLimit>,
) -> RouteStep<Result<CallResponse, Problem>> {
    let (node, epoch) = (slots.node(), permit.epoch());
    // From here on, every setting comes from the version that runs on this shard.
    let workload = &workload.on_shard(shard);
    if Instant::now() >= call.deadline {
        return RouteStep::Done(Err(deadline_exceeded(Executed::No).with_epoch(epoch)));
    }
    let now = Instant::now();
    let mut start_deadline = call.deadline - CANCEL_MARGIN.min((call.deadline - now) / 10);
    if let Some(limit) = limit {
        start_deadline = start_deadline.min(now + limit.deadline.time.since(clock::now()));
    }
    let (reply, mut outcome) = oneshot::channel();
    let cancel_handle = Arc::new(CancelHandle::new(CallInput {
        request: Arc::clone(&call.request),
        kind: call.kind.clone(),
        identity: call.identity.clone(),
        bodies: call.bodies.clone(),
        in_flight: call.in_flight.clone(),
    }));
    let (query_guard, name) = match workload.spec.state_scope {
        _ if call.kind.is_enqueue() => (None, TaskName::arrivals(&workload.name)),
        _ if is_query(workload, call) => {
            let (query_guard, name) = slots.object_locks().register_query(workload, shard, &call.request.key);
            (Some(query_guard), name)
        }
        StateScope::Object => (None, TaskName::object(&workload.name, &call.request.key)),
        StateScope::Shard => (None, TaskName::workload(&workload.name)),
    };
    let queued = QueuedCall {
        permit,
        id: call.id,
        is_enqueue: call.kind.is_enqueue(),
        query: query_guard,
        request: OnceLock::new(),
        attempt,
        workload: Arc::clone(workload),
        deadline: call.deadline.into_std(),
        limit,
        cancel_handle: Arc::clone(&cancel_handle),
        reply,
        queued_at: std::time::Instant::now(),
        guest_finished_at: OnceLock::new(),
    };
    let _cancel_guard = CancelOnDrop(&cancel_handle);
    if slots.submit(shard, &name, queued) == Err(QueueFull) {
        let full = format!("shard {shard}: call queue is full (`limits.shard_queue_calls_max`)");
        return RouteStep::Done(Err(Problem::new(Code::Overloaded, full).with_epoch(epoch)));
    }
    let result = match timeout_at(start_deadline, &mut outcome).await {
        Err(_) if cancel_handle.cancel() => {
            return RouteStep::Done(Err(deadline_exceeded(Executed::No).with_epoch(epoch)));
        }
        Err(_) => timeout_at(call.deadline, outcome).await,
        result => result,
    };
    stages::yield_if_busy().await;
    match result {
        Ok(Ok(CallOutcome::Ran { epoch, version, given, answer })) => RouteStep::Done(Ok(CallResponse {
            location: CallLocation { node, shard, epoch, version, given },
            result: answer,
        })),
        Ok(Ok(CallOutcome::NotRun)) => RouteStep::RetryLater,
        Ok(Ok(CallOutcome::Lost)) => RouteStep::RetryInDoubt,
        Ok(Ok(CallOutcome::Failed(problem))) => RouteStep::Done(Err(problem)),
        // The task exited without replying, so the process is shutting down.
        Ok(Err(_)) if cancel_handle.cancel() => RouteStep::RetryLater,
        Ok(Err(_)) => {
            RouteStep::Done(Err(Problem::new(Code::OwnerLost, "the node is shutting down").with_epoch(epoch)))
        }
        Err(_) => RouteStep::Done(Err(deadline_exceeded(Executed::Unknown).with_epoch(epoch))),
    }
}

/// Returns whether a call is read-only, either as a query or because its deploy declares the method
/// read-only.
fn is_query(workload: &Workload, call: &CallRequest) -> bool {
    match call.kind {
        CallKind::Query(_) => true,
        CallKind::Call => workload.is_read_only(&call.request.method),
        _ => false,
    }
}

/// Cancels a queued call when its caller stops waiting, so that it does not delay the calls behind it.
struct CancelOnDrop<'a>(&'a CancelHandle<CallInput>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Returns the error for a call whose deadline has passed.
pub fn deadline_exceeded(executed: Executed) -> Problem {
    let detail = match executed {
        Executed::No => "the deadline passed before the call started",
        Executed::RolledBack | Executed::Unknown => "the deadline passed while the call was in flight",
    };
    Problem::new(Code::DeadlineExceeded, detail).executed(executed)
}
