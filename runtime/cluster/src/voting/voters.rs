//! Voter selection: computes the next membership change from the leader's view of each node. Pure: it uses no
//! clock and no tasks.
//!
//! Changing the voters usually takes two entries, and needs a majority of the old voters *and* the new ones.
//! A change that cannot be committed cannot be reverted either, and blocks a healthy leader until the new
//! voters respond. So a node gets a vote only after it has been responding for a while, and a change is
//! written only if its majorities are responding now.

#[cfg(test)]
mod model_check;
#[cfg(test)]
mod zones;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use shardloom_sharding::ids::NodeId;
use shardloom_sharding::tolerance::{VOTERS_MAX, voter_count};

/// The voters never shrink below this number just because nodes have stopped or are unreachable. Otherwise a
/// cluster that is stopped node by node could not restart without its last node.
const VOTERS_MIN: usize = 3;
/// A learner may become a voter if it lags by at most this many entries.
const PROMOTION_LAG_MAX: u64 = 100;

/// A node's lifecycle state, as known to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeLifecycle {
    /// The node is a member, and is not known to be leaving.
    Active,
    /// The node is shutting down. It may come back.
    Stopping,
    /// An operator is draining the node.
    Draining,
    /// The node was removed from the cluster or has lost its logs, so the Raft group must remove it.
    Gone,
}

/// A node's responsiveness to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeHealth {
    /// The node has been responding for a while.
    Steady,
    /// The node is responding.
    Up,
    /// The node has not responded, for no longer than a restart takes.
    Away,
    /// The node has not responded for longer than a restart takes.
    Down,
}

/// A node, as seen by voter selection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerView {
    pub node: NodeId,
    /// The node's failure domain.
    pub zone: String,
    pub lifecycle: NodeLifecycle,
    pub health: NodeHealth,
    /// The number of control log entries that the node is missing.
    pub behind: u64,
}

/// The leader's view of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    pub leader: NodeId,
    /// All nodes that are in the group, or that should be added to it.
    pub peers: Vec<PeerView>,
    /// The voters. There are two sets during a joint configuration.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Voters and learners.
    pub nodes: BTreeSet<NodeId>,
    /// Whether this membership is committed, and applied by the leader.
    pub committed: bool,
    /// The configured number of replicas per shard.
    pub replicas: usize,
}

/// The leader's next action on the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// No change is needed or possible.
    Idle,
    /// Start replicating the log to this node.
    AddLearner(NodeId),
    /// Make exactly these nodes the voters.
    SetVoters(BTreeSet<NodeId>),
    /// Stop replicating the log to these nodes.
    RemoveNodes(BTreeSet<NodeId>),
    /// Transfer leadership to a voter, because the leader is not one.
    StepDown,
}

/// A candidate for the next leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// A voter, which can be elected.
    Voter(NodeId),
    /// A learner, which can be elected once it has the only vote. The leader is currently the only voter.
    Learner(NodeId),
}

impl GroupView {
    /// Returns the next step. If nothing else changes, applying steps repeatedly terminates.
    pub fn next_step(&self) -> MembershipStep {
        let is_responding = |node: &NodeId| self.is_responding(*node);
        if !self.committed || !self.voters.iter().all(|voters| is_majority(voters, is_responding)) {
            return MembershipStep::Idle;
        }
        let is_new =
            |peer: &&PeerView| peer.lifecycle != NodeLifecycle::Gone && !self.nodes.contains(&peer.node);
        if let Some(is_new) = self.peers.iter().find(is_new) {
            return MembershipStep::AddLearner(is_new.node);
        }
        let desired_voters = self.desired_voters();
        if self.voters != [desired_voters.clone()] {
            return MembershipStep::SetVoters(desired_voters);
        }
        let is_gone =
            |node: &&NodeId| self.lifecycle(**node) == NodeLifecycle::Gone && !desired_voters.contains(*node);
        let gone_nodes: BTreeSet<NodeId> =
            self.nodes.iter().filter(is_gone).copied().filter(|node| *node != self.leader).collect();
        if !gone_nodes.is_empty() {
            return MembershipStep::RemoveNodes(gone_nodes);
        }
        if desired_voters.contains(&self.leader) { MembershipStep::Idle } else { MembershipStep::StepDown }
    }

