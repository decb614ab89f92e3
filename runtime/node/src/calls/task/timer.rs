//! Executes timers. A timer's row changes in the same batch as the writes of its call (rules 30 and 31).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom_api::location::CallCause;
use shardloom_host::{HttpTarget, InvocationKind, Request, StateView, Write};
use shardloom_objects::expiry_index::reschedule_sweep;
use shardloom_objects::feed::{self, SubscriberPresence};
use shardloom_objects::timers::{ERASING, EXPIRING, FEED_CLEANUP, MESSAGES, Timer, TimerName};
use shardloom_protocol::call::{GuestFailure, GuestReply, ReplySource};
use shardloom_protocol::live::ObjectName;
use shardloom_protocol::timers::{TimerAction, TimerCommand};
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::{RunOutcome, order_writes};

use super::changes::CallChanges;
use super::failure_report::{StoredCall, describe_failure};
use super::large_values::write;
use super::warm_instance::{GuestResult, GuestRun, WarmInstance};
use super::{
    CallCompletion, LogEffect, QueuedCall, ShardTask, StateHandle, TaskContext, outcome, read_failure,
    scope_writes,
};
use crate::access::AuthorizedRun;
use crate::calls::records::version_counts::HTTP_ERRORS_FROM;
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// The header that identifies a caller other than a client to the guest.
pub(super) const FROM_HEADER: &str = "shardloom-from";
/// The URI authority that an HTTP component sees in calls that no client made.
const AUTHORITY: &str = "shardloom";
/// The lowest status with which an HTTP component rejects a call.
const REJECTED_STATUS_MIN: u16 = 400;

impl ShardTask {
    /// Applies an action to a timer of the call's key.
    pub(super) async fn handle_timer(
        &mut self,
        (call, workload, key): (&QueuedCall, &AuthorizedRun, &str),
        turn: &TimerCommand,
        (handle, view): (&StateHandle, Arc<dyn StateView>),
    ) -> CallCompletion {
        let (at, upto) = ((call.permit.epoch(), workload.version), handle.state.last());
        let answered = |answer| outcome::CallOutcome::Ran {
            epoch: at.0,
            version: at.1,
            given: ReplySource::Now,
            answer,
        };
        let nothing =
            |answer| CallCompletion { outcome: answered(answer), wrote: LogEffect::Unchanged, upto };
        if turn.act == TimerAction::Fire && self.context.cluster.view().paused.contains(&workload.name) {
            return CallCompletion {
                outcome: outcome::CallOutcome::NotRun,
                wrote: LogEffect::Unchanged,
                upto,
            };
        }
        let name = TimerName { key, name: &turn.name };
        let timer = match name.read(&*handle.view) {
            Ok(timer) => timer.filter(|timer| match turn.act {
                TimerAction::RunGivenUp => timer.schedule.given_up > 0,
                TimerAction::DropSetAside => timer.schedule.due.is_none(),
                TimerAction::Fire | TimerAction::RunNow | TimerAction::Drop => true,
            }),
            Err(error) => {
                return CallCompletion {
                    outcome: read_failure(error, call),
                    wrote: LogEffect::Unchanged,
                    upto,
                };
            }
        };
        // The timer no longer exists, so the scheduler or the operator is too late.
        let Some(timer) = timer else {
            if turn.name == ERASING {
                // Erasure steps run before every call, including this one.
                return nothing(Ok(empty_reply()));
            }
            return nothing(Err(GuestFailure::NotFound(format!("{key:?} has no timer {:?}", turn.name))));
        };
        let next = match (turn.act, self.context.time.now()) {
            (TimerAction::Drop | TimerAction::DropSetAside, _) => None,
            (_, None) => {
                let message =
                    "cluster time is unknown until a majority of voters report their clocks: retry shortly";
                let problem = Problem::new(Code::Overloaded, message).with_epoch(at.0);
                return CallCompletion {
                    outcome: outcome::CallOutcome::Failed(problem),
                    wrote: LogEffect::Unchanged,
                    upto,
                };
            }
            (TimerAction::Fire, Some(now)) if timer.fires(AllRules, name.name, now) => {
                let (call_context, due) = ((call, workload, handle), (name, timer, now));
                return match name.name {
                    MESSAGES => {
                        self.run_next_message(call_context, (key, due.1.schedule.tries + 1, now), view).await
                    }
                    EXPIRING | FEED_CLEANUP => {
                        let alarm = match name.name {
                            // A sweep step runs before every call, including this one.
                            EXPIRING => reschedule_sweep(&*handle.view, key),
                            _ => {
                                feed::handle_cleanup_timer(key, &due.1, self.subscribers(workload, key), now)
                            }
                        };
                        let writes = match alarm {
                            Ok(alarm) => vec![alarm],
                            Err(error) => {
                                return CallCompletion {
                                    outcome: read_failure(error, call),
                                    wrote: LogEffect::Unchanged,
                                    upto,
                                };
                            }
                        };
                        let changes = CallChanges { writes, is_stored: true, ..CallChanges::default() };
                        let written =
                            write(&self.context, call, handle, changes, (at.1, &empty_reply())).await;
                        self.complete(workload, written, Ok(Ok(empty_reply())), at, handle.state.last())
                    }
                    _ => self.fire(call_context, due, view).await,
                };
            }
            (TimerAction::Fire, _) => return nothing(Ok(empty_reply())),
            (TimerAction::RunNow | TimerAction::RunGivenUp, Some(now)) => Some(timer.due_now(now)),
        };
        let written = write_timer(&self.context, (call, handle), name, next.as_ref(), Vec::new()).await;
        let written = self.check_not_deleted(call, written);
        self.complete(workload, written, Ok(Ok(empty_reply())), at, handle.state.last())
    }

