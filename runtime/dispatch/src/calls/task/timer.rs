//! Executes timers. A timer's row changes in the same batch as the writes of its call (rules 30 and 31).

use shardloom_cluster::mutation::Mutation;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use shardloom_api::location::CallCause;
use shardloom_host::{HttpTarget, InvocationKind, Request, StateView, Write};
use shardloom_objects::expiry_index::reschedule_sweep;
use shardloom_objects::feed::{FeedChange, SubscriberPresence};
use shardloom_objects::object::scope_writes;
use shardloom_objects::timers::{
    ERASING, EXPIRY_TIMER_NAME, FEED_CLEANUP, MESSAGES, RESTORING, Timer, TimerName,
};
use shardloom_objects::trace::TraceParent;
use shardloom_protocol::call::GuestFailure;
use shardloom_protocol::live::ObjectName;
use shardloom_protocol::timers::{TimerAction, TimerCommand};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::{RunOutcome, order_writes};

use super::ShardTask;
use super::call::{AuthorizedCall, CallContext, FROM_HEADER, StoredCallRecord};
use super::failure_report::{StoredCall, describe_failure};
use super::gate::LogEffect;
use super::reply::{CallCompletion, empty_reply};
use super::timer_mutation;
use super::warm_instance::{GuestResult, GuestRun, WarmInstance};
use super::write::CallChanges;
use crate::calls::outcome::CallOutcome;
use crate::calls::records::version_counts::SERVER_ERROR_STATUS_MIN;
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// The URI authority that an HTTP component sees in calls that no client made.
const AUTHORITY: &str = "shardloom";
/// The lowest status with which an HTTP component rejects a call.
const REJECTED_STATUS_MIN: u16 = 400;

impl ShardTask {
    /// Applies an action to a timer of the call's key.
    pub(super) async fn handle_timer(
        &mut self,
        cx: &AuthorizedCall<'_>,
        command: &TimerCommand,
        view: Arc<dyn StateView>,
    ) -> CallCompletion {
        let key = cx.key();
        let complete_unchanged = |answer| cx.complete(Ok(LogEffect::Unchanged), Ok(answer));
        let (cluster, shard) = (&self.context.cluster, ShardEpoch { shard: self.shard, epoch: cx.epoch() });
        if command.act == TimerAction::Fire
            && command.name != RESTORING
            && (cluster.view().holds_timer(cx.workload, &command.name)
                || cluster.long_calls().defers(shard, &cx.workload.name))
        {
            return CallCompletion::without_writes(
                CallOutcome::NotRun,
                cx.handle.state.last_write_position(),
            );
        }
        let name = TimerName { key, name: &command.name };
        let timer = match name.read(&*cx.handle.view) {
            Ok(timer) => timer.filter(|timer| match command.act {
                TimerAction::RunGivenUp => timer.schedule.given_up > 0,
                TimerAction::DropSetAside => timer.schedule.due.is_none(),
                TimerAction::Fire | TimerAction::RunNow | TimerAction::Drop => true,
            }),
            Err(error) => return cx.read_failure(error),
        };
        // The timer no longer exists, so the scheduler or the operator is too late.
        let Some(timer) = timer else {
            if command.name == ERASING || command.name == RESTORING {
                // An earlier call has run the remaining steps, or this one did before it started.
                return complete_unchanged(Ok(empty_reply()));
            }
            return complete_unchanged(Err(GuestFailure::NotFound(format!(
                "{key:?} has no timer {:?}",
                command.name
            ))));
        };
        let next = match (command.act, self.context.time.now()) {
            (TimerAction::Drop | TimerAction::DropSetAside, _) => None,
            (_, None) => {
                let message =
                    "cluster time is unknown until a majority of voters report their clocks: retry shortly";
                return cx.fail(Problem::new(Code::Overloaded, message));
            }
            (TimerAction::Fire, Some(now)) if timer.fires(AllRules, name.name, now) => {
                let mut changes = CallChanges { is_stored: true, ..CallChanges::default() };
                match name.name {
                    MESSAGES => return self.run_next_message(cx, timer.schedule.tries + 1, now, view).await,
                    // A sweep step runs before every call, including this one.
                    EXPIRY_TIMER_NAME => match reschedule_sweep(&*cx.handle.view, key) {
                        Ok(next) => changes.writes.push(next),
                        Err(error) => return cx.read_failure(error),
                    },
                    RESTORING => return cx.handle_restore_timer(now).await,
                    FEED_CLEANUP => {
                        changes.feed = Some(FeedChange::CleanUp(self.subscribers(cx.workload, key)))
                    }
                    _ => return self.fire(cx, name, timer, now, view).await,
                }
                return cx.complete(cx.write(changes, &empty_reply()).await, Ok(Ok(empty_reply())));
            }
            (TimerAction::Fire, _) => return complete_unchanged(Ok(empty_reply())),
            (TimerAction::RunNow | TimerAction::RunGivenUp, Some(now)) => Some(timer.due_now(now)),
        };
        let write_result = write_timer(cx, name, next.as_ref(), Vec::new()).await;
        cx.complete(cx.check_not_deleted(write_result), Ok(Ok(empty_reply())))
    }

