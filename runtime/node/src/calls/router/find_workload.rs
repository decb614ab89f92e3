//! Finds the workload that a call is for.

use std::sync::Arc;

use shardloom_control::admin_operations::OperationError;

use crate::problem::{Code, Problem};
use crate::view::{View, Workload};

/// Returns the workload with this name. Fails if it is not deployed or is being restored.
pub fn lookup_workload(view: &View, name: &str) -> Result<Arc<Workload>, Problem> {
    let workload = view.workloads.get(name).ok_or_else(|| not_deployed(view, name))?;
    check_not_restoring(view, name)?;
    Ok(Arc::clone(workload))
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
