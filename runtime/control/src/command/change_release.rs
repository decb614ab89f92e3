//! Deploys, promotes or rolls back all workloads of an application in one entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::ControlCommand;
use crate::level::{FormatLevel, RELEASES};
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::releases::{Application, ReleaseVersions};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRelease {
    /// The name of the application's gateway.
    pub application: String,
    /// The application's activation that the change is based on, or 0 if it has no release. Any other
    /// activation is a conflict.
    pub base: u64,
    pub change: ReleaseChange,
    /// The deploys and version changes of single workloads. Either all of them take effect, or none.
    pub steps: Vec<ControlCommand>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseChange {
    /// Records the versions that the steps leave running as a release, unless that release is running. It is
    /// a canary if one of its workloads has a canary.
    Deploy {
        /// All workloads of the release, each with the activation that the deploy is based on.
        workloads: BTreeMap<String, u64>,
        commit: Option<String>,
    },
    /// Makes the canary the current release.
    Promote {
        release: u64,
    },
    /// Makes another release current.
    RollBack {
        release: u64,
    },
    CancelCanary,
}

impl Operation for ChangeRelease {
    fn level(&self) -> FormatLevel {
        self.steps.iter().map(ControlCommand::level).fold(RELEASES, FormatLevel::max)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let existing = state.applications.get(&self.application);
        let mut application = existing.map(|existing| Application::clone(existing)).unwrap_or_default();
        if application.activation != self.base {
            return Err(conflict(state, &self.application));
        }
        context.canary_seed = Some((self.application.clone(), application.next_number()));
        let mut next = state.clone();
        for step in &self.steps {
            apply_step(&mut next, context, step)?;
        }
        let release = match &self.change {
            ReleaseChange::Deploy { workloads, commit } => {
                let activation = |name| state.workloads.get(name).map_or(0, |workload| workload.activation);
                if let Some((name, _)) = workloads.iter().find(|(name, base)| activation(*name) != **base) {
                    return Err(conflict(state, name));
                }
                let versions = self.deployed_versions(&next, workloads)?;
                let is_running = |number: &u64| {
                    application.releases.get(number).is_some_and(|release| release.versions == versions)
                };
                let canary = application.canary(|name| state.canary_version(name));
                if let Some(release) = canary.or(Some(application.current)).filter(is_running) {
                    return Ok(ControlOutcome::Released { release });
                }
                self.check_no_canary(canary)?;
                self.record_running_versions(state, &mut application, &versions);
                let has_canary = workloads.keys().any(|name| next.canary_version(name).is_some());
                let release = application.add(versions, context.attribution.clone(), commit.clone());
                if !has_canary {
                    application.current = release;
                }
                release
            }
            ReleaseChange::Promote { release } | ReleaseChange::RollBack { release } => {
                self.check_no_canary(application.canary(|name| next.canary_version(name)))?;
                self.check_running(&next, &application, *release)?;
                application.current = *release;
                *release
            }
            ReleaseChange::CancelCanary => {
                self.check_no_canary(application.canary(|name| next.canary_version(name)))?;
                application.current
            }
        };
        application.activation = context.index;
        next.applications.insert(self.application.clone(), Arc::new(application));
        *state = next;
        Ok(ControlOutcome::Released { release })
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let name = &self.application;
        plain_summary(match &self.change {
            ReleaseChange::Deploy { .. } if self.steps.is_empty() => {
                format!("deploy the application {name}, with unchanged versions")
            }
            ReleaseChange::Deploy { .. } => {
                let changed =
                    Vec::from_iter(self.steps.iter().filter_map(|step| step.operation().workload()));
                format!("deploy the application {name}, with new versions of {}", changed.join(", "))
            }
            ReleaseChange::Promote { release } => format!("promote release {release} of {name}"),
            ReleaseChange::RollBack { release } => format!("roll {name} back to release {release}"),
            ReleaseChange::CancelCanary => format!("cancel the canary release of {name}"),
        })
    }
}

impl ChangeRelease {
    /// Returns the newest running version of each workload.
    fn deployed_versions(
        &self,
        state: &ControlState,
        workloads: &BTreeMap<String, u64>,
    ) -> Result<ReleaseVersions, ControlRejection> {
        let is_member = |step: &ControlCommand| {
            step.operation().workload().is_some_and(|name| workloads.contains_key(name))
        };
        if !workloads.contains_key(&self.application) || !self.steps.iter().all(is_member) {
            return Err(ControlRejection::Malformed {
                reason: "a release lacks one of its workloads".into(),
            });
        }
        let version = |name: &String| match state.canary_version(name).or(state.current_version(name)) {
            Some(version) => Ok((name.clone(), version)),
            None => Err(ControlRejection::UnknownWorkload { name: name.clone() }),
        };
        workloads.keys().map(version).collect()
    }

    /// Adds a release for the running versions, if they were deployed separately and `next` replaces them.
    fn record_running_versions(
        &self,
        state: &ControlState,
        application: &mut Application,
        next: &ReleaseVersions,
    ) {
        let recorded = application.current_release().map(|release| &release.versions);
        let names = recorded.unwrap_or(next).keys();
        let running: ReleaseVersions =
            names.filter_map(|name| Some((name.clone(), state.current_version(name)?))).collect();
        if running.contains_key(&self.application) && Some(&running) != recorded && running != *next {
            application.current = application.add(running, None, None);
        }
    }

    /// Checks that all workloads of a release run its versions on all shards.
    fn check_running(
        &self,
        state: &ControlState,
        application: &Application,
        release: u64,
    ) -> Result<(), ControlRejection> {
        let record = application.releases.get(&release).ok_or_else(|| conflict(state, &self.application))?;
        for (name, version) in &record.versions {
            if state.current_version(name) != Some(*version) || state.canary_version(name).is_some() {
                return Err(conflict(state, name));
            }
        }
        Ok(())
    }

    fn check_no_canary(&self, canary: Option<u64>) -> Result<(), ControlRejection> {
        let Some(canary) = canary else { return Ok(()) };
        Err(ControlRejection::Version { reason: describe_running_canary(&self.application, canary) })
    }
}

/// Returns the reason why an application with a canary accepts no other release.
pub fn describe_running_canary(application: &str, release: u64) -> String {
    format!(
        "release {release} of {application} is still a canary: first run `shardloom promote {application}` or \
         `shardloom rollback {application}`"
    )
}

fn apply_step(
    state: &mut ControlState,
    context: &mut ApplyContext,
    step: &ControlCommand,
) -> Result<(), ControlRejection> {
    let malformed = || ControlRejection::Malformed { reason: "invalid nested entry in a release".into() };
    state.admin_operations.check_unlocked(step.operation().workload().ok_or_else(malformed)?)?;
    context.movable_since = None;
    match step.operation().apply(state, context)? {
        ControlOutcome::Deployed { .. } => Ok(()),
        _ => Err(malformed()),
    }
}

fn conflict(state: &ControlState, name: &str) -> ControlRejection {
    let version = state.current_version(name).map_or(0, |current| current.version);
    ControlRejection::DeployConflict { name: name.to_owned(), version }
}

#[cfg(test)]
mod tests;
