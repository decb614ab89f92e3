//! Promotes a canary, or rolls back to an earlier version. Each takes one control log entry and needs no
//! confirmation from the nodes, because they validated every version when it was deployed and still store it.

use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom::view::{View, Workload};
use shardloom_api::workloads::Difference;
use shardloom_control::level::LASTING_RULES;
use shardloom_control::operations::ChangeVersion;
use shardloom_control::{ControlCommand, Labels, VersionChange, WorkloadVersion};
use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::workload::WorkloadSpec;

use super::deploy::activation;
use super::deploy::commit::{self, Combine, WorkloadStep};
use super::deploy::differences::differences;
use super::deploy::inheritance::kept_rules_note;
use super::guard::Consent;
use crate::admin::deploy::removed_methods;
use crate::objects::crons;
use crate::server::NodeServer;
use crate::server::workload_locks::WorkloadChange;

/// Result of a promotion or rollback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionChangeOutcome {
    /// The workload.
    pub name: String,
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
    let plan = VersionPlan::promotion(find_workload(server, name, consent)?)?;
    commit_one(server, authorization, plan, consent).await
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
    let plan = VersionPlan::rollback(&server.cluster.view(), workload, target_version)?;
    commit_one(server, authorization, plan, consent).await
}

/// The promotion or rollback of one workload.
pub(super) struct VersionPlan {
    workload: Arc<Workload>,
    change: VersionChange,
    /// The number and spec of the version that becomes current. Ending a canary activates none.
    target: Option<(u64, WorkloadSpec)>,
    notes: Vec<String>,
}

impl VersionPlan {
    pub(super) fn promotion(workload: Arc<Workload>) -> Result<VersionPlan, Problem> {
        let canary = workload.canary.as_ref().map(|canary| &canary.workload);
        // Earlier releases let a canary change the callers.
        if canary.is_some_and(|canary| !canary.spec.callers.is_within(&workload.spec.callers)) {
            let detail = format!(
                "the canary of {} admits callers that the current version refuses: roll it back, and deploy again",
                workload.name
            );
            return Err(Problem::new(Code::Refused, detail));
        }
        let target = canary.map(|canary| (canary.version, canary.spec.clone()));
        Ok(VersionPlan { workload, change: VersionChange::Promote, target, notes: Vec::new() })
    }

    pub(super) fn rollback(
        view: &View,
        workload: Arc<Workload>,
        to: Option<u64>,
    ) -> Result<VersionPlan, Problem> {
        let (name, change) = (&workload.name, VersionChange::RollBack { to });
        let Some(target) = rollback_target(&workload, to).filter(|_| workload.canary.is_none()) else {
            return Ok(VersionPlan { workload, change, target: None, notes: Vec::new() });
        };
        let (mut spec, no_labels) = (target.spec.clone(), Labels::new());
        AccessRules::new(&workload.spec, Labels::new()).restrict(&mut spec);
        if spec != target.spec && view.format_level < LASTING_RULES {
            let detail = format!(
                "version {} of {name} has weaker access rules, and only an upgraded cluster can keep the current ones: \
                 deploy its component again instead",
                target.version
            );
            return Err(Problem::new(Code::Refused, detail));
        }
        let notes = Vec::from_iter(kept_rules_note(name, &target.spec, &no_labels, &spec, &no_labels));
        Ok(VersionPlan { workload, change, target: Some((target.version, spec)), notes })
    }

    fn step(&self) -> WorkloadStep {
        let name = self.workload.name.clone();
        let change =
            ChangeVersion { name: name.clone(), base: self.workload.activation, change: self.change.clone() };
        let spec = self.target.as_ref().map(|(_, spec)| spec.clone());
        WorkloadStep { name, spec, command: ControlCommand::ChangeVersion(change) }
    }

    /// Starts the new version's cron triggers, and describes the change that took effect at `index`.
    async fn finish(self, server: &NodeServer, index: u64) -> VersionChangeOutcome {
        let VersionPlan { workload, change, target, notes: rule_notes } = self;
        let (version, active) = target.unwrap_or_else(|| (workload.version, workload.spec.clone()));
        let mut notes = removed_methods::warnings(server, &workload, &active).await;
        // After an error, a user would repeat the rollback, and so go back one version too far.
        if let Err(problem) = crons::start(server, &workload.name, &active).await {
            notes.push(format!("warning: {}", problem.detail));
        }
        notes.extend(rule_notes);
        let canary = workload.canary.as_ref().filter(|_| change != VersionChange::Promote);
        // Labels belong to the workload, so they do not change.
        let no_labels = Labels::new();
        VersionChangeOutcome {
            name: workload.name.clone(),
            version,
            before: workload.version,
            canary: canary.map(|canary| canary.workload.version),
            differences: differences(&workload.spec, &no_labels, &active, &no_labels),
            notes,
            since: index,
        }
    }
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

async fn commit_one(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    plan: VersionPlan,
    consent: Consent,
) -> Result<VersionChangeOutcome, Problem> {
    Ok(commit_all(server, authorization, vec![plan], consent, &commit::only_step).await?.remove(0))
}

/// Checks the plans, commits them as one entry, and returns the outcome of each.
pub(super) async fn commit_all(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    plans: Vec<VersionPlan>,
    consent: Consent,
    combine: Combine<'_>,
) -> Result<Vec<VersionChangeOutcome>, Problem> {
    let (view, steps) = (server.cluster.view(), Vec::from_iter(plans.iter().map(VersionPlan::step)));
    let targets =
        Vec::from_iter(steps.iter().filter_map(|step| Some((step.name.as_str(), step.spec.as_ref()?))));
    for (name, spec) in &targets {
        activation::check(server, authorization, &view, name, spec, &Labels::new()).await?;
    }
    consent.check_activations(&view, &targets)?;
    let index = commit::write(server, authorization, &steps, combine).await?.entry.index;
    let mut outcomes = Vec::new();
    for plan in plans {
        outcomes.push(plan.finish(server, index).await);
    }
    Ok(outcomes)
}
