//! One attempt at a call, and its outcome.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::http::call_path;
use crate::http::{HttpClient, Reply};

/// The extra time that the client waits beyond the call timeout.
const SLACK: Duration = Duration::from_secs(2);

/// The outcome of an attempt.
#[derive(Debug)]
pub enum AttemptOutcome {
    /// The guest replied, possibly with an application error.
    Answered(Box<Reply>),
    /// The call was not executed and never will be. Holds a description of the error.
    NotExecuted(String),
    /// The call may have been executed, or may still be. Holds a description of the error.
    Unknown(String),
}

/// The parameters of one attempt.
pub struct Attempt<'a> {
    pub workload: &'a str,
    pub key: &'a str,
    pub method: &'a str,
    pub body: &'a [u8],
    pub idempotency_key: Option<&'a str>,
    /// The call timeout that the node enforces.
    pub timeout: Duration,
}

impl Attempt<'_> {
    /// Sends the call to a node.
    pub fn send(&self, http: &HttpClient, node: &str) -> AttemptOutcome {
        self.send_timed(http, node).0
    }

    /// Like [`Attempt::send`]. Also returns when the node's reply arrived, if there was one.
    pub fn send_timed(&self, http: &HttpClient, node: &str) -> (AttemptOutcome, Option<Instant>) {
        let path = call_path(self.workload, self.key, self.method);
        let mut request = http.request("POST", format!("{node}{path}")).body(self.body);
        request = request.header("shardloom-timeout-ms", &self.timeout.as_millis().to_string());
        if let Some(key) = self.idempotency_key {
            request = request.header("idempotency-key", key);
        }
        match request.timeout(self.timeout + SLACK).send() {
            Ok(reply) => {
                let answered_at = reply.received;
                (classify(reply), Some(answered_at))
            }
            Err(error) => {
                // A refused connection means that the node never received the call.
                let is_refused = |cause: &(dyn std::error::Error + 'static)| {
                    let error_kind = cause.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
                    let inner = match cause.downcast_ref::<ureq::Error>() {
                        Some(ureq::Error::Io(inner)) => Some(inner.kind()),
                        _ => None,
                    };
                    error_kind.or(inner) == Some(ErrorKind::ConnectionRefused)
                };
                let error_text = format!("{} {} through {node}: {error:#}", self.method, self.key);
                (
                    if error.chain().any(is_refused) {
                        AttemptOutcome::NotExecuted(error_text)
                    } else {
                        AttemptOutcome::Unknown(error_text)
                    },
                    None,
                )
            }
        }
    }
}

fn classify(reply: Reply) -> AttemptOutcome {
    if reply.status == 200 || matches!(reply.code().as_str(), "not-found" | "conflict") {
        return AttemptOutcome::Answered(Box::new(reply));
    }
    let executed = reply.json::<Value>().ok().and_then(|body| body["executed"].as_str().map(str::to_owned));
    let error_text = format!("{} {}", reply.status, reply.text());
    match executed.as_deref() {
        Some("no" | "rolled-back") => AttemptOutcome::NotExecuted(error_text),
        _ => AttemptOutcome::Unknown(error_text),
    }
}
