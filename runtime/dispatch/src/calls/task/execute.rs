//! The steps of a started call: authorize, deduplicate, admit, clean up, then execute its operation.

use std::sync::Arc;
use std::time::Instant;

use shardloom_control::AccessTokens;
use shardloom_host::{InvocationKind, StateView, Write};
use shardloom_objects::object::scope_writes;
use shardloom_objects::replies::IdempotentCall;
use shardloom_objects::sockets::{self, NewSocket};
use shardloom_protocol::call::{CALLER, GuestReply, GuestRequest};
use shardloom_protocol::live::SocketHook;
use shardloom_protocol::objects::ObjectCommand;
use shardloom_protocol::operation::Operation;
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::AllRules;

use super::call::{AuthorizedCall, CallContext, FROM_HEADER};
use super::gate::LogEffect;
use super::query::read_only_message;
use super::reply::{CallCompletion, empty_reply, state_deleted_problem};
use super::residents::flush_call::is_flush;
use super::warm_instance::{GuestRun, to_host_request};
use super::write::CallChanges;
use super::{ShardTask, earlier_attempts, erasure, expiry, staged_restore};
use crate::access::token_secret::contains_token;
use crate::access::{AuthorizedRun, RunRequest, Trigger, check_access};
use crate::admission::check_rate_limits;
use crate::calls::outcome::{self, CallOutcome};
use crate::calls::request::Attempt;
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};
use crate::view::View;

/// The header with which the receiving node marks a request that is part of a call that the rate limits have
/// already counted.
pub const COUNTED_HEADER: &str = "shardloom-counted";
const AUTHORIZATION: &str = "authorization";
/// An admin's call looks like a message from an internal workload, for which every SDK skips `authorize`.
const ADMIN_SENDER: &str = "message .admin admin";

impl ShardTask {
    /// Executes one call. `cluster` is the view from when the call started.
    pub(super) async fn execute(&mut self, cx: &CallContext<'_>, cluster: &View) -> CallCompletion {
        let input = cx.input;
        let trigger = input.operation.trigger(&input.request);
        let run = RunRequest::new(Arc::clone(cx.workload), trigger, input.request.target());
        let authorization = check_access(&input.identity, run.with_grants(cluster), &cluster.access);
        let request = match &authorization {
            Ok(run) => with_caller_headers(&input.request, run, &cluster.access),
            Err(_) => Arc::clone(&input.request),
        };
        // If authorization failed, the request still names the caller that another node assumed, who may have
        // stored replies here.
        let idempotent = IdempotentCall::from_request(&request)
            .filter(|_| authorization.is_ok() && cx.call.query.is_none());
        let idempotent = match input.operation {
            Operation::Send => idempotent.map(IdempotentCall::deferred),
            _ => idempotent,
        };
        if let Some(completion) = deduplicate(cx, cluster, idempotent.as_ref()).await {
            return completion;
        }

        // An attempt that was already executed got its reply above, even if its caller has since lost access.
        let cx = &match authorization {
            Ok(run) => AuthorizedCall { context: cx, run },
            Err(denied) => return cx.reject(denied.into()),
        };
        let move_delay = cx.delay_moves();
        let is_held = cluster.holds_for_reshard(&cx.workload.name, &input.operation, cx.call.query.is_some());
        if move_delay.is_err() || is_held || cx.must_wait_for_flush() {
            return CallCompletion::without_writes(CallOutcome::NotRun, Position(0));
        }
        if input.operation.is_rate_limited()
            && !request.headers.iter().any(|(name, _)| name == COUNTED_HEADER)
            && let Err(problem) = check_rate_limits(&cx.services.limiter, &cx.run, cx.key())
        {
            return cx.reject(problem);
        }
        // Rare paths are boxed to keep the future of every call small.
        if (matches!(trigger, Trigger::Client) || input.operation.is_internal_query())
            && !cx.is_placement_stable(cluster)
            && let Err(error) = Box::pin(cx.await_placement(cluster)).await
        {
            return cx.complete(Err(error), Ok(Ok(empty_reply())));
        }
        if let Some(query_guard) = &cx.call.query {
            return match &input.operation {
                Operation::Sql(command) => Box::pin(self.run_sql(cx, command)).await,
                Operation::Command(command) => Box::pin(self.run_command(cx, command)).await,
                _ if cx.is_deadlock_probe() => cx.list_awaited(),
                _ => Box::pin(self.run_query(cx, &request, &query_guard.object)).await,
            };
        }

        if let Ok(parts) = cx.handle.take_orphaned_chunks()
            && !parts.is_empty()
        {
            Box::pin(cx.remove_chunks(&parts)).await;
        }
        let (mut expired_until, mut _running) = (None, None);
        if !cx.call.is_enqueue && cx.handle.may_need_cleanup().unwrap_or(true) {
            let cleanup = async {
                erasure::finish(cx).await?;
                staged_restore::finish_switch(cx).await?;
                expiry::expire_for_call(cx).await
            };
            match Box::pin(cleanup).await {
                Ok((until, running)) => (expired_until, _running) = (until, Some(running)),
                Err(error) => return cx.complete(Err(error), Ok(Ok(empty_reply()))),
            }
        }

        if input.operation.is_edit() {
            cx.services.residents.remove(&cx.workload.name, cx.key());
        }
        let view = cx.handle.view_for_key(cx.workload.spec.state_scope, cx.key(), expired_until);
        // Keep the guest's quota reservation until its writes are logged.
        let _reserved = Arc::clone(&view);
        match &input.operation {
            Operation::Admin | Operation::Call | Operation::Socket(_) | Operation::Query(_) => {
                self.run_guest(cx, &request, view, idempotent).await
            }
            Operation::Timer(_) if is_flush(&input.operation) => Box::pin(self.flush(cx, view)).await,
            Operation::Timer(command) => Box::pin(self.handle_timer(cx, command, view)).await,
            Operation::SocketsClosed(closed_sockets) => {
                Box::pin(cx.handle_closed_sockets(closed_sockets)).await
            }
            Operation::EditRows(changes) => Box::pin(cx.edit_rows(changes)).await,
            Operation::Replace(rows) => Box::pin(cx.replace(rows)).await,
            Operation::Restore(request) => Box::pin(cx.restore(request)).await,
            Operation::Erase => Box::pin(cx.erase()).await,
            Operation::Sql(command) => Box::pin(self.run_sql(cx, command)).await,
            Operation::Command(command) => Box::pin(self.run_command(cx, command)).await,
            Operation::Message(command) => Box::pin(cx.change_message(**command)).await,
            Operation::Deliver(delivery) => Box::pin(cx.deliver(delivery)).await,
            Operation::Send => Box::pin(cx.send(&request, idempotent)).await,
        }
    }

