//! Golden test for level 6: its commands and its part of the snapshot.

use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, level_5, spec};
use shardloom_control::ControlCommand;
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{DeployWorkload, RaiseLevel, SetPaused};

use crate::raft::AppliedState;

/// Output of the first released level 6 build. One name and its bytes per line.
const LEVEL_6: &str = include_str!("../level-6.golden");

/// Returns examples of the level 6 additions, which follow the level 5 entries.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let deploy = |name: &str| {
        let name = name.into();
        ControlCommand::DeployWorkload(DeployWorkload { name, spec: spec(6), replaces: 0 })
    };
    let pause = |name: &str, paused| ControlCommand::SetPaused(SetPaused { name: name.into(), paused });
    vec![
        (
            "raise-level",
            ControlCommand::RaiseLevel(RaiseLevel {
                level: FormatLevel(6),
                proven: [1, 4, 5].map(NodeId).into(),
            }),
        ),
        ("deploy", deploy("t")),
        ("deploy-another", deploy("u")),
        ("pause", pause("t", true)),
        ("pause-another", pause("u", true)),
        ("resume", pause("t", false)),
    ]
}

/// Returns the state after applying all examples of levels 1 to 6.
pub(super) fn applied() -> AppliedState {
    let mut state = level_5::applied();
    level_2::apply_and_encode(&mut state, commands());
    state
}

#[test]
fn level_6_encoding_is_stable() {
    let mut state = level_5::applied();
    let encodings = level_2::apply_and_encode(&mut state, commands());
    assert_eq!(state.control.unwrap().paused, ["u".to_owned()].into());
    assert_golden(LEVEL_6, &encodings);
}
