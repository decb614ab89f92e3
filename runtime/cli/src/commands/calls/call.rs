//! `shardloom call`: calls a handler once and prints the reply to standard output.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use data_encoding::HEXLOWER;
use serde_json::json;
use shardloom_api::calls::{CALL, TIMEOUT_HEADER};
use shardloom_protocol::workload::TIMEOUT_MAX;
use ureq::http::Method;

use super::invocation::{Invocation, InvocationArgs};
use crate::client::{OutgoingRequest, RawResponse};
use crate::global::Global;

/// Extra time that the client waits beyond the deadline, so that the node can report the timeout.
const RESPONSE_GRACE_MS: u64 = 3_000;

/// Call a workload and print the reply body.
///
/// To call a method or query of a class, pass its name and arguments. Other handlers take a `--body`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom call counter ada add 5
  shardloom call counter ada count
  shardloom call carts ada put tea '{\"quantity\": 2}'
  shardloom call word-count shardloom --body 3
  shardloom call echo a-key --body @photo.jpg > same.jpg")]
pub struct Call {
    /// Workload name.
    workload: String,
    /// Key to call. The key determines the shard, and therefore the node that runs the call.
    key: String,
    #[command(flatten)]
    invocation: InvocationArgs,
    #[command(flatten)]
    options: CallOptions,
}

#[derive(Args)]
pub(crate) struct CallOptions {
    /// File with a caller token, for workloads deployed with `--callers`. If you omit this flag and the
    /// workload requires a token, the token saved by `shardloom login` is used.
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Timeout for the call, in milliseconds. Defaults to the workload's timeout, or 10 s if it has none.
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
}

impl Call {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let reply = self.options.call(global, &self.workload, &self.key, &self.invocation.read()?)?;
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
}

impl CallOptions {
    pub(crate) fn call(
        &self,
        global: &Global,
        workload: &str,
        key: &str,
        invocation: &Invocation,
    ) -> anyhow::Result<RawResponse> {
        let timeout = self.timeout_ms.map_or(TIMEOUT_MAX, Duration::from_millis);
        let mut outgoing = OutgoingRequest::new(Method::POST, invocation.target(CALL.path, workload, key))
            .body(&invocation.body)
            .deadline(timeout.saturating_add(Duration::from_millis(RESPONSE_GRACE_MS)))
            .token_on_challenge();
        if let Some(timeout_ms) = self.timeout_ms {
            outgoing = outgoing.header(TIMEOUT_HEADER, timeout_ms.to_string());
        }
        Ok(global.caller_client(self.token_file.as_deref())?.send(outgoing)?)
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
        Err(_) => value["body_hex"] = json!(HEXLOWER.encode(&reply.body)),
    }
    value
}
