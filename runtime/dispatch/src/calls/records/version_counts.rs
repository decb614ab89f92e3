//! Per-version call counts, errors and latencies on this node. Counting restarts with each activation, so
//! that versions that run side by side are compared over the same period.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use shardloom_api::calendar::now_unix_ms;
use shardloom_protocol::call::{Executed, GuestFailure, GuestReply, ReplySource};
use shardloom_protocol::peer::{MethodCount, VersionCount};
use shardloom_protocol::trailers;

use super::CallRecorder;
use super::failures::FailureReport;
use super::method_counts::{MethodCounts, MethodIndex};
use crate::calls::outcome::CallOutcome;
use crate::problem::Code;
use crate::telemetry::latencies::{BUCKETS, bucket_of};
use crate::telemetry::method_metrics::MethodMetrics;
use crate::view::{View, Workload};

/// The lowest HTTP status that counts as an error of the component.
pub const SERVER_ERROR_STATUS_MIN: u16 = 500;

/// The gRPC statuses that count as errors: unknown, unimplemented, internal, unavailable and data loss.
const GRPC_ERRORS: [&str; 5] = ["2", "12", "13", "14", "15"];

/// The counters by workload name, for at most two versions of each.
#[derive(Debug, Default)]
pub struct VersionCounts {
    by_name: Mutex<BTreeMap<String, Vec<Arc<VersionCounters>>>>,
    metrics: Arc<MethodMetrics>,
}

/// The counters of one version since one activation.
#[derive(Debug)]
pub struct VersionCounters {
    version: u64,
    activation: u64,
    calls: AtomicU64,
    errors: AtomicU64,
    latencies: [AtomicU64; BUCKETS],
    pub methods: MethodCounts,
}

/// Tracks a started call until its result is counted.
#[derive(Debug)]
pub struct CallTracker {
    pub counts: Arc<VersionCounters>,
    pub recorder: CallRecorder,
    pub method: MethodIndex,
    /// When the shard task started the call.
    pub started_at: Instant,
    /// Set if the call failed.
    pub failure: Option<Box<FailureReport>>,
}

impl VersionCounts {
    pub fn new(metrics: Arc<MethodMetrics>) -> VersionCounts {
        VersionCounts { by_name: Mutex::default(), metrics }
    }

    /// Returns the counters for this version of the workload.
    pub fn for_version(&self, workload: &Workload) -> Arc<VersionCounters> {
        let mut by_name = self.by_name.lock();
        if let Some(counts) =
            by_name.get(&workload.name).into_iter().flatten().find(|counts| counts.is_for(workload))
        {
            return Arc::clone(counts);
        }
        let versions = by_name.entry(workload.name.clone()).or_default();
        let counts = Arc::new(VersionCounters::new(workload, &self.metrics));
        // A call from an outdated activation gets counters that are not stored.
        if versions.iter().all(|other| other.activation <= workload.activation) {
            versions.retain(|other| other.activation == workload.activation);
            versions.push(Arc::clone(&counts));
        }
        counts
    }

    /// Returns the workload's counts since its newest activation that has had calls on this node.
    pub fn read(&self, name: &str) -> Vec<VersionCount> {
        let by_name = self.by_name.lock();
        by_name.get(name).into_iter().flatten().map(|counts| counts.read()).collect()
    }

    /// Like [`VersionCounts::read`], with the counts of each method.
    pub fn read_with_methods(&self, name: &str) -> Vec<(VersionCount, Vec<MethodCount>)> {
        let by_name = self.by_name.lock();
        by_name.get(name).into_iter().flatten().map(|counts| (counts.read(), counts.methods.read())).collect()
    }

    /// Drops the counters of workloads that are no longer deployed.
    pub fn retain_deployed(&self, view: &View) {
        let mut by_name = self.by_name.lock();
        by_name.retain(|name, _| view.workloads.contains_key(name));
        self.metrics.retain(|name| view.workloads.contains_key(name));
    }
}

impl VersionCounters {
    fn new(workload: &Workload, metrics: &MethodMetrics) -> VersionCounters {
        VersionCounters {
            version: workload.version,
            activation: workload.activation,
            calls: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            latencies: std::array::from_fn(|_| AtomicU64::new(0)),
            methods: MethodCounts::new(metrics, &workload.name),
        }
    }

    /// Returns whether these are the counters for this version and activation.
    pub fn is_for(&self, workload: &Workload) -> bool {
        (self.version, self.activation) == (workload.version, workload.activation)
    }

    /// Counts an error for a response that was already counted, and that the version then aborted.
    pub fn record_aborted_response(&self) {
        self.errors.fetch_add(1, Ordering::Relaxed);
        self.methods.count_error(MethodIndex::default());
    }

    fn read(&self) -> VersionCount {
        VersionCount {
            version: self.version,
            activation: self.activation,
            calls: self.calls.load(Ordering::Relaxed),
            errors: self.errors.load(Ordering::Relaxed),
            latencies: self.latencies.iter().map(|count| count.load(Ordering::Relaxed)).collect(),
        }
    }
}