    /// Returns whether the voters allow a node to shut down. That is the case if the remaining nodes are a
    /// majority of the voters without it, or if no node could take over its vote.
    pub fn may_stop(&self, node: NodeId) -> bool {
        let group_after_stop = self.with_stopping(node);
        if group_after_stop.has_no_live_member() {
            return true;
        }
        let [voters] = self.voters.as_slice() else { return false };
        let mut learners = group_after_stop
            .peers
            .iter()
            .filter(|peer| group_after_stop.is_staying(peer.node) && !voters.contains(&peer.node));
        let can_do_without =
            !voters.contains(&node) || is_majority(voters, |voter| group_after_stop.is_staying(*voter));
        self.committed
            && (can_do_without || (learners.next().is_none() && group_after_stop.desired_voters() == *voters))
    }

    /// Returns the next leader if this one steps down. That is the voter with the longest log or, if no other
    /// node can be elected, the learner that would receive the leader's sole vote.
    pub fn successor(&self) -> Option<Successor> {
        let other_peers =
            || self.peers.iter().filter(|peer| peer.node != self.leader && self.is_staying(peer.node));
        let votes = |peer: &&PeerView| self.voters.iter().all(|voters| voters.contains(&peer.node));
        if let Some(voter) = other_peers().filter(votes).min_by_key(|peer| (peer.behind, Reverse(peer.node)))
        {
            return Some(Successor::Voter(voter.node));
        }
        let is_sole_voter = self.voters == [BTreeSet::from([self.leader])];
        let learner =
            other_peers().filter(|peer| is_sole_voter && self.may_vote(peer)).min_by_key(|peer| peer.behind);
        learner.map(|learner| Successor::Learner(learner.node))
    }

    /// Returns whether there is no possible successor for the leader to wait for.
    pub fn is_alone(&self) -> bool {
        self.with_stopping(self.leader).has_no_live_member()
    }

    /// Returns whether no active member is responding or likely to respond soon.
    fn has_no_live_member(&self) -> bool {
        self.peers
            .iter()
            .all(|peer| peer.lifecycle != NodeLifecycle::Active || peer.health == NodeHealth::Down)
    }

    /// Returns the view that results once `node` is known to be shutting down.
    fn with_stopping(&self, node: NodeId) -> GroupView {
        let mut group = self.clone();
        for peer in group.peers.iter_mut().filter(|peer| peer.node == node) {
            peer.lifecycle = peer.lifecycle.max(NodeLifecycle::Stopping);
        }
        group
    }

    /// Returns the desired voters. The current voters stay unless they are worse, because every change is a
    /// risk.
    fn desired_voters(&self) -> BTreeSet<NodeId> {
        let present = self.voters.last().cloned().unwrap_or_default();
        let ideal_voters = self.ideal_voters();
        let no_worse = self.may_stay(&present) && !self.improves(&present, &ideal_voters);
        if ideal_voters.is_empty() || no_worse || self.is_premature(&present, &ideal_voters) {
            present
        } else {
            ideal_voters
        }
    }

    /// Returns whether `ideal_voters` tolerates more than `present`: first the loss of a zone, then node
    /// failures. If both are equal, an even spread over the zones decides.
    fn improves(&self, present: &BTreeSet<NodeId>, ideal_voters: &BTreeSet<NodeId>) -> bool {
        let now = (self.survives_zone_loss(present), self.tolerated_failures(present));
        let ideal_score = (self.survives_zone_loss(ideal_voters), ideal_voters.len() / 2);
        let spreads = || {
            present.len() == ideal_voters.len()
                && self.largest_zone(ideal_voters) < self.largest_zone(present)
        };
        ideal_score > now || (ideal_score == now && spreads())
    }

    /// Returns whether a majority of these voters remains after the loss of any one zone. A restarting voter
    /// counts as up.
    fn survives_zone_loss(&self, voters: &BTreeSet<NodeId>) -> bool {
        let live_voters = || {
            self.peers.iter().filter(|peer| voters.contains(&peer.node) && peer.health != NodeHealth::Down)
        };
        let count_outside = |zone: &str| live_voters().filter(|peer| peer.zone != zone).count();
        live_voters()
            .map(|peer| count_outside(&peer.zone))
            .min()
            .is_some_and(|survivors| survivors * 2 > voters.len())
    }

    /// Returns the highest number of these voters in one zone.
    fn largest_zone(&self, voters: &BTreeSet<NodeId>) -> usize {
        let zones = || self.peers.iter().filter(|peer| voters.contains(&peer.node)).map(|peer| &peer.zone);
        zones().map(|zone| zones().filter(|other| *other == zone).count()).max().unwrap_or(0)
    }

