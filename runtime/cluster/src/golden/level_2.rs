//! Golden tests for level 2: its commands and its part of the snapshot.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, log_id_at, member, spec};
use crate::raft::{AppliedState, Entry, SnapshotStore, StateMachine, encode_entry};
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::{
    AddMember, CreateToken, DeployOnLabels, Quarantine, RaiseLevel, Release, RemoveMember, SetSettings,
};
use shardloom_control::{CertificateAuthority, CertificateChange, ControlCommand, RotationPhase, Setting};

/// Output of the first released level 2 build. One name and its bytes per line.
const LEVEL_2: &str = include_str!("../level-2.golden");
/// The wire tags of the commands added in level 2.
const COMMAND_TAGS: std::ops::Range<u8> = super::LEVEL_1_COMMAND_COUNT..super::LEVEL_1_COMMAND_COUNT + 5;

/// Returns examples of all level 2 commands, which follow the level 1 entries. The last three are rejected,
/// but still appear in the log.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let token = Digest([5; 32]);
    let authority = CertificateAuthority { certificate: "certificate".into(), key: "key".into() };
    let (rotation, phase, node) = (29, RotationPhase::Introduce, NodeId(1));
    let confirm = CertificateChange::Confirm { rotation, phase, node, fingerprint: Digest([1; 32]) };
    let certificates = |change| ControlCommand::Certificates(Box::new(change));
    let labels = BTreeMap::from([("disk".to_owned(), "nvme".to_owned())]);
    vec![
        (
            "raise-level",
            ControlCommand::RaiseLevel(RaiseLevel { level: FormatLevel(2), proven: vec![NodeId(1)] }),
        ),
        ("create-token", ControlCommand::CreateToken(CreateToken { token, life_s: 900 })),
        ("add-member", ControlCommand::AddMember(AddMember { member: level_2_member(3), token })),
        ("certificates-begin", certificates(CertificateChange::Begin(authority))),
        ("certificates-confirm", certificates(confirm)),
        ("set-settings", ControlCommand::SetSettings(SetSettings { values: vec![(Setting::FlapLimit, 3)] })),
        ("remove-member", ControlCommand::RemoveMember(RemoveMember { node: NodeId(3), force: true })),
        ("certificates-end", certificates(CertificateChange::End { rotation, phase })),
        (
            "deploy-on-labels",
            ControlCommand::DeployOnLabels(DeployOnLabels {
                name: "y".into(),
                spec: Box::new(spec(4)),
                replaces: 0,
                labels,
            }),
        ),
        (
            "create-second-token",
            ControlCommand::CreateToken(CreateToken { token: Digest([4; 32]), life_s: 60 }),
        ),
        (
            "quarantine",
            ControlCommand::Quarantine(Quarantine {
                node: NodeId(1),
                reason: "it ends again and again".into(),
            }),
        ),
        ("release", ControlCommand::Release(Release { node: NodeId(1) })),
    ]
}

/// Returns a member whose build reads level 2.
fn level_2_member(number: u64) -> shardloom_control::Member {
    let mut member = member(number);
    member.labels.insert(shardloom_control::level::LABEL.to_owned(), "2".to_owned());
    member
}

/// Returns the state after applying all examples of levels 1 and 2.
pub(super) fn applied() -> AppliedState {
    let mut state = super::applied();
    apply_and_encode(&mut state, commands());
    state
}

/// Applies `commands` to `state`. Returns their encoded entries by name, followed by the resulting snapshot.
pub(super) fn apply_and_encode(
    state: &mut AppliedState,
    commands: Vec<(&'static str, ControlCommand)>,
) -> Vec<(String, Vec<u8>)> {
    let mut encodings = Vec::new();
    let last_index = state.last.map_or(0, |last| last.index);
    for (position, (name, command)) in commands.into_iter().enumerate() {
        let entry = Entry {
            log_id: log_id_at(last_index + 1 + position as u64),
            payload: EntryPayload::Normal(command),
        };
        encodings.push((format!("entry-{name}"), encode_entry(&entry).unwrap().to_vec()));
        StateMachine::apply_entry(state, entry, &mut Vec::new());
    }
    encodings.push(("snapshot".to_owned(), SnapshotStore::encode(state).unwrap()));
    encodings
}

#[test]
fn level_2_encoding_is_stable() {
    let encodings = apply_and_encode(&mut super::applied(), commands());
    assert_golden(LEVEL_2, &encodings);
}

#[test]
fn level_2_examples_cover_commands() {
    let tag = |(_, command): (_, ControlCommand)| postcard::to_vec(&command).unwrap()[0];
    let mut tags: Vec<u8> =
        commands().into_iter().map(tag).filter(|tag| COMMAND_TAGS.contains(tag)).collect();
    tags.sort_unstable();
    tags.dedup();
    assert_eq!(tags, COMMAND_TAGS.collect::<Vec<u8>>());
}
