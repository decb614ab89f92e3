//! The leader's view of its Raft group: which nodes respond and since when, how much of the log they have,
//! and which are shutting down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::rt::WatchReceiver;
use parking_lot::Mutex;
use shardloom_sharding::ids::{Boot, NodeId};
use shardloom_sharding::protocol::timing::Time;

use crate::boots::BootTracker;
use crate::clock;
use crate::membership::admission::PendingEvictions;
use crate::raft::{HeartbeatLedger, Raft, RaftMetrics, RaftTiming, SharedAppliedState};
use crate::voting::voters::{GroupView, NodeHealth, NodeLifecycle, PeerView};
use shardloom_control::{Member, MembershipState};

/// How long a node must have been responding before it gets a vote. This is longer than it takes to notice
/// that a new node has disappeared again.
const STEADY_AFTER: Duration = Duration::from_secs(2);
/// How long a voter must be unreachable before a live learner replaces it. This is longer than a restart.
const VOTER_GRACE: Duration = Duration::from_secs(10);
/// The number of maximum election timeouts without a response after which a node is unreachable. A busy
/// machine may need one.
const UNREACHABLE_TIMEOUTS: u32 = 2;

/// Observes the Raft group while this node is the leader.
pub struct GroupObserver {
    me: (NodeId, Boot),
    raft: Raft,
    applied: Arc<SharedAppliedState>,
    ledger: Arc<HeartbeatLedger>,
    boots: Arc<BootTracker>,
    leavers: Arc<PendingEvictions>,
    /// How long a follower waits for its leader before it starts an election.
    election_timeout: Duration,
    liveness: Mutex<TermLiveness>,
}

/// The liveness of each node within one term.
#[derive(Debug, Default)]
struct TermLiveness {
    term: u64,
    nodes: BTreeMap<NodeId, Liveness>,
}

/// The time since which a node has been responding, or not responding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Liveness {
    UpSince(Time),
    DownSince(Time),
}

impl Liveness {
    /// Returns the liveness after another observation. `last` is the send time of the newest message that the
    /// node has answered.
    fn next(
        previous: Option<Liveness>,
        last: Option<Time>,
        now: Time,
        election_timeout: Duration,
    ) -> Liveness {
        let is_responding =
            last.is_some_and(|last| now.since(last) <= election_timeout * UNREACHABLE_TIMEOUTS);
        match (is_responding, previous) {
            (true, Some(unchanged @ Liveness::UpSince(_)))
            | (false, Some(unchanged @ Liveness::DownSince(_))) => unchanged,
            (true, _) => Liveness::UpSince(now),
            (false, _) => Liveness::DownSince(now),
        }
    }

    fn health(self, last: Option<Time>, now: Time, election_timeout: Duration) -> NodeHealth {
        let just_now = last.is_some_and(|last| now.since(last) <= election_timeout);
        match self {
            Liveness::UpSince(since) if just_now && now.since(since) >= STEADY_AFTER => NodeHealth::Steady,
            Liveness::UpSince(_) => NodeHealth::Up,
            Liveness::DownSince(since) if now.since(since) < VOTER_GRACE => NodeHealth::Away,
            Liveness::DownSince(_) => NodeHealth::Down,
        }
    }
}

impl GroupObserver {
    /// Creates an observer of `raft` for node `me`. `ledger` tracks acknowledged heartbeats, `boots` the
    /// nodes that are shutting down, and `leavers` the nodes that have lost their logs.
    pub fn new(
        me: (NodeId, Boot),
        (raft, timing): (Raft, &RaftTiming),
        applied: Arc<SharedAppliedState>,
        ledger: Arc<HeartbeatLedger>,
        boots: Arc<BootTracker>,
        leavers: Arc<PendingEvictions>,
    ) -> GroupObserver {
        let election_timeout = Duration::from_millis(timing.election_max_ms);
        GroupObserver {
            me,
            raft,
            applied,
            ledger,
            boots,
            leavers,
            election_timeout,
            liveness: Mutex::default(),
        }
    }

    pub fn me(&self) -> NodeId {
        self.me.0
    }

