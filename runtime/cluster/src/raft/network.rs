//! openraft's RPCs to the other members of the Raft group, over the peer streams.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, Snapshot, SnapshotMeta, Vote};
use serde::{Deserialize, Serialize};
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::NodeId;

use super::acknowledged::AckTracker;
use super::applied::SharedAppliedState;
use super::config::{LogId, Raft, TypeConfig};
use super::heartbeats::HeartbeatLedger;
use super::log_store::level_of;
use super::snapshots::SnapshotStore;
use super::transfer::{AppendTransfer, TransferState, last_log_id};
use crate::blocking::blocking;
use crate::clock;
use crate::formats::{NewerBuildError, OutdatedSignal, encoded_bytes, highest};
use crate::nodes::peers::{PeerError, Peers};
use crate::raft::leadership_requests;
use crate::raft::voting_right::VotingRight;

/// An RPC between members of the Raft group.
#[derive(Debug, Serialize, Deserialize)]
pub enum RaftRpc {
    /// Appends entries. An append without entries is a heartbeat.
    Append(AppendEntriesRequest<TypeConfig>),
    /// Requests a vote.
    Vote(VoteRequest<NodeId>),
    /// Installs the complete state.
    Snapshot {
        /// The leader's vote.
        vote: Vote<NodeId>,
        meta: SnapshotMeta<NodeId, EmptyNode>,
        /// The encoded state.
        data: Bytes,
    },
    /// Requests the applied state as a snapshot, for a member that has lost its own.
    FetchSnapshot,
}

/// The slowest link on which a snapshot still arrives before its deadline, in bytes per second.
const TRANSFER_RATE_MIN: u64 = 256 << 10;

/// Returns the time allowed for transferring a body of this size.
pub(crate) fn transfer_time(bytes: u64) -> Duration {
    Duration::from_millis(bytes * 1_000 / TRANSFER_RATE_MIN)
}

/// The response to a [`RaftRpc`]. The error text explains why the member could not handle the RPC at all.
type RaftResponse<T> = Result<T, String>;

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
            Ok(RaftRpc::Vote(_)) if !self.voting_right.is_held() => reply(Err::<VoteResponse<NodeId>, _>(
                "the node is rejoining after losing its log and cannot vote yet",
            )),
            Ok(RaftRpc::Vote(rpc)) => reply(self.raft.vote(rpc).await),
            Ok(RaftRpc::Append(rpc)) => {
                self.ledger.record_append(rpc.vote.leader_id().term, clock::now());
                reply(self.raft.append_entries(rpc).await)
            }
            Ok(RaftRpc::Snapshot { vote, meta, data }) => {
                // openraft handles nothing else during an install, not even heartbeats, so reject a snapshot
                // that would have to wait for disk space. The leader resends it.
                if let Err(error) = self.snapshots.reserve_space(data.len()) {
                    return reply(Err::<SnapshotResponse<NodeId>, _>(error));
                }
                let snapshot = Snapshot { meta, snapshot: Box::new(Vec::from(data)) };
                reply(self.raft.install_full_snapshot(vote, snapshot).await)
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
        RaftClient { target, peers, ledger, acknowledged, matched: None, transfer: None }
    }
}

/// The Raft client for one member.
#[derive(Debug)]
pub struct RaftClient {
    target: NodeId,
    peers: Arc<Peers>,
    ledger: Arc<HeartbeatLedger>,
    acknowledged: Arc<AckTracker>,
    /// The newest entry that the member has acknowledged since this node became leader.
    matched: Option<LogId>,
    transfer: Option<AppendTransfer>,
}

/// Larger appends are sent as a [`AppendTransfer`]. This many bytes take half a default heartbeat at 10
/// Mbit/s.
const DIRECT_APPEND_BYTES_MAX: u64 = 64 << 10;
/// The time that a follower has to store a transfer, in addition to its time on the link.
const TRANSFER_SLACK: Duration = Duration::from_secs(10);

