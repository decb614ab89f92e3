//! Collects the details of a failed call for the [failure log](crate::calls::records::failures).

use shardloom_api::location::CallCause;
use shardloom_api::logs::Failure;
use shardloom_host::{CallError, ErrorTail, Reply};
use shardloom_protocol::call::{GuestFailure, GuestReply};
use shardloom_protocol::operation::Operation;
use shardloom_sharding::timers::{RunOutcome, TRIES_MAX};

use super::ShardTask;
use super::warm_instance::GuestResult;
use crate::calls::outcome::{self, CallOutcome};
use crate::calls::records::failures::{FailureReport, new_id, request_failure, truncate_text};
use crate::calls::records::version_counts::{SERVER_ERROR_STATUS_MIN, is_version_error};
use crate::calls::request::{CallRequest, cause_of};
use crate::guests::log_lines::filter_backtrace;
use crate::problem::Code;
use crate::view::Workload;

/// The reply header in which a timer's call reports a failure whose writes must commit.
const OUTCOME_HEADER: &str = "shardloom-outcome";

/// Details of the current call's failure.
#[derive(Debug, Default)]
pub(super) struct FailureContext {
    /// The ID of the log line, if the caller is referred to the log.
    id: Option<String>,
    diagnostics: String,
    /// The failed attempt of a message or timer, and the reason.
    failed_attempt: Option<(Failure, String)>,
}

/// An attempt to execute a message or timer.
#[derive(Clone, Copy)]
pub(super) struct StoredCall<'a> {
    pub(super) cause: CallCause,
    pub(super) method: &'a str,
    /// The attempt number, starting at 1.
    pub(super) attempt: u32,
}

impl ShardTask {
    /// Converts a guest's result and captures its diagnostics. If the call was aborted, the error refers the
    /// caller to the details in the guest's log.
    pub(super) fn classify_result(
        &mut self,
        workload: &Workload,
        result: Result<Reply, CallError>,
        last_output: impl FnOnce() -> ErrorTail,
    ) -> GuestResult {
        if result.as_ref().is_ok_and(|reply| reply.status < SERVER_ERROR_STATUS_MIN) {
            return outcome::classify(result);
        }
        let context = self.failure_context.get_or_insert_default();
        context.diagnostics = format_diagnostics(&last_output(), result.as_ref().err());
        outcome::classify(result).map_err(|mut problem| {
            if matches!(
                problem.code,
                Code::GuestTrap | Code::GuestTimeout | Code::GuestLimit | Code::NoResponse
            ) {
                let id = context.id.insert(new_id());
                problem.detail.push_str(&log_hint(&workload.name, id));
            }
            problem
        })
    }

    /// Records a failed attempt, and returns the reason to store in its row.
    pub(super) fn record_failed_attempt(
        &mut self,
        stored_call: StoredCall<'_>,
        run: RunOutcome,
        outcome: &str,
        reason: &str,
    ) -> String {
        let StoredCall { cause, method, attempt } = stored_call;
        let failure = Failure {
            cause,
            outcome: outcome.to_owned(),
            method: Some(truncate_text(method)),
            tries: Some(attempt),
            given_up: run == RunOutcome::Rejected || attempt >= TRIES_MAX,
            ..Failure::default()
        };
        self.failure_context.get_or_insert_default().failed_attempt = Some((failure, reason.to_owned()));
        // A timer's row has its own attempt count.
        truncate_text(&if cause == CallCause::Message {
            format!("attempt {attempt}: {reason}")
        } else {
            reason.to_owned()
        })
    }

    /// Records the failure of a Durable Object's alarm, which commits its writes and schedules its own
    /// retries. Returns the reason, which is the reply's body, if no retry is left.
    pub(super) fn record_alarm_outcome(
        &mut self,
        alarm: StoredCall<'_>,
        reply: &GuestReply,
    ) -> Option<String> {
        let run = match reply.header(OUTCOME_HEADER)? {
            "retrying" => RunOutcome::Failed,
            "dead-letter" => RunOutcome::Rejected,
            _ => return None,
        };
        let reason = truncate_text(&String::from_utf8_lossy(&reply.body));
        let reason = self.record_failed_attempt(alarm, run, Code::Failed.name(), &reason);
        (run == RunOutcome::Rejected).then_some(reason)
    }

