//! The owner's side of a call that another node has forwarded.

use std::sync::Arc;
use std::time::Duration;

use shardloom_control::level::FormatLevel;
use shardloom_protocol::call::{Call, CallReply};
use shardloom_protocol::credentials::Credentials;
use shardloom_protocol::operation::Operation;
use shardloom_sharding::route::HopState;
use tokio::time::Instant;

use super::forward::{limit_reply_size, replies_are_large};
use super::{CATCH_UP_TIMEOUT, CallRouter, RouteAction, RouteStep, dispatch};
use crate::access::Identity;
use crate::calls::lookup::lookup_workload;
use crate::calls::outcome::{CallResponse, to_wire};
use crate::calls::request::{Attempt, CallRequest, StreamedBodies};
use crate::view::View;

/// The format level at which peers can decode the reason for a class's rejection.
const REJECTION_REASONS: FormatLevel = FormatLevel(12);

impl CallRouter {
    /// Handles a call that a peer has forwarded: runs it, or replies that the shard is not here. It never
    /// waits for the shard to be served. The forwarding router does that, and so loses nothing if this node
    /// dies in the meantime.
    pub async fn handle_forwarded(
        &self,
        call: Call,
        operation: Operation,
        identity: Identity,
        bodies: Option<Arc<StreamedBodies>>,
    ) -> CallReply {
        // The sender takes any reply as proof that earlier attempts cannot start.
        self.start_guard.fence(&call);
        // The calls that fill the node may be waiting for a handler's query (rule 39).
        let reserve = || self.in_flight.share_of(&call.workload).reserve(call.request.body.len() as u64);
        let in_flight = (!operation.is_internal_query()).then(reserve).transpose();
        let in_flight = match in_flight.inspect_err(|problem| self.metrics.count_refusal(problem)) {
            Ok(in_flight) => in_flight.map(Arc::new),
            Err(problem) => return to_wire(Err(problem)),
        };
        let deadline = Instant::now() + Duration::from_millis(call.time_left_ms.into());
        let view = self.catch_up(&call, deadline).await;
        let moved_reply = CallReply::Moved { epoch: view.map.epoch(call.shard) };
        if matches!(&identity, Identity::Client(Credentials::Gateway(caller)) if view.applied < caller.activation)
        {
            // This node may not know the gateway's grant yet.
            return moved_reply;
        }
        let hop_state = HopState { epoch: call.epoch, hops: call.hops };
        let workload = match lookup_workload(&view, &call.workload) {
            Ok(workload) if call.shard.0 < view.shard_count() => workload,
            // This node does not know yet that the map has grown.
            Ok(_) => return moved_reply,
            Err(problem) => return to_wire(Err(problem)),
        };
        if workload.activation < call.activation || view.is_relocated_since(&workload.name, call.activation) {
            // One of the nodes is behind, so the state to read may have been deleted or moved.
            return moved_reply;
        }
        if call.request.http.is_some() && workload.activation != call.activation {
            // The key may now come from another part of the request. The receiving node will detect that.
            return moved_reply;
        }
        // If a component picks the shard, or the workload changed in transit, check that both nodes compute
        // the same shard.
        if workload.spec.layout().components().next().is_some() || workload.activation != call.activation {
            match self.shard_for_key(&view, &workload, &call.request.key).await {
                Ok(shard) if shard == call.shard => {}
                // The sender used an outdated activation with a different shard function.
                Ok(_) if workload.activation != call.activation => return moved_reply,
                Ok(shard) => {
                    let reason = format!(
                        "the shard function returned shard {shard} on node {}, but shard {} on the node \
                         that received the call",
                        view.this_node, call.shard
                    );
                    return to_wire(Err(self.shard_function_failed(&workload, &call.request.key, &reason)));
                }
                Err(problem) => return to_wire(Err(problem)),
            }
        }
        let RouteAction::Dispatch(permit) = self.next_action(&view, call.shard, hop_state) else {
            return moved_reply;
        };
        if call.limit.is_some_and(|limit| !self.start_guard.allows(call.id, &limit, permit.epoch())) {
            return CallReply::Stale { epoch: permit.epoch() };
        }
        // If the sender used another version, it may have sent the call in the normal class.
        let large = workload.activation == call.activation && replies_are_large(&workload, call.shard);
        let Call { id, request, limit, .. } = call;
        let call_request =
            CallRequest { id, request, operation, identity, streamed_bodies: bodies, in_flight, deadline };
        let attempt = match limit {
            // A retry would have fenced it, so the call is new even if the shard has forgotten ids this old.
            Some(limit) if limit.retries == 0 => Attempt::First,
            // Another attempt may have run already.
            _ => call_request.next_attempt(),
        };
        let step =
            dispatch(self.slots(&view), call.shard, permit, &workload, &call_request, attempt, limit).await;
        match step {
            RouteStep::Done(mut result) => {
                if let Err(problem) = &result {
                    self.metrics.count_refusal(problem);
                }
                if view.format_level < REJECTION_REASONS
                    && let Ok(CallResponse { result: Err(failure), .. }) = &mut result
                {
                    *failure = failure.clone().without_reason();
                }
                limit_reply_size(to_wire(result), &call_request.request, large)
            }
            RouteStep::RetryAborted => CallReply::Aborted,
            RouteStep::Retry | RouteStep::RetryLater => moved_reply,
            RouteStep::RetryInDoubt => CallReply::InDoubt { epoch: view.map.epoch(call.shard) },
        }
    }

    /// Waits until this node knows the epoch and the activation that the sender used.
    async fn catch_up(&self, call: &Call, deadline: Instant) -> Arc<View> {
        let is_caught_up = |view: &View| {
            view.map.epoch(call.shard) >= call.epoch
                && view
                    .workloads
                    .get(&call.workload)
                    .is_some_and(|workload| workload.activation >= call.activation)
        };
        let catch_up_deadline = deadline.min(Instant::now() + CATCH_UP_TIMEOUT);
        self.cluster.view_when(is_caught_up, catch_up_deadline).await
    }
}
