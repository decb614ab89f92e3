//! Signals, resumes and cancels runs for an admin, and records that in the audit log.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use serde_json::Value;
use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom_api::workflows::{
    BATCH_RUNS_MAX, WorkflowBatch, WorkflowBatchResult, WorkflowChange, WorkflowChanged, WorkflowRun,
    WorkflowStatus,
};
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::timers::{TimerAction, TimerCommand};

use super::{CONCURRENCY, RunReader, TIMER, dead_letters, no_run};
use crate::objects::internal_call;
use crate::server::NodeServer;

/// A signal waits for the running step.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(120);
/// The other changes do not, and a whole batch must fit into one request.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Changes one run.
pub async fn change(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &str,
    change: WorkflowChange,
) -> Result<WorkflowChanged, Problem> {
    let WorkflowChange { key, method, arguments } = change;
    check_method(&method, &["signal", "resume", "cancel"])?;
    let (stalls, _) = dead_letters(server, workload, std::slice::from_ref(&key)).await?;
    let reader = RunReader { server, workload, key: &key };
    // Another class may have methods with these names.
    let run = reader.run(&stalls).await?.ok_or_else(|| no_run(workload, &key))?;
    let result = apply(reader, &run, &method, &arguments).await;
    let action =
        format!("{method} the workflow run {key:?} in {workload}{}", audit_suffix(&method, &arguments));
    let rejection = result.as_ref().err().map(|problem| problem.detail.clone());
    server.cluster.record_audit(authorization, action, None, rejection).await;
    Ok(WorkflowChanged { changed: result? })
}

/// Changes those of the runs that still match the filter. An error affects only its own run.
pub async fn change_many(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &str,
    batch: WorkflowBatch,
) -> Result<WorkflowBatchResult, Problem> {
    let WorkflowBatch { mut keys, ref method, ref arguments, ref filter } = batch;
    check_method(method, &["resume", "cancel"])?;
    if !(1..=BATCH_RUNS_MAX).contains(&keys.len()) {
        return Err(Problem::new(Code::BadRequest, format!("`keys` must have 1 to {BATCH_RUNS_MAX} keys")));
    }
    keys.sort();
    keys.dedup();
    let (stalls, _) = &dead_letters(server, workload, &keys).await?;
    // Recorded first, so that an interrupted batch is in the log too.
    let count = keys.len();
    let (first, last) = (&keys[0], &keys[count - 1]);
    let suffix = audit_suffix(method, arguments);
    let action = format!("{method} {count} workflow run(s) from {first:?} to {last:?} in {workload}{suffix}");
    server.cluster.record_audit(authorization, action, None, None).await;

    let change = |key: String| async move {
        let reader = RunReader { server, workload, key: &key };
        let result = match reader.run(stalls).await {
            Ok(Some(run)) if filter.matches(&run) => apply(reader, &run, method, arguments).await,
            unmatched => unmatched.map(|_| false),
        };
        (key, result)
    };
    let mut results = stream::iter(keys).map(change).buffered(CONCURRENCY);
    let mut summary = WorkflowBatchResult::default();
    while let Some((key, result)) = results.next().await {
        match result {
            Ok(true) => summary.changed.push(key),
            Ok(false) => {}
            Err(problem) => drop(summary.errors.insert(key, problem.detail)),
        }
    }
    Ok(summary)
}

fn check_method(method: &str, allowed: &[&str]) -> Result<(), Problem> {
    if !allowed.contains(&method) {
        return Err(Problem::new(
            Code::BadRequest,
            format!("`method` must be one of {}", allowed.join(", ")),
        ));
    }
    Ok(())
}

fn audit_suffix(method: &str, arguments: &[Value]) -> &'static str {
    let skips =
        method == "resume" && arguments.first().is_some_and(|options| options["skipUnreached"] == true);
    if skips { ", skipping unreached steps" } else { "" }
}

async fn apply(
    reader: RunReader<'_>,
    run: &WorkflowRun,
    method: &str,
    arguments: &[Value],
) -> Result<bool, Problem> {
    let RunReader { server, workload, key } = reader;
    let is_resume = method == "resume";
    let request = GuestRequest {
        key: key.to_owned(),
        method: if is_resume { "$resume" } else { method }.to_owned(),
        headers: Vec::new(),
        body: Value::from(arguments).to_string().into(),
        http: None,
    };
    let timeout = if method == "signal" { SIGNAL_TIMEOUT } else { CHANGE_TIMEOUT };
    match internal_call::send(server, workload, request, Operation::Admin, timeout).await {
        Err(problem) if is_resume && problem.code == Code::Invalid => {
            resume_without_method(reader, run).await
        }
        result => Ok(result?.body == "true"),
    }
}

/// Resumes a run whose component has no `$resume`. Such a component continues when its timer is retried.
async fn resume_without_method(reader: RunReader<'_>, run: &WorkflowRun) -> Result<bool, Problem> {
    if run.status == WorkflowStatus::Failed || run.compensating {
        let message = "the deployed version cannot resume this run: run `shardloom sdk update`, and deploy";
        return Err(Problem::new(Code::Refused, message));
    }
    if run.stall.is_some() {
        let retry = Arc::new(TimerCommand { name: TIMER.to_owned(), act: TimerAction::RunNow });
        internal_call::run(reader.server, reader.workload, reader.key, Operation::Timer(retry)).await?;
    }
    Ok(run.stall.is_some())
}
