//! Promotes a canary, or rolls back to an earlier version. Each takes one control log entry and needs no
//! confirmation from the nodes, because they validated every version when it was deployed and still store it.

use std::sync::Arc;

use shardloom_api::workloads::Difference;
use shardloom_control::operations::ChangeVersion;
use shardloom_control::{ControlCommand, ControlOutcome, Labels, VersionChange, WorkloadVersion};
use shardloom_protocol::workload::WorkloadSpec;

use super::deploy::differences::differences;
use super::deploy::{activation, commit};
use crate::access::AuthorizedAction;
use crate::operate::deploy::removed_methods;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::server::workload_locks::WorkloadChange;
use crate::view::Workload;

/// Result of a promotion or rollback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionChangeOutcome {
    /// The version that is now current.
    pub version: u64,
    /// The previously current version.
    pub before: u64,
    /// The canary that was ended. A promoted canary is reported in `version` instead.
    pub canary: Option<u64>,
    /// Differences from the previously current version.
    pub differences: Vec<Difference>,
    /// Warnings for the user.
    pub notes: Vec<String>,
    /// Control log index at which the change took effect.
    pub since: u64,
}

/// Makes the canary the current version on all shards.
///
/// Fails without changing anything: with `refused` if there is no canary, with `deploy-conflict`, or as
/// [`activation::check`] does.
pub async fn promote(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
) -> Result<VersionChangeOutcome, Problem> {
    let _lock = server.workload_locks.acquire(WorkloadChange::Promotion, name).await?;
    let workload = find_workload(server, name)?;
    let target = workload.canary.as_ref().map(|canary| &canary.workload.spec);
    let outcome = commit_change(server, authorization, &workload, VersionChange::Promote, target).await?;
    Ok(VersionChangeOutcome { canary: None, ..outcome })
}

/// Ends the canary. If there is none, rolls back to version `target_version`, or by default to the previous
/// version.
///
/// Fails without changing anything: with `refused` if that version is not retained, with `deploy-conflict`,
/// or as [`activation::check`] does.
pub async fn roll_back(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    target_version: Option<u64>,
) -> Result<VersionChangeOutcome, Problem> {
    let _lock = server.workload_locks.acquire(WorkloadChange::Rollback, name).await?;
    let workload = find_workload(server, name)?;
    let target = rollback_target(&workload, target_version).filter(|_| workload.canary.is_none());
    commit_change(
        server,
        authorization,
        &workload,
        VersionChange::RollBack { to: target_version },
        target.as_ref().map(|target| &target.spec),
    )
    .await
}

/// Returns the version that a rollback would activate, if it is retained.
fn rollback_target(workload: &Workload, target_version: Option<u64>) -> Option<Arc<WorkloadVersion>> {
    let find = |version: u64| workload.retained.iter().find(|retained| retained.version == version);
    let target_version = target_version.or_else(|| find(workload.version)?.before)?;
    find(target_version).cloned()
}

fn find_workload(server: &NodeServer, name: &str) -> Result<Arc<Workload>, Problem> {
    let view = server.cluster.view();
    view.workloads.get(name).cloned().ok_or_else(|| Problem::unknown_workload(&view, name))
}

/// Commits `change`. `target` is the version that it activates; ending a canary activates none.
async fn commit_change(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &Workload,
    change: VersionChange,
    target: Option<&WorkloadSpec>,
) -> Result<VersionChangeOutcome, Problem> {
    let name = &workload.name;
    // Labels belong to the workload, so they do not change.
    let no_labels = Labels::new();
    let differences =
        target.map_or_else(Vec::new, |target| differences(&workload.spec, &no_labels, target, &no_labels));
    let change = ChangeVersion { name: name.clone(), base: workload.activation, change };
    let command = ControlCommand::ChangeVersion(change);
    let receipt = match target {
        Some(target) => {
            activation::check(server, authorization, &server.cluster.view(), name, target, &no_labels)
                .await?;
            commit::write(server, authorization, name, target, command).await?.entry
        }
        None => server.cluster.write_and_await_all_nodes(authorization, command).await?,
    };
    match receipt.outcome {
        ControlOutcome::Deployed { version } => Ok(VersionChangeOutcome {
            version,
            before: workload.version,
            canary: workload.canary.as_ref().map(|canary| canary.workload.version),
            differences,
            notes: removed_methods::warnings(server, workload, target.unwrap_or(&workload.spec)).await,
            since: receipt.index,
        }),
        other => Err(Problem::new(
            Code::Internal,
            format!("version change was committed with an unexpected outcome: {other:?}"),
        )),
    }
}
