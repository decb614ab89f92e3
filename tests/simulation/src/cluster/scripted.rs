//! A cluster with one shard that a test drives step by step, and that records a transcript.
//!
//! It runs the real node and leader cores, with the simulation's disks, control log and oracle. Nothing is
//! random: events run in FIFO order, and time passes only in [`ScriptedCluster::wait`]. Raft elections are
//! not simulated. The test chooses the leader, whose writes commit at once if it reaches a majority.

mod transcript;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{Boot, DiskId, Epoch, NodeId, Position, Replica, ShardId};
use shardloom_sharding::plan::{Member, MemberStatus, PlanSettings};
use shardloom_sharding::protocol::leader::{
    Alarm, LeaderCommand, LeaderCore, LeaderEvent, LeaderSettings, WriteId,
};
use shardloom_sharding::protocol::messages::{PeerMessage, ShardEpoch};
use shardloom_sharding::protocol::node::{ChangedShards, NodeCommand, NodeCore, NodeEvent, RetentionCutoff};
use shardloom_sharding::protocol::record::WriteSeq;
use shardloom_sharding::protocol::timing::{Time, Timing};

use super::control_log::{AppliedState, ControlLog, LeaderDecision};
use super::disk::{Disk, DiskShard};
use super::node::{PendingWrite, ServedShard};
use super::oracle::{Oracle, Violation};
use super::queue::WireMessage;
use super::simulation::member;
use crate::rules::RuleSet;
use transcript::{Transcript, format_assignment, format_log, format_values, name};

const SHARD: ShardId = ShardId(0);
const TIMING: Timing = Timing::DEFAULT;
const REPLICAS: u8 = 3;

/// An event that has yet to run.
enum ScriptEvent {
    Deliver {
        from: NodeId,
        to: NodeId,
        message: WireMessage,
    },
    /// The node's disk completes a sync.
    Sync(NodeId, WriteSeq),
    /// The node hears from the leader, and applies new entries of the control log.
    CatchUp(NodeId),
    /// The leader learns that its write to the control log has completed.
    Written(NodeId, WriteId),
}

/// The state of a node that survives a crash.
struct ScriptedNode {
    replica: Replica,
    boot: Boot,
    disk: Disk,
    applied: AppliedState,
    process: Option<ScriptedProcess>,
}

/// The state of a node that a crash discards.
struct ScriptedProcess {
    core: NodeCore,
    leader: LeaderCore,
    served: Option<ServedShard>,
    /// The value of the write that is being assigned a position.
    current_write: u64,
}

/// A cluster with one shard. Methods that take a node panic if the cluster has no such node.
pub struct ScriptedCluster {
    now: Time,
    nodes: BTreeMap<NodeId, ScriptedNode>,
    log: ControlLog,
    oracle: Oracle,
    events: VecDeque<ScriptEvent>,
    /// The links that drop all messages, each listed in both directions.
    cut_links: BTreeSet<(NodeId, NodeId)>,
    transcript: Transcript,
}

impl ScriptedCluster {
    /// Starts nodes 1 to `node_count`, of which the last is the leader. Node 1 serves the shard in epoch 1,
    /// and nodes 1 to 3 are its replicas.
    pub fn start(node_count: u64) -> Result<ScriptedCluster, Violation> {
        let members: Vec<Member> = (1..=node_count).map(|id| member(NodeId(id), DiskId(1))).collect();
        let new_node = |member: &Member| {
            let applied = AppliedState::new(1, members.clone(), RuleSet(None));
            let replica = member.replica;
            (
                replica.node,
                ScriptedNode { replica, boot: Boot(0), disk: Disk::new(1), applied, process: None },
            )
        };
        let nodes: BTreeMap<NodeId, ScriptedNode> = members.iter().map(new_node).collect();
        let replicas = members.iter().take(REPLICAS.into()).map(|member| member.replica).collect();
        let mut cluster = ScriptedCluster {
            now: Time(0),
            log: ControlLog::new(1, members, nodes.keys().copied().collect(), RuleSet(None)),
            nodes,
            oracle: Oracle::new(1),
            events: VecDeque::new(),
            cut_links: BTreeSet::new(),
            transcript: Transcript::default(),
        };
        let change = Change { shard: SHARD, base: Epoch(0), owner: NodeId(1), replicas };
        cluster.append_control_entry(LeaderDecision::Propose(vec![change]));
        for id in cluster.node_ids() {
            cluster.restart(id)?;
        }
        cluster.elect(NodeId(node_count))?;
        cluster.wait(TIMING.lease * 2, None)?;
        cluster.transcript = Transcript::starting_at(cluster.now);
        Ok(cluster)
    }