    /// Returns whether the change would drop below three voters only briefly, because a node that has just
    /// started responding or is restarting can soon be a voter. Until then, a draining node keeps its vote.
    fn is_premature(&self, present: &BTreeSet<NodeId>, ideal_voters: &BTreeSet<NodeId>) -> bool {
        let may_vote_soon =
            |peer: &&PeerView| peer.lifecycle == NodeLifecycle::Active && peer.health != NodeHealth::Down;
        ideal_voters.len() < VOTERS_MIN.min(present.len())
            && self.peers.iter().filter(may_vote_soon).count() >= VOTERS_MIN
    }

    /// Returns whether these nodes can remain the voters. A node that shuts down is expected back, so it
    /// keeps its vote while the others are a majority.
    fn may_stay(&self, voters: &BTreeSet<NodeId>) -> bool {
        let keeps =
            |node: &NodeId| matches!(self.lifecycle(*node), NodeLifecycle::Active | NodeLifecycle::Stopping);
        // An even number of voters needs the same quorum as the next odd number.
        let is_valid_size = voters.len() % 2 == 1 && voters.len() <= VOTERS_MAX;
        is_valid_size && voters.iter().all(keeps) && is_majority(voters, |voter| self.is_staying(*voter))
    }

    /// Returns how many more of these voters may fail. A restarting voter does not count as lost.
    fn tolerated_failures(&self, voters: &BTreeSet<NodeId>) -> usize {
        let live_voters = voters
            .iter()
            .filter(|node| self.peer(**node).is_some_and(|peer| peer.health != NodeHealth::Down));
        live_voters.count().saturating_sub(voters.len() / 2 + 1)
    }

    /// Returns the ideal voters: [`voter_count`] nodes, spread evenly over the zones. Within that spread, the
    /// leader and the current voters come first. Stopped or unreachable voters fill the set up to three.
    fn ideal_voters(&self) -> BTreeSet<NodeId> {
        let mut candidates: Vec<&PeerView> = self.peers.iter().filter(|peer| self.may_vote(peer)).collect();
        candidates.extend(self.returning_voters(candidates.len()));
        let count = voter_count(candidates.iter().map(|peer| peer.zone.as_str()), self.replicas);
        let mut chosen_peers: Vec<&PeerView> = Vec::new();
        while chosen_peers.len() < count {
            candidates.sort_by_cached_key(|peer| {
                let in_zone = chosen_peers.iter().filter(|other| other.zone == peer.zone).count();
                (
                    !self.is_staying(peer.node),
                    in_zone,
                    peer.node != self.leader,
                    !self.is_voter(peer.node),
                    peer.node,
                )
            });
            chosen_peers.push(candidates.remove(0));
        }
        chosen_peers.iter().map(|peer| peer.node).collect()
    }

    /// Returns whether the node is eligible for a new set of voters.
    fn may_vote(&self, peer: &PeerView) -> bool {
        let is_proven = peer.health == NodeHealth::Steady && peer.behind <= PROMOTION_LAG_MAX;
        self.is_staying(peer.node) && (is_proven || self.is_voter(peer.node))
    }

    /// Returns voters that are offline or shutting down, and that can restart with their current log. There
    /// are just enough to make three together with the `eligible` nodes, or none if most of the resulting set
    /// would be unreachable.
    fn returning_voters(&self, eligible: usize) -> Vec<&PeerView> {
        let returns = |peer: &&PeerView| {
            let member = matches!(peer.lifecycle, NodeLifecycle::Active | NodeLifecycle::Stopping);
            member && self.is_voter(peer.node) && !self.is_staying(peer.node)
        };
        let mut returning_peers: Vec<&PeerView> = self.peers.iter().filter(returns).collect();
        returning_peers.sort_by_key(|peer| !self.is_responding(peer.node));
        returning_peers.truncate(VOTERS_MIN.saturating_sub(eligible));
        let responding_count =
            eligible + returning_peers.iter().filter(|peer| self.is_responding(peer.node)).count();
        if eligible == 0 || responding_count * 2 < VOTERS_MIN {
            returning_peers.clear();
        }
        returning_peers
    }

    /// Returns whether the node is responding, and is not known to be leaving.
    fn is_staying(&self, node: NodeId) -> bool {
        self.lifecycle(node) == NodeLifecycle::Active && self.is_responding(node)
    }

