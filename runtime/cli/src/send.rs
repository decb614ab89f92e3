//! `shardloom send`: a call that is carried out once, and that nobody has to wait for.

use std::mem;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};
use shardloom_api::Code;
use shardloom_api::endpoint::segment;
use shardloom_api::messages::SEND;
use ureq::http::Method;

use super::call::body_of;
use super::client::{ClientError, Outgoing, Reply, SLOW};
use super::global::Global;
use super::output;

/// How long a node is asked to wait for a message each time: less than any proxy between allows.
const WAIT_MS: u64 = 10_000;
/// The first poll is shorter, so that the reason for a delay is reported early.
const FIRST_WAIT_MS: u64 = 500;
/// The status while the message waits.
const WAITS: u16 = 202;
/// How long failed polls are retried: longer than a failover or a node's restart.
const RETRY_FOR: Duration = Duration::from_secs(15);
/// The pause after a failed poll.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Send a message to a key.
///
/// A message is an asynchronous call that takes effect exactly once. When the command returns, a quorum of
/// the shard's replicas has written the message to disk.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom send billing ada --method charge --body 30
  shardloom send billing ada --method charge --body 30 --wait")]
pub struct Send {
    /// Workload name.
    workload: String,
    /// Key that receives the message.
    key: String,
    /// File with a caller token, for workloads deployed with `--callers`. If you omit this flag and the
    /// workload requires a token, the token saved by `shardloom login` is used.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Method to call.
    #[arg(long, default_value = "", hide_default_value = true)]
    method: String,
    /// Message body: literal text, `@FILE`, or `-` for standard input.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT|@FILE|-")]
    body: String,
    /// Wait until the message is processed, and print the reply body.
    #[arg(long)]
    wait: bool,
}

impl Send {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client_of_caller(self.token_file.as_deref())?;
        let output = global.output();
        let path = SEND.path.replace("{workload}", &segment(&self.workload));
        let path = path.replace("{key}", &segment(&self.key));
        let path =
            if self.method.is_empty() { path } else { format!("{path}?method={}", segment(&self.method)) };
        let body = body_of(&self.body)?;
        let sent =
            client.send(Outgoing::new(Method::POST, path).body(&body).deadline(SLOW).token_if_asked())?;
        let location = sent.header("location").to_owned();
        if !self.wait {
            let sent: Value = serde_json::from_slice(&sent.body)?;
            return output.print(&sent, || format!("sent; its reply will be at {location}\n"));
        }
        let mut wait_ms = FIRST_WAIT_MS;
        let Reply { status, body, .. } = await_reply(&location, RETRY_FOR, || {
            let path = format!("{location}?wait_ms={}", mem::replace(&mut wait_ms, WAIT_MS));
            let asked = Outgoing::new(Method::GET, path).deadline(SLOW + Duration::from_millis(WAIT_MS));
            client.send(asked.token_if_asked())
        })?;
        if output.is_json() {
            let body = String::from_utf8_lossy(&body);
            return output.print(&json!({ "status": status, "body": body }), String::new);
        }
        output.answer(&body)
    }
}

/// Polls for the reply to an accepted message. The error of a poll describes only the poll, so it is never
/// reported as the message's outcome.
fn await_reply(
    location: &str,
    retry_for: Duration,
    mut poll: impl FnMut() -> Result<Reply, ClientError>,
) -> Result<Reply, ClientError> {
    let (mut failing_since, mut last_reason) = (None, Vec::new());
    loop {
        let error = match poll() {
            Ok(reply) if reply.status == WAITS => {
                if !reply.body.is_empty() && reply.body != last_reason {
                    output::say(format!(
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
            ClientError::Refused { problem, .. } if problem.code == Code::Failed.name() => return Err(error),
            ClientError::Refused { problem, .. } => problem.retryable,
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
    use crate::client_error::{as_json, refusal};

    const LOCATION: &str = "/v1/sent/w/k/1";

    fn problem(status: u16, code: &str, executed: &str) -> Result<Reply, ClientError> {
        let body = json!({
            "status": status, "code": code, "title": "", "detail": "", "executed": executed,
            "retryable": status == 503, "epoch": 0,
        });
        Err(refusal("node", status, body.to_string().as_bytes()))
    }

    fn reply(status: u16) -> Result<Reply, ClientError> {
        Ok(Reply { server: String::new(), status, headers: Default::default(), body: Vec::new() })
    }

    fn error_of(poll: Result<Reply, ClientError>) -> Value {
        let mut poll = Some(poll);
        as_json(&await_reply(LOCATION, Duration::ZERO, || poll.take().unwrap()).unwrap_err().into())
    }

    #[test]
    fn transient_poll_errors_are_retried() {
        let mut polls = [reply(WAITS), problem(503, "resharding", "no"), reply(200)].into_iter();
        let reply = await_reply(LOCATION, Duration::MAX, || polls.next().unwrap());
        assert_eq!(reply.unwrap().status, 200);
    }

    #[test]
    fn poll_error_is_not_the_outcome() {
        let unreachable = Err(ClientError::Unreachable { tried: String::new(), hint: "" });
        for poll in [problem(503, "resharding", "no"), problem(401, "unauthenticated", "no"), unreachable] {
            let error = error_of(poll);
            assert_eq!((&error["executed"], &error["retryable"]), (&json!("unknown"), &json!(false)));
            assert_eq!(error["location"], LOCATION);
        }
        assert_eq!(error_of(problem(422, "failed", "rolled-back"))["executed"], "rolled-back");
    }
}
