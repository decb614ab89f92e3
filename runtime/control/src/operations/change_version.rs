//! Starts a canary, promotes it, or rolls a workload back.

use serde::{Deserialize, Serialize};
use shardloom_sharding::canary;

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;
use crate::versions::VersionChange;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeVersion {
    /// The workload.
    pub name: String,
    /// The activation that the change is based on. Any other activation is a conflict.
    pub base: u64,
    pub change: VersionChange,
}

impl Operation for ChangeVersion {
    fn level(&self) -> FormatLevel {
        self.change.level()
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let ChangeVersion { name, base, change } = self;
        let index = context.index;
        state.restores.check_deploy(name)?;
        let Some(workload) = state.workloads.get(name) else {
            return Err(ControlRejection::UnknownWorkload { name: name.clone() });
        };
        if workload.activation != *base {
            return Err(ControlRejection::DeployConflict {
                name: name.clone(),
                version: workload.current.version,
            });
        }
        match change {
            VersionChange::Canary { spec, .. } => state.check_hosts_available(name, spec)?,
            VersionChange::Promote => {
                if let Some(canary) = &workload.canary {
                    state.check_hosts_available(name, &canary.tried.spec)?;
                }
            }
            VersionChange::RollBack { to } => {
                if let Ok(target) = workload.rollback_target(name, *to) {
                    state.check_key_placement(name, &target.spec, context.movable_since)?;
                    state.check_hosts_available(name, &target.spec)?;
                }
            }
        }
        let rules = state.lasting_rules(name);
        let Some(workload) = state.workloads.get_mut(name) else {
            return Err(ControlRejection::UnknownWorkload { name: name.clone() });
        };
        let change_result = match change {
            VersionChange::Canary { spec, share } => {
                let own_seed = (name.clone(), workload.newest + 1);
                let (seed_name, number) = context.canary_seed.as_ref().unwrap_or(&own_seed);
                let shards = spec.pools.shards(&state.pools);
                let shards = canary::choose(state.shards.committed(), &shards, *share, seed_name, *number);
                workload.start_canary(name, index, (**spec).clone(), *share, shards)
            }
            VersionChange::Promote => workload.promote(name, index),
            VersionChange::RollBack { to } => {
                workload.roll_back(name, index, *to).inspect(|_| workload.restrict(&rules))
            }
        };
        let version =
            change_result.map_err(|rejection| ControlRejection::Version { reason: rejection.to_string() })?;
        state.movable.remove(name);
        let name = name.clone();
        state.record_event(
            index,
            match change {
                VersionChange::Canary { spec, share } => {
                    Event::CanaryDeployed { name, version, component: spec.component, share: *share }
                }
                VersionChange::Promote => Event::Promoted { name, version },
                VersionChange::RollBack { .. } => Event::RolledBack { name, version },
            },
        );
        Ok(ControlOutcome::Deployed { version })
    }

    fn workload(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let name = &self.name;
        match &self.change {
            VersionChange::Canary { spec, share } => {
                Some((format!("deploy a canary of {name} on {share} of the shards"), Some(spec.component)))
            }
            VersionChange::Promote => plain_summary(format!("promote the canary of {name}")),
            VersionChange::RollBack { to: None } => plain_summary(format!("roll {name} back")),
            VersionChange::RollBack { to: Some(version) } => {
                plain_summary(format!("roll {name} back to version {version}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;
    use shardloom_sharding::ids::Term;

    use super::*;
    use crate::command::ControlCommand;
    use crate::operations::*;

    fn bootstrapped() -> Option<ControlState> {
        let mut state = None;
        let bootstrap = ControlCommand::Found(Box::new(BootstrapConfig::example()));
        ControlState::apply(&mut state, 1, Term(1), bootstrap).0.unwrap();
        state
    }

    fn events(state: &Option<ControlState>, since_index: u64) -> Vec<(u64, Event)> {
        state.as_ref().unwrap().events.after(since_index, usize::MAX).events
    }

    #[test]
    fn deploy_and_rollback_emit_events() {
        let mut state = bootstrapped();
        let component = Digest([3; 32]);
        let spec = shardloom_protocol::workload::WorkloadSpec::new(component);
        let deploy = |replaces| {
            ControlCommand::DeployWorkload(DeployWorkload { name: "w".into(), spec: spec.clone(), replaces })
        };
        ControlState::apply(&mut state, 2, Term(1), deploy(0)).0.unwrap();
        ControlState::apply(&mut state, 3, Term(1), deploy(0)).0.unwrap_err();
        ControlState::apply(&mut state, 4, Term(1), deploy(2)).0.unwrap();
        let (name, change) = ("w".to_owned(), VersionChange::RollBack { to: None });
        let rollback = ControlCommand::ChangeVersion(ChangeVersion { name: name.clone(), base: 4, change });
        ControlState::apply(&mut state, 5, Term(1), rollback).0.unwrap();
        let deployed_event = |version| Event::Deployed { name: "w".into(), version, component };
        let rollback = Event::RolledBack { name, version: 1 };
        assert_eq!(events(&state, 1), [(2, deployed_event(1)), (4, deployed_event(2)), (5, rollback)]);
    }
}