    /// Returns the current view of the group, or `None` unless this node is the leader. Call it periodically,
    /// because durations are measured across calls.
    pub fn observe(&self) -> Option<GroupView> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.state != ServerState::Leader {
            self.liveness.lock().nodes.clear();
            return None;
        }
        let membership = metrics.membership_config.membership();
        let nodes: BTreeSet<NodeId> = membership.nodes().map(|(node, _)| *node).collect();
        let applied = self.applied.read();
        let members = applied.control.iter().flat_map(|state| state.members.values());
        let members: BTreeMap<NodeId, &Member> = members
            .filter(|member| member.standing != MembershipState::Pending)
            .map(|m| (m.node, m))
            .collect();
        let all_nodes: BTreeSet<NodeId> = nodes.iter().chain(members.keys()).copied().collect();
        let health = self.health(&metrics, &all_nodes);
        let peer = |node: &NodeId| PeerView {
            node: *node,
            zone: members.get(node).map(|member| member.zone.clone()).unwrap_or_default(),
            lifecycle: self.lifecycle(*node, members.get(node).map(|member| member.standing)),
            health: health.get(node).copied().unwrap_or(NodeHealth::Away),
            behind: self.behind(&metrics, *node),
        };
        Some(GroupView {
            leader: self.me(),
            peers: all_nodes.iter().map(peer).collect(),
            voters: membership.get_joint_config().clone(),
            nodes,
            committed: *metrics.membership_config.log_id() <= applied.last,
            replicas: applied.control.as_ref().map_or(1, |state| state.settings.replicas().into()),
        })
    }

    /// Returns whether a node has answered a heartbeat of this term that was sent at or after `since`.
    pub(super) fn has_answered(&self, node: NodeId, term: u64, since: Time) -> bool {
        self.ledger.last_sent(node, term).is_some_and(|sent_at| sent_at >= since)
    }

    /// Records that a node is shutting down.
    pub fn record_shutdown(&self, node: NodeId, boot: Boot) {
        self.boots.record_stopping(node, boot);
    }

    /// Records that this node is shutting down, and returns its boot.
    pub fn record_own_shutdown(&self) -> Boot {
        self.boots.record_stopping(self.me.0, self.me.1);
        self.me.1
    }

    /// Returns whether a node has announced its shutdown in the last `window`, in which case others may
    /// follow.
    pub fn has_recent_shutdown(&self, window: Duration) -> bool {
        self.boots.last_stop_announced().is_some_and(|shutdown_at| clock::now().since(shutdown_at) < window)
    }

    fn lifecycle(&self, node: NodeId, status: Option<MembershipState>) -> NodeLifecycle {
        match status {
            None | Some(MembershipState::Pending) => NodeLifecycle::Gone,
            Some(_) if self.leavers.contains(node) => NodeLifecycle::Gone,
            Some(MembershipState::Draining) => NodeLifecycle::Draining,
            Some(MembershipState::Active) if self.boots.is_stopping(node) => NodeLifecycle::Stopping,
            Some(MembershipState::Active) => NodeLifecycle::Active,
        }
    }

    fn health(&self, metrics: &RaftMetrics, nodes: &BTreeSet<NodeId>) -> BTreeMap<NodeId, NodeHealth> {
        let now = clock::now();
        let term = metrics.current_term;
        let mut liveness = self.liveness.lock();
        if liveness.term != term {
            *liveness = TermLiveness { term, nodes: BTreeMap::new() };
        }
        liveness.nodes.retain(|node, _| nodes.contains(node));
        let mut health = BTreeMap::from([(self.me(), NodeHealth::Steady)]);
        for node in nodes.iter().filter(|node| **node != self.me()) {
            let last = self.ledger.last_sent(*node, term);
            let current = Liveness::next(liveness.nodes.get(node).copied(), last, now, self.election_timeout);
            liveness.nodes.insert(*node, current);
            health.insert(*node, current.health(last, now, self.election_timeout));
        }
        health
    }

    fn behind(&self, metrics: &RaftMetrics, node: NodeId) -> u64 {
        let replication = metrics.replication.as_ref();
        let matched_index = replication.and_then(|all| all.get(&node).copied().flatten()).map(|id| id.index);
        match matched_index {
            _ if node == self.me() => 0,
            Some(index) => metrics.last_log_index.unwrap_or(0).saturating_sub(index),
            None => u64::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_follows_response_history() {
        let election_timeout = Duration::from_millis(500);
        let time_at = |ms: u64| Time(ms * 1_000_000);
        let mut known = None;
        let mut observe = |now: u64, last: Option<u64>| {
            let liveness = Liveness::next(known, last.map(time_at), time_at(now), election_timeout);
            known = Some(liveness);
            liveness.health(last.map(time_at), time_at(now), election_timeout)
        };
        assert_eq!(observe(0, None), NodeHealth::Away);
        assert_eq!(observe(250, Some(200)), NodeHealth::Up);
        assert_eq!(observe(2_249, Some(2_200)), NodeHealth::Up);
        assert_eq!(observe(2_250, Some(2_200)), NodeHealth::Steady);
        assert_eq!(observe(2_750, Some(2_200)), NodeHealth::Up, "nobody is given a vote without an answer");
        assert_eq!(observe(3_250, Some(2_200)), NodeHealth::Away);
        assert_eq!(observe(3_500, Some(3_400)), NodeHealth::Up, "it begins anew");
        assert_eq!(observe(5_000, Some(3_400)), NodeHealth::Away);
        assert_eq!(observe(14_999, Some(3_400)), NodeHealth::Away);
        assert_eq!(observe(15_000, Some(3_400)), NodeHealth::Down);
    }
}
