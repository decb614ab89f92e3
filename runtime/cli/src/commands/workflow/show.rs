//! `shardloom workflow show`: shows a run and its steps.

use std::time::Duration;

use clap::Args;
use serde_json::Value;
use shardloom_api::calendar::{format_span, format_utc};
use shardloom_api::text::escape_line;
use shardloom_api::workflows::{SHOW, WorkflowDetails, WorkflowQuery, WorkflowStatus, WorkflowStep};

use super::{ERROR_CHARS_MAX, RunArgs, format_status, format_time};
use crate::client::{ApiResponse, Client, ClientError, LONG_TIMEOUT};
use crate::global::Global;
use crate::refresh::{PollResult, refresh_loop};
use crate::table::{Align, Table, truncate};
use crate::terminal::LineStyle;

/// The input, the result and signals are truncated to this many characters, which is a few lines.
const VALUE_CHARS_MAX: usize = 400;
/// The label of a run that cannot continue by itself.
const STALLED: &str = "stalled";
/// The label of a condition that delays the run.
const DELAYED: &str = "delayed";

/// Show a run's status, input, result and steps.
///
/// Long values are truncated, except in the `--json` output. Reading the input and result is recorded in the
/// audit log.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow show orders order-7
  shardloom workflow show orders order-7 --watch
  shardloom workflow show orders order-7 --json")]
pub(super) struct Show {
    #[command(flatten)]
    run: RunArgs,
    /// Refresh at this interval until the run finishes, and then show its input and result. Write the
    /// interval as `--watch=SECONDS`; it defaults to 1.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "1",
          value_parser = clap::value_parser!(u64).range(1..))]
    watch: Option<u64>,
}

impl Show {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let (client, output) = (global.client()?, global.output());
        // A mistake such as a wrong key ends the command, even with `--watch`.
        let first = self.read(&client, self.watch.is_none())?;
        let Some(seconds) = self.watch else {
            return output.print_colored(&first.json, || format_run(&self.run, &first.value), line_style);
        };
        let poll = || self.poll(&client).unwrap_or_else(|error| PollResult::Failed(error.to_string()));
        refresh_loop(&output, Duration::from_secs(seconds), poll, line_style)
    }

    /// Reads the values only at the end, so that watching does not flood the audit log.
    fn poll(&self, client: &Client) -> Result<PollResult, ClientError> {
        let ApiResponse { json, value } = self.read(client, false)?;
        if value.run.is_active() {
            return Ok(PollResult::Success(json, format_run(&self.run, &value)));
        }
        let ApiResponse { json, value } = self.read(client, true)?;
        Ok(PollResult::Final(json, format_run(&self.run, &value)))
    }

    fn read(&self, client: &Client, values: bool) -> Result<ApiResponse<WorkflowDetails>, ClientError> {
        let query = WorkflowQuery { key: self.run.key.clone(), values };
        client.request(&SHOW, &self.run.workload, &query, &(), LONG_TIMEOUT)
    }
}

fn line_style(line: &str) -> LineStyle {
    match line.split(' ').next() {
        Some(STALLED | "error") => LineStyle::Failure,
        Some(DELAYED) => LineStyle::Warning,
        _ => LineStyle::Plain,
    }
}

