//! The bytes of what level 8 has added: its commands, and a snapshot with its part of the control state.

use std::collections::BTreeMap;

use shardloom_control::level::Level;
use shardloom_control::operations::{
    ChangeSecrets, CreateAccessToken, Decide, Decision, DeployWorkload, RaiseLevel,
};
use shardloom_control::{ControlCommand, MemberStanding, Sealed, TokenRole};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::NodeId;

use super::{hold, level_2, level_7, spec};
use crate::raft::AppliedState;

/// What the first build of level 8 wrote: a name and its bytes in each line.
const LEVEL_8: &str = include_str!("../level-8.golden");

/// Examples of what level 8 has added. They follow the entries of level 7.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let mut guarded = spec(8);
    guarded.callers = "jwt:https://login.example#shop".parse().unwrap();
    guarded.key_limits = vec!["*/=100/s".parse().unwrap()];
    let deploy = DeployWorkload { name: "u".into(), spec: guarded, replaces: 0 };
    let drain = Decision::Stand(MemberStanding::Draining);
    let sealed = Sealed { key: 7, bytes: vec![1, 2, 3] };
    let secrets = ChangeSecrets {
        workload: "u".into(),
        set: BTreeMap::from([("password".to_owned(), sealed)]),
        remove: Default::default(),
    };
    let caller = CreateAccessToken { name: "shop".into(), role: TokenRole::Caller, digest: Digest([8; 32]) };
    vec![
        (
            "raise-level",
            ControlCommand::RaiseLevel(RaiseLevel { level: Level(8), proven: [1, 4, 5].map(NodeId).into() }),
        ),
        ("deploy-with-callers", ControlCommand::DeployWorkload(deploy)),
        ("decide", ControlCommand::Decide(Decide { node: NodeId(4), seen: 1, decision: drain })),
        ("change-secrets", ControlCommand::ChangeSecrets(Box::new(secrets))),
        ("create-token-of-caller", ControlCommand::CreateAccessToken(caller)),
    ]
}

/// The control state after all of them.
pub(super) fn applied() -> AppliedState {
    let mut state = level_7::applied();
    level_2::write(&mut state, commands());
    state
}

#[test]
fn what_level_8_adds_stays_as_its_first_build_wrote_it() {
    let mut state = level_7::applied();
    let written = level_2::write(&mut state, commands());
    let control = state.control.unwrap();
    assert_eq!(control.level_8.secrets.all().count(), 1);
    assert!(control.level_8.decided.contains_key(&NodeId(4)));
    hold(LEVEL_8, &written);
}
