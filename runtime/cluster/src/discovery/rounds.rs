//! Discovery rounds. An unjoined node polls for peers until enough are present, and then one of them proposes
//! a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::join_all;
use shardloom_control::Member;
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_sharding::bootstrap::{Ballot, Proposer};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{JoinToken, PeerNet};
use tokio::sync::{mpsc, oneshot};

use super::DiscoveryConfig;
use super::first_entries::FirstEntries;
use super::messages::{DiscoveryRequest, DiscoveryRequestBody, DiscoveryResponse};
use super::sighting::ClusterSighting;
use crate::ClusterError;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a token request, which the member forwards to its leader.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(10);
const ROUND_INTERVAL: Duration = Duration::from_millis(300);
/// The node with the lowest ID proposes first. Other nodes propose after this many rounds without a result,
/// because the first node may see fewer peers.
const FALLBACK_ROUNDS: u32 = 10;

pub(crate) enum DiscoveryOutcome {
    /// A new cluster, with this node as an initial member.
    New(FirstEntries),
    /// An existing cluster at these addresses.
    Existing(JoinToken, Vec<SocketAddr>),
}

/// A request to this node, and its reply channel.
pub(super) type PendingRequest = (DiscoveryRequestBody, oneshot::Sender<DiscoveryResponse>);

/// The responder, its address (`None` for this node), and its response.
type NodeResponse = (NodeId, Option<SocketAddr>, DiscoveryResponse);

/// Runs the discovery rounds.
pub(super) struct DiscoveryRounds {
    seeds: std::sync::Arc<shardloom_discovery::SeedResolver>,
    expect: usize,
    plan: super::BootstrapPlan,
    me: NodeId,
    net: PeerNet,
    token: JoinToken,
    /// Requests to this node, which are handled like those from peers.
    local: mpsc::Sender<PendingRequest>,
    last_logged: String,
}

/// The nodes that responded in one round.
#[derive(Default)]
struct RoundParticipants {
    unjoined: BTreeMap<NodeId, Member>,
    promised: Ballot,
    /// The address of each node except this one.
    addresses: BTreeMap<NodeId, SocketAddr>,
}

impl DiscoveryRounds {
    pub(super) fn new(
        discovery: &DiscoveryConfig,
        me: NodeId,
        net: PeerNet,
        token: JoinToken,
        self_sender: mpsc::Sender<PendingRequest>,
    ) -> DiscoveryRounds {
        let DiscoveryConfig { seeds, expect, plan, .. } = discovery;
        DiscoveryRounds {
            seeds: seeds.clone(),
            expect: *expect,
            plan: *plan,
            me,
            net,
            token,
            local: self_sender,
            last_logged: String::new(),
        }
    }

