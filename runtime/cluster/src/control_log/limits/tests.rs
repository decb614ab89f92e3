//! Tests of the limits on the control state.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use shardloom_control::level::LEVEL;
use shardloom_control::operations::{ChangeSecrets, ChangeVersion, DeleteState, RaiseLevel, RemoveWorkload};
use shardloom_control::{BootstrapConfig, Labels, RestoreChange, SealedValue, VersionChange};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::{SavedVersion, SavedWorkload, SavedWorkloadState};
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_store::WalOptions;

use super::*;
use crate::raft::AppliedState;

const LIMITS: ControlLimits = ControlLimits { state_bytes_max: 64 << 10, workloads_max: 4, members_max: 1 };

fn bootstrapped() -> ControlState {
    let (mut state, bootstrap_config) = (None, BootstrapConfig::example());
    let raise = RaiseLevel { level: LEVEL, proven: vec![bootstrap_config.founder.node] };
    ControlState::apply(&mut state, 1, Term(1), ControlCommand::Found(Box::new(bootstrap_config))).0.unwrap();
    ControlState::apply(&mut state, 2, Term(1), ControlCommand::RaiseLevel(raise)).0.unwrap();
    state.unwrap()
}

fn spec(bytes: usize) -> WorkloadSpec {
    let config = BTreeMap::from([("rules".to_owned(), "x".repeat(bytes))]);
    WorkloadSpec { config, ..WorkloadSpec::new(Digest([1; 32])) }
}

#[derive(Clone, Copy, Debug)]
enum TestOp {
    Deploy,
    Canary,
    SetSecret,
    BeginRestore,
    EndRestore,
    Promote,
    RollBack,
    Undeploy,
    DeleteState,
}

impl TestOp {
    fn may_be_rejected(self) -> bool {
        matches!(self, TestOp::Deploy | TestOp::Canary | TestOp::SetSecret | TestOp::BeginRestore)
    }

    fn command(self, state: &ControlState, name: String, bytes: usize) -> ControlCommand {
        let base = state.workloads.get(&name).map_or(0, |workload| workload.activation);
        let change =
            |change| ControlCommand::ChangeVersion(ChangeVersion { name: name.clone(), base, change });
        match self {
            TestOp::Deploy => ControlCommand::deploy(name, spec(bytes), base, Labels::new()),
            TestOp::Canary => {
                change(VersionChange::Canary { spec: Box::new(spec(bytes)), share: "50%".parse().unwrap() })
            }
            TestOp::SetSecret => ControlCommand::ChangeSecrets(Box::new(ChangeSecrets {
                workload: name,
                set: BTreeMap::from([(
                    (bytes % 3).to_string(),
                    SealedValue { key: 1, bytes: vec![0; bytes] },
                )]),
                remove: BTreeSet::new(),
            })),
            TestOp::BeginRestore => {
                let versions = vec![SavedVersion { version: 1, before: None, spec: spec(bytes) }];
                let saved_workload = SavedWorkload {
                    current: 1,
                    newest: 1,
                    versions,
                    canary: None,
                    require_labels: Labels::new(),
                };
                ControlCommand::Restore(Box::new(RestoreChange::BeginPartial {
                    backup: Digest([2; 32]),
                    names: BTreeMap::from([(name, SavedWorkloadState::Deployed(saved_workload))]),
                    undeployed_after: None,
                }))
            }
            TestOp::EndRestore => {
                let restore = state.restores.under_way.as_ref().map_or(0, |restore| restore.number);
                ControlCommand::Restore(Box::new(RestoreChange::End { restore }))
            }
            TestOp::Promote => change(VersionChange::Promote),
            TestOp::RollBack => change(VersionChange::RollBack { to: None }),
            TestOp::Undeploy => ControlCommand::RemoveWorkload(RemoveWorkload { name }),
            TestOp::DeleteState => ControlCommand::DeleteState(DeleteState { name }),
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<(TestOp, u8, usize)>> {
    use TestOp::*;
    let other_steps =
        vec![Canary, SetSecret, BeginRestore, EndRestore, Promote, RollBack, Undeploy, DeleteState];
    let step = prop_oneof![Just(Deploy), proptest::sample::select(other_steps)];
    proptest::collection::vec((step, 0..6_u8, 0..20_000_usize), 0..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn admitted_commands_respect_snapshot_limit(steps in steps()) {
        /// Events and the names of undeployed workloads are never rejected.
        const UNCHECKED_BYTES: u64 = 4 << 10;
        let mut state = AppliedState { control: Some(bootstrapped()), ..AppliedState::default() };
        for ((step, name, bytes), index) in steps.into_iter().zip(3..) {
            let before = state.control.as_ref().unwrap();
            let command = step.command(before, format!("w{name}"), bytes);
            match state_if_grown(before, index, command.clone()).map(|after| LIMITS.check(before, &after)) {
                Some(Err(error)) => prop_assert!(step.may_be_rejected(), "{step:?}: {error}"),
                _ => drop(ControlState::apply(&mut state.control, index, Term(1), command)),
            }
            let encoded = SnapshotStore::encode(&state).unwrap().len() as u64;
            prop_assert!(encoded <= LIMITS.state_bytes_max + UNCHECKED_BYTES, "{encoded} bytes");
            let measured = SnapshotStore::state_bytes(state.control.as_ref().unwrap());
            prop_assert!(encoded.abs_diff(measured) < 32, "{encoded} bytes, measured as {measured}");
        }
    }
}

#[test]
fn oversized_entry_becomes_rejection() {
    let deploy = |bytes| ControlCommand::deploy("w".into(), spec(bytes), 0, Labels::new());
    let fitting_deploy = deploy(ENTRY_BYTES_MAX as usize - 1024);
    assert!(reject_if_oversized(fitting_deploy.clone()) == fitting_deploy);
    let entry = reject_if_oversized(deploy(ENTRY_BYTES_MAX as usize));
    assert!(encoded_bytes(&entry) < 1024);
    let (outcome, _) = ControlState::apply(&mut Some(bootstrapped()), 3, Term(1), entry);
    assert!(outcome.unwrap_err().to_string().contains("over the limit"));
    assert!(2 * ENTRY_BYTES_MAX <= WalOptions::default().queue_bytes_max as u64);
}
