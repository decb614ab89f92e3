//! Restores a backup. Workloads are restored through the control log, and rows through the shard logs.
//!
//! Rows are written only while the control log lists their restore as in progress. The restored workloads
//! receive no calls until the restore ends, so no call sees partial state. They then all start at once. An
//! interrupted client starts again, which overwrites existing rows with the same values.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::restore::Begin;
use shardloom_control::level::STAGED_RESTORES;
use shardloom_control::operations::{AdminStep, FirstStep};
use shardloom_control::{ControlCommand, Restore, RestoreChange};
use shardloom_protocol::batch::WORKLOAD_BYTES_MAX;
use shardloom_protocol::peer::{RestoreRows, TransferError, rpc};
use shardloom_protocol::saved::SavedWorkloadState;
use tokio::time::Instant;

use super::INTERNAL_PREFIX;
use super::restored_rows::{RestoreWriter, to_batches};
use crate::admin::state::deletion;
use crate::admin::{backup, deploy, operations};
use crate::server::NodeServer;

/// How long an owner waits to apply the control log entry that started the restore.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts or resumes the restore of a backup, and returns the restore's number. If the request lists
/// workloads, only those are restored, and they keep their old rows until the restore ends.
pub async fn begin(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    request: Begin,
) -> Result<u64, Problem> {
    let Begin { backup, only, undeployed_after, invocation, operation } = request;
    let names: BTreeMap<String, SavedWorkloadState> =
        only.into_iter().map(|(name, saved)| (name, saved.0)).collect();
    if !names.is_empty() && server.cluster.view().restores.under_way.is_none() {
        check_staging(&server.cluster.view())?;
    }
    for (name, saved) in &names {
        validate_name(server, name, saved).await?;
    }
    let command = if let Some(operation) = operation {
        AdminStep::RestoreConverted { operation, backup, names }.into()
    } else {
        let change = match names.is_empty() {
            true => RestoreChange::Begin { backup },
            false => RestoreChange::BeginPartial { backup, names, undeployed_after },
        };
        match invocation {
            Some(invocation) => operations::begin(invocation, FirstStep::Restore(change)),
            None => ControlCommand::Restore(Box::new(change)),
        }
    };
    server.cluster.write_and_await_all_nodes(authorization, command).await?;
    let view = server.cluster.view();
    let in_progress = view.restores.under_way.as_ref().filter(|restore| restore.backup == backup);
    let already_ended =
        || Problem::new(Code::Refused, "another client has already finished or aborted this restore");
    in_progress.map(|restore| restore.number).ok_or_else(already_ended)
}

/// Fails unless the cluster can replace a workload's rows without deleting the old ones first.
pub fn check_staging(view: &View) -> Result<(), Problem> {
    if view.format_level >= STAGED_RESTORES {
        return Ok(());
    }
    let detail = "cannot replace a workload's state during an upgrade, because an interruption could lose it: \
        upgrade all nodes first";
    Err(Problem::new(Code::Refused, detail))
}

/// Records the backup's entry for a workload name. A workload that was deployed is first validated on all
/// nodes. Fails if it would not run here as it did before, or if the restore has ended.
pub async fn record_name(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    restore: u64,
    name: String,
    saved_name: SavedWorkloadState,
) -> Result<(), Problem> {
    validate_name(server, &name, &saved_name).await?;
    write(server, authorization, RestoreChange::Name { restore, name, kept: saved_name }).await.map(drop)
}

async fn validate_name(
    server: &NodeServer,
    name: &str,
    saved_name: &SavedWorkloadState,
) -> Result<(), Problem> {
    if name.is_empty() || name.len() > WORKLOAD_BYTES_MAX || name.starts_with(INTERNAL_PREFIX) {
        return Err(Problem::new(Code::BadRequest, format!("invalid workload name {name:?}")));
    }
    if let SavedWorkloadState::Deployed(workload) = saved_name {
        for version in workload.running() {
            deploy::validate_everywhere(server, name, &version.spec).await?;
        }
    }
    Ok(())
}

