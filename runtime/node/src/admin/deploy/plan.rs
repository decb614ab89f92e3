//! Checks the deploy of one workload, and decides its effect, without changing anything.

use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom::view::{View, Workload};
use shardloom_api::manifest::Manifest;
use shardloom_api::workloads::Difference;
use shardloom_control::operations::ChangeVersion;
use shardloom_control::{ControlCommand, Labels, RestoreError, VersionChange, check_canary};
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::canary::CanaryShare;
use shardloom_sharding::ids::NodeId;
use tokio::time::{Instant, timeout_at};

use super::commit::WorkloadStep;
use super::differences::differences;
use super::inheritance::{self, ResolvedDeploy};
use super::{
    DeployUnit, Rollout, ValidationReport, activation, check_spec, gateway, history, labels, migrations,
    removed_methods, timed_out_locally, validate_until,
};
use crate::admin::guard::{Consent, GuardedChange};
use crate::server::NodeServer;

/// Result of a successful deploy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeployOutcome {
    /// The new version, or the running version if nothing changed.
    pub version: u64,
    /// Whether an identical version was already running.
    pub is_unchanged: bool,
    /// The share of the shards that run the version, if it is a canary.
    pub canary: Option<CanaryShare>,
    /// Nodes that compiled and validated the version before it took effect.
    pub confirmed_by: Vec<NodeId>,
    /// The labels that the workload requires from now on.
    pub labels: Labels,
    /// Changes from the previous version. `None` if the workload was not deployed before.
    pub diff: Option<VersionDiff>,
    /// Warnings for the user.
    pub notes: Vec<String>,
}

/// Differences between a new version and the previously current one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionDiff {
    /// The previously current version.
    pub version: u64,
    pub differences: Vec<Difference>,
}

/// A deploy that has passed all checks, and that all live nodes have compiled.
#[derive(Debug)]
pub struct DeployPlan {
    /// The change, or `None` if an identical version is running.
    pub step: Option<WorkloadStep>,
    /// The result. Only the commit determines the number of a new version.
    outcome: DeployOutcome,
    /// The workload as the checks saw it. The control log accepts the step only if it has not changed since.
    previous: Option<Arc<Workload>>,
    unit: DeployUnit,
}

impl DeployPlan {
    /// Runs the checks. The caller holds the workload's lock.
    pub async fn new(
        server: &NodeServer,
        authorization: &AuthorizedAction,
        name: &str,
        manifest: &Manifest,
        consent: Consent,
        unit: DeployUnit,
    ) -> Result<DeployPlan, Problem> {
        let deadline = Instant::now() + server.deploy_deadline();
        check_request(&server.cluster.view(), name, manifest)?;
        let component = timeout_at(deadline, server.guests.bytes(&manifest.spec.component)).await;
        let component = component.map_err(|_| timed_out_locally(server))?;
        let view = server.cluster.view();
        let current = view.workloads.get(name);
        let bytes = component.as_deref().unwrap_or_default();
        let ResolvedDeploy { mut spec, labels, notes: inherited_notes } =
            inheritance::resolve(server, &view, name, manifest, bytes).await?;
        let component = component.map(drop);
        let mut rollout = manifest.canary.map_or(Rollout::All, Rollout::Canary);
        let requested = spec.clone();
        spec.history_seconds = history::resolve(server, name, &spec, rollout)?;
        if unit == DeployUnit::Release && current.is_some_and(|now| now.canary.is_none() && now.spec == spec)
        {
            rollout = Rollout::All;
        }
        let has_labels = *view.required_labels.get(name).unwrap_or(&Labels::new()) == labels;
        let identical_version = current.and_then(|current| same_version(current, &spec, has_labels, rollout));
        if identical_version.is_none() {
            check_canary_rules(name, current.map(|current| &**current), &spec, rollout)?;
        }
        activation::check(server, authorization, &view, name, &spec, &labels).await?;
        if rollout == Rollout::All {
            labels::check_satisfiable(&view, name, &spec.pools, &labels)?;
        }
        if !spec.is_gateway() && current.is_none_or(|current| current.spec.pools != spec.pools) {
            labels::check_in_pools(&view, spec.pools.shards(&view.pools))?;
        }
        consent.check_change(&view, name, GuardedChange::Activate(&requested))?;
        let ValidationReport { confirmed_by, mut notes } =
            validate_until(server, name, &spec, deadline).await?;
        if view.fences.covers(name) {
            notes.push(format!("{name} is fenced, so its writes fail: see `shardloom status`"));
        }
        for key in view.secrets.for_workload(name).by_name.keys().filter(|key| spec.config.contains_key(*key))
        {
            notes.push(format!("a secret of {name} overrides the configuration value {key}"));
        }
        // Validation reports a missing component better. This is for one that has arrived since.
        component.map_err(|error| Problem::new(Code::DeployConflict, format!("{error}: deploy again")))?;
        notes.extend(inherited_notes);
        if let (Some(current), None) = (current, identical_version) {
            notes.extend(migrations::check(server, current, &spec).await?);
            notes.extend(removed_methods::warnings(server, current, &spec).await);
        }
        let outcome = DeployOutcome {
            version: identical_version.unwrap_or_default(),
            is_unchanged: identical_version.is_some(),
            canary: manifest.canary.filter(|_| rollout != Rollout::All),
            confirmed_by,
            diff: current.map(|current| diff_versions(&view, current, &spec, rollout, &labels)),
            labels,
            notes,
        };
        let mut plan = DeployPlan { step: None, outcome, previous: current.cloned(), unit };
        if identical_version.is_none() {
            let command = plan.command(name.to_owned(), spec.clone());
            plan.step = Some(WorkloadStep { name: name.to_owned(), spec: Some(spec), command });
        }
        Ok(plan)
    }

