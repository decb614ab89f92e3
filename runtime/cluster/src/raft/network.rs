//! openraft's RPCs to the other members of the Raft group, over the peer streams.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::EmptyNode;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::NodeId;

use super::acknowledged::AckTracker;
use super::applied::SharedAppliedState;
use super::config::{LogId, Snapshot, SnapshotMeta, TypeConfig, Vote};
use super::heartbeats::HeartbeatLedger;
use super::log_store::level_of;
use super::snapshots::SnapshotStore;
use super::state_machine::Raft;
use super::wire::{AppendResponse, RaftResponse, RaftRpc};
use crate::blocking::blocking;
use crate::clock;
use crate::formats::{NewerBuildError, OutdatedSignal, encoded_bytes, highest};
use crate::nodes::peers::Peers;
use crate::raft::leadership_requests;
use crate::raft::voting_right::VotingRight;

/// The slowest link on which a snapshot still arrives before its deadline, in bytes per second.
const TRANSFER_RATE_MIN: u64 = 256 << 10;

/// Returns the time allowed for transferring a body of this size.
pub(crate) fn transfer_time(bytes: u64) -> Duration {
    Duration::from_millis(bytes * 1_000 / TRANSFER_RATE_MIN)
}

/// Handles Raft RPCs from other members.
pub struct RaftServer {
    pub raft: Raft,
    /// Whether this node may take part in elections.
    pub voting_right: Arc<VotingRight>,
    /// Records appends from leaders.
    pub ledger: Arc<HeartbeatLedger>,
    /// Storage for incoming snapshots.
    pub snapshots: Arc<SnapshotStore>,
    /// Notified of data that only a newer build can read.
    pub outdated: Arc<OutdatedSignal>,
    /// The state that is sent to a member that has lost its snapshot.
    pub applied: Arc<SharedAppliedState>,
}

impl RaftServer {
    /// Handles one RPC.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the RPC may or may not have taken effect. Raft tolerates lost and repeated RPCs.
    pub async fn handle_request(&self, body: &Bytes) -> Result<Bytes, EnvelopeError> {
        let rpc = check_readable(envelope::decode(MessageKind::Raft, body)).inspect_err(|unreadable| {
            // Members are authenticated and the transport does not corrupt data, so an undecodable body must
            // come from a newer build.
            if let RpcDecodeError::Newer(newer) = unreadable {
                self.outdated.set(newer.clone());
            }
        });
        match rpc {
            Err(RpcDecodeError::Newer(newer)) => reply(Err::<(), NewerBuildError>(newer)),
            Err(RpcDecodeError::Other(error)) => Err(error),
            Ok(RaftRpc::Vote { .. }) if !self.voting_right.is_held() => {
                reply(Err::<(), _>("the node is rejoining after losing its log and cannot vote yet"))
            }
            Ok(RaftRpc::Vote { vote, last_log_id }) => {
                reply(self.raft.vote(VoteRequest::new(vote, last_log_id)).await)
            }
            Ok(RaftRpc::Append(rpc)) => {
                self.ledger.record_append(rpc.vote.leader_id().term, clock::now());
                reply(self.raft.append_entries(rpc).await.map(AppendResponse::from))
            }
            Ok(RaftRpc::Snapshot { vote, last_log_id, last_membership, data, .. }) => {
                // openraft answers nothing else during an install, not even heartbeats, so reject a snapshot
                // that would have to wait for disk space. The leader resends it.
                if let Err(error) = self.snapshots.reserve_space(data.len()) {
                    return reply(Err::<(), _>(error));
                }
                let meta = SnapshotMeta { last_log_id, last_membership };
                reply(self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: data.into() }).await)
            }
            Ok(RaftRpc::FetchSnapshot) => {
                let state = self.applied.read().clone();
                blocking(move || reply(SnapshotStore::encode(&state).map(Bytes::from))).await
            }
        }
    }
}

enum RpcDecodeError {
    Newer(NewerBuildError),
    Other(EnvelopeError),
}

