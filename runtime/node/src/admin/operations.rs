//! Starts, aborts and expires [admin operations](shardloom_control::admin_operations).

use std::time::Duration;

use shardloom::access::{AuthorizedAction, ClusterAction, Identity, check_access};
use shardloom::problem::Problem;
use shardloom::view::View;
use shardloom_control::ControlCommand;
use shardloom_control::admin_operations::{Invocation, OperationKind};
use shardloom_control::operations::{AdminStep, FirstStep};
use tokio::time::sleep;

use super::state::deletion;
use crate::server::NodeServer;

/// Interval between the leader's checks for backups that were not renewed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the control log entry that starts an operation for a client's command.
pub fn begin(invocation: shardloom_api::operations::Invocation, first: FirstStep) -> ControlCommand {
    let shardloom_api::operations::Invocation { since, directory, options } = invocation;
    AdminStep::Begin { since, invocation: Invocation { directory, options }, first }.into()
}

/// Aborts an operation, and returns the number of restored rows that were removed. Fails if the operation is
/// not running, or if some rows remain. Remaining rows are invisible.
pub async fn abort(server: &NodeServer, authorization: &AuthorizedAction, id: u64) -> Result<u64, Problem> {
    let abort_index = server
        .cluster
        .write_and_await_all_nodes(authorization, AdminStep::Abort { operation: id }.into())
        .await?
        .index;
    let view = server.cluster.view();
    let mut rows = 0;
    let aborted = view.operations.ended().find(|record| record.operation.id == id);
    let restore = aborted.and_then(|record| record.operation.restore());
    let staged = view
        .restores
        .staging
        .aborted
        .iter()
        .filter(|(_, number)| Some(**number) == restore || **number == abort_index);
    for (name, _) in view.erasures.all().iter().filter(|(_, deleted)| **deleted == abort_index).chain(staged)
    {
        rows += deletion::remove(server, name, abort_index).await?;
    }
    Ok(rows)
}

/// Returns warnings for the workloads that `to-objects` has taken out of service.
pub fn warnings(view: &View) -> impl Iterator<Item = String> {
    view.operations.running().filter_map(|operation| match &operation.kind {
        OperationKind::ToObjects(conversion) => {
            Some(format!("{} is not accepting calls: {}", conversion.name, operation.locked_error()))
        }
        _ => None,
    })
}

/// While this node leads, ends the backups whose clients have stopped renewing them.
pub(crate) async fn expire_backups(server: &NodeServer) {
    loop {
        sleep(EXPIRY_INTERVAL).await;
        let view = server.cluster.view();
        let Some(now) = server.router.time.now().filter(|_| view.leader == Some(view.this_node)) else {
            continue;
        };
        for operation in view.operations.running() {
            if !matches!(operation.kind, OperationKind::Backup { until, .. } if until <= now) {
                continue;
            }
            let authorization =
                check_access(&Identity::Node(view.this_node), ClusterAction::ExpireOperation, &view.access)
                    .expect("nodes may expire backups");
            let step = AdminStep::Expire { operation: operation.id };
            if let Err(error) = server.cluster.write(&authorization, step.into()).await {
                tracing::warn!(operation = operation.id, %error, "failed to expire an interrupted backup");
            }
        }
    }
}
