//! The simulated Raft group: heartbeats, elections, and committing and applying writes.

use std::time::Duration;

use shardloom_sharding::ids::{Boot, NodeId, Term};
use shardloom_sharding::protocol::earlier_leaders::earlier_leaders_last_contact;
use shardloom_sharding::protocol::leader::LeaderEvent;
use shardloom_sharding::protocol::node::{ChangedShards, NodeEvent};
use shardloom_sharding::protocol::timing::{Time, time_from_remote_age};
use shardloom_sharding::protocol::voters::quorum_ack_time;

use super::Mix;
use super::control_log::{ControlWrite, LeaderDecision, NonShardChanges};
use super::oracle::Violation;
use super::queue::{ClusterEvent, WireMessage};
use super::simulation::{ClusterSimulation, MS};
use super::voters::are_majority;

impl ClusterSimulation {
    pub(super) fn start_write(&mut self, write: ControlWrite) {
        self.log.writes.push_back(write);
        let delay = self.random.range(MS, 15 * MS);
        self.queue.push(self.now + delay, ClusterEvent::Decide);
    }

    /// Completes the oldest pending write, or reschedules it if its leader has no majority.
    pub(super) fn decide(&mut self) -> Result<(), Violation> {
        let Some(write) = self.log.writes.front() else { return Ok(()) };
        let current = write.term == self.log.term;
        if current && !self.has_majority(write.from) {
            self.queue.push(self.now + 20 * MS, ClusterEvent::Decide);
            return Ok(());
        }
        let Some(ControlWrite { from, decision, ticket: write_id, .. }) = self.log.writes.pop_front() else {
            return Ok(());
        };
        // A former leader's write is either lost or forwarded to the current leader, which appends it in its
        // own term.
        let is_lost =
            !current && (self.log.leader.is_none() || self.is_partitioned(from) || self.random.permille(400));
        let commit_index = if is_lost { 0 } else { self.log.commit(self.log.term, decision) };
        let is_notified = !is_lost || self.random.permille(500);
        let applied = match self.nodes.get_mut(&from).and_then(|node| node.process.as_mut()) {
            Some(process) => {
                process
                    .written
                    .extend(write_id.filter(|_| is_notified).map(|write_id| (commit_index, write_id)));
                process.applied.index
            }
            None => 0,
        };
        self.schedule_apply_all();
        if applied >= commit_index {
            self.notify_written(from)?;
        }
        Ok(())
    }

