//! Golden test for level 10: admin operation steps and their snapshot section.

use shardloom_control::admin_operations::{EndReason, Invocation};
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{
    AdminStep, ChangeVersion, ConfigureWeigher, FirstStep, RaiseLevel, RetainForBackup, SetWeigher,
    StartConversion,
};
use shardloom_control::{
    ControlCommand, FunctionLock, ReplaceFunction, RestoreChange, VersionChange, WeigherConfig,
};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, level_2, level_9};
use crate::raft::SnapshotStore;

/// One name and its bytes per line.
const LEVEL_10: &str = include_str!("../level-10.golden");

const CANDIDATE: Option<Digest> = Some(Digest([11; 32]));

fn weigher_config() -> WeigherConfig {
    WeigherConfig::from([("write-cost".into(), "5".into())])
}

/// Returns entries that follow those of level 9, the last of which started a restore at index `restore`.
fn commands(restore: u64) -> Vec<(&'static str, ControlCommand)> {
    let raise = RaiseLevel { level: FormatLevel(10), proven: [1, 4, 5].map(NodeId).into() };
    let begin = |offset: u64, first| {
        let invocation =
            Invocation { directory: Some("/backups/a".into()), options: vec!["--row={key}".into()] };
        ControlCommand::from(AdminStep::Begin { since: restore + offset - 1, invocation, first })
    };
    let backup = |token| FirstStep::Backup(RetainForBackup { backup: token, until: Some(900) });
    let convert = |token| FirstStep::ToObjects(StartConversion { name: "v".into(), token });
    let names = |name: &str| [(name.to_owned(), SavedWorkloadState::Rows)].into();
    let digest = Digest([10; 32]);
    let partial = RestoreChange::BeginPartial { backup: digest, names: names("u"), undeployed_after: None };
    let weigher =
        ConfigureWeigher { weigher: SetWeigher { component: Digest([12; 32]) }, config: weigher_config() };
    let change = VersionChange::RollBack { to: None };
    let rollback = ControlCommand::ChangeVersion(ChangeVersion { name: "o".into(), base: 1, change });
    vec![
        ("raise-level", ControlCommand::RaiseLevel(raise)),
        ("end-adopted-restore", ControlCommand::Restore(Box::new(RestoreChange::End { restore }))),
        ("begin-backup", begin(3, backup(1))),
        ("complete", AdminStep::Complete { operation: restore + 3 }.into()),
        ("begin-second-backup", begin(5, backup(2))),
        ("expire", AdminStep::Expire { operation: restore + 5 }.into()),
        ("begin-third-backup", begin(7, backup(3))),
        ("begin-restore", begin(8, FirstStep::Restore(partial))),
        ("abort", AdminStep::Abort { operation: restore + 8 }.into()),
        ("begin-conversion", begin(10, convert(4))),
        (
            "restore-converted",
            AdminStep::RestoreConverted { operation: restore + 10, backup: digest, names: names("v") }.into(),
        ),
        ("configure-weigher", ControlCommand::ConfigureWeigher(weigher)),
        (
            "lock-function",
            ReplaceFunction::Lock { name: "o".into(), candidate: CANDIDATE, until: 900 }.into(),
        ),
        ("commit-stale-lock", ReplaceFunction::Commit { lock: restore, change: Box::new(rollback) }.into()),
    ]
}

#[test]
fn level_10_encoding_is_stable() {
    let mut state = level_9::applied();
    let restore = state.last.unwrap().index;
    let encodings = level_2::apply_and_encode(&mut state, commands(restore));
    let decoded_state = SnapshotStore::decode(&SnapshotStore::encode(&state).unwrap()).unwrap();
    let control = decoded_state.control.unwrap();
    assert_eq!(control.weigher_config, weigher_config());
    let lock =
        FunctionLock { index: restore + 13, candidate: CANDIDATE, until: 900, pools: Default::default() };
    assert_eq!(control.function_lock("o"), Some(lock));
    let table = control.admin_operations;
    let endings: Vec<EndReason> = table.ended().map(|record| record.ending).collect();
    let expected = [
        EndReason::Completed,
        EndReason::Completed,
        EndReason::Expired,
        EndReason::Superseded,
        EndReason::Aborted,
    ];
    assert_eq!(endings, expected);
    assert_eq!(table.get(restore + 10).unwrap().restore(), Some(restore + 11));
    assert_golden(LEVEL_10, &encodings);
}
