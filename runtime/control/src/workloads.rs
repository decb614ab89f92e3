//! What becomes of a workload when it is deployed and when it is taken away.

use shardloom_protocol::kept::KeptName;
use shardloom_protocol::placement::Placement;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};

use crate::events::Event;
use crate::exclusions::Labels;
use crate::level::Level;
use crate::operation::Entry;
use crate::outcome::{Outcome, Refused};
use crate::state::ControlState;
use crate::versions::Workload;

/// From this level on a pause belongs to the state of a name, deployed or not.
pub(crate) const STATES_PAUSE_SINCE: Level = Level(9);

/// From this level on the control log rejects a host that another workload has.
const UNIQUE_HOSTS_SINCE: Level = Level(10);

impl ControlState {
    /// Deploys a workload.
    pub(crate) fn deploy(
        &mut self,
        entry: &Entry,
        name: &str,
        spec: &WorkloadSpec,
        replaces: u64,
        labels: Labels,
    ) -> Result<Outcome, Refused> {
        self.level_4.restores.may_deploy(name)?;
        // What is given up needs no asking: there may be nobody left who has it.
        if !labels.is_empty() {
            self.later.exclusions.check(name, &labels, &self.members)?;
        }
        let index = entry.index;
        let found = self.workloads.get(name);
        let activation = found.as_ref().map_or(0, |workload| workload.activation);
        if activation != replaces {
            let version = found.map_or(0, |workload| workload.current.version);
            return Err(Refused::DeployConflict { name: name.to_owned(), version });
        }
        self.may_place_keys(name, spec, entry.movable_since)?;
        self.may_claim_hosts(name, spec)?;
        let version = match self.workloads.get_mut(name) {
            Some(workload) => {
                let deployed = workload.deploy(name, index, spec.clone());
                deployed.map_err(|refused| Refused::Version { reason: refused.to_string() })?
            }
            None => {
                self.forget_left(name);
                let begun = Workload::begin(self.retired.remove(name).unwrap_or(0), index, spec.clone());
                let version = begun.newest;
                self.workloads.insert(name.to_owned(), begun);
                version
            }
        };
        self.level_5.movable.remove(name);
        self.later.exclusions.require(name, labels);
        self.tell(index, Event::Deployed { name: name.to_owned(), version, component: spec.component });
        Ok(Outcome::Deployed { version })
    }

    /// Refuses to have the keys of a name looked for on other shards, unless nothing was written for it since
    /// this entry.
    pub(crate) fn may_place_keys(
        &self,
        name: &str,
        spec: &WorkloadSpec,
        movable_since: Option<u64>,
    ) -> Result<(), Refused> {
        // Below that level nobody can say so.
        if self.level() < Level(5) || self.placement(name).is_none_or(|now| now.agrees_with(spec.placement()))
        {
            return Ok(());
        }
        let movable = movable_since.is_some_and(|since| self.level_5.movable.get(name) == Some(&since));
        if movable { Ok(()) } else { Err(Refused::KeysStay { name: name.to_owned() }) }
    }

    /// Rejects a version that adds a host which another workload's current version or canary has. Nodes check
    /// this before they propose, but two concurrent changes can both pass that check.
    pub(crate) fn may_claim_hosts(&self, name: &str, spec: &WorkloadSpec) -> Result<(), Refused> {
        if self.level() < UNIQUE_HOSTS_SINCE {
            return Ok(());
        }
        let held = self.workloads.get(name).map(|own| &own.current.spec.hosts);
        for host in spec.hosts.iter().filter(|host| held.is_none_or(|held| !held.contains(*host))) {
            let serves = |workload: &Workload| {
                let canary = workload.canary.iter().map(|canary| &canary.tried);
                canary.chain([&workload.current]).any(|version| version.spec.hosts.contains(host))
            };
            let mut others = self.workloads.iter().filter(|(other, _)| *other != name);
            if let Some((other, _)) = others.find(|(_, workload)| serves(workload)) {
                let reason = format!(
                    "hostname {host} is in use by {other}: redeploy that workload without this --host first"
                );
                return Err(Refused::Version { reason });
            }
            // An operation deploys these when it ends, and must not fail at that point.
            let restores = self.level_4.restores.under_way.iter().flat_map(|restore| &restore.names);
            let restored = restores.filter_map(|(other, kept)| match kept {
                KeptName::Deployed(workload) => Some((other, workload)),
                _ => None,
            });
            for (other, workload) in restored.chain(self.admin_operations.converting()) {
                if workload.running().any(|version| version.spec.hosts.contains(host)) {
                    let reason =
                        format!("hostname {host} is in use by {other}, which is being restored or converted");
                    return Err(Refused::Version { reason });
                }
            }
        }
        Ok(())
    }

