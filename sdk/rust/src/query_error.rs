//! Query errors.

use std::fmt;

/// The error returned when a query fails. The call that sent the query continues.
///
/// It displays as its kind and message, such as `declined: there is no such item`. `?` converts it to a
/// [`Failure::Failed`](crate::Failure) with that text.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AskError {
    /// The key, method or body is not valid for a query.
    Invalid(String),
    /// The grant is missing, the workload does not exist, or the current call is itself a query.
    Refused(String),
    /// The queried object returned a failure, with this message.
    Declined(String),
    /// The queried object trapped, tried to write or exceeded the reply limit, or the query timed out.
    Failed(String),
}

impl AskError {
    /// Returns the message without the kind.
    pub fn words(&self) -> &str {
        match self {
            AskError::Invalid(message)
            | AskError::Refused(message)
            | AskError::Declined(message)
            | AskError::Failed(message) => message,
        }
    }
}

impl fmt::Display for AskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            AskError::Invalid(_) => "invalid",
            AskError::Refused(_) => "refused",
            AskError::Declined(_) => "declined",
            AskError::Failed(_) => "failed",
        };
        write!(f, "{kind}: {}", self.words())
    }
}

impl std::error::Error for AskError {}
