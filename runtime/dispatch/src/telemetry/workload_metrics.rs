//! Per-workload metrics. Their series start at 0 on deploy, so that an alert sees the first failure, and are
//! removed on undeploy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use shardloom_api::Code;
use shardloom_api::location::CallCause;

/// Bucket bounds of the call histogram, in seconds. A warm call takes microseconds, and a handover about a
/// second.
const CALL_BUCKETS_S: [f64; 14] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0];

/// Outcome of a call whose component returned a status of 500 or higher.
pub const STATUS_5XX: &str = "status-5xx";
/// The call causes that are persisted and can therefore be dead-lettered.
const DEAD_LETTER_CAUSES: [CallCause; 2] = [CallCause::Message, CallCause::Timer];
/// The outcomes that a workflow reports. `rejected` is a failure that is not an error of the version.
const WORKFLOW_OUTCOMES: [&str; 3] = ["failed", "rejected", "stalled"];
const CAUSES: [CallCause; 3] = [CallCause::Client, CallCause::Message, CallCause::Timer];

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CallLabels {
    workload: String,
    /// `ok`, [`STATUS_5XX`], the code of the error, or one of [`WORKFLOW_OUTCOMES`].
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CauseLabels {
    workload: String,
    cause: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WorkloadLabels {
    workload: String,
}

/// All per-workload metrics. Only deployed workloads get series, so callers cannot create any.
#[derive(Debug)]
pub struct WorkloadMetrics {
    deployed: Mutex<BTreeSet<String>>,
    /// Time from accepting a call to replying, on the node that the client contacted.
    calls: Family<CallLabels, Histogram, fn() -> Histogram>,
    failures: Family<CauseLabels, Counter>,
    dead_letters: Family<CauseLabels, Gauge>,
    state_used: Family<WorkloadLabels, Gauge<f64, AtomicU64>>,
    subscribers: Family<WorkloadLabels, Gauge>,
    subscribers_rejected: Family<WorkloadLabels, Counter>,
    workflow_outcomes: Family<CallLabels, Counter>,
}

fn cause_labels(workload: &str, cause: CallCause) -> CauseLabels {
    CauseLabels { workload: workload.to_owned(), cause: cause.name() }
}

impl WorkloadMetrics {
    /// Creates and registers the metrics, without any series.
    pub fn new(registry: &mut Registry) -> WorkloadMetrics {
        let metrics = WorkloadMetrics {
            deployed: Mutex::default(),
            calls: Family::new_with_constructor(|| Histogram::new(CALL_BUCKETS_S)),
            failures: Family::default(),
            dead_letters: Family::default(),
            state_used: Family::default(),
            subscribers: Family::default(),
            subscribers_rejected: Family::default(),
            workflow_outcomes: Family::default(),
        };
        registry.register_with_unit("call", "Call latency", Unit::Seconds, metrics.calls.clone());
        let failures = "Failed calls, message attempts and timer attempts";
        registry.register("failures", failures, metrics.failures.clone());
        let dead_letters = "Dead-lettered messages and timers on this node's shards";
        registry.register("given_up", dead_letters, metrics.dead_letters.clone());
        let used = "Fraction of state_bytes in use on the fullest of this node's shards";
        registry.register("state_used_ratio", used, metrics.state_used.clone());
        registry.register(
            "subscribers",
            "Open feeds and WebSockets of a workload",
            metrics.subscribers.clone(),
        );
        let rejected = "Feeds and WebSockets rejected because of a limit on subscribers";
        registry.register("subscribers_rejected", rejected, metrics.subscribers_rejected.clone());
        let outcomes = "Workflow runs that have failed or stalled";
        registry.register("workflow_outcomes", outcomes, metrics.workflow_outcomes.clone());
        metrics
    }

    /// Creates series for these workloads, and removes those of all others.
    pub fn sync_workloads<'a>(&self, names: impl Iterator<Item = &'a String> + Clone) {
        let mut deployed_names = self.deployed.lock();
        if deployed_names.iter().eq(names.clone()) {
            return;
        }
        let previous_names = std::mem::replace(&mut *deployed_names, names.cloned().collect());
        for removed in previous_names.difference(&deployed_names) {
            for outcome in Code::ALL.iter().map(|code| code.name()).chain(["ok", STATUS_5XX]) {
                self.calls.remove(&CallLabels { workload: removed.clone(), outcome });
            }
            for labels in CAUSES.map(|cause| cause_labels(removed, cause)) {
                self.failures.remove(&labels);
                self.dead_letters.remove(&labels);
            }
            let labels = WorkloadLabels { workload: removed.clone() };
            self.state_used.remove(&labels);
            self.subscribers.remove(&labels);
            self.subscribers_rejected.remove(&labels);
            for outcome in WORKFLOW_OUTCOMES {
                self.workflow_outcomes.remove(&CallLabels { workload: removed.clone(), outcome });
            }
        }
        for new in deployed_names.difference(&previous_names) {
            CAUSES.into_iter().for_each(|cause| drop(self.failures.get_or_create(&cause_labels(new, cause))));
            drop(self.subscribers_rejected.get_or_create(&WorkloadLabels { workload: new.clone() }));
            for outcome in WORKFLOW_OUTCOMES {
                drop(self.workflow_outcomes.get_or_create(&CallLabels { workload: new.clone(), outcome }));
            }
        }
    }

    /// Records a completed call of a deployed workload.
    pub fn observe_call(&self, workload: &str, outcome: &'static str, latency: Duration) {
        let labels = CallLabels { workload: workload.to_owned(), outcome };
        self.calls.get_or_create(&labels).observe(latency.as_secs_f64());
    }

    pub fn count_failure(&self, workload: &str, cause: CallCause) {
        if let Some(failures) = self.failures.get(&cause_labels(workload, cause)) {
            failures.inc();
        }
    }

    /// Counts an outcome that a guest has reported. An unknown one is ignored.
    pub fn count_workflow_outcome(&self, workload: &str, outcome: &str) {
        if let Some(outcome) = WORKFLOW_OUTCOMES.into_iter().find(|known| *known == outcome)
            && let Some(runs) =
                self.workflow_outcomes.get(&CallLabels { workload: workload.to_owned(), outcome })
        {
            runs.inc();
        }
    }

    pub fn count_rejected_subscriber(&self, workload: &str) {
        if let Some(rejected) =
            self.subscribers_rejected.get(&WorkloadLabels { workload: workload.to_owned() })
        {
            rejected.inc();
        }
    }

    /// Records each workload's number of subscribers.
    pub fn observe_subscribers(&self, count: impl Fn(&str) -> u64) {
        for workload in self.deployed.lock().iter() {
            let labels = WorkloadLabels { workload: workload.clone() };
            self.subscribers.get_or_create(&labels).set(count(workload) as i64);
        }
    }

    /// Records each workload's number of dead-lettered messages and timers, and its state usage.
    pub fn observe_states(&self, dead_letters: [BTreeMap<String, u64>; 2], used: &BTreeMap<String, f64>) {
        for workload in self.deployed.lock().iter() {
            for (cause, counts) in DEAD_LETTER_CAUSES.into_iter().zip(&dead_letters) {
                let count = counts.get(workload).copied().unwrap_or(0);
                self.dead_letters.get_or_create(&cause_labels(workload, cause)).set(count as i64);
            }
            let labels = WorkloadLabels { workload: workload.clone() };
            self.state_used.get_or_create(&labels).set(used.get(workload).copied().unwrap_or(0.0));
        }
    }
}
