//! Golden tests for the encoding of format level 1, compared with the output of its first build. [`level_2`]
//! to [`level_10`] cover the later additions. An accidental change would lock out nodes at that level.

mod level_10;
mod level_11;
mod level_12;
mod level_2;
mod level_3;
mod level_4;
mod level_5;
mod level_6;
mod level_7;
mod level_8;
mod level_9;
mod raft;

use std::collections::BTreeMap;

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, SnapshotMeta};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_protocol::workload::{BodyMode, HttpSpec, InstanceReuse, WorkloadLimits, WorkloadSpec};
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{
    Boot, ClusterId, DiskId, Epoch, NodeId, Position, Replica, ShardId, Tail, Term,
};
use shardloom_sharding::map_codec::encode_changes;
use shardloom_sharding::protocol::control::EmptyShardPolicy;
use shardloom_sharding::protocol::log::LogIndex;
use shardloom_sharding::protocol::messages::{
    Append, AppendResult as AppendOutcome, Appended, DiskState, Entry as ShardEntry, EntryBody, Fetch,
    Fetched, FromLeader, LearnProgress, Learners, PeerMessage, SealVerdict, ShardEpoch, ToLeader,
};

use crate::control_log::writer::WriteError;
use crate::leadership::inputs::LeaderUpdate;
use crate::nodes::identity::LogStatus;
use crate::nodes::join::{AttachRequest, JoinRejection, JoinRequest, JoinResponse};
use crate::raft::wire::{AppendResponse, RaftResponse, RaftRpc};
use crate::raft::{
    AppliedState, Entry, LogId, Membership, SnapshotStore, StateMachine, StoredMembership, Vote,
    encode_entry, encode_register, log_id,
};
use shardloom_control::operations::{
    AddMember, ChangeVersion, Commit, CreateAccessToken, CreateToken, DeployWorkload, DropToken, Note,
    Propose, RemoveMember, RemoveWorkload, RepairShards, RevokeAccessToken, SetMemberStatus, SetSettings,
    SetWeigher, SetWeights, UpdateMember, WeigherFailed,
};
use shardloom_control::{
    AbsenceReason, AccessError, Addresses, Author, BootstrapConfig, ControlCommand, ControlOutcome,
    ControlRejection, ControlReply, Member, MembershipState, Setting, TokenRole, VersionChange,
};

/// Output of the first level 1 build. One name and its bytes per line.
const LEVEL_1: &str = include_str!("level-1.golden");
/// The number of commands in level 1.
const LEVEL_1_COMMAND_COUNT: u8 = 22;

fn member(number: u64) -> Member {
    let address = |port: u64| format!("127.0.0.{number}:{port}");
    Member {
        node: NodeId(number),
        disk: DiskId(100 + number),
        addresses: Addresses { http: address(7080), peer: address(7081), gossip: address(7082) },
        zone: format!("z{number}"),
        capacity: 100,
        labels: BTreeMap::from([("disk".to_owned(), "nvme".to_owned())]),
        standing: MembershipState::Active,
    }
}

fn spec(number: u8) -> WorkloadSpec {
    WorkloadSpec {
        shard_function: Some(Digest([9; 32])),
        config: BTreeMap::from([("word".to_owned(), "one".to_owned())]),
        limits: WorkloadLimits { deadline_ms: Some(500), state_bytes: Some(1 << 20), ..Default::default() },
        http: Some(HttpSpec {
            key_from: "header:x-user,random".parse().unwrap(),
            reuse: InstanceReuse::Always,
            bodies: BodyMode::Streamed,
        }),
        grants: vec!["http:example.org:443".parse().unwrap()],
        ..WorkloadSpec::new(Digest([number; 32]))
    }
}

fn changes(base: u64, nodes: &[u64]) -> Bytes {
    let replica = |node: &u64| Replica { node: NodeId(*node), disk: DiskId(100 + node) };
    let change = |shard| Change {
        shard: ShardId(shard),
        base: Epoch(base),
        owner: NodeId(nodes[0]),
        replicas: nodes.iter().map(replica).collect(),
    };
    encode_changes(&[change(0), change(2)]).unwrap().into()
}

