//! The Raft messages that [`super`] does not cover, compared with the output of openraft 0.9, which release
//! 0.2.0 uses.

use std::collections::BTreeSet;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteResponse};
use openraft::{EntryPayload, SnapshotMeta};
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_sharding::ids::NodeId;

use super::{assert_golden, message};
use crate::raft::wire::{AppendResponse, RaftResponse, RaftRpc};
use crate::raft::{Entry, Membership, StoredMembership, TypeConfig, Vote, log_id};

/// Encodes a message, and checks that decoding it loses nothing.
fn encode<T: Serialize + DeserializeOwned>(name: &str, kind: MessageKind, body: T) -> (String, Vec<u8>) {
    let bytes = message(kind, &body);
    let decoded: T = envelope::decode(kind, &bytes).unwrap();
    assert_eq!(message(kind, &decoded), bytes, "{name}");
    (name.to_owned(), bytes)
}

fn request(name: &str, rpc: RaftRpc) -> (String, Vec<u8>) {
    encode(name, MessageKind::Raft, rpc)
}

fn response<T: Serialize + DeserializeOwned>(name: &str, response: RaftResponse<T>) -> (String, Vec<u8>) {
    encode(name, MessageKind::RaftReply, response)
}

#[test]
fn raft_encoding_is_stable() {
    let (leader, candidate) = (Vote::new_committed(300, NodeId(u64::MAX)), Vote::new(301, NodeId(2)));
    let id = |index| log_id(299, NodeId(3), index);
    let voters = |nodes: [u64; 3]| BTreeSet::from(nodes.map(NodeId));
    let joint = Membership::new_with_defaults(vec![voters([1, 2, 3]), voters([2, 3, 4])], [NodeId(5)]);
    let append = |prev_log_id, entries, leader_commit| {
        RaftRpc::Append(AppendEntriesRequest { vote: leader, prev_log_id, entries, leader_commit })
    };
    let entry = Entry { log_id: id(1_001), payload: EntryPayload::Membership(joint.clone()) };
    let last_membership = StoredMembership::new(Some(id(1_001)), joint);
    let meta = SnapshotMeta { last_log_id: Some(id(1_002)), last_membership };
    let data = Bytes::from_static(&[1, 2, 3]);
    let encodings = [
        request("heartbeat", append(None, Vec::new(), None)),
        request("append-joint", append(Some(id(1_000)), vec![entry], Some(id(999)))),
        request("vote", RaftRpc::Vote { vote: candidate, last_log_id: Some(id(1_000)) }),
        request("vote-without-log", RaftRpc::Vote { vote: candidate, last_log_id: None }),
        request("snapshot", RaftRpc::snapshot(leader, meta, data.clone())),
        request("snapshot-empty", RaftRpc::snapshot(leader, SnapshotMeta::default(), Bytes::new())),
        request("fetch-snapshot", RaftRpc::FetchSnapshot),
        response("append-success", Ok(AppendResponse::Success)),
        response("append-conflict", Ok(AppendResponse::Conflict)),
        response("append-higher-vote", Ok(AppendResponse::HigherVote(candidate))),
        response("vote-granted", Ok(VoteResponse::<TypeConfig>::new(candidate, Some(id(1_000)), true))),
        response("vote-rejected", Ok(VoteResponse::<TypeConfig>::new(leader, None, false))),
        response("snapshot-installed", Ok(SnapshotResponse::<TypeConfig>::new(leader))),
        response("snapshot-fetched", Ok(data)),
        response::<()>("error", Err("stopped".into())),
    ];
    assert_golden(include_str!("../raft.golden"), &encodings);
}
