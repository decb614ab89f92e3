//! Golden test for level 9: its commands and its snapshot sections.

use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{
    CreateAccessToken, CreateLimitedToken, DeployWorkload, EndToken, RaiseLevel, RetainForBackup,
};
use shardloom_control::{ControlCommand, RestoreChange, TokenLimits, TokenRole};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, level_8, spec};
use crate::raft::{AppliedState, SnapshotStore};

/// Output of level 9 builds. One name and its bytes per line.
const LEVEL_9: &str = include_str!("../level-9.golden");

/// Returns examples of the level 9 additions, which follow the last level 8 entry at index `last_index`.
fn commands(last_index: u64) -> Vec<(&'static str, ControlCommand)> {
    let raise = RaiseLevel { level: FormatLevel(9), proven: [1, 4, 5].map(NodeId).into() };
    let mut reserving_spec = spec(9);
    reserving_spec.host_only = ["release".to_owned()].into();
    reserving_spec.origins = ["https://shop.example".parse().unwrap()].into();
    let deploy = DeployWorkload { name: "v".into(), spec: reserving_spec, replaces: 0 };
    let limited_token = |name: &str| CreateLimitedToken {
        token: CreateAccessToken { name: name.into(), role: TokenRole::Deployer, digest: Digest([9; 32]) },
        limits: TokenLimits {
            workloads: ["shop", "preview-*"].map(|text| text.parse().unwrap()).into(),
            ends_at_unix_ms: Some(1_800_000_000_000),
        },
    };
    let create = |name| ControlCommand::CreateLimitedToken(Box::new(limited_token(name)));
    let names = [("v".to_owned(), SavedWorkloadState::Rows)].into();
    let partial = RestoreChange::BeginPartial { backup: Digest([9; 32]), names, undeployed_after: None };
    vec![
        ("raise-level", ControlCommand::RaiseLevel(raise)),
        ("deploy-with-host-only", ControlCommand::DeployWorkload(deploy)),
        ("create-token-with-limits", create("ci")),
        ("create-another", create("ended")),
        ("end-token", ControlCommand::EndToken(EndToken { name: "ended".into(), since: last_index + 4 })),
        (
            "retain-for-backup",
            ControlCommand::RetainForBackup(RetainForBackup { backup: 7, until: Some(300) }),
        ),
        ("begin-partial-restore", ControlCommand::Restore(Box::new(partial))),
    ]
}

/// Returns the state after applying all examples of levels 1 to 9.
pub(super) fn applied() -> AppliedState {
    let mut state = level_8::applied();
    let last_index = state.last.unwrap().index;
    level_2::apply_and_encode(&mut state, commands(last_index));
    state
}

#[test]
fn level_9_encoding_is_stable() {
    let mut state = level_8::applied();
    let last_index = state.last.unwrap().index;
    let encodings = level_2::apply_and_encode(&mut state, commands(last_index));
    let control = SnapshotStore::decode(&SnapshotStore::encode(&state).unwrap()).unwrap().control.unwrap();
    assert_eq!(control.backups, [(7, 300)].into());
    assert_eq!((control.level(), control.access.limits().len()), (FormatLevel(9), 1));
    assert!(control.restores.is_partial());
    assert_golden(LEVEL_9, &encodings);
}