    async fn run_command(&mut self, cx: &AuthorizedCall<'_>, command: &ObjectCommand) -> CallCompletion {
        if let Some(rejection) = cx.reject_shard_scope() {
            return rejection;
        }
        match command {
            ObjectCommand::Migrate(command) => self.migrate(cx, command).await,
            ObjectCommand::ListRestorePoints => cx.list_restore_points().await,
            ObjectCommand::ReadPast(request) => cx.read_past(request).await,
        }
    }

    /// Runs a client's call or WebSocket message in the guest, then writes its changes.
    async fn run_guest(
        &mut self,
        cx: &AuthorizedCall<'_>,
        request: &GuestRequest,
        view: Arc<dyn StateView>,
        idempotent: Option<IdempotentCall>,
    ) -> CallCompletion {
        if let Operation::Socket(socket) = &cx.input.operation {
            match sockets::is_open(&*cx.handle.view, cx.key(), **socket) {
                Ok(true) => {}
                Ok(false) => return cx.fail(Problem::new(Code::Refused, "this WebSocket is already closed")),
                Err(error) => return cx.read_failure(error),
            }
        }
        cx.handle.recount_if_near_quota(cx.workload).await;
        let warm = match self.acquire_instance(cx).await {
            Ok(warm) => warm,
            Err(problem) => return cx.fail(problem),
        };
        if let Some(streams) = cx.input.streamed_bodies.as_ref().and_then(|bodies| bodies.take()) {
            return Box::pin(self.stream(cx, request, warm, streams, view)).await;
        }
        let mut guest_request = to_host_request(request);
        if let Operation::Socket(socket) = &cx.input.operation {
            guest_request.headers.push((FROM_HEADER.to_owned(), sockets::sender(socket.socket)));
            if SocketHook::from_headers(&request.headers) == Some(SocketHook::Connect) {
                let (method, caller) = (request.target().to_owned(), cx.run.caller());
                let socket = NewSocket { id: socket.socket, node: socket.node, method, caller };
                guest_request.new_socket = Some(Box::new(socket));
            }
        }
        if let Operation::Admin = cx.input.operation {
            guest_request.headers.push((FROM_HEADER.to_owned(), ADMIN_SENDER.to_owned()));
        }
        let is_preflight = guest_request.purpose != InvocationKind::Call;
        let Some(GuestRun { warm, answer, writes }) = self.invoke(cx, warm, guest_request, view).await else {
            return cx.complete_aborted();
        };
        let _ = cx.call.guest_finished_at.set(Instant::now());
        let is_discarded = is_preflight && !writes.is_empty();
        let write_result = match &answer {
            _ if warm.was_fenced() => Err(ShardWriteError::Fenced),
            Ok(Ok(reply)) => {
                match cx.input.reserve_reply(reply).and_then(|()| prepare_writes(cx, reply, writes)) {
                    Ok(writes) if is_discarded || writes.is_empty() => Ok(LogEffect::Unchanged),
                    Ok(writes) => {
                        cx.write(CallChanges { writes, idempotent, ..CallChanges::default() }, reply).await
                    }
                    Err(error) => Err(error),
                }
            }
            _ => Ok(LogEffect::Unchanged),
        };
        let write_result = cx.check_not_deleted(write_result.map_err(|error| warm.refine_fence_error(error)));
        self.retain_instance(cx.workload, warm, write_result.is_ok() && !is_discarded);
        cx.complete(write_result, answer)
    }
}