impl CallTracker {
    /// Counts the call when its reply may be sent to the caller.
    pub fn record(&self, outcome: &CallOutcome, now: Instant) {
        let duration = now - self.started_at;
        let ended_unix_ms = now_unix_ms();
        self.recorder.record_outcome(outcome, self.failure.as_deref(), duration, ended_unix_ms);
        let is_failure = self.failure.is_some();
        if is_version_error(outcome).is_none() || !self.recorder.is_application_call {
            return;
        }
        self.recorder.record_traffic(is_failure, duration, ended_unix_ms);
        self.counts.calls.fetch_add(1, Ordering::Relaxed);
        self.counts.errors.fetch_add(u64::from(is_failure), Ordering::Relaxed);
        self.counts.methods.count_call(self.method);
        if is_failure {
            self.counts.methods.count_error(self.method);
        }
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.counts.latencies[bucket_of(micros)].fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether a gRPC reply reports a fault of the service, as opposed to the caller.
fn grpc_failed(reply: &GuestReply) -> bool {
    let status = trailers::field(&reply.headers, "grpc-status");
    status.is_some_and(|status| GRPC_ERRORS.contains(&status))
}

/// Returns whether the outcome is an error of the version, or `None` if the version produced no result.
/// Rejecting a caller's request is not an error.
pub fn is_version_error(outcome: &CallOutcome) -> Option<bool> {
    match outcome {
        CallOutcome::Ran { given: ReplySource::Before, .. }
        | CallOutcome::NotRun
        | CallOutcome::Aborted
        | CallOutcome::Lost => None,
        CallOutcome::Ran { answer: Ok(reply), .. } => {
            Some(reply.status >= SERVER_ERROR_STATUS_MIN || grpc_failed(reply))
        }
        CallOutcome::Ran { answer: Err(failure), .. } => {
            Some(matches!(failure, GuestFailure::Failed(_)) && !failure.is_denial())
        }
        CallOutcome::Failed(problem) => match problem.code {
            Code::Failed
            | Code::GuestTrap
            | Code::GuestLimit
            | Code::GuestTimeout
            | Code::NoResponse
            | Code::Internal => Some(true),
            Code::DeadlineExceeded if problem.executed == Executed::RolledBack => Some(true),
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use shardloom_protocol::digest::Digest;
    use shardloom_protocol::workload::WorkloadSpec;
    use shardloom_sharding::ids::Epoch;

    use super::*;
    use crate::problem::Problem;

    fn workload(version: u64, activation: u64) -> Workload {
        let spec = WorkloadSpec::new(Digest([1; 32]));
        let (name, retained_versions) = ("w".to_owned(), Vec::new());
        Workload {
            name,
            version,
            activation,
            spec,
            canary: None,
            deployed_index: 0,
            active_since_index: activation,
            retained: retained_versions,
            secrets: Arc::default(),
        }
    }

    #[test]
    fn counting_restarts_with_activation() {
        let counts = VersionCounts::default();
        counts.for_version(&workload(1, 5)).calls.fetch_add(7, Ordering::Relaxed);
        let (current, canary) = (counts.for_version(&workload(1, 9)), counts.for_version(&workload(2, 9)));
        assert!(Arc::ptr_eq(&canary, &counts.for_version(&workload(2, 9))));
        current.calls.fetch_add(1, Ordering::Relaxed);
        counts.for_version(&workload(1, 5)).calls.fetch_add(1, Ordering::Relaxed);
        let rows: Vec<(u64, u64, u64)> =
            counts.read("w").iter().map(|count| (count.version, count.activation, count.calls)).collect();
        assert_eq!(rows, [(1, 9, 1), (2, 9, 0)]);
    }

    #[test]
    fn only_version_faults_are_errors() {
        let ran_outcome = |status, source, failure: Option<GuestFailure>| {
            let reply = GuestReply { status, headers: Vec::new(), body: Bytes::new() };
            CallOutcome::Ran {
                epoch: Epoch(1),
                version: 1,
                given: source,
                answer: failure.map_or(Ok(reply), Err),
            }
        };
        let with_header = |name: &str, value: &str| {
            let headers = vec![(name.to_owned(), value.to_owned())];
            let result = Ok(GuestReply { status: 200, headers, body: Bytes::new() });
            CallOutcome::Ran { epoch: Epoch(1), version: 1, given: ReplySource::Now, answer: result }
        };
        let failed_outcome = |code| CallOutcome::Failed(Problem::new(code, "x"));
        for (outcome, expected) in [
            (ran_outcome(200, ReplySource::Now, None), Some(false)),
            (ran_outcome(503, ReplySource::Now, None), Some(true)),
            (ran_outcome(503, ReplySource::Before, None), None),
            (with_header("trailer:grpc-status", "13"), Some(true)),
            (with_header("grpc-status", "5"), Some(false)),
            (ran_outcome(200, ReplySource::Now, Some(GuestFailure::NotFound("x".into()))), Some(false)),
            (ran_outcome(200, ReplySource::Now, Some(GuestFailure::Failed("x".into()))), Some(true)),
            (failed_outcome(Code::GuestTrap), Some(true)),
            (failed_outcome(Code::NoResponse), Some(true)),
            (failed_outcome(Code::DiskFull), None),
            (CallOutcome::NotRun, None),
        ] {
            assert_eq!(is_version_error(&outcome), expected, "{outcome:?}");
        }
    }
}