    /// Returns the lines that were recorded since the last call.
    pub fn take_transcript(&mut self) -> String {
        self.transcript.take()
    }

    /// Runs events until none is left, or until one records a line that contains `stop_text`. Returns whether
    /// it stopped at such a line.
    fn settle(&mut self, stop_text: Option<&str>) -> Result<bool, Violation> {
        while !stop_text.is_some_and(|text| self.transcript.contains(text)) {
            match self.events.pop_front() {
                Some(ScriptEvent::Deliver { from, to, message }) => self.deliver(from, to, message)?,
                Some(ScriptEvent::Sync(id, synced_seq)) => self.sync(id, synced_seq)?,
                Some(ScriptEvent::CatchUp(id)) => self.catch_up(id)?,
                Some(ScriptEvent::Written(id, write_id)) => {
                    self.leader_step(id, LeaderEvent::Written { write_id })?
                }
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Runs all events and lets `span` pass, one tick at a time. Stops early, and returns true, once a line
    /// contains `stop_text`.
    pub fn wait(&mut self, span: Duration, stop_text: Option<&str>) -> Result<bool, Violation> {
        let end = self.now + span;
        while !self.settle(stop_text)? {
            if self.now >= end {
                return Ok(false);
            }
            self.tick()?;
        }
        Ok(true)
    }

    /// Sends a write to a node. The reply follows once the write is committed.
    pub fn write(&mut self, id: NodeId, value: char) -> Result<(), Violation> {
        let shard = match self.admit_call(id) {
            Ok(shard) => shard,
            Err(reason) => {
                self.record(id, format!("rejects write {value}: {reason}"));
                return Ok(());
            }
        };
        let value = u64::from(value);
        if let Some(process) = self.process(id) {
            process.current_write = value;
        }
        self.node_step(id, NodeEvent::Batches { batches: vec![(shard, value.to_le_bytes().into())] })
    }

    /// Reads all values from a node.
    pub fn read(&mut self, id: NodeId) -> Result<(), Violation> {
        let shard = match self.admit_call(id) {
            Ok(shard) => shard,
            Err(reason) => {
                self.record(id, format!("rejects read: {reason}"));
                return Ok(());
            }
        };
        let last = self.stored(id).last();
        if self.served(id).is_some_and(|served| served.committed < last) {
            self.record(id, format!("cannot answer the read until position {last} is committed"));
            return Ok(());
        }
        let values = self.stored(id).visible_values();
        self.oracle.check_read(shard, id, &values, self.oracle.invoked(SHARD))?;
        self.record(id, format!("reads [{}]", format_values(&values)));
        Ok(())
    }

    /// Kills a node. It loses its unsynced writes, but the messages that it has sent still arrive.
    pub fn crash(&mut self, id: NodeId) {
        self.events.retain(|event| !matches!(event, ScriptEvent::Sync(node, _) | ScriptEvent::Written(node, _) if *node == id));
        let node = self.node(id);
        node.process = None;
        node.disk.crash(0);
        self.log.leader = self.log.leader.filter(|leader| *leader != id);
        self.record(id, "crashes");
    }

    /// Starts a crashed node from its disk.
    pub fn restart(&mut self, id: NodeId) -> Result<(), Violation> {
        let node = self.node(id);
        assert!(node.process.is_none(), "{} is already running", name(id));
        node.boot = Boot(node.boot.0 + 1);
        let plan = PlanSettings { replicas: REPLICAS, threshold_percent: 10, moves_max: None };
        node.process = Some(ScriptedProcess {
            core: NodeCore::new(node.replica, node.boot, TIMING, 1, node.disk.stored()),
            leader: LeaderCore::new(LeaderSettings { timing: TIMING, plan, moves_in_flight: 1 }),
            served: None,
            current_write: 0,
        });
        let (boot, applied) = (node.boot, node.applied.clone());
        self.record(id, format!("starts boot {boot}"));
        self.events.push_back(ScriptEvent::CatchUp(id));
        self.leader_step(id, LeaderEvent::Members(applied.members))?;
        self.leader_step(id, LeaderEvent::Leases(applied.leases))?;
        let newest_proposal = applied.control.newest_proposal();
        self.node_step(id, NodeEvent::Applied { changed: ChangedShards::All, newest_proposal })
    }

    /// Replaces the shard logs of a crashed node with empty ones, which have a new disk ID.
    pub fn wipe(&mut self, id: NodeId) {
        let node = self.node(id);
        assert!(node.process.is_none(), "{} is still running", name(id));
        node.disk = Disk::new(1);
        node.replica.disk.0 += 1;
        let replica = node.replica;
        self.record(id, "loses its disk");
        self.update_member(id, |member| member.replica = replica);
    }

    /// Announces that a node is shutting down.
    pub fn leave(&mut self, id: NodeId) -> Result<(), Violation> {
        self.node_step(id, NodeEvent::Leave)
    }

    /// Drains a node, as `shardloom node drain` does.
    pub fn drain(&mut self, id: NodeId) {
        self.update_member(id, |member| member.status = MemberStatus::Draining);
    }

    /// Makes a node's state durable, and drops the log entries that the state contains.
    pub fn compact(&mut self, id: NodeId) -> Result<(), Violation> {
        let last_position = self.node(id).disk.checkpoint(SHARD);
        self.node_step(
            id,
            NodeEvent::Compact { shard: SHARD, upto: last_position, retention: RetentionCutoff::default() },
        )
    }

    /// Makes a node the leader in a new term. The previous leader must have crashed.
    pub fn elect(&mut self, id: NodeId) -> Result<(), Violation> {
        assert!(self.log.leader.is_none(), "the previous leader is still running");
        assert!(self.has_majority(id), "{} does not reach a majority", name(id));
        self.log.term.0 += 1;
        self.log.leader = Some(id);
        self.record(id, format!("is the leader in term {}", self.log.term));
        self.catch_up(id)?;
        self.schedule_catch_up();
        self.leader_step(id, LeaderEvent::Elected { term: self.log.term, at: self.now })?;
        self.leader_step(id, LeaderEvent::QuorumAcked { sent: self.now })
    }

    /// Drops all messages between `id` and `other_nodes`, or between `id` and every node if `other_nodes` is
    /// empty.
    pub fn partition(&mut self, id: NodeId, other_nodes: &[NodeId]) {
        let mut other_nodes = if other_nodes.is_empty() { self.node_ids() } else { other_nodes.to_vec() };
        other_nodes.retain(|other| *other != id);
        self.cut_links.extend(other_nodes.iter().flat_map(|other| [(id, *other), (*other, id)]));
        let names: Vec<String> = other_nodes.into_iter().map(name).collect();
        self.record(id, format!("is cut off from {}", names.join(" ")));
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.cut_links.clear();
        self.transcript.push(self.now, "all links are restored".to_owned());
        self.schedule_catch_up();
    }

    /// Records the shard's assignment, and each node's role, seal and log.
    pub fn status(&mut self) {
        let row = self.log.newest.control.row(SHARD);
        self.transcript.push(self.now, format!("committed: {}", format_assignment(&row.committed)));
        if let Some(pending) = &row.pending {
            self.transcript.push(self.now, format!("pending:   {}", format_assignment(pending)));
        }
        for (id, node) in &self.nodes {
            let role = match &node.process {
                None => "down",
                Some(process) if process.served.is_some() => "serving",
                Some(_) => "up",
            };
            let disk_shard = &node.disk.shards[SHARD.index()];
            let line = format!("{} {role:<7} seal={} {}", name(*id), disk_shard.seal, format_log(disk_shard));
            self.transcript.push(self.now, line);
        }
    }

    fn node_ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    fn node(&mut self, id: NodeId) -> &mut ScriptedNode {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no node {}", name(id)))
    }

    fn process(&mut self, id: NodeId) -> Option<&mut ScriptedProcess> {
        self.node(id).process.as_mut()
    }

    fn served(&mut self, id: NodeId) -> Option<&mut ServedShard> {
        self.process(id)?.served.as_mut()
    }

    fn stored(&self, id: NodeId) -> &DiskShard {
        &self.nodes[&id].disk.shards[SHARD.index()]
    }

    fn record(&mut self, id: NodeId, action: impl std::fmt::Display) {
        self.transcript.push(self.now, format!("{} {action}", name(id)));
    }

    fn is_reachable(&self, from: NodeId, to: NodeId) -> bool {
        self.nodes[&to].process.is_some() && !self.cut_links.contains(&(from, to))
    }

    fn has_majority(&self, id: NodeId) -> bool {
        2 * self.nodes.keys().filter(|to| self.is_reachable(id, **to)).count() > self.nodes.len()
    }

    /// Returns the epoch in which a node may run calls, or the reason why it may not.
    fn admit_call(&self, id: NodeId) -> Result<ShardEpoch, &'static str> {
        let core = &self.nodes[&id].process.as_ref().ok_or("the node is down")?.core;
        let shard = ShardEpoch { shard: SHARD, epoch: core.serving(SHARD).ok_or("not serving the shard")? };
        core.may_reply(self.now, shard).then_some(shard).ok_or("the lease has expired")
    }

    fn update_member(&mut self, id: NodeId, update: impl Fn(&mut Member)) {
        let mut members = self.log.newest.members.clone();
        members.iter_mut().filter(|member| member.replica.node == id).for_each(update);
        self.append_control_entry(LeaderDecision::Members(members));
    }

    fn append_control_entry(&mut self, decision: LeaderDecision) {
        self.transcript.record_control_entry(
            self.now,
            self.log.len() + 1,
            &decision,
            &self.log.newest.members,
        );
        self.log.commit(self.log.term, decision);
        self.schedule_catch_up();
    }

    fn schedule_catch_up(&mut self) {
        self.events.extend(self.nodes.keys().map(|id| ScriptEvent::CatchUp(*id)));
    }

    fn catch_up(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(leader) = self.log.leader.filter(|leader| self.is_reachable(*leader, id)) else {
            return Ok(());
        };
        while let Some((term, decision)) = self.log.entry(self.nodes[&id].applied.index).cloned() {
            let applied = &mut self.node(id).applied;
            let (changed_shards, other_changes) = applied.apply(term, &decision);
            let (members, leases) = (applied.members.clone(), applied.leases);
            let newest_proposal = applied.control.newest_proposal();
            if other_changes.members {
                self.leader_step(id, LeaderEvent::Members(members))?;
            }
            if other_changes.leases {
                self.leader_step(id, LeaderEvent::Leases(leases))?;
            }
            self.leader_step(id, LeaderEvent::Applied { changed: changed_shards.clone() })?;
            self.node_step(id, NodeEvent::Applied { changed: changed_shards, newest_proposal })?;
        }
        self.node_step(id, NodeEvent::Leader(Some((leader, self.log.term))))
    }

    fn tick(&mut self) -> Result<(), Violation> {
        let previous_time = self.now;
        self.now = previous_time + TIMING.tick;
        if let Some(leader) = self.log.leader.filter(|leader| self.has_majority(*leader)) {
            self.leader_step(leader, LeaderEvent::QuorumAcked { sent: self.now })?;
        }
        for id in self.node_ids() {
            let Some(process) = self.process(id) else { continue };
            let expiry = process.core.lease_until();
            if process.served.is_some() && previous_time < expiry && expiry <= self.now {
                self.record(id, "loses its lease");
            }
            self.leader_step(id, LeaderEvent::Tick)?;
            self.node_step(id, NodeEvent::Tick)?;
        }
        Ok(())
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        self.events.push_back(ScriptEvent::Deliver { from, to, message: WireMessage::Peer(message) });
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, message: WireMessage) -> Result<(), Violation> {
        let arrives = self.is_reachable(from, to);
        self.transcript.record_message(self.now, from, to, &message, arrives);
        match message {
            _ if !arrives => Ok(()),
            WireMessage::Peer(PeerMessage::ToLeader(message)) => {
                self.leader_step(to, LeaderEvent::Message { from, message })
            }
            WireMessage::Peer(message) => self.node_step(to, NodeEvent::Message { from, message }),
            WireMessage::Snapshot(shard, snapshot) => {
                let base = snapshot.base;
                let snapshot = self.node(to).disk.store_snapshot(snapshot);
                self.node_step(to, NodeEvent::SnapshotArrived { from, shard, base, snapshot })
            }
            WireMessage::Heartbeat(..) | WireMessage::HeartbeatAck(..) => Ok(()),
        }
    }

    fn sync(&mut self, id: NodeId, last_write: WriteSeq) -> Result<(), Violation> {
        self.node(id).disk.sync(last_write);
        self.node_step(id, NodeEvent::Durable { upto: last_write })
    }

    fn node_step(&mut self, id: NodeId, event: NodeEvent) -> Result<(), Violation> {
        let now = self.now;
        let ScriptedNode { process: Some(process), applied, .. } = self.node(id) else { return Ok(()) };
        let mut commands = Vec::new();
        process.core.step(now, &applied.control, event, &mut commands);
        commands.into_iter().try_for_each(|command| self.execute_node_command(id, command))
    }

    fn execute_node_command(&mut self, id: NodeId, command: NodeCommand) -> Result<(), Violation> {
        match command {
            NodeCommand::Write { seq, records } => {
                for record in records {
                    self.transcript.record_write(
                        self.now,
                        id,
                        &self.nodes[&id].disk.shards[SHARD.index()],
                        &record,
                    );
                    self.node(id).disk.write(seq, record);
                }
                self.events.push_back(ScriptEvent::Sync(id, seq));
            }
            NodeCommand::Send { to, message } => self.send(id, to, message),
            NodeCommand::SendAppends { to, ranges } => {
                for range in ranges {
                    let entries = self.stored(id).read(range.previous.position, range.last);
                    self.send(id, to, PeerMessage::Append(vec![range.with_entries(entries)]));
                }
            }
            NodeCommand::SendFetched { to, ranges } => {
                for range in ranges {
                    let entries = self.stored(id).read(range.previous.position, range.last);
                    self.send(id, to, PeerMessage::Fetched(vec![range.with_entries(entries)]));
                }
            }
            NodeCommand::SendSnapshot { to, shard } => {
                let message = WireMessage::Snapshot(shard, self.nodes[&id].disk.snapshot(SHARD));
                self.events.push_back(ScriptEvent::Deliver { from: id, to, message });
            }
            NodeCommand::Serving { shard } => {
                self.oracle.check_serving(shard, id, &self.stored(id).visible_values())?;
                if let Some(process) = self.process(id) {
                    process.served = Some(ServedShard { epoch: shard.epoch, ..ServedShard::default() });
                }
                self.record(id, format!("serves epoch {}", shard.epoch));
            }
            NodeCommand::NotServing { shard } => {
                self.record(id, format!("stops serving epoch {}", shard.epoch));
                let served_shard = self.process(id).and_then(|process| process.served.take());
                for write in
                    served_shard.into_iter().flat_map(|served_shard| served_shard.writes.into_values())
                {
                    self.record(id, format!("abandons write {}", format_values(&[Some(write.id)])));
                }
            }
            NodeCommand::Drain { shards } => {
                self.record(id, "holds new calls");
                self.node_step(id, NodeEvent::Drained { shards })?;
            }
            NodeCommand::Resume { .. } => self.record(id, "resumes calls"),
            NodeCommand::Sequenced { position, .. } => {
                let invocation = self.oracle.invoked(SHARD);
                if let Some(ScriptedProcess { served: Some(served_shard), current_write, .. }) =
                    self.process(id)
                {
                    served_shard
                        .writes
                        .insert(position, PendingWrite { id: *current_write, invoked: invocation });
                }
            }
            NodeCommand::Committed { shard, position } => self.acknowledge_writes(id, shard, position)?,
            NodeCommand::Apply { upto, .. } => {
                let start = self.stored(id).state.len();
                self.node(id).disk.apply(SHARD, upto);
                let state = self.stored(id).state.clone();
                self.oracle.check_applied(SHARD, id, start, &state[start..])?;
            }
            NodeCommand::DiscardSnapshot { .. }
            | NodeCommand::LeaseUntil(_)
            | NodeCommand::Rejected { .. } => {}
        }
        Ok(())
    }

    /// Replies to the writes up to `commit`, if the node may still reply.
    fn acknowledge_writes(
        &mut self,
        id: NodeId,
        shard: ShardEpoch,
        commit: Position,
    ) -> Result<(), Violation> {
        let may_reply = self.admit_call(id) == Ok(shard);
        let Some(served_shard) = self.served(id) else { return Ok(()) };
        served_shard.committed = commit;
        let writes: Vec<_> = served_shard.writes.extract_if(..=commit, |_, _| may_reply).collect();
        for (position, write) in writes {
            self.oracle.check_write(shard, id, position, write.id, write.invoked)?;
            self.record(id, format!("acknowledges write {}", format_values(&[Some(write.id)])));
        }
        Ok(())
    }

    fn leader_step(&mut self, id: NodeId, event: LeaderEvent) -> Result<(), Violation> {
        let now = self.now;
        let ScriptedNode { process: Some(process), applied, .. } = self.node(id) else { return Ok(()) };
        let mut commands = Vec::new();
        process.leader.step(now, &applied.control, event, &mut commands);
        for command in commands {
            let (write_id, decision) = match command {
                LeaderCommand::Propose { write_id, changes } => (write_id, LeaderDecision::Propose(changes)),
                LeaderCommand::Commit { write_id, epoch, term, shards } => {
                    (write_id, LeaderDecision::Commit(term, epoch, shards))
                }
                LeaderCommand::SetLeaseBound { write_id, term, ms } => {
                    (write_id, LeaderDecision::BoundLeases(term, ms))
                }
                LeaderCommand::Send { to, message } => {
                    self.send(id, to, PeerMessage::FromLeader(message));
                    continue;
                }
                LeaderCommand::Alarm(Alarm::Unavailable { shards }) => {
                    let verb = if shards.is_empty() { "clears" } else { "raises" };
                    self.record(id, format!("{verb} the alarm: shard unavailable"));
                    continue;
                }
                LeaderCommand::Quarantine { .. } => panic!("scenarios do not support quarantines"),
            };
            if self.has_majority(id) {
                self.append_control_entry(decision);
                self.events.push_back(ScriptEvent::Written(id, write_id));
            }
        }
        Ok(())
    }
}
