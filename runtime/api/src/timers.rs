//! Timers: calls that a workload schedules for itself.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Deployer};
use shardloom_protocol::waits::WaitReason;

use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Endpoint, Verb};
use crate::string_enum::{string_enum, string_newtype};

/// Lists the timers of a workload.
pub const LIST: Endpoint<TimerListQuery, (), Timers> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/timers",
    Admin,
    Workload,
    "List a workload's timers, ordered by key and name",
);
/// Fires a timer now, or deletes it.
pub const CHANGE: Endpoint<(), TimerChange, TimerAck> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/timers",
    Admin,
    Workload,
    "Run a timer now, or delete it",
);
/// Runs or deletes several timers, with one audit entry.
pub const CHANGE_MANY: Endpoint<(), ManyTimers, TimersChanged> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/timers/many",
    Admin,
    Workload,
    "Run or delete several timers, in the given order",
);
/// Pauses a workload's timers and incoming messages.
pub const PAUSE: Endpoint<(), (), TimerAck> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/pause",
    Deployer,
    Workload,
    "Pause a workload's timers and incoming messages",
);
/// Resumes a workload's timers and incoming messages.
pub const RESUME: Endpoint<(), (), TimerAck> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/resume",
    Deployer,
    Workload,
    "Resume a workload's timers and incoming messages",
);

/// Filters and pagination for listing timers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "ListQuery")]
pub struct TimerListQuery {
    /// Return only timers for this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Return only timers with dead-lettered runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// Pagination cursor: the key of the last timer on the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_key: Option<String>,
    /// Pagination cursor: the name of the last timer on the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_name: Option<String>,
    /// The maximum number of results, up to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of timers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Timers {
    /// Whether the workload's timers are paused.
    pub is_paused: bool,
    /// The timers, ordered by key and name.
    pub timers: Vec<Timer>,
    /// Whether there may be another page.
    pub more: bool,
    /// The number of shards that could not be read. Their timers are not listed.
    pub unknown_shards: usize,
}

/// A timer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Timer {
    /// The key that the timer calls.
    pub key: String,
    /// The timer name.
    pub name: String,
    /// The due time, in milliseconds since the Unix epoch. Null for a dead letter, which runs only if an
    /// operator retries it.
    pub due_unix_ms: Option<u64>,
    /// The interval of a repeating timer, in milliseconds.
    pub every_ms: Option<u64>,
    /// The method to call.
    pub method: String,
    /// The call's body. Non-text bytes are escaped as `\xNN`, and a backslash as `\\`.
    pub body: String,
    /// The number of failed attempts of the current run.
    pub tries: u32,
    /// The number of runs that were dead-lettered since the last success.
    pub given_up: u32,
    /// The error from the last run, if it failed.
    pub trouble: Option<String>,
    /// The reason that the timer has not run yet.
    pub waits_for: WaitsFor,
}

string_newtype! {
    /// The reason that a timer or message has not run yet. If several apply, the first is reported.
    WaitsFor, WaitReason::ALL.map(WaitReason::name)
}

/// A request to run or delete a timer.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, rename = "Change")]
pub struct TimerChange {
    /// The key that the timer calls.
    pub key: String,
    /// The timer name.
    pub name: String,
    /// The action: `run` fires the timer now, and `drop` deletes it.
    pub act: Act,
    /// Apply the action only if the timer is still dead-lettered. A timer that has been set again is reported
    /// as not found, and a timer with a next due time is not deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
}

/// A request to run or delete several timers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ManyTimers {
    /// Up to 100 changes. Timers that are not found are skipped.
    pub changes: Vec<TimerChange>,
}

/// The result of running or deleting several timers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TimersChanged {
    /// The number of timers that were found and changed.
    pub changed: usize,
}

string_enum! {
    /// An operator's action on a timer or message.
    Act {
        /// Fires the timer now, or retries the message. A dead-lettered message runs after all other messages
        /// for its key, and any other message keeps its position.
        Run = "run",
        /// Deletes the timer or message.
        Drop = "drop",
    }
}

/// An empty response that indicates success.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Acted")]
pub struct TimerAck {}
