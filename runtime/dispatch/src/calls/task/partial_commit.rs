//! Commits the event of a Durable Object in parts, and lets it call other objects.
//!
//! Invariant: no call leaves a request, and no commit returns, until a batch with the request's ID and its
//! earlier writes is committed. Rule 26 then keeps the request from running again. `commit_part` logs that
//! batch, and `account_for_parts` makes every later failure consult the log or report an unknown outcome.

use std::sync::atomic::Ordering;

use shardloom_cluster::shards::long_calls::{ImminentMove, SuspendedCallGuard};
use shardloom_host::{ObjectCall, Write};
use shardloom_objects::erasure;
use shardloom_objects::timers::TimerName;
use shardloom_protocol::call::{Executed, GuestReply};
use shardloom_protocol::live::ObjectName;
use shardloom_protocol::operation::Operation;
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::messages::ShardEpoch;

use super::call::CallContext;
use super::earlier_attempts::PARTIAL_STATUS;
use super::execute::prepare_writes;
use super::gate::LogEffect;
use super::reply::{CallCompletion, empty_reply};
use super::residents::flush_call::is_flush;
use super::staged_restore;
use super::write::CallChanges;
use crate::calls::call_chain::{self, WaitingCaller};
use crate::calls::follow_up::object_calls::{AWAITED_METHOD, OutgoingCall, ReplySender};
use crate::calls::outcome::{CallOutcome, failure_problem};
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};

