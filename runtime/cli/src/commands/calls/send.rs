//! `shardloom send`: sends a message, which is an asynchronous call that takes effect exactly once.

use std::mem;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};
use shardloom_api::Code;
use shardloom_api::messages::SEND;
use ureq::http::Method;

use super::invocation::InvocationArgs;
use crate::client::{ClientError, LONG_TIMEOUT, OutgoingRequest, RawResponse};
use crate::global::Global;
use crate::output;

/// Duration of each long poll, shorter than any proxy's timeout.
const WAIT_MS: u64 = 10_000;
/// The first poll is shorter, so that the reason for a delay is reported early.
const FIRST_WAIT_MS: u64 = 500;
/// HTTP status while the message is pending.
const STATUS_PENDING: u16 = 202;
/// How long failed polls are retried. This is longer than a failover or a node restart.
const RETRY_FOR: Duration = Duration::from_secs(15);
/// Delay after a failed poll.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Send a message to a key.
///
/// A message is an asynchronous call that takes effect exactly once. When the command returns, a quorum of
/// the shard's replicas has written the message to disk.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom send billing ada charge 30
  shardloom send billing ada charge 30 --wait
  shardloom send photos ada resize --body @photo.jpg")]
pub struct SendMessage {
    /// Workload name.
    workload: String,
    /// Key that receives the message.
    key: String,
    #[command(flatten)]
    invocation: InvocationArgs,
    /// File with a caller token, for workloads deployed with `--callers`. If you omit this flag and the
    /// workload requires a token, the token saved by `shardloom login` is used.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Wait until the message is processed, and print the reply body.
    #[arg(long)]
    wait: bool,
}

impl SendMessage {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.caller_client(self.token_file.as_deref())?;
        let output = global.output();
        let invocation = self.invocation.read()?;
        let request =
            OutgoingRequest::new(Method::POST, invocation.target(SEND.path, &self.workload, &self.key));
        let response =
            client.send(request.body(&invocation.body).deadline(LONG_TIMEOUT).token_on_challenge())?;
        let location = response.header("location").to_owned();
        if !self.wait {
            let response: Value = serde_json::from_slice(&response.body)?;
            return output.print(&response, || format!("sent; its reply will be at {location}\n"));
        }
        let mut wait_ms = FIRST_WAIT_MS;
        let RawResponse { status, body, .. } = await_reply(&location, RETRY_FOR, || {
            let path = format!("{location}?wait_ms={}", mem::replace(&mut wait_ms, WAIT_MS));
            let request = OutgoingRequest::new(Method::GET, path)
                .deadline(LONG_TIMEOUT + Duration::from_millis(WAIT_MS));
            client.send(request.token_on_challenge())
        })?;
        if output.is_json() {
            let body = String::from_utf8_lossy(&body);
            return output.print(&json!({ "status": status, "body": body }), String::new);
        }
        output.print_reply(&body)
    }
}

/// Polls for the reply to an accepted message. The error of a poll describes only the poll, so it is never
/// reported as the message's outcome.
fn await_reply(
    location: &str,
    retry_for: Duration,
    mut poll: impl FnMut() -> Result<RawResponse, ClientError>,
) -> Result<RawResponse, ClientError> {
    let (mut failing_since, mut last_reason) = (None, Vec::new());
    loop {
        let error = match poll() {
            Ok(reply) if reply.status == STATUS_PENDING => {
                if !reply.body.is_empty() && reply.body != last_reason {
                    output::print_stderr(format!(
                        "shardloom: waiting: {}",
                        String::from_utf8_lossy(&reply.body).trim()
                    ));
                }
                (failing_since, last_reason) = (None, reply.body);
                continue;
            }
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        let is_transient = match &error {
            // The message's own outcome: the handler rejected it, or it is a dead letter.
            ClientError::Rejected { problem, .. } if problem.code == Code::Failed.name() => {
                return Err(error);
            }
            ClientError::Rejected { problem, .. } => problem.retryable,
            ClientError::Unreachable { .. } => true,
            _ => false,
        };
        if !is_transient || failing_since.get_or_insert_with(Instant::now).elapsed() >= retry_for {
            return Err(ClientError::ReplyPending {
                location: location.to_owned(),
                reason: error.to_string(),
            });
        }
        sleep(RETRY_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_error::{as_json, parse_error_response};

    const LOCATION: &str = "/v1/sent/w/k/1";

    fn problem(status: u16, code: &str, executed: &str) -> Result<RawResponse, ClientError> {
        let body = json!({
            "status": status, "code": code, "title": "", "detail": "", "executed": executed,
            "retryable": status == 503, "epoch": 0,
        });
        Err(parse_error_response("node", status, body.to_string().as_bytes()))
    }

    fn reply(status: u16) -> Result<RawResponse, ClientError> {
        Ok(RawResponse { server: String::new(), status, headers: Default::default(), body: Vec::new() })
    }

    fn error_of(poll: Result<RawResponse, ClientError>) -> Value {
        let mut poll = Some(poll);
        as_json(&await_reply(LOCATION, Duration::ZERO, || poll.take().unwrap()).unwrap_err().into())
    }

    #[test]
    fn transient_poll_errors_are_retried() {
        let mut polls = [reply(STATUS_PENDING), problem(503, "resharding", "no"), reply(200)].into_iter();
        let reply = await_reply(LOCATION, Duration::MAX, || polls.next().unwrap());
        assert_eq!(reply.unwrap().status, 200);
    }

    #[test]
    fn poll_error_is_not_the_outcome() {
        let unreachable = Err(ClientError::Unreachable { failure_details: String::new(), hint: "" });
        for poll in [problem(503, "resharding", "no"), problem(401, "unauthenticated", "no"), unreachable] {
            let error = error_of(poll);
            assert_eq!((&error["executed"], &error["retryable"]), (&json!("unknown"), &json!(false)));
            assert_eq!(error["location"], LOCATION);
        }
        assert_eq!(error_of(problem(422, "failed", "rolled-back"))["executed"], "rolled-back");
    }
}
