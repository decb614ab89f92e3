//! Reads workflow runs from their objects' rows, which `docs/design/workflows.md` describes. No guest code
//! runs, so a run can be inspected even if its workload is broken.

pub mod changes;
pub mod endpoints;

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use serde::Deserialize;
use serde_json::Value;
use shardloom::problem::{Code, Problem};
use shardloom_api::objects::ObjectListQuery;
use shardloom_api::timers::{Timer, TimerListQuery};
use shardloom_api::workflows::{
    WorkflowDetails, WorkflowListQuery, WorkflowQuery, WorkflowRun, WorkflowRuns, WorkflowSignal,
    WorkflowStall, WorkflowStatus, WorkflowStep,
};
use shardloom_objects::key_layout::KeySpace;

use crate::objects::paging::{PAGE_ROWS_MAX, page_size};
use crate::objects::{inspect, timers};
use crate::server::NodeServer;

const RUN_ROW: &str = "$workflow/run";
const INPUT_ROW: &str = "$workflow/input";
const RESULT_ROW: &str = "$workflow/result";
const STEP_PREFIX: &str = "$workflow/step/";
const SIGNAL_PREFIX: &str = "$workflow/signal/";
const SIGNAL_COUNTS_ROW: &str = "$workflow/signals";
const SIGNAL_DIGITS: usize = 6;
const TIMER: &str = "$workflow";

/// Maximum number of steps that are read, which is the SDKs' limit per run.
const STEPS_MAX: usize = 1_000;
/// Maximum number of pending signals that are read. A run can have 1,000, whose values would make a response
/// of 64 MiB.
const SIGNALS_MAX: usize = 100;
/// Maximum number of bytes shown of an invalid row. The SDKs cut errors to a similar length.
const INVALID_ROW_BYTES_MAX: usize = 2_000;
/// Number of objects that a listing reads at once: enough to hide network latency, but few enough not to
/// compete with calls.
const CONCURRENCY: usize = 16;

/// The fields of a run's row and of a step's row. Times can have fractions, as JavaScript's numbers do.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JournalRow {
    id: String,
    name: String,
    count: u32,
    kind: String,
    status: WorkflowStatus,
    attempts: u32,
    started_at: Option<f64>,
    updated_at: Option<f64>,
    finished_at: Option<f64>,
    wake_at: Option<f64>,
    timed_out: bool,
    step_index: Option<usize>,
    error: Option<String>,
    version: Option<u64>,
    stall: Option<StoredStall>,
    compensating: bool,
    skipped: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredStall {
    code: String,
    message: String,
    /// The run's `updated_at`. It differs once an older SDK, which keeps unknown fields, has continued the
    /// run.
    at: Option<f64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SignalCounts {
    received: usize,
    taken: usize,
}

/// Reads the rows of one object.
#[derive(Clone, Copy)]
struct RunReader<'a> {
    server: &'a NodeServer,
    workload: &'a str,
    key: &'a str,
}

/// Returns a page of a workload's runs, and skips other objects. Fails like [`inspect::list`], and if a
/// listed object cannot be read.
pub async fn list(
    server: &NodeServer,
    workload: &str,
    query: WorkflowListQuery,
) -> Result<WorkflowRuns, Problem> {
    let WorkflowListQuery { prefix, status, after, limit, .. } = query.clone();
    if status.is_some_and(|status| !WorkflowStatus::OF_RUNS.contains(&status)) {
        let names = WorkflowStatus::OF_RUNS.map(WorkflowStatus::name).join(", ");
        return Err(Problem::new(Code::BadRequest, format!("`status` must be one of {names}")));
    }
    let objects = ObjectListQuery { prefix, after, limit: Some(PAGE_ROWS_MAX), ..ObjectListQuery::default() };
    let objects = inspect::list(server, workload, objects).await?;
    let (stalls, unknown_shards) = &dead_letters(server, workload, &objects.objects).await?;
    let unknown_shards = objects.unknown_shards.max(*unknown_shards);
    let mut page = WorkflowRuns { runs: Vec::new(), next: objects.next, unknown_shards };
    let mut unread = objects.objects.len();
    let read = |key: String| async move { RunReader { server, workload, key: &key }.run(stalls).await };
    let mut runs = stream::iter(objects.objects).map(read).buffered(CONCURRENCY);
    while let Some(run) = runs.next().await {
        unread -= 1;
        page.runs.extend(run?.filter(|run| query.matches(run)));
        if page.runs.len() == page_size(limit) && unread > 0 {
            page.next = page.runs.last().map(|run| run.key.clone());
            break;
        }
    }
    Ok(page)
}

