//! Builder for requests to a node.

use std::time::Duration;

use serde::Serialize;
use shardloom_api::{Endpoint, Verb};
use ureq::http::Method;

/// Timeout for requests that need no significant work.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for requests that wait for all nodes to compile.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(300);

/// When a request carries the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenPolicy {
    Always,
    /// Only after a node has rejected the request without it.
    OnChallenge,
    Never,
}

/// A request to a node.
pub struct OutgoingRequest<'a> {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: &'a [u8],
    pub(crate) deadline: Option<Duration>,
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) authorized: TokenPolicy,
    pub(crate) progress: Option<indicatif::ProgressBar>,
}

impl<'a> OutgoingRequest<'a> {
    /// Creates a request with the admin token and no body.
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            headers: Vec::new(),
            body: &[],
            deadline: Some(SHORT_TIMEOUT),
            idle_timeout: None,
            authorized: TokenPolicy::Always,
            progress: None,
        }
    }

    /// Creates a request to an admin API endpoint.
    pub fn for_endpoint<Q: Serialize, B, R>(
        endpoint: &Endpoint<Q, B, R>,
        parameter: &str,
        query: &Q,
    ) -> Self {
        let method = match endpoint.verb {
            Verb::Get | Verb::Any => Method::GET,
            Verb::Post => Method::POST,
            Verb::Put => Method::PUT,
            Verb::Delete => Method::DELETE,
        };
        Self::new(method, endpoint.target(parameter, query))
    }

    /// Sets the body.
    pub fn body(mut self, body: &'a [u8]) -> Self {
        self.body = body;
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Sets the timeout for the response.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Omits the token.
    pub fn without_token(mut self) -> Self {
        self.authorized = TokenPolicy::Never;
        self
    }

    /// Sends the token only if the node requires it. Most calls need none, and should not expose it.
    pub fn token_on_challenge(mut self) -> Self {
        self.authorized = TokenPolicy::OnChallenge;
        self
    }

    /// Reports upload progress to `bar`.
    pub fn progress(mut self, bar: indicatif::ProgressBar) -> Self {
        self.progress = Some(bar);
        self
    }
}
