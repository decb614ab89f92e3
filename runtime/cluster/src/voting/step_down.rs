//! Transfers leadership, and gives up the vote of a node that shuts down. Release 0.2.0 cannot decode
//! openraft's transfer request, so the leader stops sending heartbeats and the chosen successor starts an
//! election.
//!
//! Followers grant no vote for one election timeout after the last heartbeat, so a leader that kept sending
//! could not be replaced. Leases last longer than that, so shards are still served in the meantime. A leader
//! that is the only voter gives its vote to the successor, because a sole voter elects itself immediately.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ServerState;
use openraft::rt::WatchReceiver;
use serde::{Deserialize, Serialize};
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clock;
use crate::nodes::peers::Peers;
use crate::raft::leadership_requests::LeadershipRequest;
use crate::raft::voting_right::VotingRight;
use crate::raft::{Raft, RaftMetrics, RaftTiming, WritePause};
use crate::voting::observer::GroupObserver;
use crate::voting::voters::Successor;

/// How long a transfer may take before the old leader resumes.
const STEP_DOWN_WAIT: Duration = Duration::from_secs(5);
/// How long a leader waits for an eligible successor. A node that has just joined or started does not get a
/// vote immediately.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(3);
/// How long a node that is shutting down waits for the leader's permission, including any election.
const LEAVE_WAIT: Duration = Duration::from_secs(3);
/// The number of maximum election timeouts between two elections that a successor starts. The other nodes
/// need one to start their own election, and another if two of them start at once.
const ELECTION_RETRY_TIMEOUTS: u32 = 2;
/// How long a learner may take to respond before it is given the only vote.
const RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// The interval for polling the current leader.
const POLL: Duration = Duration::from_millis(10);
/// The interval for polling the voters. A membership change takes several flushes.
const VOTERS_POLL: Duration = Duration::from_millis(50);

/// The reason why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StepDownError {
    /// There is no leader, or this node is no longer the leader.
    #[error("the cluster has no leader")]
    NoLeader,
    /// There is no other voter that could lead.
    #[error("no other live member can become the leader: start a stopped node or add a new one")]
    NoSuccessor,
    /// The successor was not elected in time, so the old leader continues.
    #[error("node {0} was not elected in time; the current leader remains the leader if possible")]
    NotElected(NodeId),
}

/// Transfers leadership.
#[derive(Clone)]
pub struct LeadershipTransfer {
    raft: Raft,
    pause: WritePause,
    peers: Arc<Peers>,
    observer: Arc<GroupObserver>,
    timing: RaftTiming,
    voting_right: Arc<VotingRight>,
    /// Whether the leader has reported that this node's log is an older copy.
    stale_log: watch::Sender<bool>,
}

/// A guard that stops the leader from sending heartbeats and starting elections. Both resume when it is
/// dropped, for whatever reason.
struct SilenceGuard<'a>(&'a Raft);

impl<'a> SilenceGuard<'a> {
    fn new(raft: &'a Raft) -> SilenceGuard<'a> {
        raft.runtime_config().elect(false);
        raft.runtime_config().heartbeat(false);
        SilenceGuard(raft)
    }
}

impl Drop for SilenceGuard<'_> {
    fn drop(&mut self) {
        self.0.runtime_config().heartbeat(true);
        self.0.runtime_config().elect(true);
    }
}

impl LeadershipTransfer {
    pub fn new(
        raft: Raft,
        pause: WritePause,
        peers: Arc<Peers>,
        observer: Arc<GroupObserver>,
        timing: RaftTiming,
        voting_right: Arc<VotingRight>,
    ) -> LeadershipTransfer {
        let stale_log = watch::Sender::new(false);
        LeadershipTransfer { raft, pause, peers, observer, timing, voting_right, stale_log }
    }

    /// Waits until the leader reports that this node's log is an older copy, after which the node must exit.
    /// Cancel safe.
    pub async fn wait_for_stale_log(&self) {
        // The sender lives as long as `self`.
        let _ = self.stale_log.subscribe().wait_for(|is_reported| *is_reported).await;
    }

    /// Makes the current leader step down, and returns the new leader.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, either the old leader continues or another node takes over.
    pub async fn step_down(&self) -> Result<NodeId, StepDownError> {
        let leader = self.metrics().current_leader.ok_or(StepDownError::NoLeader)?;
        if leader == self.me() {
            return self.transfer().await;
        }
        let response = self.send_request(leader, &LeadershipRequest::StepDown, STEP_DOWN_WAIT * 2).await;
        response.unwrap_or(Err(StepDownError::NoLeader))
    }

