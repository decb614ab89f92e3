//! Golden test for level 8: its commands and its part of the snapshot.

use std::collections::BTreeMap;

use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{
    ChangeSecrets, CreateAccessToken, Decide, Decision, DeployWorkload, RaiseLevel,
};
use shardloom_control::{ControlCommand, MembershipState, SealedValue, TokenRole};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, level_7, spec};
use crate::raft::AppliedState;

/// Output of the first level 8 build. One name and its bytes per line.
const LEVEL_8: &str = include_str!("../level-8.golden");

/// Returns examples of the level 8 additions, which follow the level 7 entries.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let mut guarded_spec = spec(8);
    guarded_spec.callers = "jwt:https://login.example#shop".parse().unwrap();
    guarded_spec.key_limits = vec!["*/=100/s".parse().unwrap()];
    let deploy = DeployWorkload { name: "u".into(), spec: guarded_spec, replaces: 0 };
    let drain = Decision::Stand(MembershipState::Draining);
    let sealed_value = SealedValue { key: 7, bytes: vec![1, 2, 3] };
    let secrets = ChangeSecrets {
        workload: "u".into(),
        set: BTreeMap::from([("password".to_owned(), sealed_value)]),
        remove: Default::default(),
    };
    let caller = CreateAccessToken { name: "shop".into(), role: TokenRole::Caller, digest: Digest([8; 32]) };
    vec![
        (
            "raise-level",
            ControlCommand::RaiseLevel(RaiseLevel {
                level: FormatLevel(8),
                proven: [1, 4, 5].map(NodeId).into(),
            }),
        ),
        ("deploy-with-callers", ControlCommand::DeployWorkload(deploy)),
        ("decide", ControlCommand::Decide(Decide { node: NodeId(4), seen: 1, decision: drain })),
        ("change-secrets", ControlCommand::ChangeSecrets(Box::new(secrets))),
        ("create-token-of-caller", ControlCommand::CreateAccessToken(caller)),
    ]
}

/// Returns the state after applying all examples of levels 1 to 8.
pub(super) fn applied() -> AppliedState {
    let mut state = level_7::applied();
    level_2::apply_and_encode(&mut state, commands());
    state
}

#[test]
fn level_8_encoding_is_stable() {
    let mut state = level_7::applied();
    let encodings = level_2::apply_and_encode(&mut state, commands());
    let control = state.control.unwrap();
    assert_eq!(control.secrets.all().count(), 1);
    assert!(control.decided.contains_key(&NodeId(4)));
    assert_golden(LEVEL_8, &encodings);
}
