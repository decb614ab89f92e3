//! The leader's side of the shell. Translates changes in openraft and the control state into events for the
//! pure core.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::ServerState;
use openraft::rt::WatchReceiver;
use serde::{Deserialize, Serialize};
use shardloom_control::{ControlState, MembershipState};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::{NodeId, Replica, ShardId, Term};
use shardloom_sharding::plan::{Groups, Member, MemberStatus, Zone};
use shardloom_sharding::protocol::leader::{Alarm, ClusterSettings, LeaderEvent, MoveStatus, MoveTotals};
use shardloom_sharding::protocol::lease::LeaseBound;
use shardloom_sharding::protocol::timing::Time;

use crate::leadership::earlier_leaders::EarlierLeaders;
use crate::nodes::peers::Peers;
use crate::raft::{HeartbeatLedger, LogId, Membership, Raft, RaftMetrics, SharedAppliedState};

/// The member status that the leader broadcasts periodically. It is a hint for `status` and for routing, and
/// is never authoritative.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderUpdate {
    /// The sending leader's term.
    pub term: Term,
    /// Members whose lease has expired.
    pub silent: Vec<NodeId>,
    /// Shards with too few live replicas.
    pub unavailable: Vec<ShardId>,
    /// Members whose disk is full.
    pub full: Vec<NodeId>,
    pub moves: MovesSummary,
}

/// The progress of planned shard moves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovesSummary {
    /// The number of moves in progress.
    pub in_flight: u32,
    /// The number of planned moves that are waiting for capacity.
    pub waiting: u32,
    /// Bytes that the moves in progress still have to transfer, where known.
    pub bytes_to_go: u64,
    /// A subset of the moves in progress.
    pub list: Vec<MoveStatus>,
    /// Outcomes of the moves that have ended under this leader.
    pub ended: MoveTotals,
}

/// The maximum number of moves listed individually. The list is only for display.
const MOVES_LISTED_MAX: usize = 64;

impl MovesSummary {
    /// Summarizes the moves reported by the leader's core.
    pub fn new(mut list: Vec<MoveStatus>, waiting_count: usize, move_totals: MoveTotals) -> MovesSummary {
        let in_flight = list.len() as u32;
        let bytes_to_go = list.iter().map(MoveStatus::bytes_remaining).sum();
        list.truncate(MOVES_LISTED_MAX);
        MovesSummary { in_flight, waiting: waiting_count as u32, bytes_to_go, list, ended: move_totals }
    }
}

/// Changes in the Raft group.
#[derive(Debug, Default)]
pub struct RaftChanges {
    /// The new leader, if it has changed.
    pub leader: Option<Option<(NodeId, Term)>>,
    /// Events for the leader's core.
    pub events: Vec<LeaderEvent>,
}

/// Interval between the leader's status broadcasts.
const UPDATE_INTERVAL_MS: u64 = 250;

/// The leader's side of the shell.
#[derive(Debug)]
pub struct LeaderDriver {
    me: NodeId,
    ledger: Arc<HeartbeatLedger>,
    /// The voters' reports about earlier leaders.
    pub earlier: EarlierLeaders,
    leader: Option<(NodeId, Term)>,
    /// The term in which this node is leader, set once it has applied the log that it had at its election.
    elected: Option<Term>,
    members: Vec<Member>,
    groups: Groups,
    /// Members that cannot run the deployed workloads yet.
    compiling: BTreeSet<NodeId>,
    /// The weigher, and the index of its latest weights or 0 before the first.
    weigher: Option<(Digest, u64)>,
    settings: Option<ClusterSettings>,
    leases: LeaseBound,
    unavailable: Vec<ShardId>,
    last_update: Time,
}

impl LeaderDriver {
    /// Creates the driver for node `me`. `ledger` records acknowledged heartbeats.
    pub fn new(me: NodeId, peers: Arc<Peers>, ledger: Arc<HeartbeatLedger>) -> LeaderDriver {
        LeaderDriver {
            me,
            earlier: EarlierLeaders::new(me, peers, ledger.clone()),
            ledger,
            leader: None,
            elected: None,
            members: Vec::new(),
            groups: Groups::default(),
            compiling: BTreeSet::new(),
            weigher: None,
            settings: None,
            leases: LeaseBound::default(),
            unavailable: Vec::new(),
            last_update: Time(0),
        }
    }