/// The delay between attempts to reach an unreachable member. Short, because a lost heartbeat delays a lease.
const RETRY_MS: u64 = 100;

type RaftRpcError = RPCError<NodeId, EmptyNode, RaftError<NodeId>>;

impl RaftClient {
    async fn call<T: for<'de> Deserialize<'de>>(
        &self,
        rpc: &RaftRpc,
        bulk: bool,
        deadline: Duration,
    ) -> Result<T, RaftRpcError> {
        let unreachable = |error: &PeerError| RPCError::Unreachable(Unreachable::new(error));
        let body = envelope::encode(MessageKind::Raft, rpc)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let reply = if bulk {
            self.peers.fetch_bulk(self.target, body, deadline).await
        } else {
            self.peers.request_control(self.target, body, deadline).await
        };
        let reply = reply.map_err(|error| unreachable(&error))?;
        // openraft backs off only from an unreachable member. It retries any other error in a busy loop.
        let response: RaftResponse<T> = envelope::decode(MessageKind::RaftReply, &reply)
            .map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
        response.map_err(|text| RPCError::Unreachable(Unreachable::new(&std::io::Error::other(text))))
    }

    /// Sends an append, and records what its response proves.
    async fn append(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        deadline: Duration,
    ) -> Result<AppendEntriesResponse<NodeId>, RaftRpcError> {
        let term = rpc.vote.leader_id().term;
        let sent_at = clock::now();
        let (previous, last) = (rpc.prev_log_id, last_log_id(&rpc));
        let (committed, disk) = (rpc.leader_commit, self.acknowledged.disk_of(self.target));
        let response: AppendEntriesResponse<NodeId> =
            self.call(&RaftRpc::Append(rpc), false, deadline).await?;
        match &response {
            AppendEntriesResponse::HigherVote(_) => return Ok(response),
            AppendEntriesResponse::Success => self.matched = self.matched.max(last).max(previous),
            AppendEntriesResponse::PartialSuccess(matched) => self.matched = self.matched.max(*matched),
            AppendEntriesResponse::Conflict if previous.is_some() && previous <= self.matched => {
                return Err(self.reject_old_log().await);
            }
            AppendEntriesResponse::Conflict => {}
        }
        self.ledger.acknowledge(self.target, term, sent_at);
        if let (Some(disk), Some(matched)) = (disk, self.matched.min(committed)) {
            self.acknowledged.record(self.target, disk, matched);
        }
        Ok(response)
    }

    /// Sends an append on a dedicated stream, so that it does not delay heartbeats and lease renewals.
    fn start_transfer(&self, rpc: &AppendEntriesRequest<TypeConfig>) -> Result<AppendTransfer, RaftRpcError> {
        let body = envelope::encode(MessageKind::Raft, &RaftRpc::Append(rpc.clone()))
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let (peers, target) = (self.peers.clone(), self.target);
        let deadline = TRANSFER_SLACK + transfer_time(body.len() as u64);
        Ok(AppendTransfer::start(rpc, async move {
            let Ok(reply) = peers.fetch_bulk(target, body, deadline).await else { return false };
            let response = envelope::decode::<RaftResponse<AppendEntriesResponse<NodeId>>>(
                MessageKind::RaftReply,
                &reply,
            );
            matches!(response, Ok(Ok(AppendEntriesResponse::Success)))
        }))
    }

