//! `shardloom workflow list`: lists the runs of a workload.

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use shardloom_api::workflows::{LIST, WorkflowListQuery, WorkflowRuns, WorkflowStatus};

use super::{ERROR_CHARS_MAX, format_time};
use crate::client::LONG_TIMEOUT;
use crate::global::Global;
use crate::output;
use crate::shell::quote;
use crate::table::{Align, Table, truncate};

/// List the runs of a workload, ordered by key.
///
/// A run whose turn is dead-lettered keeps its status. To find such runs, use `shardloom timers WORKLOAD
/// --dead-letters`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow list orders
  shardloom workflow list orders --status waiting --prefix customer-7
  shardloom workflow list orders --after order-99 --limit 1000 --json")]
pub(super) struct List {
    /// Workload name.
    workload: String,
    /// List only runs with this status. The command reads runs until it has found `--limit` of them.
    #[arg(long, value_parser = status_parser(), ignore_case = true)]
    status: Option<WorkflowStatus>,
    /// List only runs whose keys start with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// List only runs whose keys sort after this key, in byte order.
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Maximum number of runs to list.
    #[arg(long, value_name = "RUNS", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

impl List {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let (client, limit) = (global.client()?, self.limit as usize);
        let mut list = WorkflowRuns { next: self.after, ..WorkflowRuns::default() };
        loop {
            let query = WorkflowListQuery {
                prefix: self.prefix.clone(),
                status: self.status,
                after: list.next.take(),
                limit: Some(limit - list.runs.len()),
            };
            let page = client.request(&LIST, &self.workload, &query, &(), LONG_TIMEOUT)?.value;
            list.runs.extend(page.runs);
            (list.next, list.unknown_shards) = (page.next, list.unknown_shards.max(page.unknown_shards));
            if list.next.is_none() || list.runs.len() >= limit {
                global.output().print(&serde_json::to_value(&list)?, || format_list(&list))?;
                return output::ensure_complete(list.unknown_shards);
            }
        }
    }
}

fn status_parser() -> impl TypedValueParser<Value = WorkflowStatus> {
    let values = WorkflowStatus::OF_RUNS.map(|status| match status {
        WorkflowStatus::Cancelled => PossibleValue::new(status.name()).alias("canceled"),
        _ => PossibleValue::new(status.name()),
    });
    PossibleValuesParser::new(values).map(|word| {
        let named =
            WorkflowStatus::OF_RUNS.into_iter().find(|status| word.eq_ignore_ascii_case(status.name()));
        // The only other word that the parser accepts is the alias.
        named.unwrap_or(WorkflowStatus::Cancelled)
    })
}

fn format_list(list: &WorkflowRuns) -> String {
    let mut table = Table::new(&["KEY", "STATUS", "STARTED", "UPDATED", "ERROR"].map(|it| (it, Align::Left)));
    for run in &list.runs {
        table.row([
            run.key.clone(),
            run.status.to_string(),
            format_time(run.started_unix_ms),
            format_time(run.updated_unix_ms),
            truncate(run.error.as_deref().unwrap_or_default(), ERROR_CHARS_MAX),
        ]);
    }
    let mut text = if list.runs.is_empty() { "no runs\n".to_owned() } else { table.to_string() };
    if let Some(next) = &list.next {
        let next = quote(&shardloom_api::text::escape_line(next));
        text += &format!("there may be more results; continue with --after={next}\n");
    }
    text
}
