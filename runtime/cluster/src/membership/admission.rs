//! Admission of joining and restarting nodes, on the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::{Boot, NodeId};
use shardloom_sharding::protocol::timing::Time;
use shardloom_transport::{ClusterCa, JoinToken, SigningRequest};

use crate::clock;
use crate::control_log::writer::{ControlWriter, WriteError};
use crate::leadership::status::StatusCell;
use crate::nodes::identity::LogStatus;
use crate::nodes::join::{AttachRequest, JoinRejection, JoinRequest, JoinResponse};
use crate::raft::SharedAppliedState;
use crate::shards::serving::ServingTable;
use shardloom_control::operations::UpdateMember;
use shardloom_control::{
    Author, ControlCommand, ControlRejection, ControlState, JoinCredentials, JoinMember, JoinPolicy, Member,
    MembershipState,
};

/// The default lifetime of a join token.
pub const TOKEN_TTL: Duration = Duration::from_secs(15 * 60);
/// The maximum lifetime of a join token. A token that leaks later is useless.
pub const TOKEN_TTL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The maximum number of outstanding join tokens, more than an operator issues within [`TOKEN_TTL`].
pub const TOKENS_MAX: usize = 1_000;

/// Tracks join token expiry on this node's clock. A token whose creation this node did not witness counts as
/// expired: the log does not record its age, and recreating a token is safer than honouring it for too long.
#[derive(Debug, Default)]
pub struct JoinTokenTracker {
    expires_at: Mutex<BTreeMap<Digest, Option<Time>>>,
    /// Expiry of the tokens that this node is creating. It knows their age even without a lease.
    own: Mutex<BTreeMap<Digest, Time>>,
}

/// Whether this node is current enough with the control log to timestamp the entries that it applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFreshness {
    /// The node is the leader or has a lease, so entries are fresh, except those up to this index, which were
    /// in its log at startup.
    FreshAfter(u64),
    /// The node is catching up, so entries may be old.
    CatchingUp,
}

impl JoinTokenTracker {
    /// Records that this node is about to write a token.
    pub fn record_own(&self, token: Digest, lifetime: Duration, now: Time) {
        let mut own_token_expiries = self.own.lock();
        own_token_expiries.retain(|_, end| now < *end);
        if own_token_expiries.len() < TOKENS_MAX {
            own_token_expiries.insert(token, now + lifetime);
        }
    }

    /// Synchronizes with the tokens in the control state.
    pub fn observe(&self, state: &ControlState, freshness: LogFreshness, now: Time) {
        let mut expires_at = self.expires_at.lock();
        expires_at.retain(|token, _| state.tokens.contains_key(token));
        let mut own_token_expiries = self.own.lock();
        for (token, life_s) in &state.tokens {
            let created_index = state.token_entries.get(token).copied().unwrap_or(0);
            let is_witnessed =
                matches!(freshness, LogFreshness::FreshAfter(startup_index) if created_index > startup_index);
            let end = now + Duration::from_secs(u64::from(*life_s));
            expires_at
                .entry(*token)
                .or_insert(own_token_expiries.remove(token).or(is_witnessed.then_some(end)));
        }
    }

    /// Returns whether a token is outstanding and has not expired.
    pub fn is_valid(&self, token: Digest, now: Time) -> bool {
        let expires_at = self.expires_at.lock();
        matches!(expires_at.get(&token), Some(Some(end)) if now < *end)
    }

    pub fn expired(&self, now: Time) -> Vec<Digest> {
        let expires_at = self.expires_at.lock();
        let is_expired = |end: &Option<Time>| end.is_none_or(|end| now >= end);
        expires_at.iter().filter(|(_, end)| is_expired(end)).map(|(token, _)| *token).collect()
    }
}

/// Admits nodes while this node is the leader.
#[derive(Debug)]
pub struct Admission {
    writer: ControlWriter,
    applied: Arc<SharedAppliedState>,
    tokens: Arc<JoinTokenTracker>,
    watch: FreshnessMonitor,
    evictions: Arc<PendingEvictions>,
}

/// Determines whether newly applied entries are fresh. They are if the node is the leader or has a lease, and
/// has applied more than its log contained at startup. A sole voter reapplies those old entries once it
/// becomes leader.
#[derive(Clone, Debug)]
pub struct FreshnessMonitor {
    me: NodeId,
    applied: Arc<SharedAppliedState>,
    /// The last index in the node's log at startup.
    startup_index: u64,
    serving: Arc<ServingTable>,
    status: Arc<StatusCell>,
}

