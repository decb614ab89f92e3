//! The trait that every operation implements. Each operation has its own file in
//! [`operations`](crate::operations).

use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::Term;

use crate::admin_operations::Invocation;
use crate::author::Author;
use crate::level::FormatLevel;
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::{ChangedShards, ControlState};

/// A human-readable description of an operation, and the component or backup that it refers to.
pub(crate) type AuditSummary = (String, Option<Digest>);

/// The context of the control log entry that is being applied.
pub(crate) struct ApplyContext {
    pub(crate) index: u64,
    /// The term in which the entry was written.
    pub(crate) term: Term,
    /// The shards whose assignment the entry changes.
    pub(crate) changed: ChangedShards,
    /// If the entry moves a workload's keys: the index of the entry that marked the workload as movable.
    pub(crate) movable_since: Option<u64>,
    /// If the entry starts an admin operation: the last index that its client had seen.
    pub(crate) last_seen_index: Option<u64>,
    /// If the entry starts an admin operation: its client's command line.
    pub(crate) invocation: Invocation,
    /// If the entry is audited: its author, and its time in milliseconds since 1970.
    pub(crate) attribution: Option<(Author, u64)>,
    /// If the entry is a release: the name and number that give all its canaries the same shards.
    pub(crate) canary_seed: Option<(String, u64)>,
}

/// An operation that the control log can apply.
pub(crate) trait Operation {
    /// Returns the format level that the operation requires. Every node must support that level before the
    /// operation is written.
    fn level(&self) -> FormatLevel;

    /// Validates the operation, applies it and records its event. On rejection, changes nothing and returns
    /// the reason.
    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection>;

    /// Returns the workload whose versions or state the operation changes. The operation is rejected while an
    /// admin operation locks that workload.
    fn workload(&self) -> Option<&str> {
        None
    }

    /// Returns whether the operation changes permissions. Once it has taken effect, no node may use the old
    /// permissions.
    fn changes_access(&self) -> bool {
        false
    }

    /// Returns the description for the audit log, or `None` for routine work that the leader does on its own.
    fn audit_summary(&self) -> Option<AuditSummary>;
}

/// Returns the audit summary of an operation that refers to no component.
pub(crate) fn plain_summary(summary: impl Into<String>) -> Option<AuditSummary> {
    Some((summary.into(), None))
}
