//! Call errors, and whether a failed call executed.

use std::time::Duration;

use serde::Deserialize;

use crate::address::Address;

/// Whether a failed call executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Executed {
    /// The call did not run and never will.
    No,
    /// The call ran and was rolled back.
    RolledBack,
    /// The call may have run, or may still run.
    Unknown,
}

/// The error returned when a call gets no reply.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}")]
pub struct CallError {
    /// The cause of the failure.
    pub reason: Reason,
    /// Whether the call executed, across all attempts.
    pub executed: Executed,
}

/// The cause of a failed call, from its last attempt.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// The workload rejected the call.
    #[error(transparent)]
    Failure(Failure),
    /// A node rejected the call or reported that it failed.
    #[error("{0}")]
    Problem(Problem),
    /// The client could not connect.
    #[error("{address} cannot be reached: {words}")]
    Unreachable {
        /// The last node that was tried.
        address: Address,
        /// The error message.
        words: String,
    },
    /// The request was sent, but no response arrived.
    #[error("{address} did not respond after the call was sent: {words}")]
    Lost {
        /// The node that the request was sent to.
        address: Address,
        /// The error message.
        words: String,
    },
    /// The response did not come from a Shardloom node.
    #[error("unexpected response from {address}: status {status}, {words}")]
    Strange {
        /// The address that the request was sent to.
        address: Address,
        /// The HTTP status.
        status: u16,
        /// A description of what is wrong with the response.
        words: String,
    },
    /// The deadline passed.
    #[error("no reply within {} ms", .0.as_millis())]
    Deadline(Duration),
    /// The call cannot be encoded as a request.
    #[error("the call cannot be sent: {0}")]
    Unfit(String),
}

/// An error returned by the workload. The call's writes are rolled back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The request is invalid.
    #[error("invalid: {0}")]
    Invalid(String),
    /// The requested resource does not exist.
    #[error("not found: {0}")]
    NotFound(String),
    /// The request conflicts with the current state.
    #[error("conflict: {0}")]
    Conflict(String),
    /// Any other workload error.
    #[error("failed: {0}")]
    Failed(String),
}

/// A cluster error, parsed from `application/problem+json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, thiserror::Error)]
#[error("{detail} ({status} {code})")]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// The error code, one of a fixed set defined by the API.
    pub code: String,
    /// A description of this occurrence.
    pub detail: String,
    /// Whether this attempt executed.
    pub executed: Executed,
    /// Whether the same request may succeed later.
    pub retryable: bool,
}

impl CallError {
    /// Returns true if retrying the call may succeed and cannot execute it twice. The client has already used
    /// up its own retries, so this is for callers that can wait longer.
    pub fn is_retryable(&self) -> bool {
        self.executed == Executed::No
            && match &self.reason {
                Reason::Problem(problem) => problem.retryable || problem.executed == Executed::Unknown,
                Reason::Unreachable { .. } | Reason::Lost { .. } | Reason::Deadline(_) => true,
                Reason::Strange { status, .. } => matches!(status, 429 | 500..),
                _ => false,
            }
    }

    /// Returns the workload's error, if the workload rejected the call.
    pub fn failure(&self) -> Option<&Failure> {
        match &self.reason {
            Reason::Failure(failure) => Some(failure),
            _ => None,
        }
    }

    /// Returns the API error code, if the cause is a [`Problem`].
    pub fn code(&self) -> Option<&str> {
        match &self.reason {
            Reason::Problem(problem) => Some(&problem.code),
            _ => None,
        }
    }

    /// Replaces `Unknown` with `No`, since a query has no effects.
    pub(crate) fn for_query(self) -> CallError {
        match self.executed {
            Executed::Unknown => CallError { executed: Executed::No, ..self },
            Executed::No | Executed::RolledBack => self,
        }
    }

    pub(crate) fn invalid_call(message: impl ToString) -> CallError {
        CallError { reason: Reason::Unfit(message.to_string()), executed: Executed::No }
    }
}

impl Problem {
    /// Converts workload error codes to a [`Failure`], and wraps any other problem.
    pub(crate) fn into_reason(self) -> Reason {
        Reason::Failure(match self.code.as_str() {
            "invalid" => Failure::Invalid(self.detail),
            "not-found" => Failure::NotFound(self.detail),
            "conflict" => Failure::Conflict(self.detail),
            "failed" => Failure::Failed(self.detail),
            _ => return Reason::Problem(self),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(code: &str, executed: Executed, retryable: bool) -> CallError {
        let (code, detail) = (code.to_owned(), "words".to_owned());
        let reason = Problem { status: 503, code, detail, executed, retryable }.into_reason();
        CallError { reason, executed }
    }

    #[test]
    fn distinguishes_workload_and_cluster_errors() {
        let conflict = problem("conflict", Executed::RolledBack, false);
        assert_eq!(conflict.failure(), Some(&Failure::Conflict("words".to_owned())));
        assert_eq!(conflict.code(), None);
        let other = problem("deploy-conflict", Executed::No, true);
        assert_eq!((other.failure(), other.code()), (None, Some("deploy-conflict")));
        assert_eq!(other.to_string(), "words (503 deploy-conflict)");
    }

    #[test]
    fn only_unexecuted_transient_errors_are_retryable() {
        assert!(problem("no-leader", Executed::No, true).is_retryable());
        assert!(!problem("bad-request", Executed::No, false).is_retryable());
        assert!(!problem("owner-lost", Executed::Unknown, true).is_retryable());
        assert!(!problem("invalid", Executed::RolledBack, false).is_retryable());
        assert!(!CallError::invalid_call("x").is_retryable());
    }
}
