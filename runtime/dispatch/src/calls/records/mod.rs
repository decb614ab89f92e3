//! Records of the calls that this node's shards have served, for operators.
//!
//! - [`traffic`], [`last_calls`], [`version_counts`], [`method_counts`]: call statistics over time, by key,
//!   by version and by method.
//! - [`failures`], [`failed_functions`]: failed calls, and keys that could not be mapped to a shard.
//! - [`loads`], with [`load_meter`] and [`hot_keys`]: the load of each shard, by workload and by key.
//! - [`erased_keys`]: objects whose records the other nodes must drop.

pub mod erased_keys;
pub mod failed_functions;
pub mod failures;
pub mod hot_keys;
pub mod last_calls;
pub mod load_meter;
pub mod loads;
pub mod method_counts;
pub mod traffic;
pub mod version_counts;

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shardloom_api::calendar::now_unix_ms;
use shardloom_host::SpanSink;
use shardloom_objects::timers::is_internal;
use shardloom_protocol::call::{GuestRequest, ReplySource};
use shardloom_protocol::operation::Operation;

use self::erased_keys::ErasedKeys;
use self::failures::{FailureLog, FailureReport};
use self::last_calls::{CallInfo, LastCalls};
use self::traffic::{INTERVAL_S, Traffic};
use super::outcome::{CallOutcome, STATUS_4XX, failure_outcome};
use crate::calls::request::cause_of;
use crate::problem::Code;
use crate::telemetry::latencies::bucket_of;
use crate::telemetry::traces::{CallSpan, TraceContext, Traces};
use crate::telemetry::workload_metrics::STATUS_5XX;
use crate::view::Workload;

/// All of a node's call records.
#[derive(Debug)]
pub struct CallRecords {
    pub failures: FailureLog,
    /// Recent call counts, errors and latencies.
    pub traffic: Traffic,
    /// The most recent calls.
    pub recent_calls: LastCalls,
    /// The spans of traced calls.
    pub traces: Traces,
    /// Erasures that other nodes have not acknowledged yet.
    pub erased: ErasedKeys,
}

impl CallRecords {
    pub fn new(failures: FailureLog) -> CallRecords {
        CallRecords {
            failures,
            traffic: Traffic::default(),
            recent_calls: LastCalls::default(),
            traces: Traces::default(),
            erased: ErasedKeys::default(),
        }
    }

    /// Returns the sink for guests' spans.
    pub fn span_sink(self: &Arc<Self>) -> SpanSink {
        let records = Arc::clone(self);
        SpanSink::new(move |span| records.traces.record_guest_span(span))
    }

    /// Drops this node's failure lines and recent calls of an erased object.
    pub fn forget(&self, workload: &str, key: &str) {
        self.failures.forget(workload, key);
        self.recent_calls.forget(workload, key);
    }
}

/// Returns the number of the current traffic interval.
pub fn current_interval() -> u64 {
    interval_at(now_unix_ms())
}

fn interval_at(unix_ms: u64) -> u64 {
    unix_ms / (1000 * INTERVAL_S)
}

/// Records one call from start to finish.
#[derive(Debug)]
pub struct CallRecorder {
    records: Arc<CallRecords>,
    workload: Arc<Workload>,
    /// `None` for a call that only enqueues messages. Those are recorded when they are executed.
    info: Option<CallInfo>,
    is_application_call: bool,
    trace: Option<Box<TracePhases>>,
    /// The call's key, if the call has erased its object.
    erased: Option<Box<str>>,
}

/// The times at which the phases of a traced call ended.
#[derive(Debug)]
struct TracePhases {
    context: TraceContext,
    queued_at: Instant,
    started_at: Instant,
    guest_finished_at: Option<Instant>,
    logged_at: Instant,
    /// The span of a message or a timer, which ends with the call. That of a client's call ends at ingress.
    span: Mutex<Option<CallSpan>>,
}

impl TracePhases {
    fn new(context: TraceContext, span: Option<CallSpan>) -> Box<TracePhases> {
        let now = Instant::now();
        Box::new(TracePhases {
            context,
            queued_at: now,
            started_at: now,
            guest_finished_at: None,
            logged_at: now,
            span: Mutex::new(span),
        })
    }
}