impl CallContext<'_> {
    /// Logs a guest's writes under the call's ID, and waits until they are committed and readable.
    pub(super) async fn commit_part(&self, writes: Vec<Write>) -> Result<(), ShardWriteError> {
        self.services.cluster.long_calls().record_partial_commit(&self.workload.name);
        // A timer or a message is retried under a new ID, so an empty batch would prevent nothing.
        if !writes.is_empty() || !self.is_stored() {
            self.log_part(writes).await?;
        }
        // The call may outlive its caller's deadline, so only the end of the epoch ends this wait.
        let (mut committed, position) =
            (self.handle.state.committed(), self.handle.state.last_write_position());
        if committed.wait_for(|committed| *committed >= position).await.is_err() {
            return Err(ShardWriteError::NotServed);
        }
        self.parts.is_committed.store(true, Ordering::Relaxed);
        // The pages of a large write are staged, and the guest is about to read them.
        staged_restore::finish_switch(self).await
    }

    async fn log_part(&self, writes: Vec<Write>) -> Result<(), ShardWriteError> {
        let marker = GuestReply { status: PARTIAL_STATUS, ..empty_reply() };
        let writes = prepare_writes(self, &marker, writes)?;
        if erasure::requested_key(&writes).is_some() {
            return Err(ShardWriteError::ReadOnly("a part of a call cannot erase its object".to_owned()));
        }
        let changes_timer = match &self.input.operation {
            Operation::Timer(command) => {
                let row = TimerName { key: self.key(), name: &command.name }.write(None)?.key;
                writes.iter().any(|write| write.key == row)
            }
            _ => false,
        };
        self.write(CallChanges { writes, is_stored: self.is_stored(), ..CallChanges::default() }, &marker)
            .await?;
        self.parts.is_logged.store(true, Ordering::Relaxed);
        self.parts.has_changed_timer.fetch_or(changes_timer, Ordering::Relaxed);
        Ok(())
    }

    /// Queues a guest's call to another object, or sends it the reason why the call cannot leave.
    pub(super) async fn call_object(&self, call: ObjectCall, reply: ReplySender) {
        match self.admit_call(call).await {
            // The receiver lives as long as the queue.
            Ok(call) => drop(self.services.follow_up.object_calls.sender.send((call, reply)).await),
            Err(problem) => drop(reply.send(Err(problem.executed(Executed::No)))),
        }
    }

    async fn admit_call(&self, call: ObjectCall) -> Result<OutgoingCall, Problem> {
        let ObjectCall { workload, key, method, is_query, body, .. } = call;
        if workload != self.workload.name || is_query || !matches!(method.as_str(), "fetch" | "rpc") {
            let detail =
                "a Durable Object can call only `fetch` and `rpc` of the objects in its own workload";
            return Err(Problem::new(Code::Forbidden, detail));
        }
        let own_headers = &self.input.request.headers;
        let caller = WaitingCaller { shard: self.shard_epoch(), key: self.key() };
        let mut headers = call_chain::extend(own_headers, caller, &key)?;
        let copy = |wanted| own_headers.iter().filter(move |(name, _)| name == wanted).cloned();
        match self.trace() {
            Some(trace) => headers.extend(trace.headers()),
            None => headers.extend(copy("traceparent")),
        }
        headers.extend(copy("tracestate"));
        if !self.parts.is_committed.load(Ordering::Relaxed) {
            let moved = || Problem::new(Code::Resharding, "the calling object's shard has moved");
            self.commit_part(Vec::new())
                .await
                .map_err(|error| self.write_problem(error).unwrap_or_else(moved))?;
        }
        let from = ObjectName { workload, key: self.key().to_owned() };
        Ok(OutgoingCall { from, key, method, headers, body })
    }

    /// Returns the error for a part that was not committed, or `None` if the call must be routed again.
    pub(super) fn write_problem(&self, error: ShardWriteError) -> Option<Problem> {
        match self.complete(Err(error), Ok(Ok(empty_reply()))).outcome {
            CallOutcome::Failed(problem) => Some(problem),
            _ => None,
        }
    }

    /// Keeps a request that has logged a part from being reported as not run, or as rolled back.
    pub(super) fn account_for_parts(&self, completion: &mut CallCompletion) {
        if !self.parts.is_logged.load(Ordering::Relaxed) || self.is_stored() {
            return;
        }
        let unknown = |problem: Problem| {
            let detail = format!("the call failed after it had committed a part: {}", problem.detail);
            CallOutcome::Failed(Problem { detail, ..problem }.executed(Executed::Unknown))
        };
        if completion.log_effect == LogEffect::Unchanged
            && matches!(completion.outcome, CallOutcome::Ran { answer: Ok(_), .. })
            && self.parts.is_committed.load(Ordering::Relaxed)
        {
            // The object has no newer write than the last part. This reply is not in the log, so it should
            // not wait for other objects while the shard may move.
            completion.upto = Position(0);
        }
        completion.log_effect = LogEffect::Appended;
        completion.outcome = match std::mem::replace(&mut completion.outcome, CallOutcome::Lost) {
            CallOutcome::NotRun | CallOutcome::Aborted | CallOutcome::Lost => CallOutcome::Lost,
            CallOutcome::Failed(problem) => unknown(problem),
            CallOutcome::Ran { answer: Err(failure), epoch, .. } => {
                unknown(failure_problem(failure).with_epoch(epoch))
            }
            success @ CallOutcome::Ran { .. } => success,
        };
    }

    /// Makes planned moves wait for the call if it may commit in parts, while the result lives (rule 22).
    pub(super) fn delay_moves(&self) -> Result<Option<SuspendedCallGuard<'_>>, ImminentMove> {
        let operation = &self.input.operation;
        let is_event = matches!(operation, Operation::Call | Operation::Socket(_) | Operation::Timer(_));
        if !self.is_resident() || !is_event || is_flush(operation) {
            return Ok(None);
        }
        let callers = call_chain::callers(&self.input.request.headers).map(|caller| caller.shard);
        let long_calls = self.services.cluster.long_calls();
        long_calls.admit(self.shard_epoch(), &self.workload.name, self.is_stored(), callers)
    }

    /// Returns whether the call is a node's search for a deadlock.
    pub(super) fn is_deadlock_probe(&self) -> bool {
        self.input.request.method == AWAITED_METHOD
            && self.input.operation.is_internal_query()
            && self.workload.spec.has_durable_objects()
    }

    /// Replies with the keys of the objects that this object has been waiting for.
    pub(super) fn list_awaited(&self) -> CallCompletion {
        let object = ObjectName { workload: self.workload.name.clone(), key: self.key().to_owned() };
        self.complete_with_value(&self.services.follow_up.object_calls.awaited_by(&object))
    }

    fn shard_epoch(&self) -> ShardEpoch {
        ShardEpoch { shard: self.handle.shard, epoch: self.epoch() }
    }
}