    /// Returns the changes in the Raft group since the last call.
    pub fn raft_changed(
        &mut self,
        metrics: &RaftMetrics,
        applied: &SharedAppliedState,
        now: Time,
    ) -> RaftChanges {
        let mut changes = RaftChanges::default();
        let leader = metrics.current_leader.map(|node| (node, Term(metrics.current_term)));
        if leader != self.leader {
            self.leader = leader;
            changes.leader = Some(leader);
        }
        let term = Term(metrics.current_term);
        let is_leader = metrics.state == ServerState::Leader;
        if self.elected.is_some_and(|elected_term| !is_leader || elected_term != term) {
            self.elected = None;
            self.unavailable.clear();
            changes.events.push(LeaderEvent::Deposed);
        }
        if is_leader && self.elected.is_none() && has_caught_up(applied.read().last, self.me, term) {
            self.elected = Some(term);
            // The core must know the state written by earlier leaders before it acts.
            changes.events.extend(self.control_changed(applied));
            changes.events.push(LeaderEvent::Elected { term, at: now });
            let membership_term = metrics
                .membership_config
                .log_id()
                .map_or(0, |membership_term| membership_term.leader_id.term);
            // If this leader wrote the current membership, those voters are not the ones that elected it.
            let electors = match membership_term < term.0 {
                true => metrics.membership_config.membership().get_joint_config().clone(),
                false => Vec::new(),
            };
            self.earlier.start_queries(term, electors);
        }
        changes
    }

    /// Returns events for the changes in the control state since the last call.
    pub fn control_changed(&mut self, applied: &SharedAppliedState) -> Vec<LeaderEvent> {
        let applied = applied.read();
        let Some(state) = &applied.control else { return Vec::new() };
        let mut events = Vec::new();
        // First, so that the core never plans for a member whose labels it does not know.
        let groups = state.groups();
        if groups != self.groups {
            self.groups.clone_from(&groups);
            events.push(LeaderEvent::Groups(groups));
        }
        let members = self.planner_members(state);
        if members != self.members {
            self.members.clone_from(&members);
            events.push(LeaderEvent::Members(members));
        }
        let weigher = state.weigher.as_ref().map(|weigher| (weigher.component, weigher.weights_since));
        let previous_weigher = std::mem::replace(&mut self.weigher, weigher);
        if weigher != previous_weigher {
            if starts_new_weights(previous_weigher, weigher) {
                events.push(LeaderEvent::WeigherChanged);
            }
            events.push(LeaderEvent::Weights(state.weights.clone()));
        }
        let settings = ClusterSettings {
            replicas: state.settings.replicas(),
            moves_in_flight: state.settings.moves_in_flight(),
            replica_grace: state.settings.replica_grace(),
            threshold_percent: state.settings.balance_threshold_percent(),
            cool_down: state.settings.cool_down(),
            rebalancing: state.settings.rebalancing(),
            flaps: state.settings.flap_rule(),
        };
        if self.settings.replace(settings) != Some(settings) {
            events.push(LeaderEvent::Settings(settings));
        }
        let leases = state.leases;
        if self.leases != leases {
            self.leases = leases;
            events.push(LeaderEvent::Leases(leases));
        }
        events
    }

    /// Updates the set of members that cannot run the deployed workloads yet, and returns the resulting
    /// events.
    pub fn set_compiling(
        &mut self,
        compiling_nodes: BTreeSet<NodeId>,
        applied: &SharedAppliedState,
    ) -> Vec<LeaderEvent> {
        if self.compiling == compiling_nodes {
            return Vec::new();
        }
        self.compiling = compiling_nodes;
        self.control_changed(applied)
    }

    fn planner_members(&self, state: &ControlState) -> Vec<Member> {
        let zones: BTreeSet<&str> = state.members.values().map(|member| member.zone.as_str()).collect();
        let zone = |name: &str| Zone(zones.range(..name).count() as u32);
        let admitted_members =
            state.members.values().filter(|member| member.standing != MembershipState::Pending);
        admitted_members
            .map(|member| Member {
                replica: Replica { node: member.node, disk: member.disk },
                capacity: member.capacity,
                zone: zone(&member.zone),
                status: match member.standing {
                    MembershipState::Draining => MemberStatus::Draining,
                    _ if state.is_unused_without_zone(member) => MemberStatus::Draining,
                    _ if state.exclusions.quarantine(member.node).is_some() => MemberStatus::Quarantined,
                    _ if self.compiling.contains(&member.node) => MemberStatus::Ineligible,
                    _ => MemberStatus::Live,
                },
            })
            .collect()
    }

    /// Returns the periodic quorum event for the leader's core.
    pub fn tick(&mut self, raft: &Raft, now: Time) -> Option<LeaderEvent> {
        let term = self.elected?;
        // Use the newest membership in this node's log, even if uncommitted. See `protocol::voters`.
        let membership = raft.metrics().borrow_watched().membership_config.clone();
        let quorum_sent_at = quorum_acked_at(&self.ledger, term, membership.membership(), now)?;
        Some(LeaderEvent::QuorumAcked { sent: quorum_sent_at })
    }

