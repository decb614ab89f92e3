//! An error as a node answers it: one of the codes of `shardloom-api`, with what is to be said of this very
//! one.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
pub use shardloom_api::Code;
use shardloom_api::endpoint::segment;
use shardloom_api::problem;
use shardloom_protocol::call::Executed;
use shardloom_sharding::ids::{Epoch, NodeId};

use crate::access::{Refusal, Target};
use crate::view::View;

/// Marks a response that is no component's.
#[derive(Debug, Clone, Copy)]
pub struct ByNode;

/// One error for one caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// What went wrong.
    pub code: Code,
    /// What the caller should know about this very error.
    pub detail: String,
    /// What became of the call.
    pub executed: Executed,
    /// The shard's epoch, as far as this node knew one.
    pub epoch: Epoch,
    /// In how many seconds to come again, where that is known.
    pub retry_after_s: Option<u64>,
    /// What is wrong with the token that was shown, by RFC 6750.
    pub challenge: Option<String>,
}

impl Problem {
    /// An error with what the code says about execution.
    pub fn new(code: Code, detail: impl Into<String>) -> Problem {
        Problem {
            code,
            detail: detail.into(),
            executed: code.executed(),
            epoch: Epoch(0),
            retry_after_s: None,
            challenge: None,
        }
    }

    /// A live node has not confirmed what a deploy needs.
    pub fn not_confirmed(node: NodeId, reason: &str) -> Problem {
        let detail = format!(
            "node {node} did not confirm that it is ready for the deploy, so nothing was changed: {reason}"
        );
        Problem::new(Code::NotConfirmed, detail)
    }

    /// The error for a workload that is not deployed. It names the operation that locks the workload, if any.
    pub fn unknown_workload(view: &View, name: &str) -> Problem {
        let detail = match view.operations.check_unlocked(name) {
            Ok(()) => format!("workload {name:?} not found"),
            Err(lock) => format!("workload {name:?} is not deployed at the moment: {lock}"),
        };
        Problem::new(Code::UnknownWorkload, detail)
    }

    /// The same with something else known about execution.
    #[must_use]
    pub fn executed(self, executed: Executed) -> Problem {
        Problem { executed, ..self }
    }

    /// The same with an epoch.
    #[must_use]
    pub fn at(self, epoch: Epoch) -> Problem {
        Problem { epoch, ..self }
    }

    /// The same with when to come again.
    #[must_use]
    pub fn retry_after(self, seconds: u64) -> Problem {
        Problem { retry_after_s: Some(seconds), ..self }
    }

    /// Whether sending the same request again is both safe and promising.
    pub fn is_retryable(&self) -> bool {
        self.executed == Executed::No && self.code.passes()
    }

    /// The HTTP status.
    pub fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// The body of the reply.
    pub fn body(&self) -> problem::Problem {
        problem::Problem {
            status: self.code.status(),
            code: self.code.name().to_owned(),
            title: self.code.title().to_owned(),
            detail: self.detail.clone(),
            executed: self.executed.name().to_owned(),
            retryable: self.is_retryable(),
            epoch: self.epoch.0,
        }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Problem {
        let challenge = match &refusal {
            // Nothing was shown that could be wrong.
            Refusal::NothingFit(_) | Refusal::NodesOnly | Refusal::HostOnly | Refusal::Unclear => None,
            Refusal::Unknown => Some(INVALID_TOKEN.to_owned()),
            Refusal::TooLittle { needs, .. } => Some(insufficient(needs.name())),
            Refusal::Elsewhere { asked: Target::Workload(workload), .. } => {
                Some(insufficient(&format!("workload:{}", segment(workload))))
            }
            Refusal::Elsewhere { .. } | Refusal::Beyond { .. } => Some(insufficient("cluster")),
        };
        Problem { challenge, ..Problem::new(refusal.code(), refusal.to_string()) }
    }
}

/// By RFC 6750: the token is good, and not for this; and what one must be for.
fn insufficient(scope: &str) -> String {
    format!("error=\"insufficient_scope\", scope=\"{scope}\"")
}

/// By RFC 6750: the token is malformed, has expired, or was revoked.
pub const INVALID_TOKEN: &str = "error=\"invalid_token\"";

/// What a client that gets a 503 should wait: elections and hand-overs take about that long.
const RETRY_AFTER_S: u64 = 1;

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.status(), Json(self.body())).into_response();
        response.extensions_mut().insert(ByNode);
        // For clients that need the error in another protocol.
        response.extensions_mut().insert(self.clone());
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(problem::MEDIA_TYPE));
        let default = (self.status() == StatusCode::SERVICE_UNAVAILABLE).then_some(RETRY_AFTER_S);
        if let Some(seconds) = self.retry_after_s.or(default) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.code == Code::Unauthenticated || self.challenge.is_some() {
            let told = self.challenge.map_or_else(String::new, |told| format!(", {told}"));
            if let Ok(challenge) = HeaderValue::try_from(format!("Bearer realm=\"shardloom\"{told}")) {
                headers.insert(header::WWW_AUTHENTICATE, challenge);
            }
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_did_not_run_and_may_pass_is_retryable() {
        assert!(Problem::new(Code::Overloaded, "").is_retryable());
        assert!(!Problem::new(Code::DeadlineExceeded, "").is_retryable());
        assert!(Problem::new(Code::DeadlineExceeded, "").executed(Executed::No).is_retryable());
        assert!(!Problem::new(Code::OwnerLost, "").is_retryable());
        assert!(!Problem::new(Code::UnknownWorkload, "").is_retryable());
    }

    #[test]
    fn a_503_says_when_to_come_back() {
        let response = Problem::new(Code::NoLeader, "").into_response();
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
        assert_eq!(response.headers()[header::CONTENT_TYPE], "application/problem+json");
        let bounded = Problem::new(Code::TooManyCalls, "").retry_after(30);
        assert_eq!(bounded.into_response().headers()[header::RETRY_AFTER], "30");
    }
}
