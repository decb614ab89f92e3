//! Workflow runs: the rows that the SDKs' workflow libraries store in an object.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shardloom_control::TokenRole::Admin;

use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Endpoint, Verb};
use crate::string_enum::string_enum;
use crate::timers::Timer;

/// Lists the runs of a workload.
pub const LIST: Endpoint<WorkflowListQuery, (), WorkflowRuns> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/workflows",
    Admin,
    Workload,
    "List a workload's workflow runs, ordered by key",
);
/// Shows one run.
pub const SHOW: Endpoint<WorkflowQuery, (), WorkflowDetails> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/workflow",
    Admin,
    Workload,
    "Show a workflow run and its steps",
);

/// Changes a run, whatever callers the workload and its `authorize` accept. Needs format level 11.
pub const CHANGE: Endpoint<(), WorkflowChange, WorkflowChanged> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/workflow",
    Admin,
    Workload,
    "Signal, resume or cancel a workflow run",
);
/// Like [`CHANGE`], for several runs.
pub const CHANGE_MANY: Endpoint<(), WorkflowBatch, WorkflowBatchResult> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/workflows",
    Admin,
    Workload,
    "Resume or cancel several workflow runs",
);

/// Maximum number of runs in a batch. A batch takes seconds, and has one entry in the audit log.
pub const BATCH_RUNS_MAX: usize = 100;

/// An admin's change to several runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WorkflowBatch {
    /// The keys of up to 100 runs.
    pub keys: Vec<String>,
    /// `resume` or `cancel`.
    pub method: String,
    /// The arguments, as for a single run.
    pub arguments: Vec<Value>,
    /// A run that no longer matches these filters is not changed. `after` and `limit` are ignored.
    pub filter: WorkflowListQuery,
}

/// The result of a batch. A key that is not listed needed no change.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowBatchResult {
    /// The keys of the changed runs.
    pub changed: Vec<String>,
    /// The errors, by key.
    pub errors: BTreeMap<String, String>,
}

/// An admin's change to a run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkflowChange {
    /// The key of the run.
    pub key: String,
    /// `signal`, `resume` or `cancel`.
    pub method: String,
    /// The name and value of a signal, the optional reason for a cancellation, or for `resume` an optional
    /// `{"skipUnreached": true}`.
    #[serde(default)]
    pub arguments: Vec<Value>,
}

/// The result of a change to a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowChanged {
    /// False if the run had already finished, or did not need to be resumed.
    pub changed: bool,
}

/// Filters and pagination for listing runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(inline)]
pub struct WorkflowListQuery {
    /// Return only runs whose keys have this prefix.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Return only runs with this status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<WorkflowStatus>,
    /// Return only stalled runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stalled: bool,
    /// Return only runs that last ran on this version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Return only runs after this key. Pass `next` from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// The maximum number of results, up to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

impl WorkflowListQuery {
    /// Returns whether a run passes the filters.
    pub fn matches(&self, run: &WorkflowRun) -> bool {
        run.key.starts_with(&self.prefix)
            && self.status.is_none_or(|status| run.status == status)
            && (!self.stalled || run.stall.is_some())
            && self.version.is_none_or(|version| run.version == Some(version))
    }
}

/// A page of runs. A request examines at most 1,000 objects, so even an empty page can have a `next`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowRuns {
    /// The runs, ordered by key.
    pub runs: Vec<WorkflowRun>,
    /// The value to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// The number of shards that could not be read. Their runs are not listed.
    pub unknown_shards: usize,
}

/// The run to show.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WorkflowQuery {
    /// The run's key.
    pub key: String,
    /// Also return the input, the result and the values of signals. Such a read is recorded in the audit log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub values: bool,
}