/// Returns a run with its steps. Fails like [`inspect::rows`], and if the object is not a run.
///
/// The run's row is read first, so the steps and the result are never older than the status.
pub async fn show(
    server: &NodeServer,
    workload: &str,
    query: &WorkflowQuery,
) -> Result<WorkflowDetails, Problem> {
    let reader = RunReader { server, workload, key: &query.key };
    let run_row = reader.get(RUN_ROW).await?.ok_or_else(|| no_run(workload, &query.key))?;
    let mut details = WorkflowDetails { run: to_run(&query.key, &run_row), ..Default::default() };
    details.steps = reader.scan(STEP_PREFIX, STEPS_MAX).await?.iter().map(|(_, row)| to_step(row)).collect();
    for (suffix, value) in reader.scan(SIGNAL_PREFIX, SIGNALS_MAX).await? {
        let name = suffix.rsplit_once('/').map_or(suffix.as_str(), |(name, _number)| name).to_owned();
        details.signals.push(WorkflowSignal { name, value: query.values.then(|| to_value(&value)) });
    }
    if details.signals.len() == SIGNALS_MAX {
        let row = reader.get(SIGNAL_COUNTS_ROW).await?.unwrap_or_default();
        let counts: SignalCounts = serde_json::from_slice(&row).unwrap_or_default();
        details.more_signals = counts.received.saturating_sub(counts.taken).saturating_sub(SIGNALS_MAX);
    }
    if query.values {
        details.input = reader.get(INPUT_ROW).await?.as_deref().map(to_value);
        details.result = reader.get(RESULT_ROW).await?.as_deref().map(to_value);
    }
    if details.run.is_active() {
        let needs_timer = reader.needs_timer(&JournalRow::decode(&run_row), &details.steps).await?;
        let timers = TimerListQuery { key: Some(query.key.clone()), ..Default::default() };
        let page = timers::listing::list(server, workload, timers).await?;
        details.is_paused = page.is_paused;
        let is_conclusive = page.unknown_shards == 0
            && (!page.more || page.timers.last().is_some_and(|timer| timer.name.as_str() > TIMER));
        details.timer = page.timers.into_iter().find(|timer| timer.name == TIMER);
        details.run.stall = details.run.stall.or_else(|| dead_letter_stall(details.timer.as_ref()?));
        if needs_timer && is_conclusive && details.timer.is_none() {
            // A turn may have cancelled the timer after the first read. Every turn changes the run's row.
            details.is_timer_missing = reader.get(RUN_ROW).await? == Some(run_row);
        }
    }
    Ok(details)
}

/// Returns the stalls of the runs among `keys`, which are sorted, whose timers are dead letters. A turn that
/// traps cannot store a stall. Also returns the number of shards that could not be read.
async fn dead_letters(
    server: &NodeServer,
    workload: &str,
    keys: &[String],
) -> Result<(BTreeMap<String, WorkflowStall>, usize), Problem> {
    let (mut stalls, mut unknown_shards) = (BTreeMap::new(), 0);
    let mut query = TimerListQuery {
        given_up: true,
        after_key: keys.first().cloned(),
        limit: Some(PAGE_ROWS_MAX),
        ..Default::default()
    };
    loop {
        let page = timers::listing::list(server, workload, query.clone()).await?;
        unknown_shards = unknown_shards.max(page.unknown_shards);
        stalls.extend(
            page.timers.iter().filter_map(|timer| Some((timer.key.clone(), dead_letter_stall(timer)?))),
        );
        match page.timers.last() {
            Some(last) if page.more && Some(&last.key) <= keys.last() => {
                (query.after_key, query.after_name) = (Some(last.key.clone()), Some(last.name.clone()));
            }
            _ => return Ok((stalls, unknown_shards)),
        }
    }
}

fn dead_letter_stall(timer: &Timer) -> Option<WorkflowStall> {
    let stall = || WorkflowStall {
        code: "dead-letter".to_owned(),
        message: timer.trouble.clone().unwrap_or_default(),
    };
    (timer.name == TIMER && timer.due_unix_ms.is_none()).then(stall)
}

fn no_run(workload: &str, key: &str) -> Problem {
    Problem::new(Code::NotFound, format!("{workload} has no workflow run with the key {key:?}"))
}