    /// Sends a heartbeat in place of `rpc`, whose entries are in the transfer.
    ///
    /// The transfer's own response may be old, so it never reaches openraft. Once the entries are stored, the
    /// heartbeat names the last of them as its previous entry. Its success then proves that the log matches.
    async fn follow_transfer(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        deadline: Duration,
    ) -> Result<AppendEntriesResponse<NodeId>, RaftRpcError> {
        let stored_transfer =
            self.transfer.as_ref().filter(|transfer| transfer.state == TransferState::Stored);
        let confirmed_log_id = stored_transfer.map(|transfer| transfer.last);
        let previous = confirmed_log_id.unwrap_or(rpc.prev_log_id);
        let heartbeat = AppendEntriesRequest { prev_log_id: previous, entries: Vec::new(), ..rpc };
        let sent_at = Instant::now();
        let response = self.append(heartbeat, deadline).await?;
        let retry = |reason| Err(RPCError::Network(NetworkError::new(&std::io::Error::other(reason))));
        if confirmed_log_id.is_some() || response != AppendEntriesResponse::Success {
            self.transfer = None;
        }
        if let Some(transfer) = &mut self.transfer {
            // openraft tries again at once, so this wait sets the pace of the heartbeats.
            transfer.wait((deadline / 2).saturating_sub(sent_at.elapsed())).await;
        }
        match response {
            // openraft does not accept a partial success without a matching entry.
            AppendEntriesResponse::Success if previous.is_none() => retry("the first entries are in flight"),
            AppendEntriesResponse::Success => Ok(AppendEntriesResponse::PartialSuccess(previous)),
            // openraft would attribute this conflict to the previous entry of `rpc`.
            AppendEntriesResponse::Conflict if confirmed_log_id.is_some() => {
                retry("the follower lost the entries")
            }
            response => Ok(response),
        }
    }

    /// Handles a member that has lost acknowledged entries. It must not count as a follower, because other
    /// nodes may rely on those entries.
    async fn reject_old_log(&self) -> RaftRpcError {
        let target = self.target;
        tracing::error!(%target, "peer restarted with an older copy of its log; asking it to shut down");
        if let Ok(notice) = leadership_requests::old_log_notice() {
            // A lost notice is sent again on the next RPC.
            let _ = self.peers.request_control(target, notice, Duration::from_millis(RETRY_MS)).await;
        }
        RPCError::Unreachable(Unreachable::new(&std::io::Error::other(
            "the peer has an older copy of its log",
        )))
    }
}

impl RaftNetwork<TypeConfig> for RaftClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, RaftRpcError> {
        let deadline = option.hard_ttl();
        if !self.transfer.as_ref().is_some_and(|transfer| transfer.serves(&rpc)) {
            // A heartbeat between two attempts leaves the transfer alone.
            if !rpc.entries.is_empty() {
                self.transfer = None;
            }
            if encoded_bytes(&rpc.entries) <= DIRECT_APPEND_BYTES_MAX {
                return self.append(rpc, deadline).await;
            }
            self.transfer = Some(self.start_transfer(&rpc)?);
        }
        self.follow_transfer(rpc, deadline).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<NodeId>,
        option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, RaftRpcError> {
        self.call(&RaftRpc::Vote(rpc), false, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<NodeId>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<TypeConfig, Fatal<NodeId>>> {
        let deadline = option.hard_ttl() + transfer_time(snapshot.snapshot.len() as u64);
        let rpc = RaftRpc::Snapshot { vote, meta: snapshot.meta, data: Bytes::from(*snapshot.snapshot) };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.call(&rpc, true, deadline) => sent.map_err(|error| match error {
                RPCError::Unreachable(error) => StreamingError::Unreachable(error),
                error => StreamingError::Network(NetworkError::new(&error)),
            }),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(Duration::from_millis(RETRY_MS)))
    }
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, EntryPayload};

    use shardloom_control::operations::RaiseLevel;

    use super::*;
    use crate::raft::config::Entry;
    use shardloom_control::ControlCommand;
    use shardloom_control::level::FormatLevel;
    use shardloom_control::level::LEVEL;

    #[test]
    fn distinguishes_newer_from_malformed() {
        let append = |level| {
            let raise = ControlCommand::RaiseLevel(RaiseLevel { level, proven: Vec::new() });
            let log_id = LogId::new(CommittedLeaderId::new(1, NodeId(1)), 7);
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
