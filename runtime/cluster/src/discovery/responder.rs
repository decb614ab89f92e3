//! A member's responses to unjoined nodes that share its secret.

use std::sync::Arc;

use bytes::Bytes;
use shardloom_control::Author;
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{PeerNet, SharedSecret};

use super::DiscoveryConfig;
use super::first_entries::FirstEntries;
use super::messages::{DiscoveryRequest, DiscoveryRequestBody, DiscoveryResponse};
use super::record::BootstrapRecord;
use crate::ClusterError;
use crate::control_log::writer::ControlWriter;
use crate::membership::admission::{JoinTokenTracker, TOKEN_TTL};
use crate::membership::invitation::create_join_token;
use crate::nodes::identity::IdentityStore;
use crate::raft::SharedAppliedState;

/// The parts of a [`DiscoveryResponder`] that are prepared before Raft starts.
pub(crate) struct ResponderParts {
    me: NodeId,
    proof: [u8; 16],
    /// The entries agreed at bootstrap, if this node is an initial member. Another initial member may have
    /// missed them.
    first: Option<FirstEntries>,
}

impl ResponderParts {
    /// Configures `net` to accept nodes that share the secret. Must be called before `net` has a cluster
    /// identity.
    pub(crate) fn prepare(
        discovery: &DiscoveryConfig,
        identity: &IdentityStore,
        net: &PeerNet,
    ) -> Result<ResponderParts, ClusterError> {
        let shared_secret = SharedSecret::derive(&discovery.secret)?;
        net.set_shared_secret_identity(shared_secret.identity(identity.node(), &identity.key()?)?)?;
        let first = BootstrapRecord::read(identity)?.chosen;
        Ok(ResponderParts { me: identity.node(), proof: shared_secret.token().secret(), first })
    }
}

/// Responds to discovery requests from unjoined nodes.
pub(crate) struct DiscoveryResponder {
    parts: ResponderParts,
    writer: ControlWriter,
    applied: Arc<SharedAppliedState>,
    tokens: Arc<JoinTokenTracker>,
}

impl DiscoveryResponder {
    pub(crate) fn new(
        parts: ResponderParts,
        writer: ControlWriter,
        applied: Arc<SharedAppliedState>,
        tokens: Arc<JoinTokenTracker>,
    ) -> DiscoveryResponder {
        DiscoveryResponder { parts, writer, applied, tokens }
    }

    /// Handles a request. The response is empty if the requester lacks the secret.
    pub(crate) async fn handle_request(&self, body: &Bytes) -> Result<Bytes, EnvelopeError> {
        let DiscoveryRequest { proof, from, ask: request } = envelope::decode(MessageKind::Discovery, body)?;
        if proof != self.parts.proof {
            return Ok(Bytes::new());
        }
        let response = match request {
            DiscoveryRequestBody::Token => self.issue_token(from).await,
            _ => self.first_entries(from).map_or(DiscoveryResponse::Member, DiscoveryResponse::Chosen),
        };
        envelope::encode(MessageKind::DiscoveryReply, &response)
    }

    /// Returns the bootstrap entries if `node` is an initial member. Returns `None` once the CA has been
    /// rotated, because the node could no longer start from them.
    fn first_entries(&self, node: NodeId) -> Option<FirstEntries> {
        let first = self.parts.first.as_ref().filter(|first| first.has_member(node))?;
        let applied = self.applied.read();
        let authority = applied.control.as_ref().map(|control| control.ca_certificate().to_owned());
        (authority.is_none() || authority == first.ca_certificate()).then(|| first.clone())
    }

    async fn issue_token(&self, node: NodeId) -> DiscoveryResponse {
        let may_join = self.applied.read().control.as_ref().is_some_and(|control| control.may_join(node));
        if !may_join {
            return DiscoveryResponse::NotNow(
                "this node must get its initial state from one of the cluster's original members".into(),
            );
        }
        let author = Author::Node(self.parts.me);
        match create_join_token(&self.writer, &self.applied, &self.tokens, author, TOKEN_TTL).await {
            Ok(token) => DiscoveryResponse::Token(token.to_string()),
            Err(error) => DiscoveryResponse::NotNow(error.to_string()),
        }
    }
}
