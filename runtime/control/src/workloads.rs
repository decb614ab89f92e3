//! Deploys and undeploys workloads.

use shardloom_protocol::layout::{DEFAULT_POOLS, Layout, LayoutRef};
use shardloom_protocol::placement::KeyPlacement;
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};

use crate::events::Event;
use crate::exclusions::Labels;
use crate::legacy;
use crate::level::FormatLevel;
use crate::operation::ApplyContext;
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::releases::VersionId;
use crate::state::ControlState;
use crate::versions::Workload;

impl ControlState {
    pub(crate) fn current_version(&self, name: &str) -> Option<VersionId> {
        Some(VersionId::from(&*self.workloads.get(name)?.current))
    }

    pub(crate) fn canary_version(&self, name: &str) -> Option<VersionId> {
        Some(VersionId::from(&*self.workloads.get(name)?.canary.as_ref()?.tried))
    }

    /// Drops the applications of which no workload is deployed or has state.
    pub(crate) fn forget_deleted_applications(&mut self) {
        let exists = |name: &String| self.workloads.contains_key(name) || self.left_by.contains_key(name);
        self.applications.retain(|_, application| application.all_workloads().into_iter().any(exists));
    }

    pub(crate) fn deploy(
        &mut self,
        context: &ApplyContext,
        name: &str,
        spec: &WorkloadSpec,
        replaced_activation: u64,
        labels: Labels,
    ) -> Result<ControlOutcome, ControlRejection> {
        self.restores.check_deploy(name)?;
        // Dropping all required labels needs no check. There may be no node left that has them.
        if !labels.is_empty() {
            self.check_required_labels(&self.exclusions, name, &spec.pools, &labels)?;
        }
        spec.placement()
            .check_pools(name, &self.pools)
            .map_err(|reason| ControlRejection::Version { reason })?;
        let index = context.index;
        let existing_workload = self.workloads.get(name);
        let activation = existing_workload.as_ref().map_or(0, |workload| workload.activation);
        if activation != replaced_activation {
            let version = existing_workload.map_or(0, |workload| workload.current.version);
            return Err(ControlRejection::DeployConflict { name: name.to_owned(), version });
        }
        self.check_key_placement(name, spec, context.movable_since)?;
        self.check_hosts_available(name, spec)?;
        let version = match self.workloads.get_mut(name) {
            Some(workload) => {
                let deploy_result = workload.deploy(name, index, spec.clone());
                deploy_result
                    .map_err(|rejection| ControlRejection::Version { reason: rejection.to_string() })?
            }
            None => {
                self.clear_undeployed_placement(name);
                self.rules_left.remove(name);
                let new_workload = Workload::new(self.retired.remove(name).unwrap_or(0), index, spec.clone());
                let version = new_workload.newest;
                self.workloads.insert(name.to_owned(), new_workload);
                version
            }
        };
        self.movable.remove(name);
        self.exclusions.set_required_labels(name, labels);
        self.record_event(
            index,
            Event::Deployed { name: name.to_owned(), version, component: spec.component },
        );
        Ok(ControlOutcome::Deployed { version })
    }

    /// Rejects a version that maps the workload's keys to other shards, unless nothing was written for the
    /// workload since the entry `movable_since`.
    pub(crate) fn check_key_placement(
        &self,
        name: &str,
        spec: &WorkloadSpec,
        movable_since: Option<u64>,
    ) -> Result<(), ControlRejection> {
        // Below level 5, a workload cannot be marked as movable.
        if self.level() < FormatLevel(5)
            || self.placement(name).is_none_or(|now| now.is_compatible_with(spec.placement()))
        {
            return Ok(());
        }
        let movable = movable_since.is_some_and(|since| self.movable.get(name) == Some(&since));
        if movable { Ok(()) } else { Err(ControlRejection::KeysStay { name: name.to_owned() }) }
    }

