//! Executes a client's call or WebSocket message: runs the guest, then writes its changes.

use std::sync::Arc;
use std::time::Instant;

use shardloom_host::{InvocationKind, StateView, Write};
use shardloom_objects::sockets;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::AllRules;

use super::changes::CallChanges;
use super::large_values::write;
use super::query::read_only_message;
use super::timer::FROM_HEADER;
use super::warm_instance::{GuestRun, to_host_request};
use super::{
    CallCompletion, CallInput, CallKind, CallOutcome, IdempotentCall, LogEffect, QueuedCall, ShardTask,
    StateHandle, read_failure, scope_writes,
};
use crate::access::AuthorizedRun;
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};

impl ShardTask {
    /// Runs a request in the guest, against this view of the state.
    pub(super) async fn run_guest(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        (input, request): (&CallInput, &GuestRequest),
        view: Arc<dyn StateView>,
        idempotent: Option<IdempotentCall>,
    ) -> CallCompletion {
        let failed = |problem: Problem| {
            CallCompletion::without_writes(
                CallOutcome::Failed(problem.with_epoch(call.permit.epoch())),
                handle.state.last(),
            )
        };
        if let CallKind::Socket(turn) = &input.kind {
            match sockets::is_open(&*handle.view, &request.key, **turn) {
                Ok(true) => {}
                Ok(false) => {
                    return failed(Problem::new(Code::Refused, "this WebSocket is already closed"));
                }
                Err(error) => {
                    return CallCompletion::without_writes(read_failure(error, call), handle.state.last());
                }
            }
        }
        handle.recount_if_near_quota(workload).await;
        let warm = match self.acquire_instance(workload, handle).await {
            Ok(warm) => warm,
            Err(problem) => return failed(problem),
        };
        if let Some(streams) = input.bodies.as_ref().and_then(|exchange| exchange.take()) {
            return Box::pin(self.stream((call, request, workload), warm, streams, (handle, view))).await;
        }
        let mut guest_request = to_host_request(request);
        if let CallKind::Socket(turn) = &input.kind {
            guest_request.headers.push((FROM_HEADER.to_owned(), sockets::sender(turn.socket)));
        }
        let is_preflight = guest_request.purpose != InvocationKind::Call;
        let ran = self.invoke((call, workload, handle), warm, guest_request, view).await;
        let Some(GuestRun { warm, answer, writes }) = ran else {
            return CallCompletion::without_writes(CallOutcome::NotRun, Position(0));
        };
        let _ = call.guest_finished_at.set(Instant::now());
        let (epoch, version) = (warm.epoch, warm.edition.version);
        let is_discarded = is_preflight && !writes.is_empty();
        let written = match &answer {
            Ok(Ok(reply)) => match self.prepare_writes((workload, handle), input, reply, writes) {
                Ok(writes) if is_discarded || writes.is_empty() => Ok(LogEffect::Unchanged),
                Ok(writes) => {
                    let changes = CallChanges { writes, idempotent, ..CallChanges::default() };
                    write(&self.context, call, handle, changes, (version, reply)).await
                }
                Err(error) => Err(error),
            },
            _ => Ok(LogEffect::Unchanged),
        };
        let written = self.check_not_deleted(call, written);
        self.retain_instance(workload, warm, written.is_ok() && !is_discarded);
        self.complete(workload, written, answer, (epoch, version), handle.state.last())
    }

    /// Returns the writes to log for a call whose guest has replied.
    fn prepare_writes(
        &self,
        (workload, handle): (&AuthorizedRun, &StateHandle),
        input: &CallInput,
        reply: &GuestReply,
        writes: Vec<Write>,
    ) -> Result<Vec<Write>, ShardWriteError> {
        input.reserve_reply(reply)?;
        let GuestRequest { key, method, .. } = &*input.request;
        // A WebSocket message does not run as a query, and a method may have become read-only while its call
        // was queued.
        if !writes.is_empty() && workload.is_read_only(method) {
            return Err(ShardWriteError::TooLarge(read_only_message(method)));
        }
        let mut writes =
            if writes.is_empty() { writes } else { scope_writes(workload.spec.state_scope, key, writes) };
        if let CallKind::Socket(turn) = &input.kind
            && let Some(method) = sockets::when_closed(reply)
        {
            let now = self.context.time.now().unwrap_or(0);
            writes.extend(sockets::watch(AllRules, &*handle.view, (key, **turn), (method, now))?);
        }
        Ok(writes)
    }
}
