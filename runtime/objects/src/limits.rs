//! Limits on one call's writes, and the errors for exceeding them.

use shardloom_protocol::workload::WorkloadLimits;

use crate::key_layout::BUCKET_NAME_BYTES_MAX;

/// Maximum size of a guest's key. The database stores whole keys in its nodes, so long keys slow down every
/// lookup.
pub const KEY_BYTES_MAX: u32 = 1 << 10;
/// Maximum size of a value. It is held in memory in full, both in transit and by the guest.
pub const VALUE_BYTES_MAX: u32 = 8 << 20;
/// Maximum bytes that one call may change: two values of maximum size.
pub const BATCH_BYTES_MAX: u64 = 2 * VALUE_BYTES_MAX as u64;
/// Maximum body size of a timer, of a handler's query, and below format level 12 of a handler's message. A
/// timer or such a message is one ordinary row, which is limited to 60 KiB.
pub const BODY_BYTES_MAX: u32 = 48 << 10;
/// Maximum body size of a message. It is one row, which each step of its delivery reads and logs in full.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum bytes of keys, timers and messages that one call may change. They must fit in one log entry,
/// unlike values. [Large rows](shardloom_protocol::batch::large_row_bytes) have a separate limit.
pub const ENTRY_BYTES_MAX: u64 = 1 << 20;
/// The highest `event_bytes` limit. A call's events travel in one peer message, like the body of a call.
pub const EVENT_BYTES_MAX: u32 = 8 << 20;

/// A workload's write limits.
#[derive(Debug, Clone, Copy)]
pub struct WriteLimits {
    /// Maximum size of a key, as the guest sees it.
    pub key_bytes: u32,
    /// Maximum size of a value.
    pub value_bytes: u32,
    /// Maximum number of keys that one call may change.
    pub changes: u32,
    /// Maximum bytes of keys and values that one call may change.
    pub batch_bytes: u64,
    /// Maximum bytes of keys and values that the workload may store on one shard.
    pub state_bytes: u64,
    /// Maximum [size](crate::object_size) of one object.
    pub object_bytes: Option<u64>,
    /// Maximum size of one call's events, and of an ephemeral event.
    pub event_bytes: u32,
}

/// The reason why a guest's operation was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The operation is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The workload is not permitted to do this.
    #[error("{0}")]
    NotGranted(String),
    /// A limit was exceeded. The message names it.
    #[error("{0}")]
    TooLarge(String),
    /// The workload's state quota on this shard was exceeded.
    #[error("the workload's state on this shard would exceed the state_bytes limit of {0}")]
    Quota(u64),
    #[error(
        "the object would exceed the object_bytes limit of {0}: delete some of its data, or raise the limit"
    )]
    ObjectQuota(u64),
}

/// Describes a message in the error for its size.
#[derive(Clone, Copy, Debug)]
pub struct MessageSize<'a> {
    /// The receiving workload.
    pub workload: &'a str,
    /// The receiving key.
    pub key: &'a str,
    pub method: &'a str,
    pub body_bytes: usize,
}

impl MessageSize<'_> {
    /// Checks the body against [`MESSAGE_BYTES_MAX`].
    pub fn check(self) -> Result<(), Rejection> {
        if self.body_bytes <= MESSAGE_BYTES_MAX {
            return Ok(());
        }
        Err(self.rejection(&format!("the limit is {MESSAGE_BYTES_MAX}")))
    }

    /// Returns the error for exceeding the limit that `reason` describes.
    pub fn rejection(self, reason: &str) -> Rejection {
        let MessageSize { workload, key, method, body_bytes } = self;
        Rejection::TooLarge(format!(
            "the message {method:?} to {key:?} in {workload} has a body of {body_bytes} bytes; {reason}"
        ))
    }
}

/// The limits of a deploy that sets none.
impl Default for WriteLimits {
    fn default() -> WriteLimits {
        WriteLimits {
            key_bytes: KEY_BYTES_MAX,
            value_bytes: VALUE_BYTES_MAX,
            // Kept small because a replica applies a whole batch in one step, before the next call's.
            changes: 1_000,
            batch_bytes: BATCH_BYTES_MAX,
            // Small enough to move to another node within seconds, along with the shard.
            state_bytes: 256 << 20,
            object_bytes: None,
            // Enough for a pasted image, or for a large document as one update.
            event_bytes: 4 << 20,
        }
    }
}

impl WriteLimits {
    /// Returns a deploy's limits, with defaults for those it does not set.
    pub fn from_workload(workload_limits: &WorkloadLimits) -> WriteLimits {
        let default = WriteLimits::default();
        WriteLimits {
            key_bytes: workload_limits.key_bytes.unwrap_or(default.key_bytes),
            value_bytes: workload_limits.value_bytes.unwrap_or(default.value_bytes),
            changes: workload_limits.changes.unwrap_or(default.changes),
            batch_bytes: workload_limits.batch_bytes.unwrap_or(default.batch_bytes),
            state_bytes: workload_limits.state_bytes.unwrap_or(default.state_bytes),
            object_bytes: workload_limits.object_bytes,
            event_bytes: workload_limits.event_bytes.unwrap_or(default.event_bytes),
        }
    }

    /// Returns `batch_bytes`, plus an allowance for keys and bucket names if it is at its maximum, so that
    /// two values of maximum size still fit.
    pub(crate) fn batch_bytes_with_keys(&self) -> u64 {
        let keys = 2 * (u64::from(KEY_BYTES_MAX) + BUCKET_NAME_BYTES_MAX as u64 + 2);
        self.batch_bytes + if self.batch_bytes == BATCH_BYTES_MAX { keys } else { 0 }
    }

    pub(crate) fn batch_too_large(&self, bytes: u64) -> Rejection {
        Rejection::TooLarge(format!(
            "this call's changes total {bytes} bytes; batch_bytes allows {}: split the work into several calls",
            self.batch_bytes
        ))
    }

    pub(crate) fn check_sizes(&self, key: &[u8], value: &[u8]) -> Result<(), Rejection> {
        for (label, bytes, name, max) in [
            ("key", key.len(), "key_bytes", self.key_bytes),
            ("value", value.len(), "value_bytes", self.value_bytes),
        ] {
            if bytes as u64 > u64::from(max) {
                return Err(Rejection::TooLarge(format!(
                    "the {label} has {bytes} bytes; {name} allows {max}"
                )));
            }
        }
        Ok(())
    }
}