/// Completes a call that must not run: an earlier attempt or a call with the same idempotency key has been
/// executed, or its state was deleted. Returns `None` for any other call.
async fn deduplicate(
    cx: &CallContext<'_>,
    cluster: &View,
    idempotent: Option<&IdempotentCall>,
) -> Option<CallCompletion> {
    let handle = cx.handle;
    if cx.call.attempt == Attempt::Repeated {
        match earlier_attempts::find_outcome(
            &handle.state,
            cx.call.id,
            &*handle.view,
            idempotent,
            cx.epoch(),
            cx.workload.version,
        ) {
            Ok(None) => {}
            Ok(Some((outcome, gate_position))) => {
                return Some(CallCompletion {
                    outcome,
                    log_effect: LogEffect::Appended,
                    upto: gate_position,
                });
            }
            // The shard's next owner can determine the outcome.
            Err(_) => return Some(CallCompletion::without_writes(CallOutcome::NotRun, Position(0))),
        }
    }
    if cx.call.is_deleted(cluster) {
        return Some(cx.fail(state_deleted_problem(cluster, &cx.workload.name)));
    }
    let idempotent = idempotent?;
    // An earlier owner may have left the reply of an erased object.
    if !cx.call.is_enqueue
        && handle.may_have_erasures()
        && let Err(error) = Box::pin(erasure::finish(cx)).await
    {
        return Some(cx.complete(Err(error), Ok(Ok(empty_reply()))));
    }
    // A restore replaces the object's idempotency records too.
    if handle.may_have_restores()
        && let Err(error) = Box::pin(staged_restore::finish_switch(cx)).await
    {
        return Some(cx.complete(Err(error), Ok(Ok(empty_reply()))));
    }
    match idempotent.look_up(&*handle.view) {
        // The call that stored the reply may not have committed yet.
        Ok(status) => outcome::replay(status, cx.epoch())
            .map(|outcome| CallCompletion::without_writes(outcome, handle.state.last_write_position())),
        Err(error) => Some(cx.read_failure(error)),
    }
}

/// Returns the writes to log for a call whose guest has replied, or commits a part.
pub(super) fn prepare_writes(
    cx: &CallContext<'_>,
    reply: &GuestReply,
    writes: Vec<Write>,
) -> Result<Vec<Write>, ShardWriteError> {
    let GuestRequest { key, method, headers, .. } = &*cx.input.request;
    // A WebSocket message does not run as a query, and a method may have become read-only while its call was
    // queued.
    if !writes.is_empty() && cx.workload.is_read_only(method) {
        return Err(ShardWriteError::ReadOnly(read_only_message(method)));
    }
    let mut writes =
        if writes.is_empty() { writes } else { scope_writes(cx.workload.spec.state_scope, key, writes) };
    if let Operation::Socket(socket) = &cx.input.operation {
        let (view, now) = (&*cx.handle.view, cx.cluster_time_ms_or_zero());
        match (SocketHook::from_headers(headers), sockets::when_closed(reply)) {
            (Some(SocketHook::Connect), _) => {
                writes.extend(sockets::start_polling(AllRules, view, key, now)?)
            }
            (None, Some(method)) => {
                writes.extend(sockets::watch(AllRules, view, key, **socket, method, now)?)
            }
            _ => {}
        }
    }
    Ok(writes)
}

/// Returns the request with the authorized caller in its headers, and without cluster tokens. The receiving
/// node may have had outdated information about the caller.
pub(crate) fn with_caller_headers(
    request: &Arc<GuestRequest>,
    authorization: &AuthorizedRun,
    tokens: &AccessTokens,
) -> Arc<GuestRequest> {
    let caller = authorization.caller();
    let claimed_callers =
        request.headers.iter().filter(|(name, _)| name == CALLER).map(|(_, value)| value.as_str());
    let has_token =
        |(name, value): &(String, String)| name == AUTHORIZATION && contains_token(value.as_bytes(), tokens);
    if claimed_callers.eq(caller.as_deref()) && !request.headers.iter().any(has_token) {
        return Arc::clone(request);
    }
    let mut request = GuestRequest::clone(request);
    request.headers.retain(|header| header.0 != CALLER && !has_token(header));
    request.headers.extend(caller.map(|caller| (CALLER.to_owned(), caller)));
    Arc::new(request)
}
