//! `shardloom workflow list`: lists the runs of a workload.

use std::num::NonZeroUsize;

use clap::Args;
use shardloom_api::workflows::WorkflowRuns;

use super::filter::RunFilter;
use super::{ERROR_CHARS_MAX, format_status, format_time};
use crate::global::Global;
use crate::output;
use crate::shell::next_page_hint;
use crate::table::{Align, Table, truncate};

/// List the runs of a workload, ordered by key.
///
/// A stalled run keeps its status, and is marked as stalled with its reason.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom workflow list orders
  shardloom workflow list orders --stalled
  shardloom workflow list orders --status waiting --prefix customer-7
  shardloom workflow list orders --after order-99 --limit 1000 --json")]
pub(super) struct List {
    /// Workload name.
    workload: String,
    #[command(flatten)]
    filter: RunFilter,
    /// List only runs whose keys sort after this key, in byte order.
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Maximum number of runs to list. Defaults to all.
    #[arg(long, value_name = "RUNS")]
    limit: Option<NonZeroUsize>,
}

impl List {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let limit = self.limit.map_or(usize::MAX, NonZeroUsize::get);
        let list = self.filter.list(&global.client()?, &self.workload, self.after, limit)?;
        global.output().print(&serde_json::to_value(&list)?, || format_list(&list))?;
        output::ensure_complete(list.unknown_shards)
    }
}

fn format_list(list: &WorkflowRuns) -> String {
    let mut table =
        Table::new(&["KEY", "STATUS", "VERSION", "STARTED", "UPDATED", "ERROR"].map(|it| (it, Align::Left)));
    for run in &list.runs {
        let stall = run.stall.as_ref().map(|stall| stall.message.as_str());
        table.row([
            run.key.clone(),
            format_status(run),
            run.version.map(|version| version.to_string()).unwrap_or_default(),
            format_time(run.started_unix_ms),
            format_time(run.updated_unix_ms),
            truncate(stall.or(run.error.as_deref()).unwrap_or_default(), ERROR_CHARS_MAX),
        ]);
    }
    let is_complete = list.unknown_shards == 0;
    let mut text =
        if list.runs.is_empty() && is_complete { "no runs\n".to_owned() } else { table.to_string() };
    if let Some(next) = list.next.as_ref().filter(|_| is_complete) {
        text += &next_page_hint("--after", &[next]);
    }
    text
}
