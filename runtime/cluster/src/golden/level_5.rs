//! Golden test for level 5: its commands and its part of the snapshot.

use shardloom_protocol::digest::Digest;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, level_4, spec};
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{DeployWorkload, RaiseLevel, RemoveWorkload, SetMovable, SetReachable};
use shardloom_control::{ControlCommand, MoveKeys};

use crate::raft::AppliedState;

/// Output of the first released level 5 build. One name and its bytes per line.
const LEVEL_5: &str = include_str!("../level-5.golden");

/// The index of the first entry that marks a workload name as movable.
const MOVABLE: u64 = 69;

/// Returns examples of the level 5 additions, which follow the level 4 entries.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let set = |node, reachable| ControlCommand::SetReachable(SetReachable { node: NodeId(node), reachable });
    let movable = |movable| ControlCommand::SetMovable(SetMovable { name: "z".into(), movable });
    let deploy = |name: &str, spec| {
        ControlCommand::DeployWorkload(DeployWorkload { name: name.into(), spec, replaces: 0 })
    };
    let change = deploy("z", WorkloadSpec { shard_function: Some(Digest([8; 32])), ..spec(5) });
    let objects = WorkloadSpec { state_scope: StateScope::Object, ..spec(5) };
    vec![
        (
            "raise-level",
            ControlCommand::RaiseLevel(RaiseLevel {
                level: FormatLevel(5),
                proven: [1, 4, 5].map(NodeId).into(),
            }),
        ),
        ("member-silent", set(4, false)),
        ("member-returned", set(4, true)),
        ("other-member-silent", set(5, false)),
        ("movable", movable(true)),
        ("move-keys", ControlCommand::MoveKeys(Box::new(MoveKeys { movable_since: MOVABLE, change }))),
        ("movable-again", movable(true)),
        ("written-to", movable(false)),
        ("movable-once-more", movable(true)),
        ("deploy-objects", deploy("o", objects.clone())),
        ("undeploy-objects", ControlCommand::RemoveWorkload(RemoveWorkload { name: "o".into() })),
        ("deploy-objects-again", deploy("o", objects.clone())),
        ("deploy-other-objects", deploy("p", objects)),
        ("undeploy-other-objects", ControlCommand::RemoveWorkload(RemoveWorkload { name: "p".into() })),
    ]
}

/// Returns the state after applying all examples of levels 1 to 5.
pub(super) fn applied() -> AppliedState {
    let mut state = level_4::applied();
    level_2::apply_and_encode(&mut state, commands());
    state
}

#[test]
fn level_5_encoding_is_stable() {
    let mut state = level_4::applied();
    let encodings = level_2::apply_and_encode(&mut state, commands());
    let control = state.control.unwrap();
    assert_eq!(control.unreachable, [NodeId(5)].into());
    assert_eq!(control.objects_left, ["p".to_owned()].into());
    assert_eq!(control.movable, [("z".to_owned(), MOVABLE + 4)].into());
    assert_golden(LEVEL_5, &encodings);
}
