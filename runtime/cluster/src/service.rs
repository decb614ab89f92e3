//! Dispatches requests and messages from peers to their handlers.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::rt::WatchReceiver;
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::messages::{PeerMessage, ToLeader};
use shardloom_transport::{IncomingMessage as PeerIncoming, PeerHandler, TrafficClass, Tunnel};
use tokio::sync::mpsc;

use crate::control_log::builds;
use crate::control_log::writer::{ControlWriter, WriteError};
use crate::discovery::responder::DiscoveryResponder;
use crate::leadership::earlier_leaders;
use crate::membership::admission::Admission;
use crate::nodes::identity::LogStatus;
use crate::nodes::join::{AttachRequest, JoinRejection, JoinResponse};
use crate::nodes::peers::Peers;
use crate::raft::{AckTracker, HeartbeatLedger, Raft, RaftServer};
use crate::shards::shell::ShellMessage;
use crate::shards::state::SnapshotReceiver;
use crate::voting::step_down::LeadershipTransfer;

/// Handles requests from the servers of other nodes.
pub trait PeerServer: Send + Sync + 'static {
    /// Handles a request. The future is dropped when the request's deadline passes.
    fn handle_request(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Bytes>;

    /// Serves a byte stream opened by a peer, until it ends.
    fn tunnel(&self, from: NodeId, tunnel: Tunnel) -> BoxFuture<'static, ()>;
}

/// The request handlers of a member node.
pub struct Services {
    pub me: NodeId,
    pub raft: Raft,
    pub raft_server: RaftServer,
    pub peers: Arc<Peers>,
    pub writer: ControlWriter,
    pub admission: Admission,
    /// Handles discovery requests, if this node has a shared secret.
    pub(crate) discovery: Option<DiscoveryResponder>,
    /// Records the leaders that this node has heard from.
    pub ledger: Arc<HeartbeatLedger>,
    /// The entries that members have acknowledged to this node.
    pub acknowledged: Arc<AckTracker>,
    pub step_down: LeadershipTransfer,
    /// Receives shard snapshots.
    pub(crate) arrivals: Arc<SnapshotReceiver>,
    pub shell: mpsc::Sender<ShellMessage>,
    /// Tracks which boot is renewing each node's lease.
    pub boots: Arc<crate::boots::BootTracker>,
    /// This node's server, once it is running.
    pub server: Arc<OnceLock<Arc<dyn PeerServer>>>,
}

/// The handler for the peer port.
#[derive(Clone)]
pub struct Dispatcher {
    services: Arc<Services>,
}

impl Dispatcher {
    pub fn new(services: Services) -> Dispatcher {
        Dispatcher { services: Arc::new(services) }
    }
}

impl PeerHandler for Dispatcher {
    fn handle(&self, incoming: PeerIncoming) -> BoxFuture<'static, Bytes> {
        // Fast path for calls, which avoids allocating the large future that handles all other requests.
        if let (Ok(MessageKind::Server | MessageKind::Attempt), Some(from), Some(server)) =
            (envelope::kind(&incoming.body), incoming.from, self.services.server.get())
        {
            return server.handle_request(from, incoming.body);
        }
        let services = self.services.clone();
        Box::pin(async move { services.handle_request(incoming).await })
    }

    fn deliver(&self, incoming: PeerIncoming) -> BoxFuture<'static, ()> {
        let services = self.services.clone();
        Box::pin(async move {
            if let Some(from) = incoming.from {
                services.handle_message(from, &incoming.body).await;
            }
        })
    }

    fn tunnel(&self, sender: NodeId, tunnel: Tunnel) -> BoxFuture<'static, ()> {
        match self.services.server.get() {
            Some(server) if !self.services.admission.is_fully_removed(sender) => {
                server.tunnel(sender, tunnel)
            }
            // Close without a response. The peer retries.
            _ => Box::pin(std::future::ready(())),
        }
    }
}

impl Services {
    async fn handle_request(&self, incoming: PeerIncoming) -> Bytes {
        let PeerIncoming { from, class, body, .. } = incoming;
        let kind = match envelope::kind(&body) {
            Ok(kind) => kind,
            Err(error) => {
                tracing::warn!(?from, %error, "cannot decode message from peer");
                return Bytes::new();
            }
        };
        let result = match (kind, from) {
            (MessageKind::Join, _) => self.join(from, body).await,
            (MessageKind::Discovery, None) => match &self.discovery {
                Some(responder) => responder.handle_request(&body).await,
                None => Ok(Bytes::new()),
            },
            (_, None) => Ok(Bytes::new()),
            (MessageKind::Attach, Some(from)) => self.attach(from, &body).await,
            (MessageKind::Write, Some(from)) if self.admission.is_fully_removed(from) => {
                let reason = "this node was removed from the cluster: send the request to another node";
                envelope::encode(MessageKind::WriteReply, &Err::<(), _>(WriteError::Unknown(reason.into())))
            }
            (kind, Some(from)) if self.admission.is_fully_removed(from) => {
                tracing::warn!(%from, ?kind, "ignoring request from a removed node");
                Ok(Bytes::new())
            }
            (MessageKind::Raft, Some(_)) if class != TrafficClass::Join => {
                self.raft_server.handle_request(&body).await
            }
            (MessageKind::Write, Some(_)) => self.writer.handle_request(&body).await,
            (MessageKind::Build, Some(_)) => builds::handle_request(&body),
            (MessageKind::LastHeard, Some(_)) => earlier_leaders::handle_request(&self.ledger, &body),
            (MessageKind::Acknowledged, Some(from)) => self.acknowledged.handle_request(from, &body),
            (MessageKind::StepDown, Some(from)) => self.step_down.handle_request(from, &body).await,
            (MessageKind::Snapshot, Some(from)) if class == TrafficClass::Bulk => {
                self.arrivals.handle_request(from, &body).await
            }
            // The server has not started yet. Otherwise the dispatcher would have forwarded the request.
            (MessageKind::Server | MessageKind::Attempt, Some(_)) => Ok(Bytes::new()),
            (kind, Some(from)) => {
                tracing::warn!(%from, ?kind, "unexpected request type from peer");
                Ok(Bytes::new())
            }
        };
        result.unwrap_or_else(|error| {
            tracing::warn!(?from, ?kind, %error, "cannot decode message from peer");
            Bytes::new()
        })
    }

