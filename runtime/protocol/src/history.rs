//! Requests for an object's restore points and earlier states.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of the writes that follow a restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PointCause {
    /// Calls, timers and messages, with the migrations that they apply.
    Handler,
    /// An operator's edit.
    Operator,
    /// A restore, a rewind or an import.
    Restore,
    /// Migrations that an operator applies, in place or on a copy.
    Migration,
}

impl PointCause {
    /// Whether the writes count as those of the deployed version.
    pub fn is_by_version(self) -> bool {
        matches!(self, PointCause::Handler | PointCause::Migration)
    }

    pub fn name(self) -> &'static str {
        match self {
            PointCause::Handler => "handler",
            PointCause::Operator => "operator",
            PointCause::Restore => "restore",
            PointCause::Migration => "migration",
        }
    }
}

/// The state of an object just before a write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestorePoint {
    /// Identifies the point within its object.
    pub number: u64,
    /// The time of the write, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The version that was running.
    pub version: u64,
    /// The source of the write: `handler`, `migration`, `operator` or `restore`.
    pub cause: String,
}

/// The history of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestorePoints {
    /// The oldest time that can be read, in milliseconds since 1970. Null if history is off.
    pub since_unix_ms: Option<u64>,
    /// The points, oldest first.
    pub points: Vec<RestorePoint>,
}

/// Selects an earlier state of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Moment {
    UnixMs(u64),
    /// Milliseconds before the cluster's current time.
    AgoMs(u64),
    BeforeVersion(u64),
    Point(u64),
}

/// Identifies a state that no later write changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastState {
    /// The random ID of the object's history. An erasure changes it.
    pub history: u64,
    /// The first point whose writes the state lacks. That point may not exist yet.
    pub point: u64,
}

/// A request for one page of an earlier state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PastRequest {
    First(Moment),
    /// Continues at this row.
    Next(PastState, Bytes),
}

/// One page of an earlier state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastPage {
    pub state: PastState,
    /// The time at which the object had this state. Only the first page has it.
    pub unix_ms: Option<u64>,
    /// Rows of an extract.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The first row of the next page.
    pub next: Option<Bytes>,
}
