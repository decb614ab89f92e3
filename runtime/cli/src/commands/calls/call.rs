//! `shardloom call`: calls a handler once and prints the reply to standard output.

use std::io::{IsTerminal, Read};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use serde_json::json;
use shardloom_api::calls::{CALL, TIMEOUT_HEADER};
use shardloom_api::endpoint::encode_segment;
use shardloom_protocol::workload::TIMEOUT_MAX;
use ureq::http::Method;

use crate::client::{OutgoingRequest, RawResponse};
use crate::global::Global;
use crate::waiting::WaitReporter;

/// Extra time that the client waits beyond the deadline, so that the node can report the timeout.
const RESPONSE_GRACE_MS: u64 = 3_000;

/// Call a workload and print the reply body.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom call word-count shardloom --body 3
  shardloom call word-count shardloom --method get
  shardloom call echo a-key --body @photo.jpg > same.jpg")]
pub struct Call {
    /// Workload name.
    workload: String,
    /// Key to call. The key determines the shard, and therefore the node that runs the call.
    key: String,
    /// File with a caller token, for workloads deployed with `--callers`. If you omit this flag and the
    /// workload requires a token, the token saved by `shardloom login` is used.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Method to call.
    #[arg(long, default_value = "", hide_default_value = true)]
    method: String,
    /// Request body: literal text, `@FILE`, or `-` for standard input.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT|@FILE|-")]
    body: String,
    /// Timeout for the call, in milliseconds. Defaults to the workload's timeout, or 10 s if it has none.
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
}

impl Call {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let body = read_body_arg(&self.body)?;
        let timeout = self.timeout_ms.map_or(TIMEOUT_MAX, Duration::from_millis);
        let mut outgoing = OutgoingRequest::new(Method::POST, self.path())
            .body(&body)
            .deadline(timeout.saturating_add(Duration::from_millis(RESPONSE_GRACE_MS)))
            .token_on_challenge();
        if let Some(timeout_ms) = self.timeout_ms {
            outgoing = outgoing.header(TIMEOUT_HEADER, timeout_ms.to_string());
        }
        let reply = global.caller_client(self.token_file.as_deref())?.send(outgoing)?;
        let output = global.output();
        if output.is_json() {
            return output.print(&reply_to_json(&reply), String::new);
        }
        output.print_reply(&reply.body)?;
        if std::io::stdout().is_terminal() && !reply.body.ends_with(b"\n") {
            output.print_bytes(b"\n")?;
        }
        Ok(())
    }

    fn path(&self) -> String {
        let path = CALL.path.replace("{workload}", &encode_segment(&self.workload));
        let path = path.replace("{key}", &encode_segment(&self.key));
        if self.method.is_empty() { path } else { format!("{path}?method={}", encode_segment(&self.method)) }
    }
}

/// Reads a body argument: literal text, `@FILE`, or `-` for standard input.
pub(crate) fn read_body_arg(text: &str) -> anyhow::Result<Vec<u8>> {
    if text == "-" {
        let mut body = Vec::new();
        let is_terminal = std::io::stdin().is_terminal();
        let _wait = (!is_terminal).then(|| WaitReporter::new("reading the body from standard input"));
        std::io::stdin().lock().read_to_end(&mut body).context("cannot read standard input")?;
        return Ok(body);
    }
    match text.strip_prefix('@') {
        Some(path) => std::fs::read(path).with_context(|| path.to_owned()),
        None => Ok(text.as_bytes().to_vec()),
    }
}

/// Converts a reply to JSON. A body that is not text is hex-encoded.
fn reply_to_json(reply: &RawResponse) -> serde_json::Value {
    let number = |name| reply.header(name).parse::<u64>().ok();
    let mut value = json!({
        "status": reply.status,
        "node": reply.header("shardloom-node"),
        "shard": number("shardloom-shard"),
        "epoch": number("shardloom-epoch"),
        "workload_version": number("shardloom-workload-version"),
    });
    match std::str::from_utf8(&reply.body) {
        Ok(text) => value["body"] = json!(text),
        Err(_) => {
            let hex: String = reply.body.iter().map(|byte| format!("{byte:02x}")).collect();
            value["body_hex"] = json!(hex);
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_one_path_segment() {
        let call = |key: &str, method: &str| Call {
            workload: "w".into(),
            key: key.into(),
            method: method.into(),
            body: String::new(),
            timeout_ms: None,
            token_file: None,
        };
        assert_eq!(call("a/b?c#d", "").path(), "/v1/call/w/a%2Fb%3Fc%23d");
        assert_eq!(call("..", "").path(), "/v1/call/w/%2E%2E");
        assert_eq!(call("süß", "get it").path(), "/v1/call/w/s%C3%BC%C3%9F?method=get%20it");
    }
}