    /// What places the keys of a name, or has placed them when it was last deployed.
    fn placement(&self, name: &str) -> Option<Placement<'_>> {
        if let Some(workload) = self.workloads.get(name) {
            return Some(workload.current.spec.placement());
        }
        Some(Placement {
            shard_function: *self.left_by.get(name)?,
            key_from: self.level_3.keys_left_by.get(name),
            state_scope: self.scope_left(name),
        })
    }

    /// Whose the state was that a name has left.
    pub fn scope_left(&self, name: &str) -> StateScope {
        if self.level_5.objects_left.contains(name) { StateScope::Object } else { StateScope::Shard }
    }

    /// Forgets where the state was that a name has left.
    pub(crate) fn forget_left(&mut self, name: &str) {
        self.left_by.remove(name);
        self.level_3.keys_left_by.remove(name);
        self.level_5.objects_left.remove(name);
    }

    /// Takes a workload away; what it keeps stays.
    pub(crate) fn undeploy(&mut self, index: u64, name: &str) -> Result<(), Refused> {
        let Some(workload) = self.workloads.remove(name) else {
            return Err(Refused::UnknownWorkload { name: name.to_owned() });
        };
        self.later.exclusions.require(name, Labels::new());
        if self.level() < STATES_PAUSE_SINCE {
            self.level_6.paused.remove(name);
        }
        self.retired.insert(name.to_owned(), workload.newest);
        let spec = &workload.current.spec;
        if let Some(http) = spec.http.as_ref().filter(|_| self.level() >= Level(3)) {
            self.level_3.keys_left_by.insert(name.to_owned(), http.key_from.clone());
        }
        if spec.state_scope == StateScope::Object {
            self.level_5.objects_left.insert(name.to_owned());
        }
        self.left_by.insert(name.to_owned(), spec.shard_function);
        self.tell(index, Event::Undeployed { name: name.to_owned() });
        Ok(())
    }

    /// Takes a workload away, if it is deployed, and its state from everybody.
    pub(crate) fn delete_state(&mut self, index: u64, name: &str) {
        // Who has this written knows that there is, or was, such a name.
        let _ = self.undeploy(index, name);
        // Nothing lies anywhere, so the next deploy may place keys as it likes.
        self.forget_left(name);
        self.level_5.movable.remove(name);
        self.level_6.paused.remove(name);
        self.level_8.secrets.forget(name);
        self.level_3.erasures.erase(name.to_owned(), index);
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
    ) -> Result<Outcome, Refused> {
        ControlState::apply(state, index, Term(1), command).0
    }

    fn deploy() -> ControlCommand {
        let spec =
            WorkloadSpec { shard_function: Some(Digest([2; 32])), ..WorkloadSpec::of(Digest([1; 32])) };
        ControlCommand::DeployWorkload(DeployWorkload { name: "w".into(), spec, replaces: 0 })
    }

    #[test]
    fn keys_move_only_while_nobody_has_written_since_they_were_seen_to_be_none() {
        let mut state = None;
        apply(&mut state, 1, ControlCommand::Found(Box::new(Founding::example()))).unwrap();
        for level in 2..=5 {
            let raise =
                ControlCommand::RaiseLevel(RaiseLevel { level: Level(level), proven: vec![NodeId(1)] });
            apply(&mut state, level.into(), raise).unwrap();
        }
        let by = |function: u8, replaces| {
            let ControlCommand::DeployWorkload(mut deploy) = deploy() else { unreachable!() };
            deploy.spec.shard_function = Some(Digest([function; 32]));
            ControlCommand::DeployWorkload(DeployWorkload { replaces, ..deploy })
        };
        let set = |movable| ControlCommand::SetMovable(SetMovable { name: "w".into(), movable });
        let moving =
            |movable_since, change| ControlCommand::MoveKeys(Box::new(MoveKeys { movable_since, change }));
        let stay = || Err(Refused::KeysStay { name: "w".into() });
        assert!(matches!(apply(&mut state, 9, set(true)), Err(Refused::UnknownWorkload { .. })));
        apply(&mut state, 10, by(2, 0)).unwrap();
        assert_eq!(apply(&mut state, 11, by(3, 10)), stay(), "nobody has looked for state");

        apply(&mut state, 12, set(true)).unwrap();
        apply(&mut state, 13, set(false)).unwrap();
        assert_eq!(apply(&mut state, 14, moving(12, by(3, 10))), stay(), "a call was about to write");

        apply(&mut state, 15, set(true)).unwrap();
        apply(&mut state, 16, set(true)).unwrap();
        assert_eq!(apply(&mut state, 17, moving(15, by(3, 10))), stay(), "another deploy has looked since");
        assert_eq!(apply(&mut state, 18, moving(16, by(3, 10))), Ok(Outcome::Deployed { version: 2 }));

        let back = |base| {
            let change = crate::versions::VersionChange::RollBack { to: None };
            ControlCommand::ChangeVersion(ChangeVersion { name: "w".into(), base, change })
        };
        assert_eq!(apply(&mut state, 19, moving(16, back(18))), stay(), "that was for the deploy");
        apply(&mut state, 20, set(true)).unwrap();
        assert_eq!(apply(&mut state, 21, moving(20, back(18))), Ok(Outcome::Deployed { version: 1 }));

        apply(&mut state, 22, ControlCommand::RemoveWorkload(RemoveWorkload { name: "w".into() })).unwrap();
        assert_eq!(apply(&mut state, 23, by(3, 0)), stay(), "what it has left is where the function put it");
        assert_eq!(apply(&mut state, 24, by(2, 0)), Ok(Outcome::Deployed { version: 3 }));
    }

    #[test]
    fn a_deletion_of_state_undeploys_and_gives_the_name_another_namespace() {
        let mut state = None;
        apply(&mut state, 1, ControlCommand::Found(Box::new(Founding::example()))).unwrap();
        let delete = || ControlCommand::DeleteState(DeleteState { name: "w".into() });
        assert!(matches!(apply(&mut state, 2, delete()), Err(Refused::LevelAhead { .. })));
        let raise = ControlCommand::RaiseLevel(RaiseLevel { level: Level(3), proven: vec![NodeId(1)] });
        apply(&mut state, 3, raise).unwrap();
        apply(&mut state, 4, deploy()).unwrap();

        assert_eq!(apply(&mut state, 5, delete()), Ok(Outcome::Done));
        let found = state.as_ref().unwrap();
        assert!(found.workloads.is_empty() && found.left_by.is_empty());
        assert_eq!(found.level_3.erasures.namespace("w"), "w:5");
        let undeployed = (5, Event::Undeployed { name: "w".into() });
        assert_eq!(found.events.after(4, usize::MAX).events, [undeployed]);

        // Again without a workload: its state alone, which is no event.
        apply(&mut state, 6, delete()).unwrap();
        assert_eq!(apply(&mut state, 7, deploy()), Ok(Outcome::Deployed { version: 2 }), "none comes twice");
        let found = state.as_ref().unwrap();
        assert_eq!(found.level_3.erasures.namespace("w"), "w:6");
        assert_eq!(found.events.after(5, usize::MAX).events.len(), 1);
    }

    #[test]
    fn host_has_one_workload() {
        use crate::versions::VersionChange;

        let mut state = None;
        apply(&mut state, 1, ControlCommand::Found(Box::new(Founding::example()))).unwrap();
        for level in 2..=UNIQUE_HOSTS_SINCE.0 {
            let raise = RaiseLevel { level: Level(level), proven: vec![NodeId(1)] };
            apply(&mut state, level.into(), ControlCommand::RaiseLevel(raise)).unwrap();
        }
        let plain = WorkloadSpec::of(Digest([1; 32]));
        let hosted = WorkloadSpec { hosts: ["shop.example".parse().unwrap()].into(), ..plain.clone() };
        let deploy = |name: &str, spec: &WorkloadSpec, replaces| {
            ControlCommand::DeployWorkload(DeployWorkload { name: name.into(), spec: spec.clone(), replaces })
        };
        let change = |name: &str, base, change| {
            ControlCommand::ChangeVersion(ChangeVersion { name: name.into(), base, change })
        };
        let canary =
            || VersionChange::Canary { spec: Box::new(hosted.clone()), share: "50%".parse().unwrap() };
        apply(&mut state, 20, deploy("old", &hosted, 0)).unwrap();
        apply(&mut state, 21, deploy("old", &plain, 20)).unwrap();
        apply(&mut state, 22, deploy("new", &plain, 0)).unwrap();

        // "new" holds the host first as a canary, then as the current version.
        for (index, step) in
            [(23, change("new", 22, canary())), (30, change("new", 23, VersionChange::Promote))]
        {
            apply(&mut state, index, step).unwrap();
            let rollback = change("old", 21, VersionChange::RollBack { to: None });
            let claims = [deploy("old", &hosted, 21), change("old", 21, canary()), rollback];
            for (index, claim) in (index + 1..).zip(claims) {
                let refused = apply(&mut state, index, claim).unwrap_err().to_string();
                assert!(refused.contains("is in use by new"), "{refused}");
            }
        }
    }
}
