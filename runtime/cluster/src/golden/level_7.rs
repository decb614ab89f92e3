//! Golden test for level 7: its commands and its part of the snapshot.

use shardloom_control::ControlCommand;
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{DeployWorkload, RaiseLevel, RetainMessages};
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, level_6, spec};
use crate::raft::AppliedState;

/// Output of the first level 7 build. One name and its bytes per line.
const LEVEL_7: &str = include_str!("../level-7.golden");

/// Returns examples of the level 7 additions, which follow the level 6 entries.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let mut sends = spec(7);
    sends.grants.push("call:t".parse().unwrap());
    sends.read_only.insert("get".into());
    let deploy = DeployWorkload { name: "v".into(), spec: sends, replaces: 0 };
    vec![
        (
            "raise-level",
            ControlCommand::RaiseLevel(RaiseLevel {
                level: FormatLevel(7),
                proven: [1, 4, 5].map(NodeId).into(),
            }),
        ),
        ("deploy-with-grant", ControlCommand::DeployWorkload(deploy)),
        ("retain-messages", ControlCommand::RetainMessages(RetainMessages { until: 1_800_000_000_000 })),
    ]
}

/// Returns the state after applying all examples of levels 1 to 7.
pub(super) fn applied() -> AppliedState {
    let mut state = level_6::applied();
    level_2::apply_and_encode(&mut state, commands());
    state
}

#[test]
fn level_7_encoding_is_stable() {
    let mut state = level_6::applied();
    let encodings = level_2::apply_and_encode(&mut state, commands());
    assert_eq!(state.control.unwrap().messages_retained_until, 1_800_000_000_000);
    assert_golden(LEVEL_7, &encodings);
}
