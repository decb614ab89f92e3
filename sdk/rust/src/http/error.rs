//! The error of an outbound request.

use std::{fmt, io};

/// The reason that no response arrived, or that its body was interrupted. An error status is not an error.
///
/// `?` converts it to [`Failure::Failed`](crate::Failure::Failed).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchError {
    code: String,
    message: String,
}

impl FetchError {
    /// Returns the `wasi:http` error code, such as `HTTP-request-denied` or `connection-timeout`. The SDK
    /// adds `invalid-request` for a request that it cannot send, and `invalid-body` for a response that it
    /// cannot decode.
    pub fn code(&self) -> &str {
        &self.code
    }

    pub(crate) fn new(authority: &str, code: &str, detail: Option<&str>) -> FetchError {
        let detail = match code {
            "HTTP-request-denied" => {
                format!(": the workload has no grant for this host: deploy with `--grant http:{authority}`")
            }
            "destination-IP-prohibited" => {
                ": components cannot connect to the local machine or to cluster nodes, and the grants \
                 http:public and http:*.DOMAIN reach only public addresses"
                    .to_owned()
            }
            "connection-limit-reached" => {
                let advice = "read or drop each response, or raise the node's limits.outgoing_requests_max";
                format!(": timed out waiting for a request slot: {advice}")
            }
            _ => detail.map_or_default(|detail| format!(": {detail}")),
        };
        FetchError { code: code.to_owned(), message: format!("{authority}: {code}{detail}") }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> FetchError {
        FetchError { code: "invalid-request".to_owned(), message: message.into() }
    }

    pub(crate) fn unreadable_body(error: &io::Error) -> FetchError {
        FetchError::invalid(format!("cannot read the request body: {error}"))
    }

    pub(super) fn undecodable_body(error: impl fmt::Display) -> FetchError {
        let message = format!("cannot decode the response body: {error}");
        FetchError { code: "invalid-body".to_owned(), message }
    }
}

impl fmt::Display for FetchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for FetchError {}
