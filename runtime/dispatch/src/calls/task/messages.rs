//! Handles messages at their receiver: stores them, executes them, and applies operator changes, as [`inbox`]
//! specifies.

use std::sync::Arc;

use shardloom_api::location::CallCause;
use shardloom_host::{Request, StateError, StateView, Write};
use shardloom_objects::inbox::{self, IncomingMessage};
use shardloom_objects::limits::MessageSize;
use shardloom_objects::messages::{DEAD_LETTER, InboxMessage, PENDING, row};
use shardloom_objects::object::scope_writes;
use shardloom_objects::replies::IdempotentCall;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::messages::{Delivery, MessageCommand};
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::RunOutcome;

use super::call::AuthorizedCall;
use super::execute::COUNTED_HEADER;
use super::failure_report::StoredCall;
use super::gate::LogEffect;
use super::reply::CallCompletion;
use super::reply::empty_reply;
use super::staged_restore::check_inbox_open;
use super::timer::{StoredCallResult, stored_request};
use super::write::{CallChanges, SharedRowsChange};
use super::{ShardTask, TaskContext};
use crate::access::{self, AccessError, AuthorizedRun, Identity, Trigger};
use crate::calls::lookup::shard_of;
use crate::calls::message_ids;
use crate::calls::shared_rows::WAITING_MAX;
use crate::cluster::state::ShardWriteError;
use crate::guests;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// Determines from the workload's rows which messages are new, and which other row changes with them.
type NewMessagesFn<'a> =
    Box<dyn FnOnce(&dyn StateView) -> Result<(Vec<IncomingMessage>, Option<Write>), StateError> + Send + 'a>;

impl AuthorizedCall<'_> {
    /// Stores the messages that another shard delivers, skipping duplicates (rule 35).
    pub(super) async fn deliver(&self, delivery: &Delivery) -> CallCompletion {
        if delivery.to_shard != self.handle.shard
            || !all_keys_match_shard(self.services, self.workload, delivery).await
        {
            let message = "these messages now belong to another shard";
            return self.fail(Problem::new(Code::Resharding, message));
        }
        let (cluster, workload) = (self.services.cluster.view(), self.workload);
        let new_messages = move |view: &dyn StateView| {
            inbox::accept_delivery(AllRules, view, delivery, |sent| {
                !cluster.is_deleted_since(&delivery.from, &workload.name, delivery.origin, sent.known)
            })
        };
        self.enqueue(None, Box::new(new_messages), empty_reply()).await
    }

    /// Stores a client's call as a message. The reply contains the message's ID.
    pub(super) async fn send(
        &self,
        request: &GuestRequest,
        idempotent: Option<IdempotentCall>,
    ) -> CallCompletion {
        let GuestRequest { key, method, body, .. } = request;
        let size = MessageSize { workload: &self.workload.name, key, method, body_bytes: body.len() };
        if let Err(rejection) = size.check() {
            return self.fail(Problem::new(Code::BodyTooLarge, rejection.to_string()));
        }
        let is_bound = !self.workload.spec.callers.is_default();
        let id = message_ids::derive(self.call.id, is_bound);
        let ticket = message_ids::ticket(id, self.run.caller().as_deref());
        let message = InboxMessage {
            from: None,
            method: request.method.clone(),
            headers: request.headers.iter().filter(|(name, _)| name != COUNTED_HEADER).cloned().collect(),
            body: request.body.clone(),
            ticket: Some(ticket),
            trouble: None,
        };
        let key = request.key.clone();
        let new_messages = move |_: &dyn StateView| Ok((vec![(key, message)], None));
        let reply = GuestReply { body: format!("{id:016x}").into(), ..empty_reply() };
        self.enqueue(idempotent, Box::new(new_messages), reply).await
    }

    async fn enqueue(
        &self,
        idempotent: Option<IdempotentCall>,
        new_messages: NewMessagesFn<'_>,
        reply: GuestReply,
    ) -> CallCompletion {
        let Some(now) = self.services.time.now() else {
            let reason =
                "cluster time is unknown until a majority of voters report their clocks: retry shortly";
            let write_result = Err(ShardWriteError::Busy(reason.into()));
            return self.complete(write_result, Ok(Ok(reply)));
        };
        self.handle.recount_if_near_quota(self.workload).await;
        let state_bytes_max = guests::limits(&self.workload.spec.limits).state_bytes;
        let changes = CallChanges {
            idempotent,
            shared: Some(Box::new(move |view, shared| {
                let (arrivals, mark) = new_messages(view)?;
                if self.handle.may_have_restores() {
                    arrivals.iter().try_for_each(|(key, _)| check_inbox_open(view, key))?;
                }
                let waiting_count = shared.waiting(view)?;
                let bytes: usize = arrivals.iter().map(|(_, message)| message.body.len()).sum();
                if !arrivals.is_empty() && *waiting_count + arrivals.len() > WAITING_MAX {
                    return Err(ShardWriteError::Busy(format!(
                        "{waiting_count} messages are already queued there"
                    )));
                }
                if !arrivals.is_empty() && view.bytes() + bytes as u64 > state_bytes_max {
                    let reason =
                        "the workload has reached its state limit on the shard: raise its state_bytes";
                    return Err(ShardWriteError::Busy(reason.into()));
                }
                let mut writes = shared.track_change(view, inbox::enqueue(view, arrivals, now)?)?;
                writes.extend(mark);
                Ok(writes)
            })),
            ..CallChanges::default()
        };
        let write_result = self.write(changes, &reply).await;
        let write_result = self.check_not_deleted(write_result);
        let completion = self.complete_without_guest(write_result, reply);
        CallCompletion { upto: inbox::confirmation_gate(AllRules, completion.upto), ..completion }
    }

    /// Retries or deletes a message.
    pub(super) async fn change_message(&self, command: MessageCommand) -> CallCompletion {
        let (key, number) = (self.key(), command.number);
        let is_missing = |kind| self.handle.view.get(&row(kind, key, number)) == Ok(None);
        if is_missing(DEAD_LETTER) && is_missing(PENDING) {
            let message = format!("there is no message {number} for {key:?}");
            return self.fail(Problem::new(Code::NotFound, message));
        }
        let now = self.cluster_time_ms_or_zero();
        let shared_change: SharedRowsChange<'_> = Box::new(move |view, shared_change| {
            Ok(shared_change.track_change(view, inbox::apply_manual_action(view, key, command, now)?)?)
        });
        let changes = CallChanges { shared: Some(shared_change), ..CallChanges::default() };
        let write_result = self.write(changes, &empty_reply()).await;
        let write_result = self.check_not_deleted(write_result);
        self.complete(write_result, Ok(Ok(empty_reply())))
    }
}

