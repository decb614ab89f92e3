//! Raft membership. The voters change while the cluster runs. A partitioned leader also tries to change them:
//! it appends a new voter set, which it uses immediately although it is never committed.

use std::collections::BTreeSet;

use shardloom_sharding::ids::{NodeId, Term};

use super::oracle::Violation;
use super::queue::ClusterEvent;
use super::simulation::{ClusterSimulation, MS};

impl ClusterSimulation {
    pub(super) fn are_linked(&self, a: NodeId, b: NodeId) -> bool {
        !self.cut_links.contains(&(a, b)) && !self.cut_links.contains(&(b, a))
    }

    /// Returns whether a node is running and not paused.
    pub(super) fn is_up(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.process.is_some() && node.paused.is_none())
    }

    /// Returns the union of all voter sets.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        let voters: BTreeSet<NodeId> = self.log.voters.iter().flatten().copied().collect();
        voters.into_iter().collect()
    }

    /// Returns the voters that a node can reach in both directions, including itself.
    pub(super) fn reachable_voters(&self, id: NodeId) -> Vec<NodeId> {
        let mut voters = self.voters();
        voters.retain(|other| self.is_up(*other) && (*other == id || self.are_linked(id, *other)));
        voters
    }

    /// Returns whether a node can reach a majority of each voter set, as a leader must.
    pub(super) fn has_majority(&self, id: NodeId) -> bool {
        self.is_up(id) && are_majority(&self.log.voters, &self.reachable_voters(id), 0)
    }

    /// Takes the next step of a voter change (joint consensus). The leader appends the old and new sets,
    /// which must both agree, and then the new set alone. Each step waits until the previous one is
    /// committed.
    pub(super) fn change_voters(&mut self, id: NodeId, term: Term) -> Result<(), Violation> {
        let leads = |sim: &ClusterSimulation| {
            let process = sim.nodes.get(&id).and_then(|node| node.process.as_ref());
            process.filter(|process| process.leader_term == Some(term)).map(|process| process.voters.clone())
        };
        let Some(mut voters) = leads(self) else { return Ok(()) };
        let is_current_leader = self.log.leader == Some(id) && self.log.term == term;
        if voters != self.log.voters {
            if is_current_leader && self.is_up(id) && are_majority(&voters, &self.reachable_nodes(id), 0) {
                self.log_trace(|| format!("{voters:?} vote from now on"));
                self.log.voters.clone_from(&voters);
            }
        } else if let [_, new] = &voters[..] {
            voters = vec![new.clone()];
        } else {
            voters.push(self.new_voters(id, voters[0].len()));
            self.log_trace(|| format!("{id} writes down new voters, {:?}", voters[1]));
        }
        let is_done = voters.len() == 1 && voters == self.log.voters;
        if let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) {
            process.voters = voters;
        }
        if !is_done {
            self.queue.push(self.now + self.random.range(50, 300) * MS, ClusterEvent::ChangeVoters(id, term));
        }
        Ok(())
    }

    /// Returns all nodes, voters or not, that a node can reach in both directions, including itself.
    fn reachable_nodes(&self, id: NodeId) -> Vec<NodeId> {
        let nodes = self.nodes.keys().copied();
        nodes.filter(|other| *other == id || self.is_up(*other) && self.are_linked(id, *other)).collect()
    }

    /// Picks `count` voters, preferring nodes that the leader can reach.
    fn new_voters(&self, leader: NodeId, count: usize) -> BTreeSet<NodeId> {
        let reachable = self.reachable_nodes(leader);
        let mut order: Vec<NodeId> = self.nodes.keys().copied().collect();
        order.sort_by_key(|id| (*id != leader, !reachable.contains(id), std::cmp::Reverse(*id)));
        order.into_iter().take(count).collect()
    }
}

/// Returns whether `nodes` contains a majority of each set, plus `spare_count` more members.
pub(super) fn are_majority(sets: &[BTreeSet<NodeId>], nodes: &[NodeId], spare_count: usize) -> bool {
    sets.iter().all(|set| {
        let present = nodes.iter().filter(|node| set.contains(node)).count();
        present * 2 > set.len() + spare_count * 2
    })
}
