//! Handles messages at their receiver: stores them, executes them, and applies operator changes, as [`inbox`]
//! specifies.

use std::sync::Arc;

use sha2::{Digest, Sha256};
use shardloom_api::location::CallCause;
use shardloom_host::{Request, StateError, StateView, Write};
use shardloom_objects::inbox::{self, IncomingMessage};
use shardloom_objects::messages::{DEAD_LETTER, InboxMessage, PENDING, row};
use shardloom_objects::replies::IdempotentCall;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::messages::{Delivery, MessageCommand};
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::RunOutcome;

use super::changes::{CallChanges, SharedChange};
use super::failure_report::StoredCall;
use super::large_values::write;
use super::timer::{StoredCallResult, empty_reply, stored_request};
use super::{
    CallCompletion, LogEffect, QueuedCall, ShardTask, StateHandle, TaskContext, outcome, scope_writes,
};
use crate::access::{self, AccessError, AuthorizedRun, Identity, Trigger};
use crate::calls::key_to_shard::shard_of;
use crate::calls::shared_rows::WAITING_MAX;
use crate::cluster::state::ShardWriteError;
use crate::guests;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// Determines from the workload's rows which messages are new, and which other row changes with them.
type NewMessagesFn<'a> =
    Box<dyn FnOnce(&dyn StateView) -> Result<(Vec<IncomingMessage>, Option<Write>), StateError> + Send + 'a>;

impl ShardTask {
    /// Stores the messages that another shard delivers, skipping duplicates (rule 35).
    pub(super) async fn deliver(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        delivery: &Delivery,
    ) -> CallCompletion {
        if delivery.to_shard != self.shard || !all_keys_match_shard(&self.context, workload, delivery).await {
            let message = "these messages now belong to another shard";
            let problem = Problem::new(Code::Resharding, message).with_epoch(call.permit.epoch());
            let outcome = outcome::CallOutcome::Failed(problem);
            return CallCompletion { outcome, wrote: LogEffect::Unchanged, upto: handle.state.last() };
        }
        let cluster = self.context.cluster.view();
        let new = move |view: &dyn StateView| {
            inbox::accept_delivery(AllRules, view, delivery, |sent| {
                !cluster.is_deleted_since((&delivery.from, &workload.name), delivery.origin, sent.known)
            })
        };
        self.enqueue((call, workload, handle), None, Box::new(new), empty_reply()).await
    }

    /// Stores a client's call as a message. The reply contains the message's ticket.
    pub(super) async fn send(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        request: &GuestRequest,
        idempotent: Option<IdempotentCall>,
    ) -> CallCompletion {
        let ticket = derive_ticket(call.id);
        let arrived = InboxMessage {
            from: None,
            method: request.method.clone(),
            headers: request.headers.clone(),
            body: request.body.clone(),
            ticket: Some(ticket),
            trouble: None,
        };
        let key = request.key.clone();
        let new = move |_: &dyn StateView| Ok((vec![(key, arrived)], None));
        let reply = GuestReply { body: format!("{ticket:016x}").into(), ..empty_reply() };
        self.enqueue((call, workload, handle), idempotent, Box::new(new), reply).await
    }

    async fn enqueue(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        idempotent: Option<IdempotentCall>,
        new: NewMessagesFn<'_>,
        reply: GuestReply,
    ) -> CallCompletion {
        let at = (call.permit.epoch(), workload.version);
        let Some(now) = self.context.time.now() else {
            let words =
                "cluster time is unknown until a majority of voters report their clocks: retry shortly";
            let written = Err(ShardWriteError::Busy(words.into()));
            return self.complete(workload, written, Ok(Ok(reply)), at, handle.state.last());
        };
        handle.recount_if_near_quota(workload).await;
        let state_bytes_max = guests::limits(&workload.spec.limits).state_bytes;
        let changes = CallChanges {
            idempotent,
            shared: Some(Box::new(move |view, shared| {
                let (arriving, mark) = new(view)?;
                let waiting = shared.waiting(view)?;
                let bytes: usize = arriving.iter().map(|(_, message)| message.body.len()).sum();
                if !arriving.is_empty() && *waiting + arriving.len() > WAITING_MAX {
                    return Err(ShardWriteError::Busy(format!(
                        "{waiting} messages are already queued there"
                    )));
                }
                if !arriving.is_empty() && view.bytes() + bytes as u64 > state_bytes_max {
                    let words =
                        "the workload has reached its state limit on the shard: raise its state_bytes";
                    return Err(ShardWriteError::Busy(words.into()));
                }
                let mut writes = shared.track_change(view, inbox::enqueue(view, arriving, now)?)?;
                writes.extend(mark);
                Ok(writes)
            })),
            ..CallChanges::default()
        };
        let written = write(&self.context, call, handle, changes, (at.1, &reply)).await;
        let written = self.check_not_deleted(call, written);
        let upto = inbox::confirmation_gate(AllRules, handle.state.last());
        self.complete_without_guest(workload, written, reply, at, upto)
    }