    fn is_responding(&self, node: NodeId) -> bool {
        self.peer(node).is_some_and(|peer| matches!(peer.health, NodeHealth::Steady | NodeHealth::Up))
    }

    fn is_voter(&self, node: NodeId) -> bool {
        self.voters.last().is_some_and(|voters| voters.contains(&node))
    }

    fn lifecycle(&self, node: NodeId) -> NodeLifecycle {
        self.peer(node).map_or(NodeLifecycle::Gone, |peer| peer.lifecycle)
    }

    fn peer(&self, node: NodeId) -> Option<&PeerView> {
        self.peers.iter().find(|peer| peer.node == node)
    }
}

fn is_majority(voters: &BTreeSet<NodeId>, predicate: impl Fn(&NodeId) -> bool) -> bool {
    voters.iter().filter(|voter| predicate(voter)).count() * 2 > voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a group of healthy members with the given voters, led by the first member.
    fn group(count: u64, voters: &[u64]) -> GroupView {
        let peer = |node| PeerView {
            node: NodeId(node),
            zone: String::new(),
            lifecycle: NodeLifecycle::Active,
            health: NodeHealth::Steady,
            behind: 0,
        };
        let peers: Vec<PeerView> = (1..=count).map(peer).collect();
        let nodes = peers.iter().map(|peer| peer.node).collect();
        GroupView { leader: NodeId(1), peers, voters: vec![set(voters)], nodes, committed: true, replicas: 3 }
    }

    fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    fn voters(nodes: &[u64]) -> MembershipStep {
        MembershipStep::SetVoters(set(nodes))
    }

    #[test]
    fn voter_count_is_odd() {
        for (count, expected) in [(3, 3), (4, 3), (5, 5), (50, 5)] {
            let MembershipStep::SetVoters(voters) = group(count, &[1]).next_step() else {
                panic!("{count} members: one votes")
            };
            assert_eq!(voters.len(), expected, "{count} members");
        }
        assert_eq!(group(1, &[1]).next_step(), MembershipStep::Idle);
        assert_eq!(group(2, &[1]).next_step(), MembershipStep::Idle);
        assert_eq!(group(2, &[1, 2]).next_step(), voters(&[1]), "both would have to be there");
    }

    #[test]
    fn healthy_voters_are_retained() {
        let mut cluster = group(6, &[1, 3, 4, 5, 6]);
        assert_eq!(cluster.next_step(), MembershipStep::Idle);
        cluster.peers[3].health = NodeHealth::Away;
        assert_eq!(cluster.next_step(), MembershipStep::Idle, "it may be starting again");
        cluster.peers[3].health = NodeHealth::Down;
        assert_eq!(cluster.next_step(), voters(&[1, 2, 3, 5, 6]));
        let mut three_nodes = group(3, &[1, 2, 3]);
        three_nodes.peers[2].health = NodeHealth::Down;
        assert_eq!(three_nodes.next_step(), MembershipStep::Idle, "nobody is there to take its place");
        let mut five_nodes = group(5, &[1, 2, 3, 4, 5]);
        five_nodes.peers[3].health = NodeHealth::Down;
        five_nodes.peers[4].health = NodeHealth::Down;
        assert_eq!(five_nodes.next_step(), voters(&[1, 2, 3]), "one more may fail then");
    }

    #[test]
    fn new_voters_spread_across_zones() {
        let mut cluster = group(5, &[1]);
        for (peer, zone) in cluster.peers.iter_mut().zip(["a", "a", "a", "b", "c"]) {
            peer.zone = zone.into();
        }
        cluster.peers[1].lifecycle = NodeLifecycle::Draining;
        assert_eq!(cluster.next_step(), voters(&[1, 4, 5]));
    }

    #[test]
    fn founders_shrink_to_five_voters() {
        let all_nodes: Vec<u64> = (1..=15).collect();
        assert_eq!(group(15, &all_nodes).next_step(), voters(&[1, 2, 3, 4, 5]));
    }

    #[test]
    fn restart_keeps_zone_spread() {
        let mut cluster = group(6, &[1, 5, 6]);
        cluster.peers.iter_mut().zip("aaaabc".chars()).for_each(|(peer, zone)| peer.zone = zone.into());
        assert_eq!(cluster.next_step(), MembershipStep::Idle, "five voters would give zone a the majority");
        cluster.peers[5].health = NodeHealth::Away;
        assert_eq!(cluster.next_step(), MembershipStep::Idle);
        cluster.peers[5].health = NodeHealth::Down;
        assert_eq!(cluster.next_step(), voters(&[1, 2, 3, 4, 5]));
        cluster.voters = vec![set(&[1, 2, 3, 4, 5])];
        cluster.peers[5].health = NodeHealth::Steady;
        assert_eq!(cluster.next_step(), voters(&[1, 5, 6]));
    }

    #[test]
    fn promotion_requires_steady_caught_up_learner() {
        for (health, lag) in
            [(NodeHealth::Steady, 101), (NodeHealth::Up, 0), (NodeHealth::Away, 0), (NodeHealth::Down, 0)]
        {
            let mut cluster = group(3, &[1]);
            (cluster.peers[2].health, cluster.peers[2].behind) = (health, lag);
            assert_eq!(cluster.next_step(), MembershipStep::Idle, "{health:?}, {lag} entries behind");
        }
    }

    #[test]
    fn draining_voter_needs_responsive_replacement() {
        let mut two_nodes = group(2, &[1]);
        two_nodes.peers[0].lifecycle = NodeLifecycle::Draining;
        assert_eq!(two_nodes.next_step(), voters(&[2]));
        assert!(!two_nodes.may_stop(NodeId(1)));
        two_nodes.peers[1].health = NodeHealth::Down;
        assert_eq!(two_nodes.next_step(), MembershipStep::Idle, "a silent node cannot take it");
        let mut drained_group = group(4, &[2, 3, 4]);
        drained_group.peers[0].lifecycle = NodeLifecycle::Draining;
        assert_eq!(drained_group.next_step(), MembershipStep::StepDown, "a non-voter must step down");
    }

    #[test]
    fn shutdown_requires_remaining_majority() {
        let mut four = group(4, &[1, 2, 3]);
        assert!(four.may_stop(NodeId(2)));
        four.peers[2].lifecycle = NodeLifecycle::Stopping;
        assert_eq!(four.next_step(), MembershipStep::Idle, "it comes back");
        assert!(!four.may_stop(NodeId(2)), "the fourth can take its vote");
        four.peers[1].lifecycle = NodeLifecycle::Stopping;
        assert_eq!(four.next_step(), voters(&[1, 2, 4]));
        four.voters = vec![set(&[1, 2, 4])];
        assert!(four.may_stop(NodeId(2)));
        let mut two_nodes = group(2, &[1]);
        assert!(!two_nodes.may_stop(NodeId(1)));
        two_nodes.peers[0].lifecycle = NodeLifecycle::Stopping;
        assert_eq!(two_nodes.next_step(), voters(&[2]));
    }

    #[test]
    fn drain_waits_for_third_voter() {
        let mut four = group(4, &[1, 2, 3]);
        four.peers[1].lifecycle = NodeLifecycle::Draining;
        for health in [NodeHealth::Up, NodeHealth::Away] {
            four.peers[3].health = health;
            assert_eq!(four.next_step(), MembershipStep::Idle, "{health:?}");
        }
        four.peers[3].health = NodeHealth::Steady;
        assert_eq!(four.next_step(), voters(&[1, 3, 4]));
        four.peers[3].health = NodeHealth::Down;
        assert_eq!(four.next_step(), voters(&[1]));
    }

    #[test]
    fn gradual_shutdown_keeps_three_voters() {
        let mut three_nodes = group(3, &[1, 2, 3]);
        for node in [2, 1, 0] {
            assert!(three_nodes.may_stop(three_nodes.peers[node].node));
            three_nodes.peers[node].lifecycle = NodeLifecycle::Stopping;
            assert_eq!(three_nodes.next_step(), MembershipStep::Idle);
            three_nodes.peers[node].health = NodeHealth::Down;
        }
    }

    #[test]
    fn no_change_without_quorum() {
        let mut cluster = group(4, &[1, 2, 3]);
        cluster.peers[3].lifecycle = NodeLifecycle::Gone;
        assert_eq!(cluster.next_step(), MembershipStep::RemoveNodes(set(&[4])));
        cluster.committed = false;
        assert_eq!(cluster.next_step(), MembershipStep::Idle);
        cluster.committed = true;
        cluster.peers[1].health = NodeHealth::Away;
        cluster.peers[2].health = NodeHealth::Away;
        assert_eq!(cluster.next_step(), MembershipStep::Idle);
    }
}
