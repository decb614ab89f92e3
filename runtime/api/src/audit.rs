//! The audit log: each change, its author, its time and its outcome.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::string_enum::string_enum;

/// Reads the audit log.
pub const AUDIT: Endpoint<AuditQuery, (), Audit> =
    Endpoint::new(Verb::Get, "/v1/audit", Reader, Cluster, "Read the audit log");

/// Filters for the audit log.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AuditQuery {
    /// Return only entries after this Raft log index.
    pub since: u64,
    /// Return at most this many of the newest entries.
    pub tail: Option<usize>,
}

/// A range of the audit log.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Audit {
    /// The entries, oldest first.
    pub entries: Vec<AuditEntry>,
    /// The number of older entries that were dropped.
    pub dropped: u64,
}

string_enum! {
    /// The outcome of a requested action.
    AuditOutcome {
        /// The action was performed.
        Done = "done",
        /// The action was rejected.
        Refused = "refused",
    }
}

/// An action that was performed or rejected.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditEntry {
    /// The entry's Raft log index.
    pub index: u64,
    /// The time of the action, in RFC 3339 format.
    pub at: String,
    /// The time of the action, in milliseconds since the Unix epoch.
    pub at_unix_ms: u64,
    /// The token name or node that requested the action.
    pub by: String,
    /// A human-readable description of the action.
    pub what: String,
    /// The digest of the affected component or backup.
    pub digest: Option<String>,
    /// Whether the action was performed or rejected.
    pub outcome: AuditOutcome,
    /// The reason for the rejection.
    pub reason: Option<String>,
    /// The version created by a deploy.
    pub version: Option<u64>,
    /// The number of consecutive occurrences. The index and time refer to the last one.
    pub times: u32,
}