    /// Returns the activation that the deploy is based on, or 0 if the workload is not deployed.
    pub fn base(&self) -> u64 {
        self.previous.as_ref().map_or(0, |previous| previous.activation)
    }

    fn command(&self, name: String, spec: WorkloadSpec) -> ControlCommand {
        let base = self.base();
        match self.outcome.canary {
            None => ControlCommand::deploy(name, spec, base, self.outcome.labels.clone()),
            Some(share) => {
                let change = VersionChange::Canary { spec: Box::new(spec), share };
                ControlCommand::ChangeVersion(ChangeVersion { name, base, change })
            }
        }
    }

    /// Returns the running version, if the deploy changes nothing.
    pub fn unchanged_version(&self) -> Option<u64> {
        self.outcome.is_unchanged.then_some(self.outcome.version)
    }

    /// Returns the outcome, given a view after the commit, and the commit's version and notes.
    pub fn finish(self, view: &View, version: u64, notes: Vec<String>) -> DeployOutcome {
        let mut outcome = DeployOutcome { version, ..self.outcome };
        if let Some(WorkloadStep { name, spec: Some(spec), .. }) = &self.step {
            outcome.notes.extend(gateway::grant_notes(view, name, spec));
            let missing = spec.links.values().filter(|target| !view.workloads.contains_key(*target));
            outcome.notes.extend(
                missing.map(|target| format!("warning: the link to {target} names no deployed workload")),
            );
            outcome.notes.extend(
                self.previous.iter().flat_map(|old| gateway::lost_targets(view, old, spec, self.unit)),
            );
        }
        outcome.notes.extend(notes);
        outcome
    }
}

pub(super) fn gateway_on_every_node(name: &str) -> Problem {
    let detail = format!("{name} is a gateway, and runs on every node: omit --canary and --require-label");
    Problem::new(Code::BadRequest, detail)
}

/// Runs the checks that need neither the component nor the workload's current version.
fn check_request(view: &View, name: &str, manifest: &Manifest) -> Result<(), Problem> {
    let Manifest { spec, require_labels: labels, canary, .. } = manifest;
    check_spec(name, spec)?;
    if spec.is_gateway() && !labels.is_empty() {
        return Err(gateway_on_every_node(name));
    }
    if canary.is_some() && !labels.is_empty() {
        let detail = "a canary cannot require labels, because they apply to the whole workload: omit \
             --require-label (`require_labels`) or --canary";
        return Err(Problem::new(Code::BadRequest, detail));
    }
    view.operations.check_unlocked(name).map_err(|error| Problem::new(Code::Refused, error.to_string()))?;
    let to_problem = |rejection: RestoreError| Problem::new(Code::Refused, rejection.to_string());
    view.restores.check_deploy(name).map_err(to_problem)
}

/// Returns the running version if it is identical to the requested one. Pipelines redeploy unchanged builds,
/// and that must not evict the rollback targets.
fn same_version(current: &Workload, spec: &WorkloadSpec, has_labels: bool, rollout: Rollout) -> Option<u64> {
    let running_version = match (&current.canary, rollout) {
        (None, Rollout::All) if has_labels => current,
        (Some(canary), Rollout::Canary(share)) if canary.share == share => &canary.workload,
        _ => return None,
    };
    (running_version.spec == *spec).then_some(running_version.version)
}

fn diff_versions(
    view: &View,
    current: &Workload,
    spec: &WorkloadSpec,
    rollout: Rollout,
    labels: &Labels,
) -> VersionDiff {
    let no_labels = Labels::new();
    let old_labels = view.required_labels.get(&current.name).unwrap_or(&no_labels);
    // A canary does not change the labels.
    let new_labels = if rollout == Rollout::All { labels } else { old_labels };
    let differences = differences(&current.spec, old_labels, spec, new_labels);
    VersionDiff { version: current.version, differences }
}

/// Checks the control log's canary rules early, before any node compiles the component.
fn check_canary_rules(
    name: &str,
    current: Option<&Workload>,
    spec: &WorkloadSpec,
    rollout: Rollout,
) -> Result<(), Problem> {
    let reject = |detail: String| Err(Problem::new(Code::Refused, detail));
    match (current, rollout) {
        (None, Rollout::All) => Ok(()),
        (None, Rollout::Canary(_)) => reject(format!(
            "{name} is not deployed, and a canary needs an existing version for the other shards: deploy it \
             without --canary first"
        )),
        (Some(Workload { canary: Some(canary), .. }), _) => reject(format!(
            "version {} of {name} is still a canary: run `shardloom promote {name}` or `shardloom rollback \
             {name}`, then deploy again",
            canary.workload.version
        )),
        (Some(_), Rollout::All) => Ok(()),
        (Some(current), Rollout::Canary(_)) => {
            let mut current = current.spec.clone();
            if current.placement().is_comparable_with(spec.placement()) {
                // The new layout will apply to the current version too.
                current.set_layout(&spec.layout().to_layout());
            }
            check_canary(name, &current, spec).or_else(|error| reject(error.to_string()))
        }
    }
}