    /// Rejects a version that adds a hostname used by another workload's current version or canary. Nodes
    /// check this before they propose, but two concurrent changes can both pass that check.
    pub(crate) fn check_hosts_available(
        &self,
        name: &str,
        spec: &WorkloadSpec,
    ) -> Result<(), ControlRejection> {
        if self.level() < legacy::UNIQUE_HOSTS {
            return Ok(());
        }
        let current_hosts = self.workloads.get(name).map(|own| &own.current.spec.hosts);
        for host in spec
            .hosts
            .iter()
            .filter(|host| current_hosts.is_none_or(|current_hosts| !current_hosts.contains(*host)))
        {
            let serves_host = |workload: &Workload| {
                let canary = workload.canary.iter().map(|canary| &canary.tried);
                canary.chain([&workload.current]).any(|version| version.spec.hosts.contains(host))
            };
            let mut other_workloads = self.workloads.iter().filter(|(other, _)| *other != name);
            if let Some((other, _)) = other_workloads.find(|(_, workload)| serves_host(workload)) {
                let reason = format!(
                    "hostname {host} is in use by {other}: redeploy that workload without this --host first"
                );
                return Err(ControlRejection::Version { reason });
            }
            // An operation deploys these when it ends, and must not fail at that point.
            let restores = self.restores.under_way.iter().flat_map(|restore| &restore.names);
            let restored_workloads = restores.filter_map(|(other, saved)| match saved {
                SavedWorkloadState::Deployed(workload) => Some((other, workload)),
                _ => None,
            });
            for (other, workload) in restored_workloads.chain(self.admin_operations.converting()) {
                if workload.running().any(|version| version.spec.hosts.contains(host)) {
                    let reason =
                        format!("hostname {host} is in use by {other}, which is being restored or converted");
                    return Err(ControlRejection::Version { reason });
                }
            }
        }
        Ok(())
    }

