//! Resumes or cancels all runs that match a filter.

use anyhow::ensure;
use clap::Args;
use serde_json::{Value, json};
use shardloom_api::text::escape_line;
use shardloom_api::workflows::{
    BATCH_RUNS_MAX, CHANGE_MANY, WorkflowBatch, WorkflowBatchResult, WorkflowRun, WorkflowStatus,
};

use super::RunArgs;
use super::filter::RunFilter;
use crate::client::LONG_TIMEOUT;
use crate::global::Global;
use crate::prompt::PromptMode;
use crate::{output, progress};

/// Maximum number of errors in the text output. Runs usually fail for the same reason.
const ERRORS_SHOWN_MAX: usize = 20;

/// One run, or all that match a filter.
#[derive(Args)]
pub(super) struct RunSelection {
    /// Workload name.
    workload: String,
    /// Key of the run. Omit it to select runs with the filters, which needs the admin role.
    #[arg(conflicts_with_all = ["filter", "dry_run"])]
    key: Option<String>,
    #[command(flatten)]
    filter: RunFilter,
    /// List the runs that the filters select, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

/// A change that can be applied to many runs.
pub(super) enum RunChange {
    Resume { skip_unreached: bool },
    Cancel { reason: Option<String> },
}

impl RunChange {
    pub(super) fn arguments(&self) -> Vec<Value> {
        match self {
            RunChange::Resume { skip_unreached } => vec![json!({ "skipUnreached": skip_unreached })],
            RunChange::Cancel { reason } => reason.iter().map(|reason| json!(reason)).collect(),
        }
    }

    /// Returns the method, and its past participle.
    fn verbs(&self) -> (&'static str, &'static str) {
        match self {
            RunChange::Resume { .. } => ("resume", "resumed"),
            RunChange::Cancel { .. } => ("cancel", "cancelled"),
        }
    }

    fn applies_to(&self, run: &WorkflowRun) -> bool {
        match self {
            RunChange::Resume { .. } => {
                run.stall.is_some()
                    || matches!(
                        run.status,
                        WorkflowStatus::Failed | WorkflowStatus::Waiting | WorkflowStatus::Sleeping
                    )
            }
            RunChange::Cancel { .. } => !run.status.is_finished(),
        }
    }

    /// Describes the part of the change that cannot be undone.
    fn risk(&self) -> Option<&'static str> {
        match self {
            RunChange::Resume { skip_unreached: false } => None,
            RunChange::Resume { skip_unreached: true } => {
                Some("They may repeat a renamed step, or continue after a refund")
            }
            RunChange::Cancel { .. } => Some("Their compensations run, and they cannot be resumed"),
        }
    }
}

impl RunSelection {
    /// Returns the run, if the command names one.
    pub(super) fn single(&self) -> Option<RunArgs> {
        Some(RunArgs { workload: self.workload.clone(), key: self.key.clone()? })
    }

    /// Changes the runs that match now. Repeating this after an interruption changes the rest.
    pub(super) fn change_all(&self, global: &Global, change: &RunChange) -> anyhow::Result<()> {
        ensure!(
            self.filter.is_selective(),
            "give the KEY of a run, or select runs with --stalled, --status, --version or a --prefix that is not empty"
        );
        let (client, workload, (method, participle)) = (global.client()?, &self.workload, change.verbs());
        let list = self.filter.list(&client, workload, None, usize::MAX)?;
        let keys: Vec<String> =
            list.runs.into_iter().filter(|run| change.applies_to(run)).map(|run| run.key).collect();
        if self.dry_run {
            global.output().print(&json!({ "selected": keys }), || {
                let lines: String = keys.iter().map(|key| format!("{}\n", escape_line(key))).collect();
                format!("{lines}up to {} run(s) would be {participle}", keys.len())
            })?;
            return output::ensure_complete(list.unknown_shards);
        }
        if let Some(risk) = change.risk().filter(|_| !keys.is_empty()) {
            let consequences = format!("this will {method} {} run(s) of {workload}. {risk}", keys.len());
            let mode = PromptMode::detect(self.yes);
            ensure!(self.yes || mode == PromptMode::Interactive, "{consequences}. Pass --yes to confirm");
            mode.guard(&consequences)?;
        }

        let (mut total, bar) = (WorkflowBatchResult::default(), progress::count("runs", keys.len() as u64));
        for keys in keys.chunks(BATCH_RUNS_MAX) {
            let batch = WorkflowBatch {
                keys: keys.to_vec(),
                method: method.to_owned(),
                arguments: change.arguments(),
                filter: self.filter.query(),
            };
            let result = client.request(&CHANGE_MANY, workload, &(), &batch, LONG_TIMEOUT)?.value;
            total.changed.extend(result.changed);
            total.errors.extend(result.errors);
            bar.inc(keys.len() as u64);
        }
        bar.finish_and_clear();
        global.output().print(&serde_json::to_value(&total)?, || {
            let errors = total.errors.iter().take(ERRORS_SHOWN_MAX);
            let lines: String = errors
                .map(|(key, error)| format!("{}: {}\n", escape_line(key), escape_line(error)))
                .collect();
            let rest = match keys.len().saturating_sub(total.changed.len() + total.errors.len()) {
                0 => String::new(),
                count => format!("; {count} needed no change"),
            };
            let advice = match change {
                RunChange::Resume { .. } if !total.changed.is_empty() => format!("\nif the cause remains, they stall again: see `shardloom workflow list {workload} --stalled`"),
                _ => String::new(),
            };
            format!("{lines}{participle} {} of {} run(s){rest}{advice}", total.changed.len(), keys.len())
        })?;
        ensure!(total.errors.is_empty(), "{} run(s) could not be {participle}", total.errors.len());
        output::ensure_complete(list.unknown_shards)
    }
}
