//! Discovery messages between nodes that share a secret. The request carries proof of the secret, and the
//! responder proves it with its certificate.

use serde::{Deserialize, Serialize};
use shardloom_control::Member;
use shardloom_sharding::bootstrap::{Ballot, StaleBallot};
use shardloom_sharding::ids::NodeId;

use super::first_entries::FirstEntries;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct DiscoveryRequest {
    /// Derived from the secret.
    pub(crate) proof: Vec<u8>,
    pub(crate) from: NodeId,
    pub(crate) ask: DiscoveryRequestBody,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum DiscoveryRequestBody {
    /// Asks the node to identify itself.
    Hello,
    /// Asks for a promise to reject earlier ballots.
    Promise(Ballot),
    /// Asks the node to accept a proposal.
    Accept(Ballot, FirstEntries),
    /// Announces the chosen value.
    Chosen(FirstEntries),
    /// Asks for a join token.
    Token,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum DiscoveryResponse {
    /// The responder is unjoined. Includes the highest ballot that it has promised.
    Stranger(Box<Member>, Ballot),
    /// The promise was made. Includes any previously accepted proposal.
    Promised(Option<(Ballot, FirstEntries)>),
    /// A higher ballot was already promised.
    Outdated(StaleBallot),
    /// The proposal was accepted, or the announcement received.
    Done,
    /// These entries were chosen, and the requester is an initial member.
    Chosen(FirstEntries),
    /// The responder belongs to a cluster, so the requester should ask for a token.
    Member,
    /// A join token.
    Token(String),
    /// The requester should retry later.
    NotNow(String),
}