    fn subscribers(&self, workload: &Workload, key: &str) -> SubscriberPresence {
        let nodes = self
            .context
            .follow_up
            .subscriptions
            .subscribed_nodes(&ObjectName { workload: workload.name.clone(), key: key.to_owned() });
        if nodes.is_empty() { SubscriberPresence::None } else { SubscriberPresence::Some }
    }

    /// Runs the timer's call in the guest, and updates the timer in the same batch.
    async fn fire(
        &mut self,
        cx: &AuthorizedCall<'_>,
        name: TimerName<'_>,
        timer: Timer,
        now: u64,
        view: Arc<dyn StateView>,
    ) -> CallCompletion {
        if Mutation::TimerRefire.is_active() && timer_mutation::has_fired(&timer, cx.epoch()) {
            return cx.complete(write_timer(cx, name, None, Vec::new()).await, Ok(Ok(empty_reply())));
        }
        let workload = cx.workload;
        let lateness = now.saturating_sub(timer.schedule.due.unwrap_or(now));
        self.context.metrics.timers.observe(Duration::from_millis(lateness).as_secs_f64());
        let mut request = stored_request(workload, name.key, &timer.method, &timer.body, Some(name.sender()));
        request.headers.extend(timer.trace.into_iter().flat_map(TraceParent::headers));
        let stored_call =
            StoredCall { cause: CallCause::Timer, method: &timer.method, attempt: timer.schedule.tries + 1 };
        let result = self.run_stored(cx, stored_call, request, view).await;
        let Some(StoredCallResult { warm, answer, writes }) = result else {
            return cx.complete_aborted();
        };
        let Some((run, reason)) = self.classify_attempt(workload, stored_call, &answer, warm.as_ref()) else {
            return cx.complete(Ok(LogEffect::Unchanged), answer);
        };
        // Otherwise the guest's memory would reflect writes that were discarded.
        let mut is_reusable = run == RunOutcome::Done || writes.is_empty();
        let now = self.context.time.now().unwrap_or(now);
        let next = |run, last_error| timer.clone().after_run(run, last_error, now);
        let guest_writes = if run == RunOutcome::Done {
            scope_writes(workload.spec.state_scope, name.key, writes)
        } else {
            Vec::new()
        };
        let alarm_error = match &answer {
            Ok(Ok(reply)) if run == RunOutcome::Done => self.record_alarm_outcome(stored_call, reply),
            _ => None,
        };
        let mut next_timer = match alarm_error {
            Some(_) => next(RunOutcome::Rejected, alarm_error),
            None => next(run, reason),
        };
        if Mutation::TimerRefire.is_active() {
            next_timer.get_or_insert_with(|| timer_mutation::retain(&timer, cx.epoch(), now));
        }
        let mut write_result = write_timer(cx, name, next_timer.as_ref(), guest_writes).await;
        if let (Ok(_), Ok(Ok(reply))) = (&write_result, &answer) {
            self.record_workflow_outcome(workload, stored_call, reply);
        }
        if let Some((code, message)) =
            write_result.as_ref().err().and_then(ShardWriteError::as_failed_attempt)
        {
            // The writes or messages cannot be stored, which counts as a failed run.
            let failed_timer = next(
                RunOutcome::Failed,
                Some(self.record_failed_attempt(stored_call, RunOutcome::Failed, code.name(), message)),
            );
            write_result = write_timer(cx, name, failed_timer.as_ref(), Vec::new()).await;
            is_reusable = false;
        }
        if let Some(warm) = warm {
            self.retain_instance(workload, warm, is_reusable && write_result.is_ok());
        }
        let write_result = cx.check_not_deleted(write_result);
        cx.complete(write_result, answer)
    }

    /// Like [`classify_run`], but also returns the reason for a failure. While two versions are in use, a
    /// rejection counts as a failure: the other version may have stored the call, and may run here by the
    /// next attempt. So does a rejection that follows a transient error of a send or a query.
    pub(super) fn classify_attempt(
        &mut self,
        workload: &Workload,
        stored_call: StoredCall<'_>,
        guest_result: &GuestResult,
        guest: Option<&WarmInstance>,
    ) -> Option<(RunOutcome, Option<String>)> {
        let is_transient = guest.is_some_and(|warm| warm.instance.saw_transient_error());
        let is_only_version = || {
            let view = self.context.cluster.view();
            let current = view.workloads.get(&workload.name);
            current.is_none_or(|current| current.canary.is_none() && current.version == workload.version)
        };
        let run = match classify_run(guest_result)? {
            RunOutcome::Done => return Some((RunOutcome::Done, None)),
            RunOutcome::Rejected if guest_result.is_ok() && (is_transient || !is_only_version()) => {
                RunOutcome::Failed
            }
            run => run,
        };
        let (outcome, reason) = match guest_result {
            Ok(guest_result) => describe_failure(guest_result),
            Err(problem) => (problem.code.name(), problem.detail.clone()),
        };
        Some((run, Some(self.record_failed_attempt(stored_call, run, outcome, &reason))))
    }

