//! Resource limits for a workload's guest. Each deploy can set them, up to the host's maximums.

use serde::{Deserialize, Serialize};
use shardloom_objects::limits::{
    BATCH_BYTES_MAX, EVENT_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX, WriteLimits,
};
use shardloom_protocol::workload::WorkloadLimits;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// The limits of one warm instance and its calls.
///
/// The stack limit is the same for all guests of a host. See
/// [`HostOptions::stack_bytes`](crate::HostOptions).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The guest's own run time per call, in milliseconds. Time spent waiting for a thread does not count.
    pub deadline_ms: u32,
    /// Total bytes of all linear memories of the instance.
    pub memory_bytes: u64,
    /// Total elements in all tables of the instance.
    pub table_elements: u32,
    /// Number of core instances in the component.
    pub instances: u32,
    /// Number of tables in the component. The same limit applies to memories.
    pub tables: u32,
    /// Size of a reply body, and of anything else that the guest passes to the host in one call.
    pub reply_bytes: u64,
    /// Number of headers in a reply.
    pub reply_headers: u32,
    /// Total size of the header names and values in a reply.
    pub reply_header_bytes: u32,
    /// Log bytes per second, shared by all instances on one shard. Excess lines are dropped and counted.
    /// Bursts of up to one second's worth are allowed.
    pub log_bytes_per_s: u32,
    /// Size of a log line. Longer lines are truncated.
    pub log_line_bytes: u32,
    /// Number of live component-model handles.
    pub handles: u32,
    /// Size of a row key, as the guest sees it.
    pub key_bytes: u32,
    /// Size of a row value.
    pub value_bytes: u32,
    /// Number of keys that one call may change.
    pub changes: u32,
    /// Total size of the keys and values that one call may change.
    pub batch_bytes: u64,
    /// Total size of the keys and values that the workload may store on one shard.
    pub state_bytes: u64,
    /// Size of one object, if it is limited.
    pub object_bytes: Option<u64>,
    /// Total size of one call's events, and the size of an ephemeral event.
    pub event_bytes: u32,
}

/// The error for a limit outside the allowed range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("limit {name} is {value}; it must be at least {min} and at most {max}")]
pub struct LimitsError {
    pub name: &'static str,
    /// The requested value.
    pub value: u64,
    pub min: u64,
    pub max: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        let WriteLimits {
            key_bytes,
            value_bytes,
            changes,
            batch_bytes,
            state_bytes,
            object_bytes,
            event_bytes,
        } = WriteLimits::default();
        Limits {
            deadline_ms: 1_000,
            memory_bytes: 64 * MIB,
            // JavaScript engines need about 20,000.
            table_elements: 100_000,
            // A component that embeds a Python interpreter has about 60.
            instances: 100,
            tables: 100,
            reply_bytes: 8 * MIB,
            reply_headers: 64,
            reply_header_bytes: 16 * KIB as u32,
            log_bytes_per_s: 64 * KIB as u32,
            log_line_bytes: 8 * KIB as u32,
            handles: 10_000,
            key_bytes,
            value_bytes,
            changes,
            batch_bytes,
            state_bytes,
            object_bytes,
            event_bytes,
        }
    }
}

impl Limits {
    /// The highest memory limit that a workload can request.
    pub const MEMORY_BYTES_MAX: u64 = 1024 * MIB;

    /// Returns a deploy's limits, with defaults for those that it does not set.
    pub fn from_workload(overrides: &WorkloadLimits) -> Limits {
        let default = Limits::default();
        let WriteLimits {
            key_bytes,
            value_bytes,
            changes,
            batch_bytes,
            state_bytes,
            object_bytes,
            event_bytes,
        } = WriteLimits::from_workload(overrides);
        Limits {
            deadline_ms: overrides.deadline_ms.unwrap_or(default.deadline_ms),
            memory_bytes: overrides.memory_bytes.unwrap_or(default.memory_bytes),
            table_elements: overrides.table_elements.unwrap_or(default.table_elements),
            reply_bytes: overrides.reply_bytes.unwrap_or(default.reply_bytes),
            log_bytes_per_s: overrides.log_bytes_per_s.unwrap_or(default.log_bytes_per_s),
            key_bytes,
            value_bytes,
            changes,
            batch_bytes,
            state_bytes,
            object_bytes,
            event_bytes,
            ..default
        }
    }

    /// Returns the limits that apply to writes.
    pub fn write_limits(&self) -> WriteLimits {
        let Limits {
            key_bytes,
            value_bytes,
            changes,
            batch_bytes,
            state_bytes,
            object_bytes,
            event_bytes,
            ..
        } = *self;
        WriteLimits { key_bytes, value_bytes, changes, batch_bytes, state_bytes, object_bytes, event_bytes }
    }

    /// Checks that each limit is in the allowed range, and reports the first that is not.
    pub fn check(&self) -> Result<(), LimitsError> {
        let rows: [(&'static str, u64, u64, u64); 18] = [
            ("deadline_ms", self.deadline_ms.into(), 1, 600_000),
            ("memory_bytes", self.memory_bytes, 64 * KIB, Self::MEMORY_BYTES_MAX),
            ("table_elements", self.table_elements.into(), 0, 1_000_000),
            ("instances", self.instances.into(), 1, 1_000),
            ("tables", self.tables.into(), 1, 1_000),
            ("reply_bytes", self.reply_bytes, 0, 64 * MIB),
            ("reply_headers", self.reply_headers.into(), 0, 1_000),
            ("reply_header_bytes", self.reply_header_bytes.into(), 0, 256 * KIB),
            ("log_bytes_per_s", self.log_bytes_per_s.into(), 0, 16 * MIB),
            ("log_line_bytes", self.log_line_bytes.into(), 0, 64 * KIB),
            ("handles", self.handles.into(), 0, 100_000),
            ("key_bytes", self.key_bytes.into(), 1, KEY_BYTES_MAX.into()),
            ("value_bytes", self.value_bytes.into(), 0, VALUE_BYTES_MAX.into()),
            ("changes", self.changes.into(), 0, 10_000),
            ("batch_bytes", self.batch_bytes, 0, BATCH_BYTES_MAX),
            ("state_bytes", self.state_bytes, 0, 64 * 1024 * MIB),
            ("object_bytes", self.object_bytes.unwrap_or(1), 1, 64 * 1024 * MIB),
            ("event_bytes", self.event_bytes.into(), 0, EVENT_BYTES_MAX.into()),
        ];
        match rows.into_iter().find(|(_, value, min, max)| value < min || value > max) {
            Some((name, value, min, max)) => Err(LimitsError { name, value, min, max }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_limits_are_valid() {
        assert_eq!(Limits::default().check(), Ok(()));
    }

    #[test]
    fn error_names_invalid_limit() {
        let greedy = Limits { memory_bytes: 1 << 40, ..Limits::default() };
        assert_eq!(
            greedy.check().unwrap_err().to_string(),
            "limit memory_bytes is 1099511627776; it must be at least 65536 and at most 1073741824"
        );
    }
}