    /// Runs the oldest queued message of a key in the guest, and records the result in the same batch.
    pub(super) async fn run_next_message(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        (key, attempt, now): (&str, u32, u64),
        view: Arc<dyn StateView>,
    ) -> CallCompletion {
        let at = (call.permit.epoch(), workload.version);
        let (number, message) = match inbox::next(AllRules, &*handle.view, key) {
            Ok(Some(oldest)) => oldest,
            Ok(None) | Err(_) => {
                let shared: SharedChange<'_> = Box::new(move |view, shared| {
                    Ok(shared.track_change(view, inbox::skip_unreadable(view, key, now)?)?)
                });
                let changes = CallChanges { shared: Some(shared), ..CallChanges::default() };
                let written = write(&self.context, call, handle, changes, (at.1, &empty_reply())).await;
                return self.complete(workload, written, Ok(Ok(empty_reply())), at, handle.state.last());
            }
        };
        let request = message_request(workload, key, &message);
        let StoredCallResult { warm, answer, writes } = match self.authorize_message(workload, &message) {
            Ok(()) => self.run_stored((call, workload, handle), request, view).await,
            Err(denied) => StoredCallResult { warm: None, answer: Err(denied.into()), writes: Vec::new() },
        };
        let stored = StoredCall { cause: CallCause::Message, method: &message.method, attempt };
        let Some((run, reason)) = self.classify_attempt((workload, stored), &answer, warm.as_ref()) else {
            return self.complete(workload, Ok(LogEffect::Unchanged), answer, at, handle.state.last());
        };
        let mut is_reusable = run == RunOutcome::Done || writes.is_empty();
        let (message_ref, now) = ((key, number, &message), self.context.time.now().unwrap_or(now));
        let changes_for = |run, reason| {
            let shared: SharedChange<'_> = Box::new(move |view, shared| {
                Ok(shared
                    .track_change(view, inbox::record_attempt(view, message_ref, (run, reason), now)?)?)
            });
            CallChanges { shared: Some(shared), is_stored: true, ..CallChanges::default() }
        };
        let mut changes = changes_for(run, reason);
        let mut reply = empty_reply();
        if let Ok(Ok(guest_reply)) = &answer
            && run == RunOutcome::Done
        {
            reply = guest_reply.clone();
            changes.writes.extend(scope_writes(workload.spec.state_scope, key, writes));
            changes.idempotent = message.ticket.map(|ticket| IdempotentCall::for_message(key, ticket));
        }
        let mut written = write(&self.context, call, handle, changes, (at.1, &reply)).await;
        if let Err(ShardWriteError::TooLarge(words) | ShardWriteError::NoReceiver(words)) = &written {
            // The writes or messages cannot be stored, which counts as a failed attempt.
            let reason =
                self.record_failed_attempt(stored, RunOutcome::Failed, (Code::GuestLimit.name(), words));
            let changes = changes_for(RunOutcome::Failed, Some(reason));
            written = write(&self.context, call, handle, changes, (at.1, &empty_reply())).await;
            is_reusable = false;
        }
        if let Some(warm) = warm {
            self.retain_instance(workload, warm, is_reusable && written.is_ok());
        }
        let written = self.check_not_deleted(call, written);
        // Report success even if the guest rejected the message, because other messages may be queued behind
        // it.
        let answer = answer.map(|_| Ok(empty_reply()));
        self.complete(workload, written, answer, at, handle.state.last())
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

    /// Retries or deletes a message.
    pub(super) async fn change_message(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        key: &str,
        turn: MessageCommand,
    ) -> CallCompletion {
        let at = (call.permit.epoch(), workload.version);
        let number = turn.number;
        let is_missing = |kind| handle.view.get(&row(kind, key, number)) == Ok(None);
        if is_missing(DEAD_LETTER) && is_missing(PENDING) {
            let message = format!("there is no message {number} for {key:?}");
            let problem = Problem::new(Code::NotFound, message).with_epoch(at.0);
            let outcome = outcome::CallOutcome::Failed(problem);
            return CallCompletion { outcome, wrote: LogEffect::Unchanged, upto: handle.state.last() };
        }
        let now = self.context.time.now().unwrap_or(0);
        let shared: SharedChange<'_> = Box::new(move |view, shared| {
            Ok(shared.track_change(view, inbox::apply_manual_action(view, key, turn, now)?)?)
        });
        let changes = CallChanges { shared: Some(shared), ..CallChanges::default() };
        let written = write(&self.context, call, handle, changes, (at.1, &empty_reply())).await;
        let written = self.check_not_deleted(call, written);
        self.complete(workload, written, Ok(Ok(empty_reply())), at, handle.state.last())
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

/// Derives the unguessable ticket with which a client requests its message's status.
fn derive_ticket(request: u128) -> u64 {
    let digest: [u8; 32] = Sha256::digest(request.to_be_bytes()).into();
    digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// Builds the guest's request for a message.
fn message_request(workload: &Workload, key: &str, message: &InboxMessage) -> Request {
    let mut request = stored_request(workload, key, (&message.method, &message.body), message.sender());
    request.headers.extend(message.headers.iter().cloned());
    request
}
