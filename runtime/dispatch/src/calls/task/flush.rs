//! Creates and runs the [flush](super::residents::flush_call) of an object, and makes its other calls wait.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use shardloom_cluster::shards::serving::CallPermit;
use shardloom_host::{Request, StateView};
use shardloom_objects::object::scope_writes;
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::timers::{TimerAction, TimerCommand};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::messages::ShardEpoch;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::call::{AuthorizedCall, CallContext};
use super::gate::LogEffect;
use super::reply::{CallCompletion, empty_reply};
use super::residents::Activation;
use super::residents::flush_call::{FLUSH_TIMEOUT, FLUSH_TIMER, is_flush, precedes};
use super::timer::stored_request;
use super::warm_instance::GuestRun;
use super::write::CallChanges;
use super::{QueuedCall, ShardTask};
use crate::calls::cancel_handle::CancelHandle;
use crate::calls::outcome::CallOutcome;
use crate::calls::request::{Attempt, CallRequest};
use crate::cluster::state::ShardWriteError;
use crate::view::{WAKE_TIMER, Workload};

/// The header that tells the guest that this call of its wake timer is its last.
const FLUSH_HEADER: &str = "shardloom-flush";

/// Creates the flush of an object, and the channel of its outcome.
pub fn new_call(
    permit: CallPermit,
    id: u128,
    node: NodeId,
    workload: Arc<Workload>,
    key: &str,
) -> (QueuedCall, oneshot::Receiver<CallOutcome>) {
    let (key, method) = (key.to_owned(), String::new());
    let request = GuestRequest { key, method, headers: Vec::new(), body: Bytes::new(), http: None };
    let operation =
        Operation::Timer(Arc::new(TimerCommand { name: FLUSH_TIMER.into(), act: TimerAction::Fire }));
    // It may wait for a permit, and for the commits of a large write.
    let (now, (reply, outcome)) = (Instant::now(), oneshot::channel());
    let deadline = now + FLUSH_TIMEOUT * 4;
    let call = QueuedCall {
        permit,
        workload,
        id,
        is_enqueue: false,
        is_interrupt: false,
        query: None,
        request: OnceLock::new(),
        attempt: Attempt::First,
        deadline: deadline.into_std(),
        limit: None,
        cancel_handle: Arc::new(CancelHandle::new(CallRequest::internal(
            id, request, operation, node, deadline,
        ))),
        reply,
        queued_at: now.into_std(),
        guest_finished_at: OnceLock::new(),
        restore_point: OnceLock::new(),
    };
    (call, outcome)
}

impl CallContext<'_> {
    /// Returns whether the call must be routed again, because its object is being flushed.
    pub(super) fn must_wait_for_flush(&self) -> bool {
        let (residents, holds) = (&self.services.residents, self.services.cluster.flush_holds());
        let (name, operation) = (&self.workload.name, &self.input.operation);
        let is_exempt =
            self.call.query.is_some() || self.call.is_enqueue || operation.is_edit() && !precedes(operation);
        if !residents.has_had_timeouts() || is_exempt || !holds.has_had_timeouts(name) {
            return false;
        }
        if is_flush(operation) {
            self.call.permit.hold_for_flush(name);
            return false;
        }
        // The first check keeps the retries of waiting calls from taking holds, which would delay the change.
        let shard = ShardEpoch { shard: self.handle.shard, epoch: self.epoch() };
        if holds.is_closed(shard, name) || !self.call.permit.hold_for_flush(name) {
            return true;
        }
        let awaits_flush =
            residents.awaits_flush(name, self.key(), Activation::of(self.workload), operation.is_edit());
        if awaits_flush {
            holds.request_flush();
        }
        awaits_flush
    }

    /// Returns whether every planned change will wait for the timeouts that the call leaves. That is in doubt
    /// only for a workload's first timeouts on this node, whose call has started without a hold.
    pub(super) fn may_leave_timeouts(&self) -> bool {
        let permit = &self.call.permit;
        permit.flush_hold().is_some() || {
            self.services.residents.record_timeouts();
            permit.hold_for_flush(&self.workload.name)
        }
    }
}

impl ShardTask {
    /// Flushes and drops the object's instance, if it has pending timeouts.
    pub(super) async fn flush(
        &mut self,
        cx: &AuthorizedCall<'_>,
        view: Arc<dyn StateView>,
    ) -> CallCompletion {
        let key = cx.key();
        let Some(warm) = cx.services.residents.take_pending(&cx.workload.name, key, cx.handle) else {
            return cx.complete(Ok(LogEffect::Unchanged), Ok(Ok(empty_reply())));
        };
        let mut request =
            stored_request(cx.workload, key, WAKE_TIMER, &[], Some(format!("timer {WAKE_TIMER}")));
        request.headers.push((FLUSH_HEADER.to_owned(), true.to_string()));
        // The current version may be an HTTP component.
        let request = Request { method: WAKE_TIMER.to_owned(), http: None, ..request };
        let Some(GuestRun { warm, answer, writes }) = self.invoke(cx, warm, request, view).await else {
            return cx.complete_aborted();
        };
        let write_result = match &answer {
            _ if warm.was_fenced() => Err(ShardWriteError::Fenced),
            Ok(Ok(_)) if !writes.is_empty() => {
                let writes = scope_writes(StateScope::Object, key, writes);
                cx.write(CallChanges { writes, is_stored: true, ..CallChanges::default() }, &empty_reply())
                    .await
            }
            _ => Ok(LogEffect::Unchanged),
        };
        if let Err(error) = &write_result {
            let (workload, shard) = (&cx.workload.name, self.shard);
            tracing::warn!(workload, %shard, %error, "failed to store the writes of an object's last timeouts");
        }
        cx.complete(cx.check_not_deleted(write_result), answer)
    }
}
