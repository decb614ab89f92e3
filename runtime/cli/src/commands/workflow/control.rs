//! The commands that call a workflow's methods.

use anyhow::ensure;
use clap::Args;
use serde_json::{Value, json};
use shardloom_api::Code;
use shardloom_api::problem::RejectionReason;
use shardloom_api::text::escape_line;
use shardloom_api::workflows::{CHANGE, SHOW, WorkflowChange, WorkflowQuery, WorkflowRun};

use super::RunArgs;
use super::bulk::{RunChange, RunSelection};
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

/// Resume stalled or failed runs.
///
/// Fix the cause first. Completed steps do not run again. The step that stopped the run gets its retries
/// back, and keeps its idempotency key. A failed run cannot be resumed once a later step or a compensation
/// has started. A run that another version has left waiting is replayed. A run stalls again if the cause
/// remains, so check `workflow list --stalled` afterwards.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow resume orders order-7
  shardloom workflow resume orders --stalled
  shardloom workflow resume orders --status failed --version 8 --dry-run")]
pub(super) struct Resume {
    #[command(flatten)]
    runs: RunSelection,
    /// Continue although the code no longer reaches some stored steps. Check first that they undo nothing. A
    /// renamed step runs again.
    #[arg(long)]
    skip_unreached: bool,
}

/// Cancel runs.
///
/// A running step is interrupted, and its writes are discarded. The run's compensations then undo its steps.
/// A run that has already finished is not changed. With filters, the command needs a confirmation or `--yes`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow cancel orders order-7
  shardloom workflow cancel orders order-7 'out of stock'
  shardloom workflow cancel orders --status waiting --version 8 --reason 'bad import'")]
pub(super) struct Cancel {
    #[command(flatten)]
    runs: RunSelection,
    /// Reason to store with the run.
    reason: Option<String>,
    /// Same as REASON, for use with filters.
    #[arg(long = "reason", value_name = "TEXT", conflicts_with = "reason")]
    reason_flag: Option<String>,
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
            if status == "failed" {
                return format!(
                    "run {key} has already failed; continue it with `shardloom workflow resume {run}`"
                );
            }
            if matches!(status, "completed" | "cancelled") {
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
            let name = escape_line(&self.name);
            match read_run(global, &self.run) {
                Ok(None) => format!("stored signal {name} for {key}, which has no run yet"),
                _ => format!("sent signal {name} to run {key}"),
            }
        })
    }
}

impl Resume {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let change = RunChange::Resume { skip_unreached: self.skip_unreached };
        let Some(run) = self.runs.single() else { return self.runs.change_all(global, &change) };
        let resumed = change_as_admin(global, &run, "resume", change.arguments())?;
        global.output().print(&json!({ "key": run.key, "resumed": resumed }), || {
            let key = escape_line(&run.key);
            if resumed {
                format!(
                    "resumed run {key}; follow it with `shardloom workflow show --watch {}`",
                    run.quoted()
                )
            } else {
                format!("run {key} has neither stalled nor failed, so nothing was changed")
            }
        })
    }
}

impl Cancel {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let change = RunChange::Cancel { reason: self.reason.or(self.reason_flag) };
        let Some(run) = self.runs.single() else {
            ensure!(self.options.token_file.is_none(), "--token-file applies only to a single run");
            return self.runs.change_all(global, &change);
        };
        let arguments: Vec<String> = change.arguments().iter().map(Value::to_string).collect();
        let cancelled = call(global, &self.options, &run, "cancel", &arguments)? != false;
        global.output().print(&json!({ "key": run.key, "cancelled": cancelled }), || {
            let outcome = if cancelled { "is cancelled" } else { "had already finished" };
            let rest = match read_run(global, &run) {
                Ok(Some(WorkflowRun { compensating: true, stall: Some(_), .. })) => {
                    format!("; its compensation has stalled: see `shardloom workflow show {}`", run.quoted())
                }
                _ => String::new(),
            };
            format!("run {} {outcome}{rest}", escape_line(&run.key))
        })
    }
}

/// Reads a run, for a more helpful message. This fails unless the caller is an admin.
fn read_run(global: &Global, run: &RunArgs) -> anyhow::Result<Option<WorkflowRun>> {
    let query = WorkflowQuery { key: run.key.clone(), values: false };
    match global.client()?.request(&SHOW, &run.workload, &query, &(), LONG_TIMEOUT) {
        Err(ClientError::Rejected { problem, .. }) if problem.is(Code::NotFound) => Ok(None),
        details => Ok(Some(details?.value.run)),
    }
}

fn change_as_admin(
    global: &Global,
    run: &RunArgs,
    method: &str,
    arguments: Vec<Value>,
) -> anyhow::Result<bool> {
    let change = WorkflowChange { key: run.key.clone(), method: method.to_owned(), arguments };
    Ok(global.client()?.request(&CHANGE, &run.workload, &(), &change, LONG_TIMEOUT)?.value.changed)
}

/// Calls a method and returns its result. Fails if the reply does not have the type that a workflow returns.
fn call(
    global: &Global,
    options: &CallOptions,
    run @ RunArgs { workload, key }: &RunArgs,
    method: &str,
    arguments: &[String],
) -> anyhow::Result<Value> {
    let reply = match options.call(global, workload, key, &Invocation::with_arguments(method, arguments)) {
        // An admin need not be one of the workload's users.
        Err(error) if method != "start" && options.token_file.is_none() && is_denial(&error) => {
            let arguments =
                arguments.iter().map(|text| serde_json::from_str(text)).collect::<Result<_, _>>()?;
            return Ok(change_as_admin(global, run, method, arguments)?.into());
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
        || problem.reason == Some(RejectionReason::Denied)
}