impl FreshnessMonitor {
    /// Creates a monitor for node `me`, whose log ended at `startup_index` when it started.
    pub fn new(
        me: NodeId,
        startup_index: u64,
        applied: Arc<SharedAppliedState>,
        serving_table: Arc<ServingTable>,
        status: Arc<StatusCell>,
    ) -> FreshnessMonitor {
        FreshnessMonitor { me, applied, startup_index, serving: serving_table, status }
    }

    pub fn is_leader(&self) -> bool {
        self.status.read().leader.is_some_and(|(leader, _)| leader == self.me)
    }

    pub fn freshness(&self) -> LogFreshness {
        let is_new = *self.applied.index().borrow() > self.startup_index;
        if is_new && (self.is_leader() || self.serving.lease_live()) {
            LogFreshness::FreshAfter(self.startup_index)
        } else {
            LogFreshness::CatchingUp
        }
    }
}

impl Admission {
    pub fn new(
        writer: ControlWriter,
        applied: Arc<SharedAppliedState>,
        tokens: Arc<JoinTokenTracker>,
        watch: FreshnessMonitor,
        evictions: Arc<PendingEvictions>,
    ) -> Admission {
        Admission { writer, applied, tokens, watch, evictions }
    }

    /// Admits an unjoined node. Nothing is written to the log for an invalid token or a known ID.
    pub async fn join(&self, request: JoinRequest) -> Result<JoinResponse, JoinRejection> {
        let token = Digest(JoinToken::hash_secret(&request.secret));
        let node = request.member.node;
        let request_to_sign = SigningRequest { der: request.signing_request };
        let key = request_to_sign.key_hash().map_err(|error| JoinRejection::Never(error.to_string()))?;
        let credentials = JoinCredentials { token, key: Digest(key) };
        let member = {
            let applied = self.applied.read();
            let Some(state) = &applied.control else {
                return Err(retry_later("the cluster has not been bootstrapped yet"));
            };
            self.check_join(state, node, &credentials)?;
            check_approval(state, node)?;
            state
                .check_format_support(&request.member)
                .map_err(|rejection| JoinRejection::Never(rejection.to_string()))?;
            let membership_state = match state.founding.join_policy {
                JoinPolicy::Auto => MembershipState::Active,
                JoinPolicy::Manual => MembershipState::Pending,
            };
            Member { standing: membership_state, ..request.member }
        };
        let command = ControlCommand::Join(Box::new(JoinMember { member, by: credentials }));
        let reply = self.writer.write_as_leader(command.by(Author::Node(node))).await;
        match reply.map(|reply| reply.outcome) {
            Ok(Ok(_)) => self.issue_certificate(node, &request_to_sign),
            Ok(Err(rejection @ ControlRejection::Rotation { .. })) => {
                Err(retry_later(&rejection.to_string()))
            }
            Ok(Err(rejection)) => Err(JoinRejection::Never(rejection.to_string())),
            Err(WriteError::NoLeader | WriteError::NotLeader { .. }) => {
                Err(retry_later("the contacted node is no longer the leader"))
            }
            // The node may be a member by now, in which case its retry succeeds.
            Err(error @ (WriteError::Unknown(_) | WriteError::LevelAhead { .. })) => {
                Err(retry_later(&error.to_string()))
            }
        }
    }

    /// Signs the key of a new member. Once its entry is in the log, certificate rotation waits for the node,
    /// so the current CA is not retired before the node knows the next one.
    fn issue_certificate(
        &self,
        node: NodeId,
        request: &SigningRequest,
    ) -> Result<JoinResponse, JoinRejection> {
        let applied = self.applied.read();
        let Some(state) = &applied.control else {
            return Err(retry_later("the cluster has not been bootstrapped yet"));
        };
        check_approval(state, node)?;
        let signed_certificates = ClusterCa::from_pem(state.ca_certificate(), state.ca_key())
            .and_then(|ca| ca.sign(node, request))
            .map_err(|error| JoinRejection::Never(error.to_string()))?;
        let members = JoinResponse::seeds(state.members.values().filter(|member| member.node != node));
        Ok(JoinResponse {
            cluster: state.founding.cluster,
            certificate_pem: signed_certificates.certificate_pem,
            ca_pem: signed_certificates.ca_pem,
            members,
        })
    }

