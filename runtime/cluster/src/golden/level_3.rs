//! Golden test for level 3: its command and its part of the snapshot.

use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, spec};
use shardloom_control::ControlCommand;
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{DeleteState, DeployWorkload, RaiseLevel, RemoveWorkload};

/// Output of the first released level 3 build. One name and its bytes per line.
const LEVEL_3: &str = include_str!("../level-3.golden");

/// Returns examples of the level 3 additions, which follow the level 2 entries.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let deploy =
        || ControlCommand::DeployWorkload(DeployWorkload { name: "z".into(), spec: spec(5), replaces: 0 });
    vec![
        (
            "raise-level",
            ControlCommand::RaiseLevel(RaiseLevel { level: FormatLevel(3), proven: vec![NodeId(1)] }),
        ),
        ("deploy", deploy()),
        ("delete-state", ControlCommand::DeleteState(DeleteState { name: "z".into() })),
        ("deploy-again", deploy()),
        ("remove-workload", ControlCommand::RemoveWorkload(RemoveWorkload { name: "z".into() })),
    ]
}

/// Returns the state after applying all examples of levels 1 to 3.
pub(super) fn applied() -> crate::raft::AppliedState {
    let mut state = level_2::applied();
    level_2::apply_and_encode(&mut state, commands());
    state
}

#[test]
fn level_3_encoding_is_stable() {
    let mut state = level_2::applied();
    let encodings = level_2::apply_and_encode(&mut state, commands());
    let control = state.control.unwrap();
    assert!(!control.erasures.is_empty() && control.keys_left_by.contains_key("z"));
    assert_golden(LEVEL_3, &encodings);
}