    fn subscribers(&self, workload: &Workload, key: &str) -> SubscriberPresence {
        let nodes = self
            .context
            .subscriptions
            .subscribed_nodes(&ObjectName { workload: workload.name.clone(), key: key.to_owned() });
        if nodes.is_empty() { SubscriberPresence::None } else { SubscriberPresence::Some }
    }

    /// Runs the timer's call in the guest, and updates the timer in the same batch.
    async fn fire(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        (name, timer, now): (TimerName<'_>, Timer, u64),
        view: Arc<dyn StateView>,
    ) -> CallCompletion {
        let at = (call.permit.epoch(), workload.version);
        let late = now.saturating_sub(timer.schedule.due.unwrap_or(now));
        self.context.metrics.timers.observe(Duration::from_millis(late).as_secs_f64());
        let request = stored_request(workload, name.key, (&timer.method, &timer.body), Some(name.sender()));
        let StoredCallResult { warm, answer, writes } =
            self.run_stored((call, workload, handle), request, view).await;
        let stored =
            StoredCall { cause: CallCause::Timer, method: &timer.method, attempt: timer.schedule.tries + 1 };
        let Some((run, reason)) = self.classify_attempt((workload, stored), &answer, warm.as_ref()) else {
            return self.complete(workload, Ok(LogEffect::Unchanged), answer, at, handle.state.last());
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
        let mut written =
            write_timer(&self.context, (call, handle), name, next(run, reason).as_ref(), guest_writes).await;
        if let Err(ShardWriteError::TooLarge(message) | ShardWriteError::NoReceiver(message)) = &written {
            // The writes or messages cannot be stored, which counts as a failed run.
            let failed_timer = next(
                RunOutcome::Failed,
                Some(self.record_failed_attempt(
                    stored,
                    RunOutcome::Failed,
                    (Code::GuestLimit.name(), message),
                )),
            );
            written =
                write_timer(&self.context, (call, handle), name, failed_timer.as_ref(), Vec::new()).await;
            is_reusable = false;
        }
        if let Some(warm) = warm {
            self.retain_instance(workload, warm, is_reusable && written.is_ok());
        }
        let written = self.check_not_deleted(call, written);
        self.complete(workload, written, answer, at, handle.state.last())
    }

    /// Like [`classify_run`], but also returns the reason for a failure. While two versions are in use, a
    /// rejection counts as a failure: the other version may have stored the call, and may run here by the
    /// next attempt. So does a rejection that follows a transient error of a send or a query.
    pub(super) fn classify_attempt(
        &mut self,
        (workload, stored): (&Workload, StoredCall<'_>),
        answer: &GuestResult,
        guest: Option<&WarmInstance>,
    ) -> Option<(RunOutcome, Option<String>)> {
        let is_transient = guest.is_some_and(|warm| warm.instance.saw_transient_error());
        let is_only_version = || {
            let view = self.context.cluster.view();
            let current = view.workloads.get(&workload.name);
            current.is_none_or(|current| current.canary.is_none() && current.version == workload.version)
        };
        let run = match classify_run(answer)? {
            RunOutcome::Done => return Some((RunOutcome::Done, None)),
            RunOutcome::Rejected if answer.is_ok() && (is_transient || !is_only_version()) => {
                RunOutcome::Failed
            }
            run => run,
        };
        let (outcome, reason) = match answer {
            Ok(answer) => describe_failure(answer),
            Err(problem) => (problem.code.name(), problem.detail.clone()),
        };
        Some((run, Some(self.record_failed_attempt(stored, run, (outcome, &reason)))))
    }

    /// Runs a stored call (a message or a timer) in the guest.
    pub(super) async fn run_stored(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        request: Request,
        view: Arc<dyn StateView>,
    ) -> StoredCallResult {
        handle.recount_if_near_quota(workload).await;
        match self.acquire_instance(workload, handle).await {
            Ok(warm) => match self.invoke((call, workload, handle), warm, request, view).await {
                Some(GuestRun { warm, answer, writes }) => {
                    StoredCallResult { warm: Some(warm), answer, writes }
                }
                None => StoredCallResult::from_error(Problem::new(
                    Code::Overloaded,
                    ShardWriteError::NotServed.to_string(),
                )),
            },
            // A guest may fail during instantiation.
            Err(problem) => StoredCallResult::from_error(problem),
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
    fn from_error(problem: Problem) -> StoredCallResult {
        StoredCallResult { warm: None, answer: Err(problem), writes: Vec::new() }
    }
}

/// Writes a timer's next state (`None` deletes it) together with its call's writes.
async fn write_timer(
    context: &TaskContext,
    (call, handle): (&QueuedCall, &StateHandle),
    name: TimerName<'_>,
    next: Option<&Timer>,
    writes: Vec<Write>,
) -> Result<LogEffect, ShardWriteError> {
    let writes = order_writes(AllRules, name.write(next)?, writes);
    let changes = CallChanges { writes, is_stored: true, ..CallChanges::default() };
    // No caller waits for the reply.
    write(context, call, handle, changes, (0, &empty_reply())).await
}

/// Returns the reply for a call that ran no guest.
pub(super) fn empty_reply() -> GuestReply {
    GuestReply { status: 200, headers: Vec::new(), body: Bytes::new() }
}

/// Builds the guest's request for a stored call. `from` identifies the caller.
pub(super) fn stored_request(
    workload: &Workload,
    key: &str,
    (method, body): (&str, &[u8]),
    from: Option<String>,
) -> Request {
    let is_http = workload.spec.http.is_some();
    Request {
        key: key.to_owned(),
        method: if is_http { "POST" } else { method }.to_owned(),
        headers: from.map(|from| (FROM_HEADER.to_owned(), from)).into_iter().collect(),
        body: body.to_vec(),
        trailers: Vec::new(),
        http: is_http.then(|| http_target(method)),
        purpose: InvocationKind::Call,
    }
}

/// Returns the request target with which an HTTP component receives a method that no client called.
pub fn http_target(method: &str) -> HttpTarget {
    let slash = if method.starts_with('/') { "" } else { "/" };
    HttpTarget { tls: false, authority: AUTHORITY.to_owned(), path_and_query: format!("{slash}{method}") }
}

/// Classifies a run. Returns `None` if this node was at fault, in which case the run does not count.
fn classify_run(answer: &GuestResult) -> Option<RunOutcome> {
    match answer {
        Ok(Ok(reply)) if reply.status < REJECTED_STATUS_MIN => Some(RunOutcome::Done),
        Ok(Ok(reply)) if reply.status >= HTTP_ERRORS_FROM => Some(RunOutcome::Failed),
        Ok(_) => Some(RunOutcome::Rejected),
        Err(problem) if matches!(problem.code, Code::Internal | Code::Overloaded) => None,
        // The call was not authorized, and a retry would not be either.
        Err(problem) if matches!(problem.code, Code::Forbidden | Code::BadRequest) => {
            Some(RunOutcome::Rejected)
        }
        Err(_) => Some(RunOutcome::Failed),
    }
}