    /// Counts a run that has failed or stalled in a turn that succeeded. The reply's body is the reason.
    pub(super) fn record_workflow_outcome(
        &mut self,
        workload: &Workload,
        turn: StoredCall<'_>,
        reply: &GuestReply,
    ) {
        let Some(outcome) = reply.header(OUTCOME_HEADER) else { return };
        self.context.metrics.workloads.count_workflow_outcome(&workload.name, outcome);
        if matches!(outcome, "failed" | "stalled") {
            let reason =
                format!("the run has {outcome}: {}", truncate_text(&String::from_utf8_lossy(&reply.body)));
            let failure = Failure {
                cause: turn.cause,
                outcome: Code::Failed.name().to_owned(),
                method: Some(truncate_text(turn.method)),
                ..Failure::default()
            };
            self.failure_context.get_or_insert_default().failed_attempt = Some((failure, reason));
        }
    }

    /// Returns the failure report for a finished call, or `None` if it succeeded.
    pub(super) fn take_failure_report(
        &mut self,
        workload: &Workload,
        input: &CallRequest,
        outcome: &CallOutcome,
        is_late: bool,
    ) -> Option<Box<FailureReport>> {
        let context = self.failure_context.take();
        // A failure of an operator's statement is not the version's, and must not roll back a canary.
        let is_error = is_version_error(outcome)?
            && !matches!(input.operation, Operation::Sql(_) | Operation::Command(_));
        let is_late = is_late && matches!(input.operation, Operation::Call);
        if !is_error && !is_late && context.as_ref().is_none_or(|context| context.failed_attempt.is_none()) {
            return None;
        }
        let FailureContext { id, diagnostics, failed_attempt } = *context.unwrap_or_default();
        let (failure, reason) = failed_attempt.unwrap_or_else(|| {
            let (name, reason) = match outcome {
                CallOutcome::Ran { answer, .. } if is_error => describe_failure(answer),
                CallOutcome::Failed(problem) => (problem.code.name(), problem.detail.clone()),
                _ => (Code::DeadlineExceeded.name(), "the call finished after its deadline".to_owned()),
            };
            let cause = cause_of(&input.operation).unwrap_or(CallCause::Client);
            (Failure { cause, ..request_failure(&input.request, name) }, reason)
        });
        let is_referenced = id.is_some() && failure.cause == CallCause::Client;
        let id = id.unwrap_or_else(new_id);
        let reason = reason.replace(&log_hint(&workload.name, &id), "");
        let failure =
            Failure { id, version: Some(workload.version), key: Some(input.request.key.clone()), ..failure };
        let (workload, shard) = (workload.name.clone(), Some(self.shard));
        Some(Box::new(FailureReport { workload, shard, failure, reason, diagnostics, is_referenced }))
    }
}

/// Returns a guest's last output, and its backtrace if it trapped.
pub fn format_diagnostics(last_output: &ErrorTail, error: Option<&CallError>) -> String {
    let stack = match error {
        Some(CallError::Trap(trap)) => filter_backtrace(&trap.backtrace),
        _ => String::new(),
    };
    format!("{}\n{stack}", last_output.text()).trim_matches('\n').to_owned()
}

/// Returns the outcome name and the message for a guest's failed reply.
pub fn describe_failure(result: &Result<GuestReply, GuestFailure>) -> (&'static str, String) {
    match result {
        Ok(reply) => {
            let body = truncate_text(&String::from_utf8_lossy(&reply.body));
            (outcome::status_outcome(reply.status), format!("status {}: {body}", reply.status))
        }
        Err(failure) => {
            let problem = outcome::failure_problem(failure.clone());
            (problem.code.name(), format!("{}: {}", problem.code.name(), truncate_text(&problem.detail)))
        }
    }
}

/// Returns the end of an error message that refers the caller to a failure's log line.
pub fn log_hint(workload: &str, id: &str) -> String {
    format!(" (`shardloom logs {workload} --containing {id}`)")
}