/// Distinguishes RPCs from a newer build from malformed messages.
fn check_readable(rpc: Result<RaftRpc, EnvelopeError>) -> Result<RaftRpc, RpcDecodeError> {
    let newer = |level| RpcDecodeError::Newer(NewerBuildError { subject: "a Raft message", level });
    match rpc {
        Err(EnvelopeError::Body { .. }) => Err(newer(None)),
        Err(error) => Err(RpcDecodeError::Other(error)),
        Ok(RaftRpc::Append(append)) => match append.entries.iter().map(level_of).max() {
            Some(level) if level > highest() => Err(newer(Some(level))),
            _ => Ok(RaftRpc::Append(append)),
        },
        Ok(rpc) => Ok(rpc),
    }
}

fn reply<T: Serialize, E: std::fmt::Display>(result: Result<T, E>) -> Result<Bytes, EnvelopeError> {
    envelope::encode(MessageKind::RaftReply, &result.map_err(|error| error.to_string()))
}

/// Creates a client for each member of the Raft group.
#[derive(Clone, Debug)]
pub struct RaftClientFactory {
    peers: Arc<Peers>,
    ledger: Arc<HeartbeatLedger>,
    acknowledged: Arc<AckTracker>,
}

impl RaftClientFactory {
    /// Creates a factory whose clients send over `peers`. They record acknowledged heartbeats in `ledger`,
    /// and acknowledged entries in `ack_tracker`.
    pub fn new(
        peers: Arc<Peers>,
        ledger: Arc<HeartbeatLedger>,
        ack_tracker: Arc<AckTracker>,
    ) -> RaftClientFactory {
        RaftClientFactory { peers, ledger, acknowledged: ack_tracker }
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target: NodeId, _node: &EmptyNode) -> RaftClient {
        let RaftClientFactory { peers, ledger, acknowledged } = self.clone();
        RaftClient { target, peers, ledger, acknowledged, matched: None, is_for_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &EmptyNode) -> RaftClient {
        RaftClient { is_for_heartbeats: true, ..self.new_client(target, node).await }
    }
}

/// A Raft client for one member. openraft uses separate clients for entries, heartbeats and snapshots, and
/// each sends one request at a time.
#[derive(Debug)]
pub struct RaftClient {
    target: NodeId,
    peers: Arc<Peers>,
    ledger: Arc<HeartbeatLedger>,
    acknowledged: Arc<AckTracker>,
    /// The newest entry that the member is known to have acknowledged to this leader.
    matched: Option<LogId>,
    is_for_heartbeats: bool,
}

/// Larger appends are sent on a dedicated stream, so that they do not delay heartbeats and lease renewals.
/// This many bytes take half a default heartbeat at 10 Mbit/s.
const DIRECT_APPEND_BYTES_MAX: u64 = 64 << 10;
/// The time that a follower has to store a large append, in addition to its time on the link.
const LARGE_APPEND_SLACK: Duration = Duration::from_secs(10);

/// The delay between attempts to replicate to an unreachable member.
const RETRY_MS: u64 = 100;

/// Reports a failed RPC as an unreachable member, because openraft retries other errors without a pause.
fn unreachable(reason: impl std::fmt::Display) -> Unreachable<TypeConfig> {
    Unreachable::from_string(reason.to_string())
}

impl RaftClient {
    async fn call<T: DeserializeOwned>(
        &self,
        rpc: &RaftRpc,
        bulk: bool,
        deadline: Duration,
    ) -> Result<T, Unreachable<TypeConfig>> {
        let body = envelope::encode(MessageKind::Raft, rpc).map_err(unreachable)?;
        let reply = if bulk {
            self.peers.fetch_bulk(self.target, body, deadline).await
        } else {
            self.peers.request_control(self.target, body, deadline).await
        };
        let response: RaftResponse<T> =
            envelope::decode(MessageKind::RaftReply, &reply.map_err(unreachable)?).map_err(unreachable)?;
        response.map_err(unreachable)
    }

