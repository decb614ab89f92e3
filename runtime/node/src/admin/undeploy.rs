//! Undeploys a workload, and optionally deletes its state.

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom_control::ControlCommand;
use shardloom_control::operations::{AdminStep, DeleteState, RemoveWorkload};
use shardloom_protocol::environment::is_valid_name;

use super::guard::{Consent, GuardedChange};
use super::state::deletion;
use super::state::usage::collect_usage;
use crate::objects::flush;
use crate::server::NodeServer;
use crate::server::workload_locks::WorkloadChange;

/// What happens to the state of an undeployed workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UndeployMode {
    /// Keep the state for a later deploy under the same name.
    KeepState,
    /// Delete the state, even if the workload was already undeployed.
    DeleteState {
        /// Reject the deletion if the workload has changed after this index.
        since: Option<u64>,
    },
}

/// Undeploys a workload on all nodes at one log index, and returns the number of rows deleted. A deletion can
/// fail with some rows remaining.
pub async fn undeploy(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: String,
    mode: UndeployMode,
    consent: Consent,
) -> Result<u64, Problem> {
    let _lock = server.workload_locks.acquire(WorkloadChange::Removal, &name).await?;
    let view = server.cluster.view();
    let change =
        if mode == UndeployMode::KeepState { GuardedChange::Undeploy } else { GuardedChange::DeleteState };
    consent.check_version(&view, &name)?;
    consent.check_change(&view, &name, change)?;
    drop(view);
    match mode {
        UndeployMode::KeepState => {
            let command = ControlCommand::RemoveWorkload(RemoveWorkload { name: name.clone() });
            let write = server.cluster.write_and_await_all_nodes(authorization, command);
            flush::before(server, Some(name), write).await?;
            Ok(0)
        }
        UndeployMode::DeleteState { since } => delete_state(server, authorization, &name, since).await,
    }
}

/// Makes the state invisible with one control log entry, then removes its rows.
async fn delete_state(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    since_index: Option<u64>,
) -> Result<u64, Problem> {
    let view = server.cluster.view();
    // An earlier deletion is no reason to skip the write, because this node may not have applied later
    // entries yet.
    let is_known = view.workloads.contains_key(name)
        || view.undeployed_shard_functions.contains_key(name)
        || view.erasures.last(name) > 0;
    if !is_known && (!is_valid_name(name) || collect_usage(server, &view, name).await.with_state.is_empty()) {
        return Err(Problem::new(Code::UnknownWorkload, format!("workload {name:?} not found")));
    }
    let deletion = DeleteState { name: name.to_owned() };
    let command = match since_index {
        Some(since_index) => AdminStep::DeleteState { since: since_index, deletion }.into(),
        None => ControlCommand::DeleteState(deletion),
    };
    let deletion_index = server.cluster.write_and_await_all_nodes(authorization, command).await?.index;
    deletion::remove(server, name, deletion_index).await
}