/// Ends the restore and starts the restored workloads. Call this after all rows are written. Idempotent, but
/// fails if the restore was aborted.
pub async fn end(server: &NodeServer, authorization: &AuthorizedAction, restore: u64) -> Result<(), Problem> {
    write(server, authorization, RestoreChange::End { restore }).await.map(drop)
}

/// Aborts the restore in progress, and returns the number of rows removed. The restored rows become invisible
/// with the abort's log entry, so any that remain after an error are never seen.
pub async fn abort(server: &NodeServer, authorization: &AuthorizedAction) -> Result<u64, Problem> {
    let view = server.cluster.view();
    let no_restore_error = || Problem::new(Code::Refused, "nothing to abort: no restore is in progress");
    let Restore { number, names, .. } = view.restores.under_way.as_ref().ok_or_else(no_restore_error)?;
    let abort_index = write(server, authorization, RestoreChange::GiveUp { restore: *number }).await?;
    let mut rows = 0;
    for name in names.keys() {
        rows += deletion::remove(server, name, abort_index).await?;
    }
    Ok(rows)
}

/// Writes a change to the control log, and returns the index at which it took effect.
async fn write(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    change: RestoreChange,
) -> Result<u64, Problem> {
    Ok(server
        .cluster
        .write_and_await_all_nodes(authorization, ControlCommand::Restore(Box::new(change)))
        .await?
        .index)
}

/// Writes rows to a shard, forwarding them to its owner if necessary. Idempotent. After an error, some of the
/// rows may have been written.
pub async fn write_rows(server: &NodeServer, rows: RestoreRows) -> Result<(), Problem> {
    let (shard, owner) = (rows.shard, backup::owner(server, rows.shard)?);
    let result = match owner == server.cluster.view().this_node {
        true => write_rows_local(server, rows).await,
        false => backup::send_to_owner(server, owner, rpc::RestoreRows(rows)).await?,
    };
    result.map_err(|rejection| backup::to_problem(shard, rejection))
}

/// Writes rows to a shard that this node serves. After an error, some of them may have been written.
pub async fn write_rows_local(server: &NodeServer, rows: RestoreRows) -> Result<(), TransferError> {
    let RestoreRows { shard, restore, rows } = rows;
    let batches = to_batches(rows)?;
    let view =
        server.cluster.view_when(|view| view.applied >= restore, Instant::now() + APPLIED_TIMEOUT).await;
    let names: BTreeSet<String> = batches.iter().map(|batch| batch.workload.clone()).collect();
    let in_progress = |view: &View| {
        view.restores.running(restore).map_err(|rejection| rejection.to_string())?;
        let unexpected_name = names.iter().find(|name| !view.restores.holds(name));
        unexpected_name.map_or(Ok(()), |name| Err(format!("{name} is not part of this restore")))
    };
    // With any other view, the writer would address the workloads' live rows.
    in_progress(&view).map_err(TransferError::Refused)?;
    RestoreWriter::enter(server, &view, shard)?.write(batches, in_progress).await
}

/// Returns a warning if a restore is in progress, because it may have been abandoned halfway.
pub fn warning(view: &View) -> Option<String> {
    let restore = view.restores.under_way.as_ref()?;
    if let Some(operation) = view.operations.running().find(|one| one.restore() == Some(restore.number)) {
        // A conversion has its own warning.
        return (operation.id == restore.number).then(|| operation.locked_error().to_string());
    }
    if view.restores.is_partial() {
        let names: Vec<&str> = restore.names.keys().map(String::as_str).collect();
        return Some(format!(
            "{} is being restored from a backup, and rejects calls until the restore finishes. If it was \
             interrupted, run the same command again",
            names.join(", ")
        ));
    }
    Some(
        "a backup is being restored, and deploys are blocked until it finishes. If it was interrupted, run \
         `shardloom restore` again, or delete the restored data with `shardloom restore --abort`"
            .to_owned(),
    )
}
