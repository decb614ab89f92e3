//! The commands that call a workflow's methods.

use anyhow::ensure;
use clap::Args;
use serde_json::{Value, json};
use shardloom_api::Code;
use shardloom_api::text::escape_line;
use shardloom_api::workflows::{CHANGE, WorkflowChange};
use shardloom_protocol::call::GuestFailure;

use super::RunArgs;
use crate::client_error::ClientError;
use crate::commands::calls::call::CallOptions;
use crate::commands::calls::invocation::{Invocation, to_json};
use crate::global::Global;
use crate::request::LONG_TIMEOUT;

/// Start a run.
///
/// The command returns once the run is stored. Repeating it with the same input has no effect. It fails if
/// the key already has a run with other input; `shardloom erase` frees the key.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow start agents r7 'Write an offer'
  shardloom workflow start orders order-7 '{\"item\": \"tea\", \"quantity\": 2}'")]
pub(super) struct Start {
    #[command(flatten)]
    run: RunArgs,
    /// Arguments of the workflow's `run` method. An argument that is not valid JSON is sent as a string.
    #[arg(allow_negative_numbers = true)]
    input: Vec<String>,
    #[command(flatten)]
    options: CallOptions,
}

/// Send a signal to a run.
///
/// The signal is stored until a step waits for it. If a step is running, the command waits for that step. It
/// fails if the run has finished.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow signal orders order-7 approved
  shardloom workflow signal orders order-7 address '{\"city\": \"Oslo\"}'")]
pub(super) struct Signal {
    #[command(flatten)]
    run: RunArgs,
    /// Name of the signal.
    name: String,
    /// Value of the signal. A value that is not valid JSON is sent as a string.
    #[arg(default_value = "true", allow_negative_numbers = true)]
    value: String,
    #[command(flatten)]
    options: CallOptions,
}

/// Cancel a run.
///
/// A running step is interrupted, and its writes are discarded. Completed steps are not undone. A run that
/// has already finished is not changed.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow cancel orders order-7
  shardloom workflow cancel orders order-7 'out of stock'")]
pub(super) struct Cancel {
    #[command(flatten)]
    run: RunArgs,
    /// Reason to store with the run.
    reason: Option<String>,
    #[command(flatten)]
    options: CallOptions,
}

impl Start {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let input = self.input.iter().map(|word| to_json(word)).collect::<anyhow::Result<Vec<_>>>()?;
        let reply = call(global, &self.options, &self.run, "start", &input)?;
        let (id, status) = (&reply["id"], reply["status"].as_str().unwrap_or("unknown"));
        global.output().print(&json!({ "key": self.run.key, "id": id, "status": status }), || {
            let (key, run) = (escape_line(&self.run.key), self.run.quoted());
            if matches!(status, "completed" | "failed" | "cancelled") {
                let erase = format!("to run it again, first free the key with `shardloom erase {run}`");
                return format!("run {key} has already finished ({status}), so nothing was started; {erase}");
            }
            format!("run {key} is {status}; follow it with `shardloom workflow show --watch {run}`")
        })
    }
}

impl Signal {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let arguments = [json!(self.name).to_string(), to_json(&self.value)?];
        let reply = call(global, &self.options, &self.run, "signal", &arguments)?;
        let key = escape_line(&self.run.key);
        ensure!(reply != false, "run {key} has finished, so the signal was not stored");
        global.output().print(&json!({ "key": self.run.key, "signal": self.name }), || {
            format!("sent signal {} to run {key}", escape_line(&self.name))
        })
    }
}

impl Cancel {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let arguments: Vec<String> = self.reason.iter().map(|reason| json!(reason).to_string()).collect();
        let cancelled = call(global, &self.options, &self.run, "cancel", &arguments)? != false;
        global.output().print(&json!({ "key": self.run.key, "cancelled": cancelled }), || {
            let outcome = if cancelled { "is cancelled" } else { "had already finished" };
            format!("run {} {outcome}", escape_line(&self.run.key))
        })
    }
}

/// Calls a method and returns its result. Fails if the reply does not have the type that a workflow returns.
fn call(
    global: &Global,
    options: &CallOptions,
    RunArgs { workload, key }: &RunArgs,
    method: &str,
    arguments: &[String],
) -> anyhow::Result<Value> {
    let reply = match options.call(global, workload, key, &Invocation::with_arguments(method, arguments)) {
        // An admin need not be one of the workload's users.
        Err(error) if method != "start" && options.token_file.is_none() && is_denial(&error) => {
            let arguments =
                arguments.iter().map(|text| serde_json::from_str(text)).collect::<Result<_, _>>()?;
            let change = WorkflowChange { key: key.clone(), method: method.to_owned(), arguments };
            return Ok(global
                .client()?
                .request(&CHANGE, workload, &(), &change, LONG_TIMEOUT)?
                .value
                .changed
                .into());
        }
        reply => reply?,
    };
    let result: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    ensure!(
        if method == "start" { result["status"].is_string() } else { result.is_boolean() },
        "{workload} executed `{method}`, but did not reply like a workflow; check that its class extends \
         `Workflow`"
    );
    Ok(result)
}

/// Returns whether the workload has rejected the caller, so that the method did not run.
fn is_denial(error: &anyhow::Error) -> bool {
    let Some(ClientError::Rejected { problem, .. }) = error.downcast_ref() else { return false };
    [Code::Unauthenticated, Code::Forbidden, Code::IssuerUnavailable].into_iter().any(|code| problem.is(code))
        || GuestFailure::Failed(problem.detail.clone()).is_denial()
}