/// Returns examples of all level 1 commands, ordered so that each has an effect. They become consecutive
/// entries, starting at index 1.
fn commands() -> Vec<(&'static str, ControlCommand)> {
    let name = || "w".to_owned();
    let change = |base, change| ControlCommand::ChangeVersion(ChangeVersion { name: name(), base, change });
    let canary = VersionChange::Canary { spec: Box::new(spec(2)), share: "25%".parse().unwrap() };
    let bootstrap_config = BootstrapConfig {
        ca_certificate: "certificate".into(),
        ca_key: "key".into(),
        admin_token: Digest([6; 32]),
        founder: member(1),
        ..BootstrapConfig::example()
    };
    let token = Digest([5; 32]);
    let weigher = Digest([4; 32]);
    let shards = vec![ShardId(0), ShardId(2)];
    vec![
        ("found", ControlCommand::Found(Box::new(bootstrap_config)).by(Author::Node(NodeId(1)))),
        ("create-token", ControlCommand::CreateToken(CreateToken { token, life_s: 900 })),
        ("add-member", ControlCommand::AddMember(AddMember { member: member(2), token })),
        (
            "update-member",
            ControlCommand::UpdateMember(UpdateMember { member: Member { capacity: 7, ..member(2) } }),
        ),
        (
            "propose",
            ControlCommand::Propose(Propose {
                changes: changes(0, &[1, 2]),
                absent: BTreeMap::from([(NodeId(3), AbsenceReason::Silent)]),
            }),
        ),
        ("commit", ControlCommand::Commit(Commit { epoch: Epoch(5), term: Term(1), shards })),
        (
            "repair-shards",
            ControlCommand::RepairShards(RepairShards {
                changes: changes(5, &[2]),
                nothing_left: EmptyShardPolicy::StartEmpty,
            }),
        ),
        (
            "set-standing",
            ControlCommand::SetStanding(SetMemberStatus {
                node: NodeId(2),
                standing: MembershipState::Draining,
            }),
        ),
        (
            "deploy",
            ControlCommand::DeployWorkload(DeployWorkload { name: name(), spec: spec(1), replaces: 0 }),
        ),
        ("change-version-canary", change(9, canary)),
        ("change-version-promote", change(10, VersionChange::Promote)),
        ("change-version-roll-back", change(11, VersionChange::RollBack { to: Some(1) })),
        ("set-weigher", ControlCommand::SetWeigher(SetWeigher { component: weigher })),
        (
            "set-weights",
            ControlCommand::SetWeights(SetWeights { component: weigher, weights: vec![1, 2, 3, 400] }),
        ),
        (
            "weigher-failed",
            ControlCommand::WeigherFailed(WeigherFailed { component: weigher, reason: "a trap".into() }),
        ),
        (
            "set-settings",
            ControlCommand::SetSettings(SetSettings {
                values: vec![(Setting::Replicas, 2), (Setting::CoolDown, 60_000)],
            }),
        ),
        (
            "create-access-token",
            ControlCommand::CreateAccessToken(CreateAccessToken {
                name: "ci".into(),
                role: TokenRole::Deployer,
                digest: Digest([7; 32]),
            })
            .by(Author::Token("founder".into())),
        ),
        (
            "note",
            ControlCommand::Note(Note {
                what: "restore".into(),
                digest: Some(Digest([8; 32])),
                refused: Some("busy".into()),
            })
            .by(Author::Token("ci".into())),
        ),
        (
            "create-second-token",
            ControlCommand::CreateToken(CreateToken { token: Digest([3; 32]), life_s: 60 }),
        ),
        ("drop-token", ControlCommand::DropToken(DropToken { token: Digest([2; 32]) })),
        ("revoke-access-token", ControlCommand::RevokeAccessToken(RevokeAccessToken { name: "ci".into() })),
        (
            "deploy-other",
            ControlCommand::DeployWorkload(DeployWorkload { name: "x".into(), spec: spec(3), replaces: 0 }),
        ),
        ("remove-workload", ControlCommand::RemoveWorkload(RemoveWorkload { name: "x".into() })),
        ("unset-weigher", ControlCommand::UnsetWeigher),
        ("remove-member", ControlCommand::RemoveMember(RemoveMember { node: NodeId(2), force: true })),
    ]
}

fn log_id_at(index: u64) -> LogId {
    log_id(1, NodeId(1), index)
}

fn entries() -> Vec<(&'static str, Entry)> {
    let entry = |(position, (name, command))| {
        let index = position as u64 + 1;
        (name, Entry { log_id: log_id_at(index), payload: EntryPayload::Normal(command) })
    };
    commands().into_iter().enumerate().map(entry).collect()
}

fn membership() -> Membership {
    Membership::new_with_defaults(vec![[NodeId(1)].into()], [NodeId(2)])
}

/// Returns the state after applying all examples.
fn applied() -> AppliedState {
    let mut state = AppliedState {
        membership: StoredMembership::new(Some(log_id_at(0)), membership()),
        ..Default::default()
    };
    for (name, entry) in entries() {
        let reply = StateMachine::apply_entry(&mut state, entry, &mut Vec::new());
        assert_eq!(reply.outcome.is_ok(), name != "note", "{name}: {reply:?}");
    }
    state
}

