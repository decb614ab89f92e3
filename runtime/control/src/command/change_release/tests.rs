//! Random deploys, canaries and rollbacks of an application, some of them stale, against a model.

use shardloom_protocol::digest::Digest;
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::Term;

use super::*;
use crate::exclusions::Labels;
use crate::operations::{BootstrapConfig, ChangeVersion, DeleteState, RaiseLevel};
use crate::releases::RELEASES_RETAINED_MAX;
use crate::versions::VersionChange;

const APP: &str = "app";
const NAMES: [&str; 4] = [APP, "a", "b", "c"];

struct Log {
    state: Option<ControlState>,
    index: u64,
}

impl Log {
    fn new() -> Log {
        let mut log = Log { state: None, index: 0 };
        let config = BootstrapConfig::example();
        let raise = RaiseLevel { level: RELEASES, proven: vec![config.founder.node] };
        log.apply(ControlCommand::Found(Box::new(config))).unwrap();
        log.apply(ControlCommand::RaiseLevel(raise)).unwrap();
        log
    }

    fn apply(&mut self, command: ControlCommand) -> Result<ControlOutcome, ControlRejection> {
        self.index += 1;
        ControlState::apply(&mut self.state, self.index, Term(1), command).0
    }

    fn state(&self) -> &ControlState {
        self.state.as_ref().unwrap()
    }

    fn application(&self) -> Arc<Application> {
        self.state().applications.get(APP).cloned().unwrap_or_default()
    }

    fn canary(&self) -> Option<u64> {
        self.application().canary(|name| self.state().canary_version(name))
    }

    fn base(&self, name: &str) -> u64 {
        self.state().workloads.get(name).map_or(0, |workload| workload.activation)
    }

    fn release(&self, change: ReleaseChange, steps: Vec<ControlCommand>) -> ControlCommand {
        let base = self.application().activation;
        ControlCommand::ChangeRelease(Box::new(ChangeRelease {
            application: APP.into(),
            base,
            change,
            steps,
        }))
    }

    fn change(&self, name: &str, change: VersionChange) -> ControlCommand {
        ControlCommand::ChangeVersion(ChangeVersion { name: name.into(), base: self.base(name), change })
    }

    fn deploy_one(&self, name: &str, code: u8) -> ControlCommand {
        ControlCommand::deploy(name.into(), spec(code), self.base(name), Labels::new())
    }

    /// Returns a release in which the first workloads have these components.
    fn deploy(&self, codes: &[u8], is_canary: bool) -> ControlCommand {
        let step = |(name, code): (&str, &u8)| match self.state().current_version(name) {
            Some(current) if current.component == spec(*code).component => None,
            Some(_) if is_canary => {
                let (spec, share) = (Box::new(spec(*code)), "50%".parse().unwrap());
                Some(self.change(name, VersionChange::Canary { spec, share }))
            }
            _ => Some(self.deploy_one(name, *code)),
        };
        let workloads = NAMES[..codes.len()].iter().map(|name| (name.to_string(), self.base(name))).collect();
        let steps = NAMES.into_iter().zip(codes).filter_map(step).collect();
        self.release(ReleaseChange::Deploy { workloads, commit: None }, steps)
    }

    fn end_canaries(&self, change: VersionChange) -> Vec<ControlCommand> {
        let names = NAMES.into_iter().filter(|name| self.state().canary_version(name).is_some());
        names.map(|name| self.change(name, change.clone())).collect()
    }

    fn roll_back(&self, release: u64) -> ControlCommand {
        let application = self.application();
        let versions = application.releases.get(&release).into_iter().flat_map(|record| &record.versions);
        let steps = versions
            .filter(|(name, id)| self.state().current_version(name) != Some(**id))
            .map(|(name, id)| self.change(name, VersionChange::RollBack { to: Some(id.version) }));
        self.release(ReleaseChange::RollBack { release }, steps.collect())
    }

    fn codes(&self) -> Vec<u8> {
        let versions = NAMES.into_iter().filter_map(|name| self.state().current_version(name));
        versions.map(|id| id.component.0[0]).collect()
    }
}

fn spec(code: u8) -> WorkloadSpec {
    WorkloadSpec::new(Digest([code; 32]))
}

