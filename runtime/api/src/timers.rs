//! Timers: calls that a workload makes to itself later.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Deployer};
use shardloom_protocol::waits::Wait;

use crate::endpoint::About::Workload;
use crate::endpoint::{Endpoint, Verb};
use crate::words::{word_of, words};

/// Lists the timers of a workload.
pub const LIST: Endpoint<ListQuery, (), Timers> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/timers",
    (Admin, Workload),
    "The timers of a workload, by key and name, page by page",
);
/// Has one fire now, or removes it.
pub const CHANGE: Endpoint<(), Change, Acted> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/timers",
    (Admin, Workload),
    "Have a timer fire now, or remove it",
);
/// Has them stand still.
pub const PAUSE: Endpoint<(), (), Acted> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/pause",
    (Deployer, Workload),
    "Have the timers of a workload, and the messages for it, stand still",
);
/// Has them go on.
pub const RESUME: Endpoint<(), (), Acted> =
    Endpoint::new(Verb::Post, "/v1/workloads/{name}/resume", (Deployer, Workload), "Have them go on");

/// Which timers are asked for.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ListQuery {
    /// Only those of this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Only those of which runs were given up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// Only after this key: that of the last timer of the page before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_key: Option<String>,
    /// And this name of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_name: Option<String>,
    /// At most so many; 1,000 at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of timers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Timers {
    /// Whether all timers of the workload stand still.
    pub is_paused: bool,
    /// In the order of their keys and names.
    pub timers: Vec<Timer>,
    /// Whether there may be more after the last one.
    pub more: bool,
    /// Shards of which nobody could tell now: their timers are missing.
    pub unknown_shards: usize,
}

/// A timer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Timer {
    /// The key of its calls.
    pub key: String,
    /// Its name.
    pub name: String,
    /// When it is due, in milliseconds since 1970; none where it is set aside until somebody has it run.
    pub due_unix_ms: Option<u64>,
    /// The milliseconds between two runs, where it has several.
    pub every_ms: Option<u64>,
    /// What it calls.
    pub method: String,
    /// What the call brings. Bytes that are no text are written as `\x` and two hexadecimal digits, a backslash as two.
    pub body: String,
    /// How often its run has failed so far.
    pub tries: u32,
    /// Runs that were given up since one has succeeded.
    pub given_up: u32,
    /// Why the last run has failed, if it has.
    pub trouble: Option<String>,
    /// Why it has not run.
    pub waits_for: WaitsFor,
}

word_of! {
    /// What a timer or a message waits for; the first, where it is several things.
    WaitsFor, Wait::ALL.map(Wait::name)
}

/// What is to become of a timer.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// The key of its calls.
    pub key: String,
    /// Its name.
    pub name: String,
    /// What becomes of it.
    pub act: Act,
    /// Only if it is still given up: one that was set anew is not found, nor is one dropped that has a next date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
}

words! {
    /// What somebody does to a timer.
    Act {
        /// It fires now.
        Run = "run",
        /// It is removed.
        Drop = "drop",
    }
}

/// It is done.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Acted {}