    /// Runs a stored call (a message or a timer) in the guest. Returns `None` if the call is aborted.
    pub(super) async fn run_stored(
        &mut self,
        cx: &AuthorizedCall<'_>,
        StoredCall { cause, method, .. }: StoredCall<'_>,
        mut request: Request,
        view: Arc<dyn StateView>,
    ) -> Option<StoredCallResult> {
        cx.handle.recount_if_near_quota(cx.workload).await;
        // This also loads the version's methods.
        let instance = self.acquire_instance(cx).await;
        let (traces, headers) = (&cx.services.records.traces, &mut request.headers);
        let trace = traces.start_stored_call(cause, &cx.workload.name, method, cx.call.queued_at, headers);
        let method = self.counts.as_ref().map(|counts| counts.methods.find(method)).unwrap_or_default();
        let _ = cx.stored.set(StoredCallRecord { method, trace: trace.map(Box::new) });
        match instance {
            Ok(warm) => {
                let GuestRun { warm, answer, writes } = self.invoke(cx, warm, request, view).await?;
                let _ = cx.call.guest_finished_at.set(Instant::now());
                Some(StoredCallResult { warm: Some(warm), answer, writes })
            }
            // A guest may fail during instantiation.
            Err(problem) => Some(StoredCallResult::from_error(problem)),
        }
    }
}

/// The result of an attempt to run a stored call.
pub(super) struct StoredCallResult {
    /// The instance, if there was one.
    pub(super) warm: Option<WarmInstance>,
    pub(super) answer: GuestResult,
    pub(super) writes: Vec<Write>,
}

impl StoredCallResult {
    /// Creates the result of an attempt in which no guest replied.
    pub(super) fn from_error(problem: Problem) -> StoredCallResult {
        StoredCallResult { warm: None, answer: Err(problem), writes: Vec::new() }
    }
}

/// Writes a timer's next state (`None` deletes it) together with its call's writes.
async fn write_timer(
    cx: &CallContext<'_>,
    name: TimerName<'_>,
    next: Option<&Timer>,
    writes: Vec<Write>,
) -> Result<LogEffect, ShardWriteError> {
    // The guest's own change wins (rule 31), even if it is already committed.
    let writes = if cx.parts.has_changed_timer.load(Ordering::Relaxed) {
        writes
    } else {
        order_writes(AllRules, name.write(next)?, writes)
    };
    let changes = CallChanges { writes, is_stored: true, ..CallChanges::default() };
    // No caller waits for the reply.
    cx.write(changes, &empty_reply()).await
}

/// Builds the guest's request for a stored call. `sender` identifies the caller.
pub(super) fn stored_request(
    workload: &Workload,
    key: &str,
    method: &str,
    body: &[u8],
    sender: Option<String>,
) -> Request {
    let is_http = workload.spec.http.is_some();
    Request {
        key: key.to_owned(),
        method: if is_http { "POST" } else { method }.to_owned(),
        headers: sender.map(|sender| (FROM_HEADER.to_owned(), sender)).into_iter().collect(),
        body: body.to_vec(),
        trailers: Vec::new(),
        http: is_http.then(|| http_target(method)),
        purpose: InvocationKind::Call,
        new_socket: None,
    }
}

/// Returns the request target with which an HTTP component receives a method that no client called.
pub fn http_target(method: &str) -> HttpTarget {
    let slash = if method.starts_with('/') { "" } else { "/" };
    HttpTarget { tls: false, authority: AUTHORITY.to_owned(), path_and_query: format!("{slash}{method}") }
}

/// Classifies a run. Returns `None` if this node was at fault, in which case the run does not count.
fn classify_run(guest_result: &GuestResult) -> Option<RunOutcome> {
    match guest_result {
        Ok(Ok(reply)) if reply.status < REJECTED_STATUS_MIN => Some(RunOutcome::Done),
        Ok(Ok(reply)) if reply.status >= SERVER_ERROR_STATUS_MIN => Some(RunOutcome::Failed),
        Ok(_) => Some(RunOutcome::Rejected),
        Err(problem)
            if matches!(problem.code, Code::Internal | Code::Overloaded | Code::ShardUnavailable) =>
        {
            None
        }
        // The call was not authorized, and a retry would not be either.
        Err(problem) if matches!(problem.code, Code::Forbidden | Code::BadRequest) => {
            Some(RunOutcome::Rejected)
        }
        Err(_) => Some(RunOutcome::Failed),
    }
}
