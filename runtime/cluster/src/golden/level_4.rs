//! Golden tests for level 4: its commands and its part of the snapshot.

use std::collections::BTreeMap;

use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::{SavedVersion, SavedWorkload, SavedWorkloadState, UndeployedWorkload};
use shardloom_sharding::ids::{NodeId, Term};

use super::{assert_golden, level_2, level_3, member, spec};
use shardloom_control::level::{FormatLevel, LABEL};
use shardloom_control::operations::{
    BoundLeases, CreateToken, DeleteState, Quarantine, RaiseLevel, Release, RemoveWorkload,
};
use shardloom_control::{
    CertificateChange, ControlCommand, JoinCredentials, JoinMember, Member, RestoreChange, RotationPhase,
};

/// Output of the first released level 4 build. One name and its bytes per line.
const LEVEL_4: &str = include_str!("../level-4.golden");
/// The wire tags of the commands added in levels 3 and 4.
const COMMAND_TAGS: std::ops::Range<u8> = 27..31;

/// Returns examples of the level 4 additions, and of commands that earlier levels rejected. They follow the
/// level 3 entries.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let remove = |name: &str| ControlCommand::RemoveWorkload(RemoveWorkload { name: name.into() });
    let token =
        |node: u8| ControlCommand::CreateToken(CreateToken { token: Digest([node; 32]), life_s: 900 });
    let join = |node: u8| {
        let labels = BTreeMap::from([(LABEL.to_owned(), "4".to_owned())]);
        let member = Member { labels, ..member(u64::from(node)) };
        let credentials = JoinCredentials { token: Digest([node; 32]), key: Digest([100 + node; 32]) };
        ControlCommand::Join(Box::new(JoinMember { member, by: credentials }))
    };
    let restore = |change| ControlCommand::Restore(Box::new(change));
    let backup = Digest([7; 32]);
    let saved_workload = SavedWorkload {
        current: 2,
        newest: 3,
        versions: vec![SavedVersion { version: 2, before: Some(1), spec: spec(6) }],
        canary: None,
        require_labels: BTreeMap::new(),
    };
    let undeployed_workload =
        UndeployedWorkload { newest: 5, shard_function: Some(Digest([9; 32])), key_from: None };
    // Nodes can join again once the rotation started by the level 2 entries has finished.
    let confirm = |phase| {
        let (node, fingerprint) = (NodeId(1), Digest([1; 32]));
        certificates(CertificateChange::Confirm { rotation: ROTATION, phase, node, fingerprint })
    };
    let end = |phase| certificates(CertificateChange::End { rotation: ROTATION, phase });
    let name = |name: &str, saved_workload| RestoreChange::Name {
        restore: FIRST_RESTORE,
        name: name.into(),
        kept: saved_workload,
    };
    vec![
        (
            "raise-level",
            ControlCommand::RaiseLevel(RaiseLevel { level: FormatLevel(4), proven: vec![NodeId(1)] }),
        ),
        ("certificates-confirm-switch", confirm(RotationPhase::Switch)),
        ("certificates-end-switch", end(RotationPhase::Switch)),
        ("certificates-confirm-retire", confirm(RotationPhase::Retire)),
        ("certificates-end-retire", end(RotationPhase::Retire)),
        ("create-token", token(4)),
        ("join", join(4)),
        ("join-again", join(4)),
        ("create-second-token", token(5)),
        ("join-another", join(5)),
        (
            "quarantine",
            ControlCommand::Quarantine(Quarantine { node: NodeId(4), reason: "it ends again".into() }),
        ),
        ("release", ControlCommand::Release(Release { node: NodeId(4) })),
        ("bound-leases", ControlCommand::BoundLeases(BoundLeases { term: Term(1), ms: 2_000 })),
        ("remove-workload", remove("w")),
        ("remove-other-workload", remove("y")),
        ("restore-begin", restore(RestoreChange::Begin { backup })),
        ("restore-name", restore(name("w", SavedWorkloadState::Deployed(saved_workload)))),
        ("restore-left-name", restore(name("left", SavedWorkloadState::Undeployed(undeployed_workload)))),
        ("restore-end", restore(RestoreChange::End { restore: FIRST_RESTORE })),
        ("delete-state", ControlCommand::DeleteState(DeleteState { name: "w".into() })),
        ("restore-begin-again", restore(RestoreChange::Begin { backup })),
        ("restore-give-up", restore(RestoreChange::GiveUp { restore: FIRST_RESTORE + 5 })),
    ]
}

fn certificates(change: CertificateChange) -> ControlCommand {
    ControlCommand::Certificates(Box::new(change))
}

/// The index of the level 2 entry that started a certificate rotation.
const ROTATION: u64 = 29;
/// The index of the entry that starts the first restore.
const FIRST_RESTORE: u64 = 58;

/// Returns the state after applying all examples of levels 1 to 4.
pub(super) fn applied() -> crate::raft::AppliedState {
    let mut state = level_3::applied();
    level_2::apply_and_encode(&mut state, commands());
    state
}

#[test]
fn level_4_encoding_is_stable() {
    let mut state = level_3::applied();
    let encodings = level_2::apply_and_encode(&mut state, commands());
    let control = state.control.unwrap();
    assert_eq!(control.joined.len(), 2);
    assert_eq!(control.restores.ended.map(|(restore, _)| restore), Some(FIRST_RESTORE));
    assert_golden(LEVEL_4, &encodings);
}

#[test]
fn examples_cover_levels_3_and_4() {
    let tag = |(_, command): (_, ControlCommand)| postcard::to_vec(&command).unwrap()[0];
    let mut tags: Vec<u8> =
        commands().into_iter().map(tag).filter(|tag| COMMAND_TAGS.contains(tag)).collect();
    tags.sort_unstable();
    tags.dedup();
    assert_eq!(tags, COMMAND_TAGS.collect::<Vec<u8>>());
}
