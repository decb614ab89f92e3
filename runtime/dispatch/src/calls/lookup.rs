//! Looks up a call's workload, and the shard of its key.

use std::sync::Arc;

use shardloom_control::admin_operations::OperationError;
use shardloom_host::LoadedLayout;
use shardloom_protocol::layout::LayoutRef;
use shardloom_sharding::ids::ShardId;

use crate::guests::GuestRuntime;
use crate::problem::{Code, Problem};
use crate::view::{View, Workload};

/// Returns the workload with this name. Fails if it is not deployed or is being restored.
pub fn lookup_workload(view: &View, name: &str) -> Result<Arc<Workload>, Problem> {
    let workload = view.workloads.get(name).ok_or_else(|| not_deployed(view, name))?;
    check_not_restoring(view, name)?;
    Ok(Arc::clone(workload))
}

/// Fails for a gateway, on which an operation for objects would have no effect.
pub fn check_not_gateway(workload: &Workload) -> Result<(), Problem> {
    if !workload.spec.is_gateway() {
        return Ok(());
    }
    let mut message = format!("{} is a gateway, and has no objects", workload.name);
    let targets = Vec::from_iter(workload.spec.invoked_workloads());
    if !targets.is_empty() {
        message.push_str(&format!(". Use the workloads that it calls: {}", targets.join(", ")));
    }
    Err(Problem::new(Code::BadRequest, message))
}

/// Checks that a workload is not being restored. Calls and listings must not see a partial restore.
pub fn check_not_restoring(view: &View, name: &str) -> Result<(), Problem> {
    if view.restores.holds(name) {
        let message = format!("{name} is being restored from a backup: retry when that has finished");
        return Err(Problem::new(Code::ShardUnavailable, message));
    }
    Ok(())
}

/// Returns the error for a workload that this node does not know.
pub fn not_deployed(view: &View, name: &str) -> Problem {
    if let Err(OperationError::Locked { id, .. }) = view.operations.check_unlocked(name) {
        let message = format!(
            "{name} is being restored or converted to objects (operation {id}): retry when that has finished"
        );
        Problem::new(Code::ShardUnavailable, message)
    } else if view.lease_live {
        Problem::unknown_workload(view, name)
    } else {
        Problem::new(Code::NoLeader, format!("cannot look up workload {name:?}: this node has no lease"))
    }
}

/// The reason that a key could not be mapped to a shard, as a human-readable message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardLookupError {
    /// A function could not be loaded on this node.
    #[error("{0}")]
    NotLoaded(String),
    /// A function failed, or the key's pool does not exist.
    #[error("{0}")]
    FunctionFailed(String),
}

/// Returns the shard of a key under the workload's layout.
pub async fn shard_of(
    guests: &GuestRuntime,
    view: &View,
    workload: &Workload,
    key: &str,
) -> Result<ShardId, ShardLookupError> {
    shard_by_layout(guests, view, workload.spec.layout(), key).await
}

pub async fn shard_by_layout(
    guests: &GuestRuntime,
    view: &View,
    layout: LayoutRef<'_>,
    key: &str,
) -> Result<ShardId, ShardLookupError> {
    if layout.components().next().is_none() {
        return LoadedLayout::default()
            .shard_of(layout.pools, &view.pools, key)
            .map_err(ShardLookupError::FunctionFailed);
    }
    // Boxed to keep the future of every call small. Only the first call loads the functions.
    let loaded = Box::pin(guests.load_layout(layout)).await;
    let loaded = loaded.map_err(|error| ShardLookupError::NotLoaded(error.to_string()))?;
    loaded.shard_of(layout.pools, &view.pools, key).map_err(ShardLookupError::FunctionFailed)
}
