//! An unjoined node, which serves and sends discovery requests until it belongs to a cluster.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use shardloom_control::Member;
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_transport::{IncomingMessage, PeerHandler, PeerNet, PeerOptions, SharedSecret, TrafficClass};
use tokio::sync::{mpsc, oneshot};

use super::DiscoveryConfig;
use super::messages::{DiscoveryRequest, DiscoveryRequestBody, DiscoveryResponse};
use super::record::BootstrapRecord;
use super::rounds::{DiscoveryOutcome, DiscoveryRounds, PendingRequest};
use super::sighting::ClusterSighting;
use crate::ClusterError;
use crate::nodes::identity::IdentityStore;

/// The maximum number of requests waiting for the disk. Excess requests are dropped, and their senders retry.
const QUEUED_REQUESTS_MAX: usize = 64;

/// The maximum number of concurrent peers, which covers all nodes that can bootstrap together.
const UNJOINED_MAX: usize = 100;

/// How long the port may remain bound after its connections are closed.
const PORT_FREE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks of the port.
const PORT_POLL: Duration = Duration::from_millis(50);

/// Runs discovery until this node has a cluster.
///
/// # Cancel safety
///
/// Cancellation is equivalent to a crash.
pub(crate) async fn discover(
    discovery: &DiscoveryConfig,
    listen: SocketAddr,
    identity: &IdentityStore,
    sighting: &ClusterSighting,
    member: Member,
) -> Result<DiscoveryOutcome, ClusterError> {
    let mut record = BootstrapRecord::read(identity)?;
    if let Some(chosen) = record.chosen {
        return Ok(DiscoveryOutcome::New(chosen));
    }
    let shared_secret = SharedSecret::derive(&discovery.secret)?;
    let mut options = PeerOptions { unjoined_nodes_max: UNJOINED_MAX, ..PeerOptions::default() };
    options.limits_mut(TrafficClass::Join).total_in_flight_max = UNJOINED_MAX;
    let net = PeerNet::bind_with_secret(listen, identity.endpoint_secret()?, options)?;
    net.set_identity(&shared_secret.identity(member.node, &identity.key()?)?)?;
    let (requests, mut inbox) = mpsc::channel::<PendingRequest>(QUEUED_REQUESTS_MAX);
    let proof = shared_secret.token().secret();
    net.serve(Arc::new(DiscoveryHandler { requests: requests.clone(), proof }))?;
    let rounds =
        DiscoveryRounds::new(discovery, member.node, net.clone(), shared_secret.token().clone(), requests);
    let mut rounds = Box::pin(rounds.run(sighting));
    let outcome = loop {
        tokio::select! {
            outcome = &mut rounds => break outcome,
            Some((request, reply)) = inbox.recv() => {
                let is_announcement = matches!(request, DiscoveryRequestBody::Chosen(_));
                let answer = match sighting.objection() {
                    Some(objection) if !is_announcement => DiscoveryResponse::NotNow(objection),
                    _ => record.handle_request(request, &member, identity)?,
                };
                // The requester may have given up.
                let _ = reply.send(answer);
                if let Some(chosen) = &record.chosen {
                    break Ok(DiscoveryOutcome::New(chosen.clone()));
                }
            }
        }
    };
    // In-flight requests keep the port open.
    drop(rounds);
    net.close().await;
    wait_until_free(listen).await;
    if let Ok(DiscoveryOutcome::New(chosen)) = &outcome
        && record.chosen.is_none()
    {
        record.chosen = Some(chosen.clone());
        record.write(identity)?;
    }
    outcome
}

/// Waits until the port can be bound again, which can take a while under load. If another process has taken
/// the port, the next bind reports it.
async fn wait_until_free(port: SocketAddr) {
    let deadline = Instant::now() + PORT_FREE_TIMEOUT;
    while UdpSocket::bind(port).is_err() && Instant::now() < deadline {
        tokio::time::sleep(PORT_POLL).await;
    }
}

impl BootstrapRecord {
    /// Handles a request. Promises are persisted before the response is returned.
    fn handle_request(
        &mut self,
        request: DiscoveryRequestBody,
        member: &Member,
        identity: &IdentityStore,
    ) -> Result<DiscoveryResponse, ClusterError> {
        let response = match request {
            DiscoveryRequestBody::Hello => {
                return Ok(DiscoveryResponse::Stranger(Box::new(member.clone()), self.acceptor.promised()));
            }
            DiscoveryRequestBody::Token => {
                return Ok(DiscoveryResponse::NotNow("the contacted node has not joined a cluster".into()));
            }
            DiscoveryRequestBody::Promise(ballot) => {
                self.acceptor.promise(ballot).map(DiscoveryResponse::Promised)
            }
            DiscoveryRequestBody::Accept(ballot, entries) => {
                self.acceptor.accept(ballot, entries).map(|()| DiscoveryResponse::Done)
            }
            DiscoveryRequestBody::Chosen(entries) => {
                self.chosen = Some(entries).filter(|entries| entries.has_member(member.node));
                Ok(DiscoveryResponse::Done)
            }
        };
        match response {
            Ok(response) => {
                self.write(identity)?;
                Ok(response)
            }
            Err(outdated) => Ok(DiscoveryResponse::Outdated(outdated)),
        }
    }
}

/// Forwards requests to the task that owns the disk.
struct DiscoveryHandler {
    requests: mpsc::Sender<PendingRequest>,
    proof: [u8; 16],
}

impl PeerHandler for DiscoveryHandler {
    fn handle(&self, incoming: IncomingMessage) -> BoxFuture<'static, Bytes> {
        let message = envelope::decode::<DiscoveryRequest>(MessageKind::Discovery, &incoming.body).ok();
        let authenticated_message = message.filter(|message| message.proof == self.proof);
        let requests = self.requests.clone();
        Box::pin(async move {
            let Some(message) = authenticated_message else { return Bytes::new() };
            let (reply, response) = oneshot::channel();
            if requests.try_send((message.ask, reply)).is_err() {
                return Bytes::new();
            }
            // There is no response once this node belongs to a cluster.
            let Ok(response) = response.await else { return Bytes::new() };
            envelope::encode(MessageKind::DiscoveryReply, &response).unwrap_or_default()
        })
    }

    fn deliver(&self, _incoming: IncomingMessage) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}
