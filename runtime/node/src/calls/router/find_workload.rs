//! Finds the workload that a call is for.

use std::sync::Arc;

use crate::problem::{Code, Problem};
use crate::view::{View, Workload};

/// The workload of this name, if it takes calls.
///
/// # Errors
/// There is none, or its state is being restored.
pub fn workload(view: &View, name: &str) -> Result<Arc<Workload>, Problem> {
    let workload = view.workloads.get(name).ok_or_else(|| not_deployed(view, name))?;
    check_not_restoring(view, name)?;
    Ok(Arc::clone(workload))
}

/// Checks that the state of a workload is complete. Calls and listings must not see a partial restore.
///
/// # Errors
/// The workload is being restored.
pub fn check_not_restoring(view: &View, name: &str) -> Result<(), Problem> {
    if view.restores.holds(name) {
        let message = format!("{name} is being restored from a backup: retry when that has finished");
        return Err(Problem::new(Code::ShardUnavailable, message));
    }
    Ok(())
}

/// What is said of a workload that this node does not know.
pub fn not_deployed(view: &View, name: &str) -> Problem {
    if view.operations.check_unlocked(name).is_err() {
        let message =
            format!("{name} is being restored or converted to objects: retry when that has finished");
        Problem::new(Code::ShardUnavailable, message)
    } else if view.lease_live {
        Problem::unknown_workload(view, name)
    } else {
        Problem::new(Code::NoLeader, format!("cannot look up workload {name:?}: this node has no lease"))
    }
}
