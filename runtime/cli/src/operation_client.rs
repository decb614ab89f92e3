//! Requests that `backup`, `restore` and `to-objects` share to run as admin operations.

use std::io::{self, IsTerminal};
use std::path::{self, Path};

use serde_json::json;
use shardloom_api::operations::{
    ABORT, Aborted, AdminOperation, Invocation, LIST, OperationList, OperationType, START, StartOperation,
};
use shardloom_backup::bucket_url::is_url;

use crate::client::{ApiResponse, Client, ClientError, LONG_TIMEOUT};
use crate::global::Global;
use crate::output;
use crate::prompt::PromptMode;
use crate::shard_work::with_retry;

/// Reads the list of operations.
///
/// A command reads it before anything else: the index tells the cluster which state the command has seen.
pub(crate) fn list(client: &Client) -> Result<OperationList, ClientError> {
    Ok(client.read(&LIST)?.value)
}

/// Describes a command for the cluster.
pub(crate) fn invocation(
    known_operations: &OperationList,
    directory: &Path,
    options: Vec<String>,
) -> Invocation {
    let location =
        if is_url(directory) { Some(directory.to_owned()) } else { path::absolute(directory).ok() };
    let directory = location.and_then(|path| path.into_os_string().into_string().ok());
    Invocation { since: known_operations.index.unwrap_or_default(), directory, options }
}

/// Returns the command that aborts an operation, followed by its effect. Use this in every message that
/// suggests that command, because the effect depends on the operation's phase.
pub(crate) fn abort_advice(operation: &AdminOperation) -> String {
    let effect = match (operation.summary.kind, operation.abort_deletes_state()) {
        (OperationType::Backup, _) => "deletes nothing",
        (OperationType::ToObjects, false) => "redeploys the workload with its state unchanged",
        (_, false) => "returns its workloads to their previous state",
        _ => "leaves its workloads without state",
    };
    format!("`shardloom operations abort {}`, which {effect}", operation.summary.id)
}

/// Explains how to end an operation whose directory is lost.
pub(crate) fn lost_directory_advice(operation: &AdminOperation) -> String {
    format!("If the directory is lost, run {}", abort_advice(operation))
}

/// Returns a random token that JSON parsers with 53-bit integers read exactly.
pub(crate) fn random_token() -> anyhow::Result<u64> {
    Ok(getrandom::u64().map_err(|error| anyhow::anyhow!("cannot generate a random number: {error}"))? >> 11)
}

/// Starts an operation, and returns its ID.
pub(crate) fn start(client: &Client, request: &StartOperation) -> anyhow::Result<u64> {
    let start = || Ok(client.request(&START, "", &(), request, LONG_TIMEOUT)?.value.summary.id);
    with_retry(&format!("starting {}", request.kind), start)
}

/// Shows an operator at a terminal how to continue after an interruption, which may leave no time to print.
pub(crate) fn announce(id: u64) {
    if io::stderr().is_terminal() {
        output::print_stderr(format!(
            "shardloom: running as operation {id}. If this command is interrupted, calls fail until you run \
             `shardloom operations resume {id}`"
        ));
    }
}

/// Aborts an operation.
pub(crate) fn abort(client: &Client, id: u64) -> Result<ApiResponse<Aborted>, ClientError> {
    client.request(&ABORT, &id.to_string(), &(), &(), LONG_TIMEOUT)
}

/// Aborts an operation for an operator, and prints the state that this leaves. Prompts first if that is a
/// workload without state.
pub(crate) fn confirm_and_abort(
    global: &Global,
    client: &Client,
    operation: &AdminOperation,
    reader: PromptMode,
) -> anyhow::Result<()> {
    let id = operation.summary.id;
    if operation.abort_deletes_state() {
        let mut warning = consequence(operation);
        // Without a prompt, the abort proceeds, and the operation can no longer be resumed.
        if reader == PromptMode::Interactive {
            warning += &format!(" To finish the operation instead, run `shardloom operations resume {id}`.");
        }
        reader.guard(&warning)?;
    }
    let rows_deleted = abort(client, id)?.value.rows_deleted;
    // The operation may have advanced since it was listed.
    let operations_after = list(client).unwrap_or_default();
    let operation = operations_after.get(id).unwrap_or(operation);
    let reply = json!({ "rows_deleted": rows_deleted, "operation": operation });
    global.output().print(&reply, || format!("Aborted operation {id}. {}", consequence(operation)))
}

/// Describes the state that aborting an operation leaves.
fn consequence(operation: &AdminOperation) -> String {
    let names = operation.summary.workloads.join(", ");
    let directory = operation.directory.as_deref().unwrap_or("its backup");
    match (operation.summary.kind, operation.abort_deletes_state()) {
        (OperationType::Backup, _) => "No files were removed.".to_owned(),
        (OperationType::Reshard, _) => format!("{names} continues with its old layout."),
        (OperationType::ToObjects, false) => {
            format!("{names} is serving with its previous version and state.")
        }
        (_, false) => format!("The state and versions of {names} are as they were before the restore."),
        _ if names.is_empty() => "This deletes the rows that were restored so far.".to_owned(),
        _ => format!(
            "This leaves {names} undeployed and without state. `shardloom restore --workload` can restore it \
             from {directory} if that backup is intact, or from another one."
        ),
    }
}