/// A workflow run.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowRun {
    /// The key of the run's object.
    pub key: String,
    /// The random ID that the run got when it started.
    pub id: String,
    /// The run's status.
    pub status: WorkflowStatus,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_unix_ms: Option<u64>,
    /// The time of the last change, in milliseconds since the Unix epoch.
    pub updated_unix_ms: Option<u64>,
    /// The error of a failed run, or the reason for a cancellation.
    pub error: Option<String>,
    /// The version that the run last ran on. Null if its SDK is older than 0.2.0.
    pub version: Option<u64>,
    /// The reason why the run cannot continue until it is resumed.
    pub stall: Option<WorkflowStall>,
    /// Whether a failed or cancelled run has compensations left to run.
    pub compensating: bool,
}

impl WorkflowRun {
    /// Returns whether the run has steps left to run.
    pub fn is_active(&self) -> bool {
        self.compensating || !self.status.is_finished()
    }
}

/// The reason for a stall.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowStall {
    /// The kind of problem, such as `bug`, `retries` or `dead-letter`.
    pub code: String,
    /// The details.
    pub message: String,
}

/// A run with its steps.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowDetails {
    /// The run itself.
    pub run: WorkflowRun,
    /// The steps, in the order in which they were first reached.
    pub steps: Vec<WorkflowStep>,
    /// The first 100 signals that no step has taken yet, ordered by name and arrival.
    pub signals: Vec<WorkflowSignal>,
    /// The number of pending signals that `signals` omits.
    pub more_signals: usize,
    /// The timer of an unfinished run's next turn. If it has no due time, the turn is a dead letter.
    pub timer: Option<Timer>,
    /// Whether the run needs its timer, but that was deleted. A repeated `start` or a `signal` sets it again.
    pub is_timer_missing: bool,
    /// Whether the run is unfinished and the workload's timers are paused.
    pub is_paused: bool,
    /// The arguments of `start`. Null unless `values` is set.
    pub input: Option<Value>,
    /// The run's result. Null unless `values` is set and the run has returned a value.
    pub result: Option<Value>,
}

/// A step of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowStep {
    /// The step's name. For a `wait`, the name of its signal.
    pub name: String,
    /// The number of earlier steps with the same name.
    pub count: u32,
    /// The kind of step: `do`, `sleep`, `wait`, `call`, `compensation` or `patch`.
    pub kind: String,
    /// The step's status.
    pub status: WorkflowStatus,
    /// The number of attempts of a `do` that have started.
    pub attempts: u32,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_unix_ms: Option<u64>,
    /// The time at which the step finished.
    pub finished_unix_ms: Option<u64>,
    /// The time of an unfinished step's next attempt, end of sleep, or timeout.
    pub wake_unix_ms: Option<u64>,
    /// Whether a `wait` completed without its signal.
    pub timed_out: bool,
    /// Whether the run has continued without reaching this step again.
    pub skipped: bool,
    /// Whether the step has stalled the run.
    pub stalled: bool,
    /// The error of the last attempt.
    pub error: Option<String>,
}

/// A pending signal.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowSignal {
    /// The signal's name.
    pub name: String,
    /// The signal's value. Null unless `values` is set.
    pub value: Option<Value>,
}

string_enum! {
    /// The status of a run or a step.
    WorkflowStatus {
        /// Executing a step. A run also has this status between attempts.
        Running = "running",
        /// Backing off after a failed attempt. Only a step has this status.
        Retrying = "retrying",
        /// Waiting for a time.
        Sleeping = "sleeping",
        /// Waiting for a signal.
        Waiting = "waiting",
        /// Finished successfully.
        Completed = "completed",
        /// Finished with an error.
        Failed = "failed",
        /// Stopped before it finished.
        Cancelled = "cancelled",
    }
}

impl WorkflowStatus {
    /// The statuses that a run can have.
    pub const OF_RUNS: [WorkflowStatus; 6] =
        [Self::Running, Self::Sleeping, Self::Waiting, Self::Completed, Self::Failed, Self::Cancelled];

    /// Returns whether the status is final.
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Completed | Self::Failed | Self::Cancelled)
    }
}