    /// Handles a peer's request.
    pub async fn handle_request(&self, sender: NodeId, body: &Bytes) -> Result<Bytes, EnvelopeError> {
        let result = match envelope::decode(MessageKind::StepDown, body)? {
            LeadershipRequest::StepDown if self.metrics().state == ServerState::Leader => {
                self.transfer().await
            }
            LeadershipRequest::StepDown => Err(StepDownError::NoLeader),
            // openraft campaigns when triggered, even if elections are disabled.
            LeadershipRequest::Succeed if !self.voting_right.is_held() => {
                Err(StepDownError::NotElected(self.me()))
            }
            LeadershipRequest::Succeed => self.campaign().await,
            LeadershipRequest::End(boot) => {
                self.observer.record_shutdown(sender, boot);
                let may_end = self.observer.observe().is_some_and(|group| group.may_stop(sender));
                return envelope::encode(MessageKind::StepDownReply, &may_end);
            }
            LeadershipRequest::OldLog => {
                let is_from_leader = self.metrics().current_leader == Some(sender);
                self.stale_log
                    .send_if_modified(|is_reported| is_from_leader && !std::mem::replace(is_reported, true));
                return envelope::encode(MessageKind::StepDownReply, &is_from_leader);
            }
        };
        envelope::encode(MessageKind::StepDownReply, &result)
    }

    /// If another node is the leader, waits until the cluster no longer needs this node's vote, or until
    /// `deadline`.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the leader still treats this node as shutting down.
    pub async fn give_up_vote(&self, deadline: Instant) {
        let boot = self.observer.record_own_shutdown();
        let deadline = deadline.min(Instant::now() + LEAVE_WAIT);
        while Instant::now() < deadline {
            match self.metrics().current_leader {
                Some(leader) if leader == self.me() => return,
                Some(leader)
                    if self.send_request(leader, &LeadershipRequest::End(boot), VOTERS_POLL * 10).await
                        == Some(true) =>
                {
                    return;
                }
                _ => tokio::time::sleep(VOTERS_POLL).await,
            }
        }
    }

    /// If this node is the leader, hands its vote and its leadership to other nodes before it shuts down.
    ///
    /// # Cancel safety
    ///
    /// Same as [`Self::step_down`].
    pub async fn give_up_leadership(&self) -> Result<(), StepDownError> {
        self.observer.record_own_shutdown();
        loop {
            let Some(group) = self.observer.observe() else { return Ok(()) };
            if group.may_stop(self.me()) {
                break;
            }
            tokio::time::sleep(VOTERS_POLL).await;
        }
        self.transfer().await.map(drop)
    }

    /// Transfers this node's leadership to another node, and returns the new leader.
    pub(crate) async fn transfer(&self) -> Result<NodeId, StepDownError> {
        let term = self.metrics().current_term;
        let deadline = Instant::now() + STEP_DOWN_WAIT;
        loop {
            let successor = self.successor().await?;
            tracing::info!(?successor, "transferring leadership");
            let learner = match successor {
                Successor::Voter(successor) => return self.hand_over(successor, term).await,
                Successor::Learner(successor) => successor,
            };
            if let Some(result) = self.give_vote(learner, term).await {
                return result;
            }
            if Instant::now() >= deadline {
                return Err(StepDownError::NotElected(learner));
            }
            tokio::time::sleep(VOTERS_POLL).await;
        }
    }

    async fn successor(&self) -> Result<Successor, StepDownError> {
        let deadline = Instant::now() + SUCCESSOR_WAIT;
        loop {
            let group = self.observer.observe().ok_or(StepDownError::NoLeader)?;
            match group.successor() {
                Some(successor) => return Ok(successor),
                None if group.is_alone() || Instant::now() >= deadline => {
                    return Err(StepDownError::NoSuccessor);
                }
                None => tokio::time::sleep(VOTERS_POLL).await,
            }
        }
    }

    async fn hand_over(&self, successor: NodeId, term: u64) -> Result<NodeId, StepDownError> {
        let silence = (SilenceGuard::new(&self.raft), self.pause.begin());
        // The successor responds once it has started the election. Only the resulting leader matters.
        let response = self.send_request::<Result<NodeId, StepDownError>>(
            successor,
            &LeadershipRequest::Succeed,
            STEP_DOWN_WAIT,
        );
        let until_deposed = async {
            self.wait_for_term(term).await;
            // Recent entries may exist only on this node. Then the successor cannot be elected, and this node
            // must be.
            drop(silence);
        };
        let (_, (), leader) = tokio::join!(response, until_deposed, self.wait_for_leader(term));
        leader.filter(|leader| *leader != self.me()).ok_or(StepDownError::NotElected(successor))
    }

