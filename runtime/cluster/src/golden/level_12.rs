//! Golden test for level 12: its commands and its snapshot sections.

use shardloom_control::admin_operations::ReshardPhase;
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{RaiseLevel, RemoveWorkload, ReshardStep, SetPool};
use shardloom_control::{Author, ChangeRelease, ControlCommand, Labels, ReleaseChange, RestoreChange};
use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::{Layout, PoolLayout};
use shardloom_protocol::saved::{SavedWorkloadState, UndeployedWorkload};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, level_8};
use crate::raft::SnapshotStore;

/// Output of level 12 builds. One name and its bytes per line.
const LEVEL_12: &str = include_str!("../level-12.golden");

#[test]
fn level_12_encoding_is_stable() {
    let mut state = level_8::applied();
    let restore = state.last.unwrap().index + 4;
    let raise = RaiseLevel { level: FormatLevel(12), proven: [1, 4, 5].map(NodeId).into() };
    let spec = WorkloadSpec {
        callers: AuthMode::Local,
        key_limits: vec!["*=8".parse().unwrap()],
        host_only: ["release".to_owned()].into(),
        ..WorkloadSpec::new(Digest([1; 32]))
    };
    let rules = AccessRules::new(&spec, Labels::new());
    let remains = UndeployedWorkload { newest: 1, shard_function: None, key_from: None };
    let saved =
        SavedWorkloadState::undeployed(remains, StateScope::Object, rules.clone(), Default::default());
    let names = [("local".to_owned(), saved)].into();
    let begin = RestoreChange::BeginPartial { backup: Digest([7; 32]), names, undeployed_after: None };
    let release = ChangeRelease {
        application: "app".into(),
        base: 0,
        change: ReleaseChange::Deploy {
            workloads: [("app".into(), 0)].into(),
            commit: Some("1a2b3c4".into()),
        },
        steps: vec![ControlCommand::deploy(
            "app".into(),
            WorkloadSpec::new(Digest([2; 32])),
            0,
            Labels::new(),
        )],
    };
    let commands = vec![
        ("raise-level", ControlCommand::RaiseLevel(raise)),
        ("deploy-local", ControlCommand::deploy("local".into(), spec, 0, Labels::new())),
        ("undeploy", ControlCommand::RemoveWorkload(RemoveWorkload { name: "local".into() })),
        ("begin-staged", ControlCommand::Restore(Box::new(begin.clone()))),
        ("abort-staged", ControlCommand::Restore(Box::new(RestoreChange::GiveUp { restore }))),
        ("begin-staged-again", ControlCommand::Restore(Box::new(begin))),
        ("deploy-release", ControlCommand::ChangeRelease(Box::new(release)).by(Author::Token("ci".into()))),
    ];
    let mut encodings = level_2::apply_and_encode(&mut state, commands);
    let control = SnapshotStore::decode(&SnapshotStore::encode(&state).unwrap()).unwrap().control.unwrap();
    assert_eq!(control.rules_left["local"], rules);
    assert_eq!(control.restores.last_aborted("local"), restore);
    assert_eq!(control.restores.staged().unwrap().number, restore + 2);
    assert_eq!(control.applications["app"].current_release().unwrap().commit.as_deref(), Some("1a2b3c4"));

    let pool =
        SetPool { name: "eu".into(), is_new: true, shard_count: Some(2), labels: None, replicas: Some(1) };
    let pools = PoolLayout { pool: Some("eu".into()), ..PoolLayout::default() };
    let spec = WorkloadSpec { state_scope: StateScope::Object, ..WorkloadSpec::new(Digest([3; 32])) };
    let activation = state.last.unwrap().index + 3;
    let layout = Layout { shard_function: None, pools: pools.clone() };
    let step = |step| ControlCommand::Reshard(Box::new(step));
    let commands = vec![
        (
            "abort-staged-again",
            ControlCommand::Restore(Box::new(RestoreChange::GiveUp { restore: restore + 2 })),
        ),
        ("create-pool", ControlCommand::SetPool(pool)),
        ("deploy-moving", ControlCommand::deploy("moving".into(), spec, 0, Labels::new())),
        ("begin-reshard", step(ReshardStep::Begin { name: "moving".into(), activation, layout })),
        ("seal-reshard", step(ReshardStep::Seal(activation + 1))),
        ("switch-reshard", step(ReshardStep::Switch(activation + 1))),
    ];
    let with_pools = level_2::apply_and_encode(&mut state, commands);
    encodings.extend(with_pools.into_iter().map(|(name, bytes)| (format!("pools-{name}"), bytes)));
    let control = SnapshotStore::decode(&SnapshotStore::encode(&state).unwrap()).unwrap().control.unwrap();
    assert_eq!(control.pools.get("eu").unwrap().shard_count(), 2);
    assert_eq!(control.workloads["moving"].current.spec.pools, pools);
    assert_eq!(control.erasures.generation("moving"), activation + 2);
    assert_eq!(control.admin_operations.reshard().unwrap().phase, ReshardPhase::Switched);
    assert_golden(LEVEL_12, &encodings);
}