impl CallRecorder {
    pub fn new(
        records: &Arc<CallRecords>,
        workload: &Arc<Workload>,
        request: &GuestRequest,
        operation: &Operation,
    ) -> CallRecorder {
        let method = match operation {
            Operation::Timer(command) if !is_internal(&command.name) => &command.name,
            _ => &request.method,
        };
        let info =
            cause_of(operation).map(|cause| CallInfo::new(&workload.name, &request.key, cause, method));
        let trace = records.traces.context_from_headers(&request.headers);
        let trace = trace.map(|context| TracePhases::new(context, None));
        CallRecorder {
            records: Arc::clone(records),
            workload: Arc::clone(workload),
            info,
            is_application_call: operation.is_application_call(),
            trace,
            erased: None,
        }
    }

    /// Creates the recorder of a gateway's request, which has no key and no phases.
    pub fn for_gateway(records: &Arc<CallRecords>, workload: &Arc<Workload>) -> CallRecorder {
        CallRecorder {
            records: Arc::clone(records),
            workload: Arc::clone(workload),
            info: None,
            is_application_call: true,
            trace: None,
            erased: None,
        }
    }

    /// Sets the span of the message or timer that the call has run.
    pub fn set_span(&mut self, span: CallSpan) {
        self.trace = Some(TracePhases::new(span.context(), Some(span)));
    }

    /// Records that the call has erased its object. Calls are recorded only after their commit, so the
    /// records of this call and of those just before it are dropped when it ends.
    pub fn record_erasure(&mut self, key: &str) {
        self.erased = Some(key.into());
    }

    /// Records when the call was queued and started, when its guest finished (if it ran), and when its writes
    /// were logged.
    pub fn record_phases(
        &mut self,
        queued_at: Instant,
        started_at: Instant,
        guest_finished_at: Option<Instant>,
        logged_at: Instant,
    ) {
        if let Some(phases) = &mut self.trace {
            phases.queued_at = queued_at;
            phases.started_at = started_at;
            phases.guest_finished_at = guest_finished_at;
            phases.logged_at = logged_at;
        }
    }

    /// Records the call's outcome, if it is final.
    pub fn record_outcome(
        &self,
        outcome: &CallOutcome,
        failure: Option<&FailureReport>,
        duration: Duration,
        ended_unix_ms: u64,
    ) {
        let outcome =
            failure.map(|failure| intern_outcome(&failure.failure.outcome)).or_else(|| outcome_name(outcome));
        if let Some(phases) = self.trace.as_deref() {
            let record_span =
                |name, times| self.records.traces.record_span(&phases.context, name, times, Vec::new());
            let guest_finished_at = phases.guest_finished_at.unwrap_or(phases.started_at);
            record_span("queue", phases.queued_at..phases.started_at);
            record_span("guest", phases.started_at..guest_finished_at);
            record_span("log", guest_finished_at..phases.logged_at);
            record_span("quorum", phases.logged_at..Instant::now());
            if let Some(span) = phases.span.lock().take() {
                span.finish(outcome.unwrap_or("aborted"), failure.is_some());
            }
        }
        failure.inspect(|failure| self.records.failures.record(failure));
        if let Some(key) = &self.erased {
            return self.records.forget(&self.workload.name, key);
        }
        let (Some(info), Some(outcome)) = (&self.info, outcome) else { return };
        self.records.recent_calls.add(info, outcome, self.workload.version, ended_unix_ms, micros(duration));
    }

    /// Adds the call to the traffic statistics.
    pub fn record_traffic(&self, is_failure: bool, duration: Duration, ended_unix_ms: u64) {
        self.records.traffic.record(
            interval_at(ended_unix_ms),
            &self.workload.name,
            is_failure,
            bucket_of(micros(duration)),
        );
    }
}

/// Returns the outcome's name, or `None` if the call has yet to be executed or was executed earlier.
fn outcome_name(outcome: &CallOutcome) -> Option<&'static str> {
    match outcome {
        CallOutcome::Ran { given: ReplySource::Before, .. }
        | CallOutcome::NotRun
        | CallOutcome::Aborted
        | CallOutcome::Lost => None,
        CallOutcome::Ran { answer: Ok(_), .. } => Some("ok"),
        CallOutcome::Ran { answer: Err(failure), .. } => Some(failure_outcome(failure)),
        CallOutcome::Failed(problem) => Some(problem.code.name()),
    }
}

/// Converts a failure's outcome name to a static string, to avoid storing a copy.
fn intern_outcome(outcome: &str) -> &'static str {
    let status_name = [STATUS_4XX, STATUS_5XX].into_iter().find(|name| *name == outcome);
    status_name.unwrap_or_else(|| Code::from_name(outcome).name())
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