    fn check_join(
        &self,
        state: &ControlState,
        node: NodeId,
        credentials: &JoinCredentials,
    ) -> Result<(), JoinRejection> {
        let is_retry = state.has_joined(node, credentials);
        if state.removed.contains(&node) {
            return Err(JoinRejection::Removed);
        }
        if state.members.contains_key(&node) && !is_retry {
            return Err(JoinRejection::Never(ControlRejection::DuplicateNode { node }.to_string()));
        }
        state.check_not_switching_certificates().map_err(|rejection| retry_later(&rejection.to_string()))?;
        self.tokens.observe(state, self.watch.freshness(), clock::now());
        // A member that retries its join has already consumed its token.
        let used = is_retry && !state.tokens.contains_key(&credentials.token);
        if !used && !self.tokens.is_valid(credentials.token, clock::now()) {
            return Err(JoinRejection::Never(ControlRejection::UnknownToken.to_string()));
        }
        Ok(())
    }

    /// Returns whether the node was removed and is no longer a voter, which invalidates its certificate.
    pub fn is_fully_removed(&self, node: NodeId) -> bool {
        let applied = self.applied.read();
        applied.control.as_ref().is_some_and(|state| state.removed.contains(&node))
            && applied.membership.membership().voter_ids().all(|voter| voter != node)
    }

    /// Returns whether the node is a member in this node's applied state.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.applied.read().control.as_ref().is_some_and(|state| state.members.contains_key(&node))
    }

    /// Readmits a restarted member. `alive` is the boot that is currently renewing a lease under this ID, if
    /// any. Fails if the ID is in use elsewhere or was removed.
    pub async fn attach(
        &self,
        sender: NodeId,
        request: AttachRequest,
        alive: Option<Boot>,
    ) -> Result<(), JoinRejection> {
        let member = request.member;
        if member.node != sender {
            return Err(JoinRejection::Never("the certificate belongs to another node".into()));
        }
        let known_member = {
            let applied = self.applied.read();
            let Some(state) = &applied.control else {
                return Err(retry_later("the cluster has not been bootstrapped yet"));
            };
            if state.removed.contains(&sender) {
                // The node exits on `Removed`, but its vote may be needed to remove it from the voters.
                let votes = applied.membership.membership().voter_ids().any(|voter| voter == sender);
                return Err(if votes {
                    retry_later("the node was removed but is still a voter")
                } else {
                    JoinRejection::Removed
                });
            }
            state
                .check_format_support(&member)
                .map_err(|rejection| JoinRejection::Never(rejection.to_string()))?;
            state.members.get(&sender).cloned().ok_or(JoinRejection::Removed)?
        };
        if request.logs == LogStatus::Lost {
            self.ensure_evicted(&known_member, &member)?;
        }
        if known_member == (Member { standing: known_member.standing, ..member.clone() }) {
            return Ok(());
        }
        if alive.is_some_and(|boot| boot != request.boot) && known_member.addresses != member.addresses {
            return Err(JoinRejection::Duplicate);
        }
        match self
            .writer
            .write_as_leader(ControlCommand::UpdateMember(UpdateMember { member }).by(Author::Node(sender)))
            .await
        {
            Ok(_) => {
                self.evictions.remove(sender);
                Ok(())
            }
            Err(error) => Err(retry_later(&error.to_string())),
        }
    }

    /// Ensures that a node that lost its logs is dropped from the Raft group before it rejoins.
    ///
    /// Until then the node responds to no requests, so it counts as down. The membership change that drops it
    /// commits on a quorum without it, after which its earlier acknowledgements and votes no longer count.
    /// Its new disk is recorded only after that, so a known disk means that the node has already rejoined.
    fn ensure_evicted(&self, known_member: &Member, member: &Member) -> Result<(), JoinRejection> {
        if known_member.disk == member.disk {
            return Ok(());
        }
        self.evictions.insert(member.node);
        if self.applied.read().membership.membership().get_node(&member.node).is_some() {
            return Err(retry_later("the node lost its log and must first be dropped from the Raft group"));
        }
        Ok(())
    }

    /// Returns a permanent rejection if a node that lost its logs can never rejoin, because it was the only
    /// voter.
    pub fn reject_if_sole_voter(&self, node: NodeId) -> Option<JoinRejection> {
        let applied = self.applied.read();
        let mut voters = applied.membership.membership().voter_ids();
        let is_sole_voter = voters.next() == Some(node) && voters.next().is_none();
        is_sole_voter.then(|| JoinRejection::Never("it was the only voter in the Raft group".into()))
    }
}