impl ShardTask {
    /// Runs the oldest queued message of a key in the guest, and records the result in the same batch.
    pub(super) async fn run_next_message(
        &mut self,
        cx: &AuthorizedCall<'_>,
        attempt: u32,
        now: u64,
        view: Arc<dyn StateView>,
    ) -> CallCompletion {
        let (workload, key) = (cx.workload, cx.key());
        let (number, message) = match inbox::next(AllRules, &*cx.handle.view, key) {
            Ok(Some(oldest)) => oldest,
            Ok(None) | Err(_) => {
                let shared_change: SharedRowsChange<'_> = Box::new(move |view, shared_change| {
                    Ok(shared_change.track_change(view, inbox::skip_unreadable(view, key, now)?)?)
                });
                let changes = CallChanges { shared: Some(shared_change), ..CallChanges::default() };
                let write_result = cx.write(changes, &empty_reply()).await;
                return cx.complete(write_result, Ok(Ok(empty_reply())));
            }
        };
        let request = message_request(workload, key, &message);
        let stored_call = StoredCall { cause: CallCause::Message, method: &message.method, attempt };
        let result = match self.authorize_message(&cx.run, &message) {
            Ok(()) => self.run_stored(cx, stored_call, request, view).await,
            Err(denied) => Some(StoredCallResult::from_error(denied.into())),
        };
        let Some(StoredCallResult { warm, answer: guest_result, writes }) = result else {
            return cx.complete_aborted();
        };
        let classification = self.classify_attempt(workload, stored_call, &guest_result, warm.as_ref());
        let Some((run, reason)) = classification else {
            return cx.complete(Ok(LogEffect::Unchanged), guest_result);
        };
        let mut is_reusable = run == RunOutcome::Done || writes.is_empty();
        let (queued_message, now) = (&message, self.context.time.now().unwrap_or(now));
        let changes_for = |run, reason| {
            let shared_change: SharedRowsChange<'_> = Box::new(move |view, shared_change| {
                Ok(shared_change.track_change(
                    view,
                    inbox::record_attempt(view, key, number, queued_message, run, reason, now)?,
                )?)
            });
            CallChanges { shared: Some(shared_change), is_stored: true, ..CallChanges::default() }
        };
        let mut changes = changes_for(run, reason);
        let mut reply = empty_reply();
        if let Ok(Ok(guest_reply)) = &guest_result
            && run == RunOutcome::Done
        {
            reply = guest_reply.clone();
            changes.writes.extend(scope_writes(workload.spec.state_scope, key, writes));
            changes.idempotent = message.ticket.map(|ticket| IdempotentCall::for_message(key, ticket));
        }
        let mut write_result = cx.write(changes, &reply).await;
        if let Some((code, reason)) = write_result.as_ref().err().and_then(ShardWriteError::as_failed_attempt)
        {
            // The writes or messages cannot be stored, which counts as a failed attempt.
            let reason = self.record_failed_attempt(stored_call, RunOutcome::Failed, code.name(), reason);
            let changes = changes_for(RunOutcome::Failed, Some(reason));
            write_result = cx.write(changes, &empty_reply()).await;
            is_reusable = false;
        }
        if let Some(warm) = warm {
            self.retain_instance(workload, warm, is_reusable && write_result.is_ok());
        }
        let write_result = cx.check_not_deleted(write_result);
        // Report success even if the guest rejected the message, because other messages may be queued behind
        // it.
        let guest_result = guest_result.map(|_| Ok(empty_reply()));
        cx.complete(write_result, guest_result)
    }

    /// Checks that the running version accepts this message from its sender.
    fn authorize_message(&self, workload: &AuthorizedRun, message: &InboxMessage) -> Result<(), AccessError> {
        if message.from.is_some() {
            return Ok(());
        }
        let run =
            access::RunRequest::new(Arc::clone(workload.version()), Trigger::ClientMessage, &message.method);
        let view = self.context.cluster.view();
        access::check_access(&Identity::Node(self.context.node), run, &view.access).map(drop)
    }
}

/// Returns whether all messages of a delivery are for keys of its destination shard.
async fn all_keys_match_shard(context: &TaskContext, workload: &Workload, delivery: &Delivery) -> bool {
    let view = context.cluster.view();
    // An undecodable delivery is rejected when it is stored.
    for key in inbox::destination_keys(delivery).unwrap_or_default() {
        if shard_of(&context.guests, &view, workload, &key).await != Ok(delivery.to_shard) {
            return false;
        }
    }
    true
}

/// Builds the guest's request for a message.
fn message_request(workload: &Workload, key: &str, message: &InboxMessage) -> Request {
    let mut request = stored_request(workload, key, &message.method, &message.body, message.sender());
    request.headers.extend(message.headers.iter().cloned());
    request
}