    /// Runs until a cluster is found or created.
    pub(super) async fn run(mut self, sighting: &ClusterSighting) -> Result<DiscoveryOutcome, ClusterError> {
        let mut complete = 0;
        loop {
            let resolved_seeds = self.seeds.resolve().await;
            let (responses, clones) = self.poll_peers(&resolved_seeds.addresses).await;
            let mut present = RoundParticipants::default();
            let chosen_entries = responses.iter().find_map(|(.., answer)| match answer {
                DiscoveryResponse::Chosen(entries) => {
                    Some(entries).filter(|entries| entries.has_member(self.me))
                }
                _ => None,
            });
            if let Some(entries) = chosen_entries {
                return Ok(DiscoveryOutcome::New(entries.clone()));
            }
            let mut objection = None;
            for (node, address, answer) in responses {
                match answer {
                    DiscoveryResponse::Stranger(member, promised) => {
                        present.promised = present.promised.max(promised);
                        present.unjoined.insert(node, *member);
                        present.addresses.extend(address.map(|address| (node, address)));
                    }
                    DiscoveryResponse::NotNow(reason) => {
                        let subject = address
                            .map_or("this node".to_owned(), |address| format!("the node at {address}"));
                        objection = Some(format!("{subject} {reason}"));
                    }
                    DiscoveryResponse::Member => {
                        sighting.record()?;
                        objection = None;
                        if let Some(outcome) = self.request_token(address, &resolved_seeds.addresses).await {
                            return Ok(outcome);
                        }
                        // Never bootstrap while a cluster exists.
                        present = RoundParticipants::default();
                        break;
                    }
                    _ => {}
                }
            }
            if let Some(objection) = objection {
                self.log_if_changed(objection);
                present = RoundParticipants::default();
            }
            let count = present.unjoined.len();
            let too_many = count >= 2 * self.expect;
            complete = if count >= self.expect && !too_many { complete + 1 } else { 0 };
            self.log_progress(&present, &resolved_seeds.failed, &clones, too_many);
            let first = present.unjoined.keys().next() == Some(&self.me);
            if complete > 0
                && (first || complete > FALLBACK_ROUNDS)
                && let Some(entries) = self.propose(&present).await?
            {
                return Ok(DiscoveryOutcome::New(entries));
            }
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }

    /// Makes one attempt to bootstrap a cluster from the nodes present.
    async fn propose(&self, present: &RoundParticipants) -> Result<Option<FirstEntries>, ClusterError> {
        let ballot = Ballot { round: present.promised.round + 1, node: self.me };
        let peer_addresses: BTreeSet<SocketAddr> = present.addresses.values().copied().collect();
        let mut proposal = Proposer::new(self.expect);
        // Promise locally first, so that this node cannot reuse the ballot after a crash.
        let Some(DiscoveryResponse::Promised(earlier)) =
            self.send_to_self(DiscoveryRequestBody::Promise(ballot)).await
        else {
            return Ok(None);
        };
        proposal.record_promise(self.me, earlier);
        for (node, _, answer) in
            self.send_to_others(&peer_addresses, &DiscoveryRequestBody::Promise(ballot)).await
        {
            if let DiscoveryResponse::Promised(earlier) = answer {
                proposal.record_promise(node, earlier);
            }
        }
        let own_entries = FirstEntries::new(&self.plan, &present.unjoined)?;
        let Some(entries) = proposal.value(|| own_entries) else { return Ok(None) };
        let mut is_chosen = false;
        for (node, _, answer) in
            self.send_to_all(&peer_addresses, &DiscoveryRequestBody::Accept(ballot, entries.clone())).await
        {
            is_chosen |= matches!(answer, DiscoveryResponse::Done) && proposal.record_acceptance(node);
        }
        if !is_chosen {
            return Ok(None);
        }
        tracing::info!(members = present.unjoined.len(), "bootstrapping a new cluster");
        self.send_to_others(&peer_addresses, &DiscoveryRequestBody::Chosen(entries.clone())).await;
        // The chosen value may come from an earlier attempt without this node, which then joins instead.
        Ok(Some(entries).filter(|entries| entries.has_member(self.me)))
    }

    async fn request_token(
        &mut self,
        address: Option<SocketAddr>,
        addresses: &BTreeSet<SocketAddr>,
    ) -> Option<DiscoveryOutcome> {
        match self.send(address?, &DiscoveryRequestBody::Token, TOKEN_TIMEOUT).await?.1 {
            DiscoveryResponse::Token(token) => {
                Some(DiscoveryOutcome::Existing(token.parse().ok()?, addresses.iter().copied().collect()))
            }
            DiscoveryResponse::NotNow(reason) => {
                self.log_if_changed(format!("found a cluster but cannot join it yet: {reason}"));
                None
            }
            _ => None,
        }
    }

    /// Logs what discovery is waiting for.
    fn log_progress(
        &mut self,
        present: &RoundParticipants,
        failures: &[String],
        clones: &[SocketAddr],
        too_many: bool,
    ) {
        let (count, expect) = (present.unjoined.len(), self.expect);
        if count == 0 {
            return;
        }
        let mut text = match too_many {
            true => format!(
                "found {count} unjoined nodes, which could form two clusters with --expect {expect}: restart \
                 them with --expect {}",
                count / 2 + 1
            ),
            false if count < expect => {
                format!("found {count} of {expect} nodes; waiting for the others")
            }
            false => format!("found {count} nodes"),
        };
        if !failures.is_empty() && count < expect {
            text = format!("{text}; lookup failed for {}", failures.join(", "));
        }
        if !clones.is_empty() && count < expect {
            text = format!(
                "too few nodes to form a cluster: the nodes at {clones:?} have the same ID as this node, so \
                 they are clones of a machine that had already run it. On all but one machine, stop the \
                 node, move its data directory away, and restart it"
            );
        }
        self.log_if_changed(text);
    }

    fn log_if_changed(&mut self, text: String) {
        if text != self.last_logged {
            tracing::info!("{text}");
            self.last_logged = text;
        }
    }

    /// Sends `Hello` to all addresses. Also returns the addresses of clones, which have this node's ID but
    /// different addresses.
    async fn poll_peers(&self, addresses: &BTreeSet<SocketAddr>) -> (Vec<NodeResponse>, Vec<SocketAddr>) {
        let (own_response, responses) = futures::join!(
            self.send_to_self(DiscoveryRequestBody::Hello),
            self.send_to_each(addresses, &DiscoveryRequestBody::Hello)
        );
        let (same_id, mut responses): (Vec<NodeResponse>, Vec<NodeResponse>) =
            responses.into_iter().partition(|(node, ..)| *node == self.me);
        let is_clone = |response: &DiscoveryResponse| match (response, &own_response) {
            (DiscoveryResponse::Stranger(other, _), Some(DiscoveryResponse::Stranger(own_response, _))) => {
                other.addresses != own_response.addresses
            }
            _ => false,
        };
        let clones = same_id
            .iter()
            .filter(|(.., response)| is_clone(response))
            .filter_map(|(_, address, _)| *address)
            .collect();
        responses.extend(own_response.map(|own_response| (self.me, None, own_response)));
        (responses, clones)
    }

    /// Sends a request to this node and all others concurrently.
    async fn send_to_all(
        &self,
        peer_addresses: &BTreeSet<SocketAddr>,
        request: &DiscoveryRequestBody,
    ) -> Vec<NodeResponse> {
        let (own_response, mut responses) =
            futures::join!(self.send_to_self(request.clone()), self.send_to_others(peer_addresses, request));
        responses.extend(own_response.map(|own_response| (self.me, None, own_response)));
        responses
    }

    async fn send_to_self(&self, request: DiscoveryRequestBody) -> Option<DiscoveryResponse> {
        let (reply, reply_receiver) = oneshot::channel();
        self.local.send((request, reply)).await.ok()?;
        reply_receiver.await.ok()
    }

    async fn send_to_others(
        &self,
        peer_addresses: &BTreeSet<SocketAddr>,
        request: &DiscoveryRequestBody,
    ) -> Vec<NodeResponse> {
        // One of the addresses may be this node's own, and it has already responded.
        self.send_to_each(peer_addresses, request)
            .await
            .into_iter()
            .filter(|(node, ..)| *node != self.me)
            .collect()
    }

    async fn send_to_each(
        &self,
        addresses: &BTreeSet<SocketAddr>,
        request: &DiscoveryRequestBody,
    ) -> Vec<NodeResponse> {
        let responses =
            join_all(addresses.iter().map(|address| self.send(*address, request, RESPONSE_TIMEOUT))).await;
        let responses = responses.into_iter().zip(addresses);
        responses
            .filter_map(|(answer, address)| answer.map(|(node, answer)| (node, Some(*address), answer)))
            .collect()
    }

    async fn send(
        &self,
        at: SocketAddr,
        request: &DiscoveryRequestBody,
        wait: Duration,
    ) -> Option<(NodeId, DiscoveryResponse)> {
        let message =
            DiscoveryRequest { proof: self.token.secret().to_vec(), from: self.me, ask: request.clone() };
        let body = envelope::encode(MessageKind::Discovery, &message).ok()?;
        let result = self.net.join(at, &self.token, body, Instant::now() + wait).await;
        if let Err(error) = &result
            && error.is_unsupported_release()
        {
            // The node may be a member, so no other cluster may be bootstrapped. Its ID is unknown.
            return Some((NodeId(0), DiscoveryResponse::NotNow(format!("is too old: {error}"))));
        }
        let (node, body) =
            result.inspect_err(|error| tracing::debug!(%at, %error, "discovery request failed")).ok()?;
        Some((node, envelope::decode(MessageKind::DiscoveryReply, &body).ok()?))
    }
}
