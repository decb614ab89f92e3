//! Promotes a canary, or rolls back to an earlier version. Each takes one control log entry and needs no
//! confirmation from the nodes, because they validated every version when it was deployed and still store it.

use std::sync::Arc;

use shardloom_api::workloads::Difference;
use shardloom_control::level::LASTING_RULES;
use shardloom_control::operations::ChangeVersion;
use shardloom_control::{ControlCommand, ControlOutcome, Labels, VersionChange, WorkloadVersion};
use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::workload::WorkloadSpec;

use super::deploy::differences::differences;
use super::deploy::inheritance::kept_rules_note;
use super::deploy::{activation, commit};
use super::guard::{Consent, GuardedChange};
use crate::access::AuthorizedAction;
use crate::objects::crons;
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
    consent: Consent,
) -> Result<VersionChangeOutcome, Problem> {
    let _lock = server.workload_locks.acquire(WorkloadChange::Promotion, name).await?;
    let workload = find_workload(server, name, consent)?;
    let target = workload.canary.as_ref().map(|canary| &canary.workload.spec);
    // Earlier releases let a canary change the callers.
    if target.is_some_and(|target| !target.callers.is_within(&workload.spec.callers)) {
        let detail = format!(
            "the canary of {name} admits callers that the current version refuses: roll it back, and deploy again"
        );
        return Err(Problem::new(Code::Refused, detail));
    }
    let outcome =
        commit_change(server, authorization, &workload, VersionChange::Promote, target, consent).await?;
    Ok(VersionChangeOutcome { canary: None, ..outcome })
}

/// Ends the canary. If there is none, rolls back to version `target_version`, or by default to the previous
/// version. That version keeps the current access rules in addition to its own.
///
/// Fails without changing anything: with `refused` if that version is not retained, with `deploy-conflict`,
/// or as [`activation::check`] does.
pub async fn roll_back(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    target_version: Option<u64>,
    consent: Consent,
) -> Result<VersionChangeOutcome, Problem> {
    let _lock = server.workload_locks.acquire(WorkloadChange::Rollback, name).await?;
    let workload = find_workload(server, name, consent)?;
    let change = VersionChange::RollBack { to: target_version };
    let Some(target) = rollback_target(&workload, target_version).filter(|_| workload.canary.is_none())
    else {
        return commit_change(server, authorization, &workload, change, None, consent).await;
    };
    let (mut spec, no_labels) = (target.spec.clone(), Labels::new());
    AccessRules::new(&workload.spec, Labels::new()).restrict(&mut spec);
    if spec != target.spec && server.cluster.view().format_level < LASTING_RULES {
        let detail = format!(
            "version {} of {name} has weaker access rules, and only an upgraded cluster can keep the current ones: \
             deploy its component again instead",
            target.version
        );
        return Err(Problem::new(Code::Refused, detail));
    }
    let mut outcome = commit_change(server, authorization, &workload, change, Some(&spec), consent).await?;
    outcome.notes.extend(kept_rules_note(name, &target.spec, &no_labels, &spec, &no_labels));
    Ok(outcome)
}

/// Returns the version that a rollback would activate, if it is retained.
fn rollback_target(workload: &Workload, target_version: Option<u64>) -> Option<Arc<WorkloadVersion>> {
    let find = |version: u64| workload.retained.iter().find(|retained| retained.version == version);
    let target_version = target_version.or_else(|| find(workload.version)?.before)?;
    find(target_version).cloned()
}

fn find_workload(server: &NodeServer, name: &str, consent: Consent) -> Result<Arc<Workload>, Problem> {
    let view = server.cluster.view();
    consent.check_version(&view, name)?;
    view.workloads.get(name).cloned().ok_or_else(|| Problem::unknown_workload(&view, name))
}

/// Commits `change`. `target` is the version that it activates; ending a canary activates none.
async fn commit_change(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &Workload,
    change: VersionChange,
    target: Option<&WorkloadSpec>,
    consent: Consent,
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
            let view = server.cluster.view();
            activation::check(server, authorization, &view, name, target, &no_labels).await?;
            consent.check_change(&view, name, GuardedChange::Activate(target))?;
            commit::write(server, authorization, name, target, command).await?.entry
        }
        None => server.cluster.write_and_await_all_nodes(authorization, command).await?,
    };
    let active = target.unwrap_or(&workload.spec);
    let mut notes = removed_methods::warnings(server, workload, active).await;
    // After an error, a user would repeat the rollback, and so go back one version too far.
    if let Err(problem) = crons::start(server, name, active).await {
        notes.push(format!("warning: {}", problem.detail));
    }
    match receipt.outcome {
        ControlOutcome::Deployed { version } => Ok(VersionChangeOutcome {
            version,
            before: workload.version,
            canary: workload.canary.as_ref().map(|canary| canary.workload.version),
            differences,
            notes,
            since: receipt.index,
        }),
        other => Err(Problem::new(
            Code::Internal,
            format!("version change was committed with an unexpected outcome: {other:?}"),
        )),
    }
}