/// Nodes to drop from the Raft group because they lost their logs. Only the leader's set matters, and a node
/// stays in it only while it keeps retrying.
#[derive(Debug, Default)]
pub struct PendingEvictions {
    last_request: Mutex<BTreeMap<NodeId, Time>>,
}

/// How long a node stays excluded after its last request. Longer than its retry interval.
const EVICTION_TTL: Duration = Duration::from_secs(10);

impl PendingEvictions {
    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<NodeId, Time>> {
        self.last_request.lock()
    }

    fn insert(&self, node: NodeId) {
        self.lock().insert(node, clock::now());
    }

    /// Returns whether the node is currently excluded from the Raft group.
    pub fn contains(&self, node: NodeId) -> bool {
        let now = clock::now();
        let mut last_request = self.lock();
        last_request.retain(|_, requested_at| now.since(*requested_at) < EVICTION_TTL);
        last_request.contains_key(&node)
    }

    /// Removes a node that has rejoined.
    fn remove(&self, node: NodeId) {
        self.lock().remove(&node);
    }
}

/// Withholds the certificate until an operator approves the node, because a certificate grants full access to
/// peers. The node retries until then.
fn check_approval(state: &ControlState, node: NodeId) -> Result<(), JoinRejection> {
    let is_pending =
        state.members.get(&node).is_some_and(|member| member.standing == MembershipState::Pending);
    if is_pending {
        return Err(retry_later(&format!("waiting for an operator to run `shardloom node add {node}`")));
    }
    Ok(())
}

fn retry_later(reason: &str) -> JoinRejection {
    JoinRejection::NotNow(reason.into())
}

#[cfg(test)]
mod tests {
    use shardloom_control::BootstrapConfig;
    use shardloom_control::operations::CreateToken;
    use shardloom_sharding::ids::Term;

    use super::*;

    /// Returns a control state in which the entries from index 2 onward created `tokens`.
    fn with_tokens(tokens: &[Digest]) -> ControlState {
        let bootstrap_command = ControlCommand::Found(Box::new(BootstrapConfig::example()));
        let creates =
            tokens.iter().map(|&token| ControlCommand::CreateToken(CreateToken { token, life_s: 900 }));
        let mut state = None;
        for (index, command) in (1..).zip([bootstrap_command].into_iter().chain(creates)) {
            ControlState::apply(&mut state, index, Term(1), command).0.unwrap();
        }
        state.unwrap()
    }

    #[test]
    fn token_from_before_startup_is_expired() {
        let (tracker, tokens) = (JoinTokenTracker::default(), [Digest([1; 32]), Digest([2; 32])]);
        tracker.observe(&with_tokens(&tokens), LogFreshness::FreshAfter(2), Time(0));
        assert_eq!(tokens.map(|token| tracker.is_valid(token, Time(0))), [false, true]);
    }

    #[test]
    fn own_token_valid_without_lease() {
        let (tracker, token) = (JoinTokenTracker::default(), Digest([1; 32]));
        tracker.record_own(token, Duration::from_nanos(10), Time(5));
        assert!(!tracker.is_valid(token, Time(6)), "it is not written yet");
        tracker.observe(&with_tokens(&[token]), LogFreshness::CatchingUp, Time(7));
        assert_eq!([14, 15].map(|now| tracker.is_valid(token, Time(now))), [true, false]);
    }

    #[test]
    fn witnessed_token_expires_after_ttl() {
        let tracker = JoinTokenTracker::default();
        let (a, b) = (Digest([1; 32]), Digest([2; 32]));
        let minute = |minutes: u64| Time(minutes * 60_000_000_000);
        tracker.observe(&with_tokens(&[a]), LogFreshness::FreshAfter(1), minute(1));
        tracker.observe(&with_tokens(&[a, b]), LogFreshness::CatchingUp, minute(2));
        assert!(tracker.is_valid(a, minute(15)));
        assert!(!tracker.is_valid(a, minute(16)), "expired");
        assert!(!tracker.is_valid(b, minute(2)), "its making was not witnessed");
        assert_eq!(tracker.expired(minute(3)), [b]);
        tracker.observe(&with_tokens(&[]), LogFreshness::FreshAfter(1), minute(3));
        assert!(!tracker.is_valid(a, minute(3)), "used up");
    }
}