fn message<T: serde::Serialize>(kind: MessageKind, body: &T) -> Vec<u8> {
    envelope::encode(kind, body).unwrap().to_vec()
}

/// Returns everything that this crate encodes at level 1, by name.
fn encodings() -> Vec<(String, Vec<u8>)> {
    let mut encodings = Vec::new();
    let mut add = |name: &str, bytes: Vec<u8>| encodings.push((name.to_owned(), bytes));
    for (name, entry) in entries() {
        add(&format!("entry-{name}"), encode_entry(&entry).unwrap().to_vec());
    }
    let blank = Entry { log_id: log_id_at(40), payload: EntryPayload::Blank };
    let members = Entry { log_id: log_id_at(41), payload: EntryPayload::Membership(membership()) };
    add("entry-blank", encode_entry(&blank).unwrap().to_vec());
    add("entry-membership", encode_entry(&members).unwrap().to_vec());
    let vote = Vote::new_committed(7, NodeId(1));
    add("register-vote", encode_register(&vote).unwrap().to_vec());
    add("register-committed", encode_register(&Some(log_id_at(9))).unwrap().to_vec());
    let state = applied();
    add("snapshot", SnapshotStore::encode(&state).unwrap());
    add("snapshot-empty", SnapshotStore::encode(&AppliedState::default()).unwrap());

    let drop_token = ControlCommand::DropToken(DropToken { token: Digest([2; 32]) });
    let entries = vec![
        blank,
        members,
        Entry { log_id: log_id_at(42), payload: EntryPayload::Normal(drop_token.clone()) },
    ];
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: Some(log_id_at(39)),
        entries,
        leader_commit: Some(log_id_at(38)),
    };
    add("raft-append", message(MessageKind::Raft, &RaftRpc::Append(append)));
    let request = RaftRpc::Vote { vote: Vote::new(8, NodeId(2)), last_log_id: Some(log_id_at(42)) };
    add("raft-vote", message(MessageKind::Raft, &request));
    let meta = SnapshotMeta { last_log_id: state.last, last_membership: state.membership.clone() };
    add("raft-snapshot", message(MessageKind::Raft, &RaftRpc::snapshot(vote, meta, vec![1, 2, 3].into())));
    let response: RaftResponse<AppendResponse> = Ok(AppendResponse::Conflict);
    add("raft-append-reply", message(MessageKind::RaftReply, &response));
    add("write", message(MessageKind::Write, &drop_token));
    let replies: [Result<ControlReply, WriteError>; 6] = [
        Ok(ControlReply { index: 7, outcome: Ok(ControlOutcome::Deployed { version: 3 }) }),
        Ok(ControlReply { index: 7, outcome: Err(ControlRejection::Noted { reason: "no".into() }) }),
        Ok(ControlReply {
            index: 7,
            outcome: Err(ControlRejection::Access(AccessError::LastAdmin { name: "a".into() })),
        }),
        Err(WriteError::NoLeader),
        Err(WriteError::NotLeader { leader: Some(NodeId(2)) }),
        Err(WriteError::Unknown("lost".into())),
    ];
    add("write-replies", replies.iter().flat_map(|reply| message(MessageKind::WriteReply, reply)).collect());
    let join = JoinRequest { secret: vec![1; 4], member: member(3), signing_request: vec![2; 4] };
    add("join", message(MessageKind::Join, &join));
    let join_response = JoinResponse {
        cluster: ClusterId(7),
        certificate_pem: "certificate".into(),
        ca_pem: "authority".into(),
        members: vec![member(1)],
    };
    let refusals = [
        JoinRejection::NotNow("later".into()),
        JoinRejection::Never("no".into()),
        JoinRejection::Duplicate,
        JoinRejection::Removed,
    ];
    add("joined", message(MessageKind::JoinReply, &Ok::<JoinResponse, JoinRejection>(join_response)));
    let rejection =
        |refusal: &JoinRejection| message(MessageKind::AttachReply, &Err::<(), &JoinRejection>(refusal));
    add("attach-refusals", refusals.iter().flat_map(rejection).collect());
    for (name, logs) in [("attach", LogStatus::Kept), ("attach-anew", LogStatus::Lost)] {
        add(name, message(MessageKind::Attach, &AttachRequest { member: member(3), boot: Boot(4), logs }));
    }
    let update = LeaderUpdate {
        term: Term(3),
        silent: vec![NodeId(2)],
        unavailable: vec![ShardId(1)],
        full: vec![NodeId(3)],
        ..LeaderUpdate::default()
    };
    add("news", message(MessageKind::MemberStatus, &update));
    for (name, message) in shard_messages() {
        add(&format!("shard-{name}"), self::message(MessageKind::Shard, &message));
    }
    encodings
}

