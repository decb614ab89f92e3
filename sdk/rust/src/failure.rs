//! The error that a handler returns to its caller.

use std::fmt;

use crate::http::FetchError;
use crate::query_error::AskError;
use crate::sql;
use crate::state_error::StateError;

/// The error that a handler returns instead of a reply. The call's writes are rolled back.
///
/// The message is sent to the caller. `?` converts a [`StateError`], an [`AskError`], a [`FetchError`] or an
/// [`sql::Error`] to a `Failure`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The request is invalid (HTTP 400).
    Invalid(String),
    /// The requested resource does not exist (HTTP 404).
    NotFound(String),
    /// The request conflicts with the current state (HTTP 409).
    Conflict(String),
    /// Any other handler error (HTTP 422).
    Failed(String),
}

impl Failure {
    /// Creates a [`Failure::Invalid`].
    pub fn invalid(message: impl Into<String>) -> Failure {
        Failure::Invalid(message.into())
    }

    /// Creates a [`Failure::NotFound`].
    pub fn not_found(message: impl Into<String>) -> Failure {
        Failure::NotFound(message.into())
    }

    /// Creates a [`Failure::Conflict`].
    pub fn conflict(message: impl Into<String>) -> Failure {
        Failure::Conflict(message.into())
    }

    /// Creates a [`Failure::Failed`].
    pub fn failed(message: impl Into<String>) -> Failure {
        Failure::Failed(message.into())
    }

    /// Returns the message that is sent to the caller.
    pub fn text(&self) -> &str {
        match self {
            Failure::Invalid(text)
            | Failure::NotFound(text)
            | Failure::Conflict(text)
            | Failure::Failed(text) => text,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            Failure::Invalid(_) => "invalid",
            Failure::NotFound(_) => "not found",
            Failure::Conflict(_) => "conflict",
            Failure::Failed(_) => "failed",
        };
        write!(f, "{kind}: {}", self.text())
    }
}

impl std::error::Error for Failure {}

impl From<StateError> for Failure {
    /// Attributes oversized data to the caller (`Invalid`), and any other error to the handler (`Failed`).
    fn from(error: StateError) -> Failure {
        match error {
            StateError::TooLarge(message) => Failure::Invalid(message),
            other => Failure::Failed(other.to_string()),
        }
    }
}

impl From<AskError> for Failure {
    fn from(error: AskError) -> Failure {
        Failure::Failed(error.to_string())
    }
}

impl From<FetchError> for Failure {
    fn from(error: FetchError) -> Failure {
        Failure::Failed(error.to_string())
    }
}

impl From<sql::Error> for Failure {
    fn from(error: sql::Error) -> Failure {
        match error {
            sql::Error::NoRows => Failure::NotFound(error.to_string()),
            other => Failure::Failed(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_too_large_maps_to_invalid() {
        assert_eq!(Failure::from(StateError::TooLarge("w".to_owned())), Failure::invalid("w"));
        assert_matches!(Failure::from(StateError::QuotaExceeded), Failure::Failed(_));
        assert_matches!(Failure::from(StateError::Closed), Failure::Failed(_));
        assert_matches!(Failure::from(StateError::Damaged("w".to_owned())), Failure::Failed(_));
    }

    #[test]
    fn displays_kind_and_message() {
        assert_eq!(Failure::not_found("no such order").to_string(), "not found: no such order");
    }
}