    /// Gives this node's vote, which is the only one, to `successor`, which then elects itself. If the
    /// successor has just died, this can never be undone. Returns `None` if this node remains the leader
    /// because other nodes became voters in the meantime, since only a sole voter elects itself.
    async fn give_vote(&self, successor: NodeId, term: u64) -> Option<Result<NodeId, StepDownError>> {
        if !self.is_responsive(successor, term).await {
            return Some(Err(StepDownError::NoSuccessor));
        }
        let change = async {
            let changed = self.raft.change_membership(BTreeSet::from([successor]), true).await;
            // This fails if the successor takes over before this node sees the change complete. Only the
            // resulting leader matters.
            tracing::debug!(?changed, "transferred the only vote to the successor");
            tokio::time::sleep(Duration::from_millis(self.timing.election_max_ms)).await;
            if self.metrics().state != ServerState::Leader {
                std::future::pending().await
            }
        };
        let leader = tokio::select! {
            leader = self.wait_for_leader(term) => leader,
            () = change => return None,
        };
        Some(leader.filter(|leader| *leader != self.me()).ok_or(StepDownError::NotElected(successor)))
    }

    /// Runs on the successor, and starts elections until a leader is elected. Each lost election raises the
    /// term, and no node can lead in a lower term, so this pauses to let the others hold their own election.
    async fn campaign(&self) -> Result<NodeId, StepDownError> {
        let term = self.metrics().current_term;
        let deadline = Instant::now() + STEP_DOWN_WAIT;
        let lease = Duration::from_millis(self.timing.election_max_ms);
        let mut next = Instant::now() + lease + POLL;
        // The others may have received the old leader's last heartbeat slightly later.
        let mut pause = Duration::from_millis(self.timing.heartbeat_ms);
        while Instant::now() < deadline {
            tokio::time::sleep_until(next.min(deadline)).await;
            if let Some(leader) = self.elected_after(term) {
                return Ok(leader);
            }
            if self.raft.trigger().elect(false).await.is_err() {
                break;
            }
            next = Instant::now() + pause;
            pause = lease * ELECTION_RETRY_TIMEOUTS;
        }
        self.elected_after(term).ok_or(StepDownError::NotElected(self.me()))
    }

    /// Returns whether a node answers a heartbeat that is sent now.
    async fn is_responsive(&self, node: NodeId, term: u64) -> bool {
        let (sent_at, deadline) = (clock::now(), Instant::now() + RESPONSE_WAIT);
        while Instant::now() < deadline {
            if self.observer.has_answered(node, term, sent_at) {
                return true;
            }
            if self.raft.trigger().heartbeat().await.is_err() {
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        false
    }

    /// Waits until there is a leader in a later term, which may be this node again.
    async fn wait_for_leader(&self, term: u64) -> Option<NodeId> {
        let deadline = Instant::now() + STEP_DOWN_WAIT;
        while Instant::now() < deadline {
            if let Some(leader) = self.elected_after(term) {
                return Some(leader);
            }
            tokio::time::sleep(POLL).await;
        }
        None
    }

    /// Waits until this node knows of a later term.
    async fn wait_for_term(&self, term: u64) {
        let deadline = Instant::now() + STEP_DOWN_WAIT;
        while self.metrics().current_term <= term && Instant::now() < deadline {
            tokio::time::sleep(POLL).await;
        }
    }

    fn elected_after(&self, term: u64) -> Option<NodeId> {
        let metrics = self.metrics();
        if metrics.current_term > term { metrics.current_leader } else { None }
    }

    /// Sends a request to another node. Returns `None` if there is no response that this build can decode.
    async fn send_request<T: for<'de> Deserialize<'de>>(
        &self,
        node: NodeId,
        request: &LeadershipRequest,
        wait: Duration,
    ) -> Option<T> {
        let body = envelope::encode(MessageKind::StepDown, request).ok()?;
        let response = self.peers.request_control(node, body, wait).await.ok()?;
        envelope::decode(MessageKind::StepDownReply, &response).ok()
    }

    fn me(&self) -> NodeId {
        self.observer.me()
    }

    fn metrics(&self) -> RaftMetrics {
        self.raft.metrics().borrow_watched().clone()
    }
}