    /// Records that the clock was stalled until `now`.
    pub fn record_stall(&self, now: Time) {
        self.ledger.record_stall(now);
    }

    /// Logs and records an alarm from the core.
    pub fn handle_alarm(&mut self, alarm: Alarm) {
        match alarm {
            Alarm::Unavailable { shards } => {
                match shards.len() {
                    0 => tracing::info!("all shards have enough live replicas again"),
                    shards => tracing::warn!(shards, "shards with too few live replicas"),
                }
                self.unavailable = shards;
                self.last_update = Time(0);
            }
        }
    }

    /// Returns the status update to broadcast, if this node is the leader and an update is due.
    pub fn poll_update(
        &mut self,
        unreachable: Vec<NodeId>,
        full_nodes: Vec<NodeId>,
        moves: impl FnOnce() -> MovesSummary,
        now: Time,
    ) -> Option<LeaderUpdate> {
        let term = self.elected?;
        if now.since(self.last_update).as_millis() < u128::from(UPDATE_INTERVAL_MS) {
            return None;
        }
        self.last_update = now;
        Some(LeaderUpdate {
            term,
            silent: unreachable,
            unavailable: self.unavailable.clone(),
            full: full_nodes,
            moves: moves(),
        })
    }
}

/// Returns whether a change of the weigher and the index of its weights is an operator's: the first weights
/// of a weigher that was set, or the uniform weights after it was unset.
fn starts_new_weights(before: Option<(Digest, u64)>, after: Option<(Digest, u64)>) -> bool {
    let Some((component, weights_since)) = after else { return true };
    let is_periodic =
        before.is_some_and(|(old_component, old_since)| old_component == component && old_since > 0);
    weights_since > 0 && !is_periodic
}

/// Returns the send time of the newest heartbeat acknowledged by a quorum of each voter set. There are two
/// sets during a membership change.
fn quorum_acked_at(ledger: &HeartbeatLedger, term: Term, membership: &Membership, now: Time) -> Option<Time> {
    ledger.quorum_sent_at(term.0, membership.get_joint_config(), now)
}

/// Returns whether a leader has applied everything that may have been committed before its election. An
/// entry of its own term proves that, because a restarted leader never resumes its old term.
fn has_caught_up(last: Option<LogId>, me: NodeId, term: Term) -> bool {
    last.is_some_and(|last| last.leader_id.term == term.0 && last.leader_id.node_id == me)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log_id;

    #[test]
    fn joint_membership_needs_both_quorums() {
        let (me, now) = (NodeId(1), Time(9));
        let set = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<NodeId>>();
        let joint = Membership::new_with_defaults(vec![set(&[1, 2, 3, 4, 5]), set(&[1, 6, 7])], []);
        let ledger = HeartbeatLedger::new(me, Time(0));
        ledger.vote(3, me, || Time(1));
        for node in [2, 6, 7] {
            ledger.acknowledge(NodeId(node), 3, Time(5));
        }
        // Including this node, that is four of seven, but only two of the first five.
        assert_eq!(quorum_acked_at(&ledger, Term(3), &joint, now), None);
        ledger.acknowledge(NodeId(3), 3, Time(5));
        assert_eq!(quorum_acked_at(&ledger, Term(3), &joint, now), Some(Time(5)));
    }

    #[test]
    fn only_operators_start_new_weights() {
        let weigher = |component: u8, weights_since: u64| Some((Digest([component; 32]), weights_since));
        assert!(!starts_new_weights(None, weigher(1, 0)), "the old weights still apply");
        assert!(starts_new_weights(weigher(1, 0), weigher(1, 5)));
        assert!(!starts_new_weights(weigher(1, 5), weigher(1, 9)), "a periodic run");
        assert!(starts_new_weights(weigher(1, 9), weigher(2, 12)), "two entries were applied together");
        assert!(starts_new_weights(weigher(2, 0), None));
    }

    #[test]
    fn leader_starts_after_applying_log() {
        let me = NodeId(1);
        let applied = |term, index| Some(log_id(term, me, index));
        let caught_up = |last| has_caught_up(last, me, Term(4));
        assert!(!caught_up(None));
        assert!(!caught_up(applied(3, 9)), "nothing of its own term");
        assert!(!caught_up(Some(log_id(4, NodeId(0), 9))), "another leader of the same term");
        assert!(caught_up(applied(4, 9)) && caught_up(applied(4, 12)));
    }
}