    fn notify_written(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) else {
            return Ok(());
        };
        let applied = process.applied.index;
        let tickets: Vec<_> = process.written.extract_if(.., |(index, _)| *index <= applied).collect();
        for (_, write_id) in tickets {
            self.leader_step(id, LeaderEvent::Written { write_id })?;
        }
        Ok(())
    }

    /// Schedules every node that can reach the leader to apply new entries.
    fn schedule_apply_all(&mut self) {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        ids.into_iter().for_each(|id| self.schedule_apply(id));
    }

    fn schedule_apply(&mut self, id: NodeId) {
        let reaches_leader = self
            .log
            .leader
            .is_some_and(|leader| leader == id || (self.is_up(leader) && self.are_linked(leader, id)));
        let (log_len, faults_disabled) = (self.log.len(), self.faults_disabled);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let (boot, lag) = (node.boot, node.lag);
        let Some(process) = node.process.as_mut().filter(|process| !process.applying) else { return };
        if reaches_leader && process.applied.index < log_len {
            process.applying = true;
            let slow = !faults_disabled && self.random.permille(20);
            let delay =
                if slow { self.random.range(1, 600) * MS } else { self.random.range(100_000, 3 * MS) };
            self.queue.push(self.now + delay + lag, ClusterEvent::Apply(id, boot));
        }
    }

    pub(super) fn apply(&mut self, id: NodeId, boot: Boot) -> Result<(), Violation> {
        if !self.is_running(id, boot) {
            return Ok(());
        }
        let log_len = self.log.len();
        let batch_size = if self.random.permille(200) { self.random.range(1, 3) } else { 1 };
        let by_snapshot = !self.faults_disabled && self.random.permille(15);
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some(process) = node.process.as_mut() else { return Ok(()) };
        process.applying = false;
        let mut changes = Vec::new();
        if by_snapshot && log_len > process.applied.index {
            process.applied = self.log.newest.clone();
            let all_changes = NonShardChanges { members: true, leases: true };
            changes.push((ChangedShards::All, process.applied.control.newest_proposal(), all_changes));
        }
        // The applied state may be ahead of the notifications that the cores have received.
        for _ in 0..batch_size {
            if let Some((term, decision)) = self.log.entry(process.applied.index) {
                let (changed_shards, other_changes) = process.applied.apply(*term, decision);
                changes.push((changed_shards, process.applied.control.newest_proposal(), other_changes));
            }
        }
        if self.random.permille(100) {
            node.saved = process.applied.clone();
        }
        let (members, leases) = (process.applied.members.clone(), process.applied.leases);
        for (changed_shards, newest_proposal, other_changes) in changes {
            if other_changes.members {
                self.leader_step(id, LeaderEvent::Members(members.clone()))?;
            }
            if other_changes.leases {
                self.leader_step(id, LeaderEvent::Leases(leases))?;
            }
            self.leader_step(id, LeaderEvent::Applied { changed: changed_shards.clone() })?;
            self.node_step(id, NodeEvent::Applied { changed: changed_shards, newest_proposal })?;
        }
        self.notify_written(id)?;
        self.notify_elected(id)?;
        self.schedule_apply(id);
        Ok(())
    }

    /// Notifies a process that it is the leader, once it has applied an entry of its own term.
    fn notify_elected(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) else {
            return Ok(());
        };
        let Some((term, first, elected_at)) =
            process.election_won.filter(|(_, first, _)| process.applied.index >= *first)
        else {
            return Ok(());
        };
        let _ = first;
        process.election_won = None;
        process.leader_term = Some(term);
        process.voters.clone_from(&self.log.voters);
        process.electors.clone_from(&self.log.voters);
        process.unheard.clear();
        if process.voters.len() > 1 {
            self.queue.push(self.now + 50 * MS, ClusterEvent::ChangeVoters(id, term));
        }
        self.log_trace(|| format!("{id} leads in term {term}"));
        self.leader_step(id, LeaderEvent::Elected { term, at: elected_at })?;
        // Report some shards as small, so that moves run both in batches and one by one.
        let size =
            |shard: u32| Some(if (u64::from(shard) + term.0).is_multiple_of(3) { 512 << 10 } else { 0 });
        self.leader_step(id, LeaderEvent::Sizes((0..self.setup.shards).map(size).collect()))
    }

    /// Returns whether a node is partitioned from the current leader's site, in both directions.
    fn is_partitioned(&self, id: NodeId) -> bool {
        let is_cut_off = |leader| leader != id && !self.are_linked(leader, id);
        self.setup.mix == Mix::Sites && self.log.leader.is_some_and(is_cut_off)
    }

    pub(super) fn depose(&mut self, id: NodeId, boot: Boot, term: Term) -> Result<(), Violation> {
        if self.is_partitioned(id) {
            self.queue.push(self.now + 50 * MS, ClusterEvent::Depose(id, boot, term));
            return Ok(());
        }
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.boot == boot) else { return Ok(()) };
        let Some(process) = node.process.as_mut() else { return Ok(()) };
        process.election_won = process.election_won.filter(|(won, _, _)| *won > term);
        if process.leader_term == Some(term) {
            process.leader_term = None;
            self.leader_step(id, LeaderEvent::Deposed)?;
        }
        Ok(())
    }

    pub(super) fn heartbeat(&mut self) -> Result<(), Violation> {
        self.queue.push(self.now + 100 * MS, ClusterEvent::Heartbeat);
        let Some(leader) = self.log.leader.filter(|leader| self.is_up(*leader)) else { return Ok(()) };
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        // A replaced leader that cannot learn of its successor keeps sending heartbeats.
        let is_cut_off = |id: &NodeId| *id != leader && self.is_up(*id) && self.is_partitioned(*id);
        let term_of = |id: NodeId| self.nodes.get(&id)?.process.as_ref()?.leader_term.map(|term| (id, term));
        let mut leaders = vec![(leader, self.log.term)];
        leaders.extend(ids.iter().copied().filter(is_cut_off).filter_map(term_of));
        for (leader, term) in leaders {
            let sent_at = self.clock(leader);
            ids.iter().for_each(|id| self.send(leader, *id, WireMessage::Heartbeat(term, sent_at)));
        }
        self.schedule_apply_all();
        Ok(())
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        from: NodeId,
        to: NodeId,
        term: Term,
        sent_at: Time,
    ) -> Result<(), Violation> {
        let now = self.clock(to);
        let Some(node) = self.nodes.get_mut(&to).filter(|node| node.term <= term) else { return Ok(()) };
        node.term = term;
        let Some(process) = node.process.as_mut() else { return Ok(()) };
        process.last_heard.record(term, now);
        let earlier = process.last_heard.before(term).unwrap_or(now);
        self.send(to, from, WireMessage::HeartbeatAck(term, sent_at, now.since(earlier)));
        self.node_step(to, NodeEvent::Leader(Some((from, term))))
    }

    /// Handles a voter's report of the time since it last heard from a leader of an earlier term.
    pub(super) fn handle_last_contact(
        &mut self,
        from: NodeId,
        to: NodeId,
        term: Term,
        unheard: Duration,
    ) -> Result<(), Violation> {
        let now = self.clock(to);
        let Some(process) = self.nodes.get_mut(&to).and_then(|node| node.process.as_mut()) else {
            return Ok(());
        };
        if process.leader_term != Some(term) || process.unheard.contains_key(&from) {
            return Ok(());
        }
        process.unheard.insert(from, time_from_remote_age(now, unheard));
        let last_contact_of = |voter| process.unheard.get(&voter).copied();
        match earlier_leaders_last_contact(self.setup.rules, &process.electors, last_contact_of) {
            Some(since) => self.leader_step(to, LeaderEvent::EarlierLeadersLastContact { since }),
            None => Ok(()),
        }
    }

    pub(super) fn handle_heartbeat_ack(
        &mut self,
        from: NodeId,
        to: NodeId,
        term: Term,
        sent_at: Time,
    ) -> Result<(), Violation> {
        let Some(process) = self.nodes.get_mut(&to).and_then(|node| node.process.as_mut()) else {
            return Ok(());
        };
        if process.leader_term != Some(term) || sent_at < process.acks_valid_from {
            return Ok(());
        }
        let newest = process.acked.entry(from).or_default();
        *newest = sent_at.max(*newest);
        let heard = |voter| process.acked.get(&voter).copied();
        match quorum_ack_time(self.setup.rules, &process.voters, heard) {
            Some(sent_at) => self.leader_step(to, LeaderEvent::QuorumAcked { sent: sent_at }),
            None => Ok(()),
        }
    }

    /// Elects a new leader if the current one has been unreachable for an election timeout.
    pub(super) fn election(&mut self) -> Result<(), Violation> {
        self.queue.push(self.now + 50 * MS, ClusterEvent::Election);
        // A leader that has restarted is no longer the leader.
        let is_leader = |id: NodeId| {
            let process = self.nodes.get(&id).and_then(|node| node.process.as_ref());
            process.is_some_and(|process| {
                process.leader_term == Some(self.log.term) || process.election_won.is_some()
            })
        };
        if self.log.leader.is_some_and(|leader| self.has_majority(leader) && is_leader(leader)) {
            self.leaderless_since = None;
            return Ok(());
        }
        let leaderless_since = *self.leaderless_since.get_or_insert(self.now);
        if self.log.term == Term(0) || self.now - leaderless_since > self.random.range(300, 900) * MS {
            self.elect();
        }
        Ok(())
    }

    /// Elects a random voter that can reach a majority, if there is one.
    pub(super) fn elect(&mut self) {
        let candidates: Vec<NodeId> = self.voters().into_iter().filter(|id| self.has_majority(*id)).collect();
        if candidates.is_empty() {
            return;
        }
        let winner = *self.random.pick(&candidates);
        self.leaderless_since = None;
        let old_leader = self.log.leader.replace(winner);
        // Some of the old leader's pending writes have reached the new leader's log.
        let surviving_count = self.random.range(0, self.log.writes.len() as u64);
        for _ in 0..surviving_count {
            let is_current_term = self.log.writes.front().is_some_and(|write| write.term == self.log.term);
            if is_current_term && let Some(write) = self.log.writes.pop_front() {
                self.log.commit(self.log.term, write.decision);
            }
        }
        self.log.term = Term(self.log.term.0 + 1);
        let term = self.log.term;
        let first = self.log.commit(term, LeaderDecision::Blank);
        let mut voters = self.reachable_voters(winner);
        while are_majority(&self.log.voters, &voters, 1) && self.random.permille(500) {
            let voter_index = self.random.range(0, voters.len() as u64 - 1) as usize;
            if voters[voter_index] != winner {
                voters.remove(voter_index);
            }
        }
        for voter in voters {
            if let Some(node) = self.nodes.get_mut(&voter) {
                node.term = term;
            }
        }
        self.log_trace(|| format!("{winner} wins the election of term {term}"));
        let elected_at = self.clock(winner);
        if let Some(process) = self.nodes.get_mut(&winner).and_then(|node| node.process.as_mut()) {
            process.election_won = Some((term, first, elected_at));
            process.leader_term = None;
            process.acked.clear();
        }
        if let Some(old_leader) = old_leader {
            let boot = self.nodes[&old_leader].boot;
            let delay = if old_leader == winner { 0 } else { self.random.range(1, 1500) * MS };
            self.queue.push(self.now + delay, ClusterEvent::Depose(old_leader, boot, Term(term.0 - 1)));
        }
        self.schedule_apply_all();
    }
}