/// Returns one shard protocol message of each kind.
fn shard_messages() -> Vec<(&'static str, PeerMessage)> {
    let (boot, disk, number) = (Boot(4), DiskId(104), 9);
    let shard = ShardEpoch { shard: ShardId(2), epoch: Epoch(300) };
    let tail = Tail { stamp: Epoch(299), position: Position(1_000) };
    let replica = Replica { node: NodeId(1), disk: DiskId(101) };
    let batch = EntryBody::Batch([7, 8, 9].into());
    let entries = vec![
        ShardEntry { stamp: Epoch(300), body: EntryBody::Barrier },
        ShardEntry { stamp: Epoch(300), body: batch },
    ];
    let progress = LearnProgress { sent_bytes: 1, total_bytes: 2, reached: Position(3), tail: Position(4) };
    let learners = Learners { owner: NodeId(1), replicas: [replica].into_iter().collect() };
    let shards = vec![shard];
    let to_leader = [
        ("renew", ToLeader::Renew { boot, disk, number }),
        (
            "seal-ack",
            ToLeader::SealAck { boot, disk, number, through: Epoch(300), tails: vec![(shard, tail)] },
        ),
        ("confirm", ToLeader::Confirm { boot, shards: shards.clone() }),
        ("trouble", ToLeader::CannotServe { boot, lost: shards.clone(), stuck: shards.clone() }),
        ("learnt", ToLeader::CaughtUp { shards: shards.clone() }),
        ("leaving", ToLeader::Leaving { boot }),
        ("held", ToLeader::Held { shards: shards.clone() }),
        ("space", ToLeader::Space { boot, number, space: DiskState::Full }),
        ("learning", ToLeader::CatchingUp { shards: vec![(shard, progress)] }),
    ];
    let behind_verdict = SealVerdict::Behind { current: Epoch(301) };
    let from_leader = [
        ("grant", FromLeader::Grant { boot, number, proposal: Epoch(300) }),
        ("seal-answer", FromLeader::SealReply { term: Term(1), boot, number, verdict: behind_verdict }),
        ("recover", FromLeader::Recover { shards: vec![(shard, Some(replica)), (shard, None)] }),
        ("learn", FromLeader::Learn { shards: vec![(shard, learners)] }),
        ("hold", FromLeader::Hold { shards }),
    ];
    let matched_reply = Appended { shard, outcome: AppendOutcome::Matched(Position(1_002)) };
    let mismatch = Appended { shard, outcome: AppendOutcome::Mismatch(LogIndex::default()) };
    let append = Append { shard, previous: tail, entries: entries.clone(), commit: Position(7) };
    let to_leader = to_leader.into_iter().map(|(name, message)| (name, PeerMessage::ToLeader(message)));
    let from_leader = from_leader.into_iter().map(|(name, message)| (name, PeerMessage::FromLeader(message)));
    let owners = [
        ("append", PeerMessage::Append(vec![append])),
        ("appended", PeerMessage::Appended { disk, replies: vec![matched_reply, mismatch] }),
        ("fetch", PeerMessage::Fetch(vec![Fetch { shard, disk, log: LogIndex::default() }])),
        ("fetched", PeerMessage::Fetched(vec![Fetched { shard, previous: tail, entries, tail }])),
    ];
    to_leader.chain(from_leader).chain(owners).collect()
}

fn line(name: &str, bytes: &[u8]) -> String {
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{name} {hex}")
}

/// Asserts that `encodings` matches the output of a released build.
fn assert_golden(golden: &str, encodings: &[(String, Vec<u8>)]) {
    let golden: Vec<&str> = golden.lines().collect();
    let encodings: Vec<String> = encodings.iter().map(|(name, bytes)| line(name, bytes)).collect();
    for line in encodings.iter().filter(|line| !golden.contains(&line.as_str())) {
        println!("{line}");
    }
    assert!(encodings == golden, "these lines are others than in the file, or it has others beside");
}

#[test]
fn level_1_encoding_is_stable() {
    assert_golden(LEVEL_1, &encodings());
}

#[test]
fn level_1_examples_cover_commands() {
    let inner = |command| match command {
        ControlCommand::Audited(audited) => audited.command,
        command => command,
    };
    let first = |command: &ControlCommand| postcard::to_vec(command).unwrap()[0];
    let mut tags: Vec<u8> = commands().iter().map(|(_, command)| first(command)).collect();
    tags.extend(commands().into_iter().map(|(_, command)| first(&inner(command))));
    tags.sort_unstable();
    tags.dedup();
    assert_eq!(tags, (0..LEVEL_1_COMMAND_COUNT).collect::<Vec<u8>>());
}
