//! Golden test for level 11: its commands and its snapshot sections.

use shardloom_control::admin_operations::EndReason;
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{AdminStep, RaiseLevel, RetainForBackup, SetFence};
use shardloom_control::{ControlCommand, Fences};
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, level_8};
use crate::raft::SnapshotStore;

/// Output of level 11 builds. One name and its bytes per line.
const LEVEL_11: &str = include_str!("../level-11.golden");

#[test]
fn level_11_encoding_is_stable() {
    let mut state = level_8::applied();
    let index = state.last.unwrap().index;
    let name = state.control.as_ref().unwrap().workloads.keys().next().unwrap().clone();
    let raise = RaiseLevel { level: FormatLevel(11), proven: [1, 4, 5].map(NodeId).into() };
    let fence = |workload, id| ControlCommand::SetFence(SetFence { workload, id: Some(id) });
    let operation = index + 5;
    let commands = vec![
        ("raise-level", ControlCommand::RaiseLevel(raise)),
        ("fence-workload", fence(Some(name.clone()), index + 2)),
        ("fence-cluster", fence(None, index + 3)),
        ("fence-cluster-again", fence(None, index + 4)),
        ("begin-backup", ControlCommand::RetainForBackup(RetainForBackup { backup: 7, until: Some(300) })),
        ("expire-backup", AdminStep::Expire { operation }.into()),
        ("commit-backup", AdminStep::CommitBackup { operation, unix_ms: Some(400) }.into()),
    ];
    let encodings = level_2::apply_and_encode(&mut state, commands);
    let control = SnapshotStore::decode(&SnapshotStore::encode(&state).unwrap()).unwrap().control.unwrap();
    assert_eq!(control.fences, Fences { cluster: Some(index + 3), workloads: [(name, index + 2)].into() });
    assert_eq!(control.last_backup_unix_ms, Some(400));
    assert_eq!(control.admin_operations.end_reason(operation), Some(EndReason::Completed));
    assert_golden(LEVEL_11, &encodings);
}