    async fn handle_message(&self, from: NodeId, body: &Bytes) {
        let incoming = match envelope::kind(body) {
            Ok(MessageKind::Shard) => {
                envelope::decode(MessageKind::Shard, body).map(|m| ShellMessage::Protocol(from, m))
            }
            Ok(MessageKind::MemberStatus) => envelope::decode(MessageKind::MemberStatus, body)
                .map(|update| ShellMessage::Update(from, update)),
            Ok(kind) => Err(envelope::EnvelopeError::UnexpectedKind { found: kind as u8, expected: None }),
            Err(error) => Err(error),
        };
        match incoming {
            Ok(incoming) => {
                match &incoming {
                    ShellMessage::Protocol(_, PeerMessage::ToLeader(ToLeader::Renew { boot, .. })) => {
                        self.boots.record_renewal(from, *boot);
                    }
                    ShellMessage::Protocol(_, PeerMessage::ToLeader(ToLeader::Leaving { boot })) => {
                        self.boots.record_stopping(from, *boot);
                    }
                    _ => {}
                }
                // The shell is gone only when the node is shutting down.
                let _ = self.shell.send(incoming).await;
            }
            Err(error) => tracing::warn!(%from, %error, "cannot decode message from peer"),
        }
    }

    /// Admits an unjoined node, or forwards its request to the leader. Only requests that come directly from
    /// an unjoined node are forwarded.
    async fn join(&self, sender: Option<NodeId>, body: Bytes) -> Result<Bytes, envelope::EnvelopeError> {
        let verdict: Result<JoinResponse, JoinRejection> = match self.writer.leader() {
            Some(leader) if leader == self.me => {
                self.admission.join(envelope::decode(MessageKind::Join, &body)?).await
            }
            Some(leader) if sender.is_none() => {
                match self
                    .peers
                    .request_control(leader, body, crate::control_log::writer::WRITE_TIMEOUT)
                    .await
                {
                    Ok(reply) if !reply.is_empty() => return Ok(reply),
                    _ => Err(JoinRejection::NotNow("the leader is not responding".into())),
                }
            }
            _ => Err(JoinRejection::NotNow("the cluster has no leader".into())),
        };
        envelope::encode(MessageKind::JoinReply, &verdict)
    }

    /// Returns a permanent rejection if a node that lost its logs should not wait for a leader.
    fn check_unrecoverable(
        &self,
        sender: NodeId,
        body: &Bytes,
    ) -> Result<Option<JoinRejection>, envelope::EnvelopeError> {
        let request: AttachRequest = envelope::decode(MessageKind::Attach, body)?;
        Ok(if request.logs == LogStatus::Lost { self.admission.reject_if_sole_voter(sender) } else { None })
    }

    async fn attach(&self, sender: NodeId, body: &Bytes) -> Result<Bytes, envelope::EnvelopeError> {
        let verdict: Result<(), JoinRejection> = if self.writer.leader() == Some(self.me) {
            let alive = self.boots.live_boot(sender);
            let request: AttachRequest = envelope::decode(MessageKind::Attach, body)?;
            let send_vote = request.logs == LogStatus::Lost;
            // Raft membership and removals need a linearizable read, because another leader may have changed
            // them.
            let needs_fresh_read = request.logs == LogStatus::Lost || !self.admission.is_member(sender);
            if needs_fresh_read && self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_err() {
                Err(JoinRejection::NotNow(
                    "the contacted node is not the leader or cannot reach a quorum".into(),
                ))
            } else {
                match self.admission.attach(sender, request, alive).await {
                    Ok(()) if send_vote => {
                        let vote = self.raft.metrics().borrow_watched().vote;
                        return envelope::encode(MessageKind::AttachReply, &Ok::<_, JoinRejection>(vote));
                    }
                    verdict => verdict,
                }
            }
        } else if let Some(rejection) = self.check_unrecoverable(sender, body)? {
            Err(rejection)
        } else {
            Err(JoinRejection::NotNow("the contacted node is not the leader".into()))
        };
        envelope::encode(MessageKind::AttachReply, &verdict)
    }
}