fn format_run(args: &RunArgs, details: &WorkflowDetails) -> String {
    let run = &details.run;
    let value = |value: &Option<Value>| value.as_ref().map(|it| truncate(&it.to_string(), VALUE_CHARS_MAX));
    let mut fields = vec![
        ("run", Some(format!("{} of {} (ID {})", run.key, args.workload, run.id))),
        ("status", Some(format_status(run))),
        ("version", run.version.map(|version| version.to_string())),
        ("started", run.started_unix_ms.map(format_utc)),
        (if run.status.is_finished() { "finished" } else { "updated" }, run.updated_unix_ms.map(format_utc)),
        ("input", value(&details.input)),
        ("result", value(&details.result)),
        (if run.status == WorkflowStatus::Cancelled { "reason" } else { "error" }, run.error.clone()),
    ];
    fields.extend(details.signals.iter().map(|signal| {
        let value = value(&signal.value).map(|value| format!(" {value}")).unwrap_or_default();
        ("signal", Some(format!("{}{value} (pending)", signal.name)))
    }));
    if details.more_signals > 0 {
        fields.push(("", Some(format!("and {} more pending signal(s)", details.more_signals))));
    }
    fields.extend(problems(args, details).into_iter().map(|(label, text)| (label, Some(text))));
    let lines = fields.iter().filter_map(|(label, text)| Some((label, escape_line(text.as_ref()?))));
    let text: String = lines.map(|(label, text)| format!("{label:<10} {text}\n")).collect();
    if details.steps.is_empty() { text } else { format!("{text}\n{}", step_table(&details.steps)) }
}

/// Returns labelled lines that explain why the run makes no progress.
fn problems(args: &RunArgs, details: &WorkflowDetails) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    if let Some(stall) = &details.run.stall {
        lines.push((STALLED, format!("{} ({})", stall.message, stall.code)));
        lines.push(("", format!("fix the cause, then run `shardloom workflow resume {}`", args.quoted())));
    } else if let Some(timer) = &details.timer
        && let Some(due) = timer.due_unix_ms
        && timer.tries > 0
    {
        let error = timer.trouble.as_deref().unwrap_or("no error was recorded");
        let (tries, due) = (timer.tries, format_utc(due));
        lines.push((DELAYED, format!("the turn failed {tries} time(s), next attempt at {due}: {error}")));
    }
    if details.is_timer_missing && details.run.stall.is_none() {
        lines.push((STALLED, "the run's timer was deleted".to_owned()));
        let start = format!("shardloom workflow start {}", args.quoted());
        lines.push(("", format!("to resume it, send a signal, or run `{start}` with the same input")));
    }
    if details.is_paused {
        lines.push((DELAYED, format!("timers are paused; run `shardloom resume {}`", args.workload)));
    }
    lines
}

fn step_table(steps: &[WorkflowStep]) -> Table {
    let mut table = Table::new(&[
        ("STEP", Align::Left),
        ("KIND", Align::Left),
        ("STATUS", Align::Left),
        ("ATTEMPTS", Align::Right),
        ("STARTED", Align::Left),
        ("DURATION", Align::Right),
        ("DUE", Align::Left),
        ("ERROR", Align::Left),
    ]);
    for step in steps {
        let duration = step.finished_unix_ms.zip(step.started_unix_ms);
        table.row([
            match step.count {
                0 => step.name.clone(),
                count => format!("{} #{}", step.name, u64::from(count) + 1),
            },
            step.kind.clone(),
            format_step_status(step),
            if step.attempts == 0 { String::new() } else { step.attempts.to_string() },
            format_time(step.started_unix_ms),
            duration
                .filter(|_| step.kind != "compensation" || step.attempts > 0)
                .map(|(end, start)| format_duration(end.saturating_sub(start)))
                .unwrap_or_default(),
            format_time(step.wake_unix_ms),
            truncate(step.error.as_deref().unwrap_or_default(), ERROR_CHARS_MAX),
        ]);
    }
    table
}

fn format_duration(ms: u64) -> String {
    if ms < 10_000 { format!("{ms} ms") } else { format_span(ms / 1_000) }
}

fn format_step_status(step: &WorkflowStep) -> String {
    let status = match (step.kind.as_str(), step.status) {
        _ if step.stalled => STALLED,
        _ if step.timed_out => "timed out",
        ("compensation", WorkflowStatus::Waiting) => "registered",
        ("compensation", WorkflowStatus::Cancelled) => "not run",
        (_, status) => status.name(),
    };
    if step.skipped { format!("{status}, skipped") } else { status.to_owned() }
}
