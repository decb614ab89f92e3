//! Records failed calls, messages and timers. Each failure is counted and written to its workload's log.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use shardloom_api::calendar::now_unix_ms;
use shardloom_api::location::CallCause;
use shardloom_api::logs::{Failure, LogLine};
use shardloom_protocol::call::{Executed, GuestRequest};
use shardloom_protocol::operation::Operation;
use shardloom_sharding::ids::ShardId;

use crate::calls::request::CallRequest;
use crate::guests::log_lines::GuestLog;
use crate::problem::{Code, Problem};
use crate::telemetry::metrics::Metrics;

/// The maximum number of lines per second and workload for failures whose caller was not given a log ID.
/// Under overload thousands of calls fail in the same way, and would displace all other lines.
const UNREFERENCED_PER_S_MAX: u32 = 20;
/// The number of characters of a method or a component's reply to report.
const REPORTED_CHARS_MAX: usize = 300;

/// Counts failures and writes their log lines.
#[derive(Debug)]
pub struct FailureLog {
    lines: Arc<GuestLog>,
    metrics: Arc<Metrics>,
    rates: Mutex<BTreeMap<String, LineRate>>,
}

/// One workload's line count for the current second.
#[derive(Debug, Default)]
struct LineRate {
    second: u64,
    lines: u32,
    /// The number of lines dropped since the last one was written.
    dropped_lines: u64,
}

/// A failed call, message or timer.
#[derive(Debug)]
pub struct FailureReport {
    pub workload: String,
    /// `None` for a gateway.
    pub shard: Option<ShardId>,
    pub failure: Failure,
    pub reason: String,
    /// The guest's last output and its backtrace.
    pub diagnostics: String,
    /// Whether the caller was given the failure's ID, and may look it up.
    pub is_referenced: bool,
}

/// The log context of failures other than traps, timeouts and limits. Their reason may contain text from the
/// component.
pub const OTHER_FAILURE: &str = "failure";

/// Generates a failure ID that is short enough to read aloud.
pub fn new_id() -> String {
    format!("{:08x}", rand::random::<u32>())
}

/// Truncates text for a failure report.
pub fn truncate_text(text: &str) -> String {
    text.chars().take(REPORTED_CHARS_MAX).collect()
}

/// Describes the failure of a client's request.
pub fn request_failure(request: &GuestRequest, outcome: &str) -> Failure {
    let path = request.http.as_ref().and_then(|http| http.path_and_query.split('?').next());
    let method = path.map_or_else(|| request.method.clone(), |path| format!("{} {path}", request.method));
    Failure {
        id: new_id(),
        cause: CallCause::Client,
        outcome: outcome.to_owned(),
        key: Some(request.key.clone()),
        method: Some(truncate_text(&method)),
        ..Failure::default()
    }
}

impl FailureLog {
    pub fn new(lines: Arc<GuestLog>, metrics: Arc<Metrics>) -> FailureLog {
        FailureLog { lines, metrics, rates: Mutex::default() }
    }

    /// Counts the failure and writes its log line.
    pub fn record(&self, report: &FailureReport) {
        let FailureReport { workload, shard, failure, reason, diagnostics, is_referenced } = report;
        self.metrics.workloads.count_failure(workload, failure.cause);
        let at_ms = now_unix_ms();
        let Some(dropped_count) = (if *is_referenced { Some(0) } else { self.admit(workload, at_ms) }) else {
            return;
        };
        let Failure { id, cause, outcome, key, method, tries, given_up, .. } = failure;
        let cause = if *cause == CallCause::Client { "call" } else { cause.name() };
        tracing::warn!(
            workload,
            shard = shard.map(tracing::field::display),
            id,
            cause,
            outcome,
            key,
            method,
            tries,
            given_up,
            reason,
            evidence = diagnostics,
            "call failed"
        );
        let context = match Code::from_name(outcome) {
            Code::GuestTrap => "trap",
            Code::GuestTimeout => "timeout",
            Code::GuestLimit => "limit",
            _ => OTHER_FAILURE,
        };
        self.lines.push(LogLine {
            at_ms,
            node: String::new(),
            workload: workload.clone(),
            shard: shard.map_or(0, |shard| shard.0),
            gateway: shard.is_none(),
            level: "error".to_owned(),
            context: context.to_owned(),
            message: format!("{cause} {id}: {reason}\n{diagnostics}").trim_end().to_owned(),
            dropped: dropped_count,
            failure: Some(failure.clone()),
        });
    }

    /// Records a client call that failed because of the cluster. Failures of the component are recorded by
    /// the shard's owner.
    pub fn record_cluster_failure(
        &self,
        workload: &str,
        shard: ShardId,
        call: &CallRequest,
        problem: &Problem,
    ) {
        let is_cluster_fault = match problem.code {
            Code::DeadlineExceeded => problem.executed == Executed::No,
            Code::NoLeader
            | Code::Resharding
            | Code::ShardUnavailable
            | Code::Overloaded
            | Code::TooManyHops
            | Code::OwnerLost
            | Code::DiskFull
            | Code::ShardFunctionFailed => true,
            _ => false,
        };
        if is_cluster_fault && matches!(call.operation, Operation::Call | Operation::Send) {
            self.record(&FailureReport {
                workload: workload.to_owned(),
                shard: Some(shard),
                failure: request_failure(&call.request, problem.code.name()),
                reason: problem.detail.clone(),
                diagnostics: String::new(),
                is_referenced: false,
            });
        }
    }

    /// Drops the lines of a key.
    pub fn forget(&self, workload: &str, key: &str) {
        self.lines.forget(workload, key);
    }

    /// Drops the state of workloads that are no longer deployed.
    pub fn retain(&self, is_deployed: impl Fn(&str) -> bool) {
        self.rates.lock().retain(|name, _| is_deployed(name));
    }

    /// Applies the rate limit. Returns the number of lines dropped before this one, or `None` if this line is
    /// dropped too.
    fn admit(&self, workload: &str, at_ms: u64) -> Option<u64> {
        let mut rates = self.rates.lock();
        let rate = rates.entry(workload.to_owned()).or_default();
        if std::mem::replace(&mut rate.second, at_ms / 1_000) != rate.second {
            rate.lines = 0;
        }
        if rate.lines == UNREFERENCED_PER_S_MAX {
            rate.dropped_lines += 1;
            return None;
        }
        rate.lines += 1;
        Some(std::mem::take(&mut rate.dropped_lines))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_reports_dropped_lines() {
        let failures = FailureLog::new(Arc::default(), Arc::default());
        let written_count = (0..100).filter_map(|_| failures.admit("w", 1_000)).count();
        assert_eq!(written_count, UNREFERENCED_PER_S_MAX as usize);
        assert_eq!([failures.admit("other", 1_001), failures.admit("w", 2_000)], [Some(0), Some(80)]);
    }
}
