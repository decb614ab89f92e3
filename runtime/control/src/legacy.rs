//! The format levels at which the meaning or the encoding of the control log changed. Stored logs and
//! snapshots must replay as they did at their own level. Running clusters are at
//! [`LEVEL_FLOOR`](crate::level::LEVEL_FLOOR) or above, so no other code depends on these.

use crate::level::FormatLevel;

/// Operators' membership changes are checked when their entry is applied.
pub const MEMBER_CHECKS: FormatLevel = FormatLevel(4);
/// A lease is valid only once its node has applied the latest access change.
pub const ACCESS_IN_LEASES: FormatLevel = FormatLevel(9);
/// A pause applies to a workload's state, whether or not the workload is deployed.
pub const STATES_PAUSE: FormatLevel = FormatLevel(9);
/// A drained member stays empty, regardless of earlier plans.
pub const STAYS_DRAINED: FormatLevel = FormatLevel(9);
/// A deploy can replace the shard function of a workload that has objects.
pub const FUNCTION_LOCKS: FormatLevel = FormatLevel(10);
/// Nodes report load by workload and by key, and a weigher can have a configuration.
pub const LOAD_REPORTS: FormatLevel = FormatLevel(10);
/// Nodes report the workloads that they cannot run, and the control log records that as a reason for a move.
pub const MISSING_COMPONENTS: FormatLevel = FormatLevel(10);
/// The control state has the table of admin operations.
pub const OPERATIONS: FormatLevel = FormatLevel(10);
/// The control log rejects a hostname that another workload uses.
pub const UNIQUE_HOSTS: FormatLevel = FormatLevel(10);
/// Operators can fence writes.
pub const FENCES: FormatLevel = FormatLevel(11);
/// Owners tag the contents of their shards, and the control log records when a backup was stored.
pub const BACKUP_COMMITS: FormatLevel = FormatLevel(11);
/// A renewal that arrives after its backup has ended does not start another operation.
pub const LATE_BACKUP_RENEWALS: FormatLevel = FormatLevel(11);