    /// Tells a member that has lost acknowledged entries to shut down.
    async fn report_old_log(&self) {
        let target = self.target;
        tracing::error!(%target, "peer restarted with an older copy of its log; asking it to shut down");
        if let Ok(notice) = leadership_requests::old_log_notice() {
            // A lost notice is sent again on the next heartbeat.
            let _ = self.peers.request_control(target, notice, Duration::from_millis(RETRY_MS)).await;
        }
    }
}

impl RaftNetworkV2<TypeConfig> for RaftClient {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let (term, committed) = (rpc.vote.leader_id().term, rpc.leader_commit);
        let (previous, last) = (rpc.prev_log_id, rpc.last_log_id());
        if self.is_for_heartbeats {
            // A heartbeat names the newest entry that the member has acknowledged through any client.
            self.matched = previous;
        }
        let bytes = encoded_bytes(&rpc.entries);
        let is_large = bytes > DIRECT_APPEND_BYTES_MAX;
        let deadline = if is_large { LARGE_APPEND_SLACK + transfer_time(bytes) } else { option.hard_ttl() };
        let (sent_at, disk) = (clock::now(), self.acknowledged.disk_of(self.target));
        let result = match (self.call(&RaftRpc::Append(rpc), is_large, deadline).await?, previous) {
            (AppendResponse::HigherVote(vote), _) => return Ok(Err(AppendError::HigherVote(vote))),
            (AppendResponse::Success, _) => {
                self.matched = self.matched.max(last);
                Ok(last)
            }
            // The member must not count as a follower, because other nodes may rely on the lost entries.
            (AppendResponse::Conflict, Some(_)) if previous <= self.matched => {
                // A large append can outlast the member's removal and its return with a new disk.
                if !is_large {
                    self.report_old_log().await;
                }
                return Err(unreachable("the peer has an older copy of its log").into());
            }
            (AppendResponse::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            (response @ (AppendResponse::Conflict | AppendResponse::Reserved), _) => {
                return Err(unreachable(format!("unexpected response to an append: {response:?}")).into());
            }
        };
        self.ledger.acknowledge(self.target, term, sent_at);
        if let (Some(disk), Some(matched)) = (disk, self.matched.min(committed)) {
            self.acknowledged.record(self.target, disk, matched);
        }
        Ok(result)
    }

    async fn vote(
        &mut self,
        VoteRequest { vote, last_log_id, .. }: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.call(&RaftRpc::Vote { vote, last_log_id }, false, option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let deadline = option.hard_ttl() + transfer_time(snapshot.snapshot.len() as u64);
        let rpc = RaftRpc::snapshot(vote, snapshot.meta, snapshot.snapshot.into());
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.call(&rpc, true, deadline) => sent.map_err(StreamingError::Unreachable),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(RETRY_MS))))
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use shardloom_control::operations::RaiseLevel;

    use super::*;
    use crate::raft::config::{Entry, log_id};
    use shardloom_control::ControlCommand;
    use shardloom_control::level::FormatLevel;
    use shardloom_control::level::LEVEL;

    #[test]
    fn distinguishes_newer_from_malformed() {
        let append = |level| {
            let raise = ControlCommand::RaiseLevel(RaiseLevel { level, proven: Vec::new() });
            let log_id = log_id(1, NodeId(1), 7);
            let entries = vec![Entry { log_id, payload: EntryPayload::Normal(raise) }];
            let vote = Vote::new_committed(1, NodeId(1));
            let rpc = AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None };
            envelope::encode(MessageKind::Raft, &RaftRpc::Append(rpc)).unwrap()
        };
        let classify = |bytes: &[u8]| match check_readable(envelope::decode(MessageKind::Raft, bytes)) {
            Ok(_) => "readable",
            Err(RpcDecodeError::Newer(NewerBuildError { level: Some(_), .. })) => "newer",
            Err(RpcDecodeError::Newer(NewerBuildError { level: None, .. })) => "not known",
            Err(RpcDecodeError::Other(_)) => "no message",
        };
        assert_eq!(classify(&append(LEVEL)), "readable");
        assert_eq!(classify(&append(FormatLevel(LEVEL.0 + 1))), "newer");
        assert_eq!(classify(b"SL\x01\x01\x63"), "not known");
        assert_eq!(classify(b"GET / HTTP/1.1"), "no message");
    }
}
