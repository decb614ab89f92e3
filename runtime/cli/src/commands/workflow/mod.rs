//! `shardloom workflow`: starts, inspects, signals, resumes and cancels workflow runs.

mod bulk;
mod control;
mod filter;
mod list;
mod show;

use clap::{Args, Subcommand};
use shardloom_api::calendar::format_utc;
use shardloom_api::workflows::WorkflowRun;

use crate::global::Global;

/// Errors in a table are truncated to this many characters, so that a row fits on a wide terminal.
const ERROR_CHARS_MAX: usize = 80;

/// Start, inspect, signal, resume and cancel workflow runs.
///
/// A run is an object of a workflow class, and is identified by its key. `show`, `list` and `resume` need
/// the admin role. The first two read the stored state, so they work even if the workload's code is broken.
/// The other commands call the class, like `shardloom call`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow start orders order-7 tea 2
  shardloom workflow show orders order-7
  shardloom workflow signal orders order-7 approved
  shardloom workflow list orders --status failed")]
pub struct Workflow {
    #[command(subcommand)]
    action: WorkflowAction,
}

#[derive(Subcommand)]
enum WorkflowAction {
    Start(control::Start),
    Show(show::Show),
    List(list::List),
    Signal(control::Signal),
    Resume(control::Resume),
    Cancel(control::Cancel),
}

#[derive(Args)]
struct RunArgs {
    /// Workload name.
    workload: String,
    /// Key of the run.
    key: String,
}

impl Workflow {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self.action {
            WorkflowAction::Start(start) => start.run(global),
            WorkflowAction::Show(show) => show.run(global),
            WorkflowAction::List(list) => list.run(global),
            WorkflowAction::Signal(signal) => signal.run(global),
            WorkflowAction::Resume(resume) => resume.run(global),
            WorkflowAction::Cancel(cancel) => cancel.run(global),
        }
    }
}

impl RunArgs {
    /// Returns the workload and key as shell words.
    fn quoted(&self) -> String {
        crate::hints::object(&self.workload, &self.key)
    }
}

fn format_time(unix_ms: Option<u64>) -> String {
    unix_ms.map(format_utc).unwrap_or_default()
}

fn format_status(run: &WorkflowRun) -> String {
    let compensating = if run.compensating { ", compensating" } else { "" };
    let stalled = if run.stall.is_some() { ", stalled" } else { "" };
    format!("{}{compensating}{stalled}", run.status)
}
