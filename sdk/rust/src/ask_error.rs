//! Why a question has no answer.

use std::fmt;

/// Why a question has no answer. The call goes on.
///
/// It reads as its case and its words: `declined: there is no such item`. A `?` makes a [`Failure::Failed`](crate::Failure) of that.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AskError {
    /// No question can have this key, method or body.
    Invalid(String),
    /// There is no grant or no such workload, or the call is a question itself.
    Refused(String),
    /// The object does not want to answer; the words are its own.
    Declined(String),
    /// It has trapped, tried to write or answered too much, or nobody has answered in time.
    Failed(String),
}

impl AskError {
    /// The words alone, without the case.
    pub fn words(&self) -> &str {
        match self {
            AskError::Invalid(words)
            | AskError::Refused(words)
            | AskError::Declined(words)
            | AskError::Failed(words) => words,
        }
    }
}

impl fmt::Display for AskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let case = match self {
            AskError::Invalid(_) => "invalid",
            AskError::Refused(_) => "refused",
            AskError::Declined(_) => "declined",
            AskError::Failed(_) => "failed",
        };
        write!(f, "{case}: {}", self.words())
    }
}

impl std::error::Error for AskError {}
