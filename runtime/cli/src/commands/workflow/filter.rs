//! The flags that select runs.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgAction, Args};
use shardloom_api::workflows::{LIST, WorkflowListQuery, WorkflowRuns, WorkflowStatus};

use crate::client::{Client, LONG_TIMEOUT};

#[derive(Args)]
#[group(id = "filter")]
// `--version` selects runs here, so only `-V` prints the binary's version.
#[command(disable_version_flag = true, arg = Arg::new("version").short('V').action(ArgAction::Version).hide(true))]
pub(super) struct RunFilter {
    /// Select only runs with this status.
    #[arg(long, value_parser = status_parser(), ignore_case = true)]
    status: Option<WorkflowStatus>,
    /// Select only stalled runs.
    #[arg(long)]
    stalled: bool,
    /// Select only runs that last ran on this version of the workload, not counting compensations.
    #[arg(long = "version", value_name = "VERSION")]
    last_version: Option<u64>,
    /// Select only runs whose keys start with this prefix.
    #[arg(long)]
    prefix: Option<String>,
}

impl RunFilter {
    /// Returns whether any run could fail to match.
    pub(super) fn is_selective(&self) -> bool {
        self.status.is_some()
            || self.stalled
            || self.last_version.is_some()
            || self.prefix.as_ref().is_some_and(|prefix| !prefix.is_empty())
    }

    pub(super) fn query(&self) -> WorkflowListQuery {
        WorkflowListQuery {
            prefix: self.prefix.clone().unwrap_or_default(),
            status: self.status,
            stalled: self.stalled,
            version: self.last_version,
            ..WorkflowListQuery::default()
        }
    }

    /// Returns up to `limit` matching runs after a key.
    pub(super) fn list(
        &self,
        client: &Client,
        workload: &str,
        after: Option<String>,
        limit: usize,
    ) -> anyhow::Result<WorkflowRuns> {
        let mut list = WorkflowRuns { next: after, ..WorkflowRuns::default() };
        loop {
            let query = WorkflowListQuery {
                after: list.next.take(),
                limit: Some(limit - list.runs.len()),
                ..self.query()
            };
            let page = client.request(&LIST, workload, &query, &(), LONG_TIMEOUT)?.value;
            list.runs.extend(page.runs);
            (list.next, list.unknown_shards) = (page.next, list.unknown_shards.max(page.unknown_shards));
            if list.next.is_none() || list.runs.len() >= limit {
                return Ok(list);
            }
        }
    }
}

fn status_parser() -> impl TypedValueParser<Value = WorkflowStatus> {
    PossibleValuesParser::new(WorkflowStatus::OF_RUNS.map(WorkflowStatus::name)).try_map(|word| {
        let mut statuses = WorkflowStatus::OF_RUNS.into_iter();
        statuses.find(|status| word.eq_ignore_ascii_case(status.name())).ok_or("unknown status")
    })
}