impl RunReader<'_> {
    async fn run(
        self,
        dead_letters: &BTreeMap<String, WorkflowStall>,
    ) -> Result<Option<WorkflowRun>, Problem> {
        let Some(row) = self.get(RUN_ROW).await? else { return Ok(None) };
        let mut run = to_run(self.key, &row);
        if run.is_active() && run.stall.is_none() {
            run.stall = dead_letters.get(self.key).cloned();
        }
        Ok(Some(run))
    }

    /// Returns whether only its timer can continue an unfinished run.
    async fn needs_timer(self, run: &JournalRow, steps: &[WorkflowStep]) -> Result<bool, Problem> {
        if run.status != WorkflowStatus::Waiting {
            return Ok(
                run.compensating || matches!(run.status, WorkflowStatus::Running | WorkflowStatus::Sleeping)
            );
        }
        let Some(step) = run.step_index.and_then(|index| steps.get(index)) else { return Ok(false) };
        if step.wake_unix_ms.is_some() {
            return Ok(true);
        }
        let signals = self.scan(&format!("{SIGNAL_PREFIX}{}/", step.name), SIGNALS_MAX).await?;
        // The prefix also matches longer names, such as `order/paid` for `order`.
        Ok(signals.iter().any(|(suffix, _)| suffix.len() == SIGNAL_DIGITS))
    }

    async fn get(self, row: &str) -> Result<Option<Bytes>, Problem> {
        let first = self.scan(row, 1).await?.pop();
        Ok(first.filter(|(suffix, _)| suffix.is_empty()).map(|(_, value)| value))
    }

    /// Returns the first `limit` rows whose keys start with `prefix`, each with the rest of its key.
    async fn scan(self, prefix: &str, limit: usize) -> Result<Vec<(String, Bytes)>, Problem> {
        let prefix = KeySpace::plain().key(prefix.as_bytes());
        // The cursor is exclusive, so it starts just below the prefix, which ends with an ASCII character.
        let mut after = prefix.to_vec();
        if let Some(last) = after.last_mut() {
            *last -= 1;
        }
        after.push(u8::MAX);
        let mut found = Vec::new();
        loop {
            let (rows, is_full) = inspect::stored_rows(
                self.server,
                self.workload,
                self.key,
                Some(after.clone()),
                inspect::RowOrder::Ascending,
            )
            .await?;
            for row in rows {
                after = row.key.to_vec();
                match row.key.strip_prefix(&prefix[..]) {
                    Some(suffix) => found.push((String::from_utf8_lossy(suffix).into_owned(), row.value)),
                    None if row.key[..] > prefix[..] => return Ok(found),
                    None => {}
                }
                if found.len() == limit {
                    return Ok(found);
                }
            }
            if !is_full {
                return Ok(found);
            }
        }
    }
}

impl JournalRow {
    /// Decodes a row. An invalid one gets the status `unknown`, so that it does not hide the other rows.
    fn decode(row: &[u8]) -> JournalRow {
        serde_json::from_slice(row).unwrap_or_else(|error| {
            let text = String::from_utf8_lossy(&row[..row.len().min(INVALID_ROW_BYTES_MAX)]);
            JournalRow { error: Some(format!("invalid row ({error}): {text}")), ..JournalRow::default() }
        })
    }
}

fn to_run(key: &str, row: &[u8]) -> WorkflowRun {
    let row = JournalRow::decode(row);
    let stall = row.stall.filter(|stall| stall.at == row.updated_at);
    WorkflowRun {
        key: key.to_owned(),
        id: row.id,
        status: row.status,
        started_unix_ms: to_unix_ms(row.started_at),
        updated_unix_ms: to_unix_ms(row.updated_at),
        version: row.version,
        stall: stall.map(|StoredStall { code, message, .. }| WorkflowStall { code, message }),
        compensating: row.compensating,
        error: row.error,
    }
}

fn to_step(row: &[u8]) -> WorkflowStep {
    let row = JournalRow::decode(row);
    WorkflowStep {
        name: row.name,
        count: row.count,
        kind: row.kind,
        status: row.status,
        attempts: row.attempts,
        started_unix_ms: to_unix_ms(row.started_at),
        finished_unix_ms: to_unix_ms(row.finished_at),
        wake_unix_ms: to_unix_ms(row.wake_at),
        timed_out: row.timed_out,
        skipped: row.skipped,
        stalled: row.stall.is_some() && row.status == WorkflowStatus::Retrying && row.wake_at.is_none(),
        error: row.error,
    }
}

fn to_unix_ms(time: Option<f64>) -> Option<u64> {
    time.map(|ms| ms as u64)
}

/// Parses a stored value. A value that cannot be parsed is returned as a string.
fn to_value(row: &[u8]) -> Value {
    serde_json::from_slice(row).unwrap_or_else(|_| String::from_utf8_lossy(row).into_owned().into())
}
