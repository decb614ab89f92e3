//! Tests of [`ReplaceFunction`].

use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::{NodeId, Term};

use super::*;
use crate::admin_operations::EndReason;
use crate::operations::*;
use crate::versions::VersionChange;

const OLD: Option<Digest> = Some(Digest([2; 32]));
const NEW: Option<Digest> = Some(Digest([3; 32]));

struct Log {
    state: Option<ControlState>,
    index: u64,
}

impl Log {
    /// Returns a log in which `w` has two versions with the old function.
    fn new() -> Log {
        let mut log = Log { state: None, index: 0 };
        log.apply(ControlCommand::Found(Box::new(BootstrapConfig::example()))).unwrap();
        let raise = RaiseLevel { level: legacy::FUNCTION_LOCKS, proven: vec![NodeId(1)] };
        log.apply(ControlCommand::RaiseLevel(raise)).unwrap();
        for _ in 0..2 {
            log.apply(log.deploy(spec(OLD))).unwrap();
        }
        log
    }

    fn apply(&mut self, command: ControlCommand) -> Result<ControlOutcome, ControlRejection> {
        self.index += 1;
        ControlState::apply(&mut self.state, self.index, Term(1), command).0
    }

    fn state(&self) -> &ControlState {
        self.state.as_ref().unwrap()
    }

    fn activation(&self) -> u64 {
        self.state().workloads.get("w").map_or(0, |workload| workload.activation)
    }

    fn deploy(&self, spec: WorkloadSpec) -> ControlCommand {
        ControlCommand::deploy("w".into(), spec, self.activation(), Default::default())
    }

    fn change(&self, change: VersionChange) -> ControlCommand {
        ControlCommand::ChangeVersion(ChangeVersion { name: "w".into(), base: self.activation(), change })
    }

    fn lock(&mut self) -> u64 {
        self.apply(ReplaceFunction::Lock { name: "w".into(), candidate: NEW, until: 0 }.into()).unwrap();
        self.index
    }

    fn commit(&mut self, lock: u64, change: ControlCommand) -> Result<ControlOutcome, ControlRejection> {
        self.apply(ReplaceFunction::Commit { lock, change: Box::new(change) }.into())
    }

    fn functions(&self) -> Vec<Option<Digest>> {
        let versions = self.state().workloads.values().flat_map(|workload| workload.retained_versions());
        let functions = versions.map(|version| version.spec.shard_function);
        functions.chain(self.state().left_by.values().copied()).collect()
    }
}

fn spec(shard_function: Option<Digest>) -> WorkloadSpec {
    WorkloadSpec { shard_function, state_scope: StateScope::Object, ..WorkloadSpec::new(Digest([1; 32])) }
}

fn undeploy() -> ControlCommand {
    ControlCommand::RemoveWorkload(RemoveWorkload { name: "w".into() })
}

#[test]
fn function_applies_to_canary_and_rollback_targets() {
    let mut log = Log::new();
    let lock = log.lock();
    let canary = VersionChange::Canary { spec: Box::new(spec(NEW)), share: "50%".parse().unwrap() };
    assert_eq!(log.commit(lock, log.change(canary)), Ok(ControlOutcome::Deployed { version: 3 }));
    assert!(log.state().movable.is_empty() && log.state().function_locks.is_empty());
    for version in [2, 1] {
        let rollback = log.change(VersionChange::RollBack { to: None });
        assert_eq!(log.apply(rollback), Ok(ControlOutcome::Deployed { version }));
        assert_eq!(log.functions(), [NEW; 3]);
    }
}

#[test]
fn commit_fails_after_any_interference() {
    let interferences: [fn(&Log) -> ControlCommand; 6] = [
        |_| ControlCommand::SetMovable(SetMovable { name: "w".into(), movable: false }),
        |_| ControlCommand::SetMovable(SetMovable { name: "w".into(), movable: true }),
        |_| ReplaceFunction::Lock { name: "w".into(), candidate: None, until: 0 }.into(),
        |_| ControlCommand::DeleteState(DeleteState { name: "w".into() }),
        |log| log.deploy(spec(OLD)),
        |log| log.change(VersionChange::RollBack { to: None }),
    ];
    for (number, interference) in interferences.into_iter().enumerate() {
        let mut log = Log::new();
        let lock = log.lock();
        log.apply(interference(&log)).unwrap();
        let outcome = log.commit(lock, log.deploy(spec(NEW)));
        assert_eq!(outcome, Err(ControlRejection::KeysStay { name: "w".into() }), "{number}");
        assert!(!log.functions().contains(&NEW), "{number}");
    }
}

#[test]
fn rejected_change_keeps_old_function() {
    for is_deployed in [true, false] {
        let mut log = Log::new();
        if !is_deployed {
            log.apply(undeploy()).unwrap();
        }
        let (lock, before) = (log.lock(), log.functions());
        for other in [spec(None), WorkloadSpec { state_scope: StateScope::Shard, ..spec(NEW) }] {
            log.commit(lock, log.deploy(other)).unwrap_err();
            assert_eq!(log.functions(), before);
        }
        log.commit(lock, undeploy()).unwrap_err();
        log.commit(lock, log.deploy(spec(NEW))).unwrap();
        assert!(!log.functions().contains(&OLD));
    }
}

#[test]
fn commit_supersedes_backups() {
    let mut log = Log::new();
    log.apply(ControlCommand::RetainForBackup(RetainForBackup { backup: 7, until: Some(900) })).unwrap();
    let (backup, lock) = (log.index, log.lock());
    assert_eq!(log.state().admin_operations.end_reason(backup), None);
    log.commit(lock, log.deploy(spec(NEW))).unwrap();
    assert_eq!(log.state().admin_operations.end_reason(backup), Some(EndReason::Superseded));
}
