//! Asks the voters when they last heard from a leader of an earlier term. That leader's leases are counted
//! from then (see `sharding::protocol::earlier_leaders`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::{NodeId, Term};
use shardloom_sharding::protocol::earlier_leaders::earlier_leaders_last_contact;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::protocol::timing::{Time, time_from_remote_age};
use tokio::task::JoinSet;

use crate::clock;
use crate::nodes::peers::Peers;
use crate::raft::HeartbeatLedger;

/// A response that took longer would save no time.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Sent by the leader of `term`.
#[derive(Debug, Serialize, Deserialize)]
struct LastHeardRequest {
    term: Term,
}

/// The milliseconds since the node last heard from a leader of an earlier term. `None` if it does not follow
/// the requesting leader yet.
#[derive(Debug, Serialize, Deserialize)]
struct LastHeardResponse {
    ms: Option<u64>,
}

/// Handles a leader's request.
pub fn handle_request(ledger: &HeartbeatLedger, body: &Bytes) -> Result<Bytes, EnvelopeError> {
    let LastHeardRequest { term } = envelope::decode(MessageKind::LastHeard, body)?;
    let ms = ledger
        .last_heard_before(term)
        .map(|heard_at| u64::try_from(clock::now().since(heard_at).as_millis()).unwrap_or(u64::MAX));
    envelope::encode(MessageKind::LastHeardReply, &LastHeardResponse { ms })
}

/// Collects the voters' responses for the leader of one term.
#[derive(Debug)]
pub struct EarlierLeaders {
    me: NodeId,
    peers: Arc<Peers>,
    ledger: Arc<HeartbeatLedger>,
    electors: Vec<BTreeSet<NodeId>>,
    last_heard: BTreeMap<NodeId, Time>,
    requests: JoinSet<(NodeId, Option<Time>)>,
}

impl EarlierLeaders {
    pub fn new(me: NodeId, peers: Arc<Peers>, ledger: Arc<HeartbeatLedger>) -> EarlierLeaders {
        let (electors, last_heard) = (Vec::new(), BTreeMap::new());
        EarlierLeaders { me, peers, ledger, electors, last_heard, requests: JoinSet::new() }
    }

    /// Starts querying the voters for `term`, and discards the requests of any other term. This node was
    /// elected by a majority of each set in `electors`, which is empty if the sets are unknown.
    pub fn start_queries(&mut self, term: Term, electors: Vec<BTreeSet<NodeId>>) {
        self.requests = JoinSet::new();
        self.last_heard.clear();
        for voter in electors.iter().flatten().copied().collect::<BTreeSet<NodeId>>() {
            let (is_self, ledger, peers) = (voter == self.me, self.ledger.clone(), self.peers.clone());
            self.requests.spawn(async move {
                let last_heard = if is_self {
                    ledger.last_heard_before(term)
                } else {
                    query_voter(&peers, voter, term).await
                };
                (voter, last_heard)
            });
        }
        self.electors = electors;
    }

    /// Waits for more responses, and returns the time since which a quorum has heard from no other leader.
    /// Returns `None` once all voters have responded.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn unheard_since(&mut self) -> Option<Time> {
        loop {
            let (voter, last_heard) = self.requests.join_next().await?.ok()?;
            self.last_heard.extend(last_heard.map(|last_contact| (voter, last_contact)));
            let last_contact = earlier_leaders_last_contact(AllRules, &self.electors, |voter| {
                self.last_heard.get(&voter).copied()
            });
            if last_contact.is_some() {
                return last_contact;
            }
        }
    }
}

async fn query_voter(peers: &Peers, voter: NodeId, term: Term) -> Option<Time> {
    let body = envelope::encode(MessageKind::LastHeard, &LastHeardRequest { term }).ok()?;
    let reply = peers.request_control(voter, body, RESPONSE_TIMEOUT).await.ok()?;
    let LastHeardResponse { ms } = envelope::decode(MessageKind::LastHeardReply, &reply).ok()?;
    Some(time_from_remote_age(clock::now(), Duration::from_millis(ms?)))
}