#[test]
fn state_always_names_one_whole_release() {
    let (mut accepted, mut rejected) = (0, 0);
    for seed in 1..=20_u64 {
        let mut bits = seed;
        let mut below = |bound: u64| {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (bits >> 33) % bound
        };
        let (mut log, mut pending) = (Log::new(), Vec::new());
        for _ in 0..400 {
            let codes = Vec::from_iter((0..=below(4)).map(|_| below(3) as u8));
            pending.push(match (below(6), log.canary()) {
                (0 | 1, Some(release)) => {
                    log.release(ReleaseChange::Promote { release }, log.end_canaries(VersionChange::Promote))
                }
                (2, Some(_)) => log.release(
                    ReleaseChange::CancelCanary,
                    log.end_canaries(VersionChange::RollBack { to: None }),
                ),
                (0 | 3, _) => log.roll_back(log.application().next_number().saturating_sub(below(30))),
                (kind, _) => log.deploy(&codes, kind == 4),
            });
            // A command that waits is stale by the time that it is applied.
            while !pending.is_empty() && below(5) > 0 {
                let before = (log.state().workloads.clone(), log.application(), log.state().events.clone());
                if log.apply(pending.swap_remove(below(pending.len() as u64) as usize)).is_ok() {
                    accepted += 1;
                } else {
                    rejected += 1;
                    let after =
                        (log.state().workloads.clone(), log.application(), log.state().events.clone());
                    assert!(before == after, "seed {seed}: a rejected entry has changed the state");
                }
                let application = log.application();
                assert!(application.releases.len() <= RELEASES_RETAINED_MAX);
                for (name, id) in
                    application.current_release().into_iter().flat_map(|record| &record.versions)
                {
                    assert_eq!(log.state().current_version(name), Some(*id), "seed {seed}: {name}");
                }
                let canaries =
                    NAMES.into_iter().filter_map(|name| log.state().workloads.get(name)?.canary.clone());
                let shards = Vec::from_iter(canaries.map(|canary| canary.shards));
                assert_eq!(shards.is_empty(), log.canary().is_none(), "seed {seed}");
                assert!(shards.windows(2).all(|pair| pair[0] == pair[1]), "seed {seed}");
            }
        }
    }
    assert!(accepted > 2_000 && rejected > 1_000, "{accepted} accepted, {rejected} rejected");
}

#[test]
fn separately_deployed_versions_become_a_release() {
    let mut log = Log::new();
    for name in [APP, "a"] {
        log.apply(log.deploy_one(name, 1)).unwrap();
    }
    assert_eq!(log.apply(log.deploy(&[2, 2], false)), Ok(ControlOutcome::Released { release: 2 }));
    log.apply(log.deploy_one("a", 3)).unwrap();
    assert_eq!(log.apply(log.deploy(&[4, 4], false)), Ok(ControlOutcome::Released { release: 4 }));
    for codes in [[2, 3], [2, 2], [1, 1]] {
        log.apply(log.roll_back(log.application().current_release().unwrap().before.unwrap())).unwrap();
        assert_eq!(log.codes(), codes);
    }
}

#[test]
fn change_of_a_workload_without_a_step_is_a_conflict() {
    let mut log = Log::new();
    log.apply(log.deploy(&[1, 1], false)).unwrap();
    log.apply(log.deploy(&[2, 1], false)).unwrap();
    let stale = [log.deploy(&[3, 1], false), log.roll_back(1)];
    log.apply(log.deploy_one("a", 9)).unwrap();
    for command in stale {
        assert!(
            matches!(log.apply(command), Err(ControlRejection::DeployConflict { name, .. }) if name == "a")
        );
    }
    assert_eq!(log.codes(), [2, 9]);
}

#[test]
fn application_ends_with_its_last_state() {
    let mut log = Log::new();
    log.apply(log.deploy(&[1, 1], false)).unwrap();
    for name in [APP, "a"] {
        assert!(log.state().applications.contains_key(APP));
        log.apply(ControlCommand::DeleteState(DeleteState { name: name.into() })).unwrap();
    }
    assert!(log.state().applications.is_empty());
}
