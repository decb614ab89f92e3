//! State errors.

use std::fmt;

/// The error returned when a write is rejected or a value is malformed. The call continues, with the state
/// unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateError {
    /// The key, the value or the call's total writes exceed a limit. The message names the limit.
    TooLarge(String),
    /// The timer name, due time, message method or topic is invalid, or the key is not valid for a timer or
    /// message. The error message gives the reason.
    Invalid(String),
    /// The message's target workload does not exist or is not granted, or a query tried to publish to
    /// subscribers.
    Refused(String),
    /// The write would exceed the workload's storage quota on this shard.
    QuotaExceeded,
    /// The reply has started, so no more writes are allowed.
    Closed,
    /// A value cannot be decoded as the requested type, or cannot be serialized as JSON.
    Damaged(String),
}

impl fmt::Display for StateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StateError::TooLarge(message)
            | StateError::Invalid(message)
            | StateError::Refused(message)
            | StateError::Damaged(message) => f.write_str(message),
            StateError::QuotaExceeded => f.write_str("this shard has no room for more keys"),
            StateError::Closed => f.write_str("cannot write after the reply has started"),
        }
    }
}

impl std::error::Error for StateError {}