    /// Returns the placement of a workload's keys. For an undeployed workload, this is the placement of its
    /// last deploy.
    pub(crate) fn placement(&self, name: &str) -> Option<KeyPlacement<'_>> {
        if let Some(workload) = self.workloads.get(name) {
            return Some(workload.current.spec.placement());
        }
        Some(KeyPlacement {
            layout: LayoutRef {
                shard_function: *self.left_by.get(name)?,
                pools: self.pools_left.get(name).unwrap_or(&DEFAULT_POOLS),
            },
            key_from: self.keys_left_by.get(name),
            state_scope: self.undeployed_scope(name),
        })
    }

    /// Returns the state scope that an undeployed workload had.
    pub fn undeployed_scope(&self, name: &str) -> StateScope {
        if self.objects_left.contains(name) { StateScope::Object } else { StateScope::Shard }
    }

    /// Drops the recorded placement of an undeployed workload.
    pub(crate) fn clear_undeployed_placement(&mut self, name: &str) {
        self.left_by.remove(name);
        self.keys_left_by.remove(name);
        self.objects_left.remove(name);
        self.pools_left.remove(name);
    }

    /// Records the layout of an undeployed workload's state.
    pub(crate) fn leave_layout(&mut self, name: &str, Layout { shard_function, pools }: Layout) {
        self.left_by.insert(name.to_owned(), shard_function);
        self.pools_left.remove(name);
        if !pools.is_default() {
            self.pools_left.insert(name.to_owned(), pools);
        }
    }

    /// Deploys a workload that a restore or a conversion has held, under the rules that its state has left.
    pub(crate) fn reinstate(&mut self, name: String, mut workload: Workload, mut labels: Labels) {
        if let Some(rules) = self.rules_left.remove(&name) {
            workload.restrict(&rules);
            labels.extend(rules.require_labels);
        }
        self.exclusions.set_required_labels(&name, labels);
        self.clear_undeployed_placement(&name);
        self.retired.remove(&name);
        self.workloads.insert(name, workload);
    }

    /// Undeploys a workload, and retains its state and its access rules.
    pub(crate) fn undeploy(&mut self, index: u64, name: &str) -> Result<(), ControlRejection> {
        let rules = self.lasting_rules(name);
        let Some(workload) = self.workloads.remove(name) else {
            return Err(ControlRejection::UnknownWorkload { name: name.to_owned() });
        };
        self.leave_rules(name, rules);
        self.exclusions.set_required_labels(name, Labels::new());
        if self.level() < legacy::STATES_PAUSE {
            self.paused.remove(name);
        }
        self.retired.insert(name.to_owned(), workload.newest);
        let spec = &workload.current.spec;
        if let Some(http) = spec.http.as_ref().filter(|_| self.level() >= FormatLevel(3)) {
            self.keys_left_by.insert(name.to_owned(), http.key_from.clone());
        }
        if spec.state_scope == StateScope::Object {
            self.objects_left.insert(name.to_owned());
        }
        self.leave_layout(name, spec.layout().to_layout());
        self.record_event(index, Event::Undeployed { name: name.to_owned() });
        Ok(())
    }

    /// Undeploys a workload, if it is deployed, and deletes its state.
    pub(crate) fn delete_state(&mut self, index: u64, name: &str) {
        // Ignore the error: the writer of the entry knows that the workload exists or once existed.
        let _ = self.undeploy(index, name);
        // No state remains, so the next deploy may use any placement.
        self.clear_undeployed_placement(name);
        self.rules_left.remove(name);
        self.movable.remove(name);
        self.paused.remove(name);
        self.secrets.remove_workload(name);
        self.erasures.erase(name.to_owned(), index);
        self.supersede_backups(index);
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;
    use shardloom_sharding::ids::{NodeId, Term};

    use super::*;
    use crate::command::{ControlCommand, MoveKeys};
    use crate::operations::*;

    fn apply(
        state: &mut Option<ControlState>,
        index: u64,
        command: ControlCommand,
    ) -> Result<ControlOutcome, ControlRejection> {
        ControlState::apply(state, index, Term(1), command).0
    }

    fn deploy() -> ControlCommand {
        let spec =
            WorkloadSpec { shard_function: Some(Digest([2; 32])), ..WorkloadSpec::new(Digest([1; 32])) };
        ControlCommand::DeployWorkload(DeployWorkload { name: "w".into(), spec, replaces: 0 })
    }

    #[test]
    fn key_move_requires_no_concurrent_write() {
        let mut state = None;
        apply(&mut state, 1, ControlCommand::Found(Box::new(BootstrapConfig::example()))).unwrap();
        for level in 2..=5 {
            let raise =
                ControlCommand::RaiseLevel(RaiseLevel { level: FormatLevel(level), proven: vec![NodeId(1)] });
            apply(&mut state, level.into(), raise).unwrap();
        }
        let deploy_with_function = |function: u8, replaces| {
            let ControlCommand::DeployWorkload(mut deploy) = deploy() else { unreachable!() };
            deploy.spec.shard_function = Some(Digest([function; 32]));
            ControlCommand::DeployWorkload(DeployWorkload { replaces, ..deploy })
        };
        let set = |movable| ControlCommand::SetMovable(SetMovable { name: "w".into(), movable });
        let move_keys =
            |movable_since, change| ControlCommand::MoveKeys(Box::new(MoveKeys { movable_since, change }));
        let stay = || Err(ControlRejection::KeysStay { name: "w".into() });
        assert!(matches!(apply(&mut state, 9, set(true)), Err(ControlRejection::UnknownWorkload { .. })));
        apply(&mut state, 10, deploy_with_function(2, 0)).unwrap();
        assert_eq!(apply(&mut state, 11, deploy_with_function(3, 10)), stay(), "nobody has looked for state");

        apply(&mut state, 12, set(true)).unwrap();
        apply(&mut state, 13, set(false)).unwrap();
        assert_eq!(
            apply(&mut state, 14, move_keys(12, deploy_with_function(3, 10))),
            stay(),
            "a call was about to write"
        );

        apply(&mut state, 15, set(true)).unwrap();
        apply(&mut state, 16, set(true)).unwrap();
        assert_eq!(
            apply(&mut state, 17, move_keys(15, deploy_with_function(3, 10))),
            stay(),
            "another deploy has looked since"
        );
        assert_eq!(
            apply(&mut state, 18, move_keys(16, deploy_with_function(3, 10))),
            Ok(ControlOutcome::Deployed { version: 2 })
        );

        let roll_back = |base| {
            let change = crate::versions::VersionChange::RollBack { to: None };
            ControlCommand::ChangeVersion(ChangeVersion { name: "w".into(), base, change })
        };
        assert_eq!(apply(&mut state, 19, move_keys(16, roll_back(18))), stay(), "that was for the deploy");
        apply(&mut state, 20, set(true)).unwrap();
        assert_eq!(
            apply(&mut state, 21, move_keys(20, roll_back(18))),
            Ok(ControlOutcome::Deployed { version: 1 })
        );

        apply(&mut state, 22, ControlCommand::RemoveWorkload(RemoveWorkload { name: "w".into() })).unwrap();
        assert_eq!(
            apply(&mut state, 23, deploy_with_function(3, 0)),
            stay(),
            "what it has left is where the function put it"
        );
        assert_eq!(
            apply(&mut state, 24, deploy_with_function(2, 0)),
            Ok(ControlOutcome::Deployed { version: 3 })
        );
    }

    #[test]
    fn state_deletion_undeploys_and_changes_namespace() {
        let mut state = None;
        apply(&mut state, 1, ControlCommand::Found(Box::new(BootstrapConfig::example()))).unwrap();
        let delete = || ControlCommand::DeleteState(DeleteState { name: "w".into() });
        assert!(matches!(apply(&mut state, 2, delete()), Err(ControlRejection::LevelAhead { .. })));
        let raise = ControlCommand::RaiseLevel(RaiseLevel { level: FormatLevel(3), proven: vec![NodeId(1)] });
        apply(&mut state, 3, raise).unwrap();
        apply(&mut state, 4, deploy()).unwrap();

        assert_eq!(apply(&mut state, 5, delete()), Ok(ControlOutcome::Done));
        let control_state = state.as_ref().unwrap();
        assert!(control_state.workloads.is_empty() && control_state.left_by.is_empty());
        assert_eq!(control_state.erasures.namespace("w"), "w:5");
        let undeployed_event = (5, Event::Undeployed { name: "w".into() });
        assert_eq!(control_state.events.after(4, usize::MAX).events, [undeployed_event]);

        // Deleting again, with nothing deployed, affects only the state and emits no event.
        apply(&mut state, 6, delete()).unwrap();
        assert_eq!(
            apply(&mut state, 7, deploy()),
            Ok(ControlOutcome::Deployed { version: 2 }),
            "none comes twice"
        );
        let control_state = state.as_ref().unwrap();
        assert_eq!(control_state.erasures.namespace("w"), "w:6");
        assert_eq!(control_state.events.after(5, usize::MAX).events.len(), 1);
    }

    #[test]
    fn host_has_one_workload() {
        use crate::versions::VersionChange;

        let mut state = None;
        apply(&mut state, 1, ControlCommand::Found(Box::new(BootstrapConfig::example()))).unwrap();
        for level in 2..=legacy::UNIQUE_HOSTS.0 {
            let raise = RaiseLevel { level: FormatLevel(level), proven: vec![NodeId(1)] };
            apply(&mut state, level.into(), ControlCommand::RaiseLevel(raise)).unwrap();
        }
        let plain_spec = WorkloadSpec::new(Digest([1; 32]));
        let spec_with_host =
            WorkloadSpec { hosts: ["shop.example".parse().unwrap()].into(), ..plain_spec.clone() };
        let deploy = |name: &str, spec: &WorkloadSpec, replaces| {
            ControlCommand::DeployWorkload(DeployWorkload { name: name.into(), spec: spec.clone(), replaces })
        };
        let change = |name: &str, base, change| {
            ControlCommand::ChangeVersion(ChangeVersion { name: name.into(), base, change })
        };
        let canary = || VersionChange::Canary {
            spec: Box::new(spec_with_host.clone()),
            share: "50%".parse().unwrap(),
        };
        apply(&mut state, 20, deploy("old", &spec_with_host, 0)).unwrap();
        apply(&mut state, 21, deploy("old", &plain_spec, 20)).unwrap();
        apply(&mut state, 22, deploy("new", &plain_spec, 0)).unwrap();

        // "new" holds the host first as a canary, then as the current version.
        for (index, step) in
            [(23, change("new", 22, canary())), (30, change("new", 23, VersionChange::Promote))]
        {
            apply(&mut state, index, step).unwrap();
            let rollback = change("old", 21, VersionChange::RollBack { to: None });
            let claims = [deploy("old", &spec_with_host, 21), change("old", 21, canary()), rollback];
            for (index, claim) in (index + 1..).zip(claims) {
                let rejection = apply(&mut state, index, claim).unwrap_err().to_string();
                assert!(rejection.contains("is in use by new"), "{rejection}");
            }
        }
    }
}
