//! Which version of a workload runs: a canary becomes current, or an earlier version is current again. Both
//! are one entry of the control log, and ask no node first, since each version was tried on all of them when
//! it was deployed and they keep it.

use std::sync::Arc;

use shardloom_api::workloads::Difference;
use shardloom_control::operations::ChangeVersion;
use shardloom_control::{ControlCommand, Labels, Outcome, VersionChange, WorkloadVersion};
use shardloom_protocol::workload::WorkloadSpec;

use super::deploy::activation;
use super::deploy::differences::differences;
use super::state::survey;
use crate::access::AllowedAct;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::server::workload_locks::Change;
use crate::view::Workload;

/// What runs after a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changed {
    /// The version that is current.
    pub version: u64,
    /// The one that was until then.
    pub before: u64,
    /// The canary that has ended. One that has become current is `version`.
    pub canary: Option<u64>,
    /// In what it differs from that.
    pub differences: Vec<Difference>,
    /// The control-log index from which on it is so.
    pub since: u64,
}

/// Makes the canary current on all shards.
///
/// # Errors
/// `refused` where there is none; `deploy-conflict`; as [`activation::check`]. Nothing has changed then.
pub async fn promote(server: &NodeServer, by: &AllowedAct, name: &str) -> Result<Changed, Problem> {
    let _under_way = server.workload_locks.begin(Change::Promotion, name).await?;
    let workload = deployed(server, name)?;
    let target = workload.canary.as_ref().map(|canary| &canary.workload.spec);
    let changed = change(server, by, &workload, VersionChange::Promote, target).await?;
    Ok(Changed { canary: None, ..changed })
}

/// Ends the canary; where there is none, makes an earlier version current again: this one, or the one before.
///
/// # Errors
/// `refused` where that version is not kept; `deploy-conflict`; as [`activation::check`]. Nothing has changed
/// then.
pub async fn roll_back(
    server: &NodeServer,
    by: &AllowedAct,
    name: &str,
    to: Option<u64>,
) -> Result<Changed, Problem> {
    let _under_way = server.workload_locks.begin(Change::Rollback, name).await?;
    let workload = deployed(server, name)?;
    let target = target(&workload, to).filter(|_| workload.canary.is_none());
    change(server, by, &workload, VersionChange::RollBack { to }, target.as_ref().map(|target| &target.spec))
        .await
}

/// The version that a rollback goes to; none if it is not kept.
fn target(workload: &Workload, to: Option<u64>) -> Option<Arc<WorkloadVersion>> {
    let find = |version: u64| workload.kept.iter().find(|kept| kept.version == version);
    let to = to.or_else(|| find(workload.version)?.before)?;
    find(to).cloned()
}

fn deployed(server: &NodeServer, name: &str) -> Result<Arc<Workload>, Problem> {
    let view = server.cluster.view();
    view.workloads.get(name).cloned().ok_or_else(|| Problem::unknown_workload(&view, name))
}

/// Commits `change`. `target` is the version that it activates; ending a canary activates none.
async fn change(
    server: &NodeServer,
    by: &AllowedAct,
    workload: &Workload,
    change: VersionChange,
    target: Option<&WorkloadSpec>,
) -> Result<Changed, Problem> {
    let name = &workload.name;
    // Labels are the workload's, and stay.
    let none = Labels::new();
    let differences =
        target.map_or_else(Vec::new, |target| differences((&workload.spec, &none), (target, &none)));
    let change = ChangeVersion { name: name.clone(), base: workload.activation, change };
    let mut command = ControlCommand::ChangeVersion(change);
    if let Some(target) = target {
        activation::check(server, by, &server.cluster.view(), name, target, &none).await?;
        command = survey::moving_keys(server, name, target, command).await?;
    }
    let written = server.cluster.write_everywhere(by, command).await?;
    match written.outcome {
        Outcome::Deployed { version } => Ok(Changed {
            version,
            before: workload.version,
            canary: workload.canary.as_ref().map(|canary| canary.workload.version),
            differences,
            since: written.index,
        }),
        other => Err(Problem::new(
            Code::Internal,
            format!("version change was committed with an unexpected outcome: {other:?}"),
        )),
    }
}
