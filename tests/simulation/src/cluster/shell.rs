//! The I/O shell around a process's cores, which executes their commands.

use shardloom_sharding::ids::{Boot, NodeId, Position, ShardId};
use shardloom_sharding::plan::{Member, MemberStatus};
use shardloom_sharding::protocol::leader::{LeaderCommand, LeaderEvent};
use shardloom_sharding::protocol::messages::{PeerMessage, ShardEpoch, ToLeader};
use shardloom_sharding::protocol::node::{
    AppendRange, NodeCommand, NodeEvent, RetentionCutoff, SEND_WINDOW_BYTES, SentRange,
};
use shardloom_sharding::protocol::record::{Record, WriteSeq};

use super::Mix;
use super::control_log::{ControlWrite, LeaderDecision};
use super::node::ServedShard;
use super::oracle::Violation;
use super::queue::{ClusterEvent, WireMessage};
use super::simulation::{ClusterSimulation, MS};

/// The maximum number of log entries retained for a lagging replica.
const LOG_RETAINED_ENTRIES: u64 = 64;
/// The share of appended ranges that are large.
const LARGE_RANGE_PERMILLE: u64 = 20;

impl ClusterSimulation {
    pub(super) fn deliver(&mut self, from: NodeId, to: NodeId, wire: WireMessage) -> Result<(), Violation> {
        if !self.is_up(to) {
            return Ok(());
        }
        self.log_trace(|| format!("{from} -> {to} {wire:?}"));
        match wire {
            WireMessage::Peer(PeerMessage::ToLeader(message)) => {
                self.leader_step(to, LeaderEvent::Message { from, message })
            }
            WireMessage::Peer(message) => self.node_step(to, NodeEvent::Message { from, message }),
            WireMessage::Snapshot(shard, snapshot) => {
                let Some(node) = self.nodes.get_mut(&to) else { return Ok(()) };
                let base = snapshot.base;
                let snapshot = node.disk.store_snapshot(snapshot);
                self.node_step(to, NodeEvent::SnapshotArrived { from, shard, base, snapshot })
            }
            WireMessage::Heartbeat(term, sent_at) => self.handle_heartbeat(from, to, term, sent_at),
            WireMessage::HeartbeatAck(term, sent_at, unheard) => {
                self.handle_last_contact(from, to, term, unheard)?;
                self.handle_heartbeat_ack(from, to, term, sent_at)
            }
        }
    }

    /// Passes an event to a node core and executes the resulting commands.
    pub(super) fn node_step(&mut self, id: NodeId, event: NodeEvent) -> Result<(), Violation> {
        self.notify_clock_freeze(id)?;
        let now = self.clock(id);
        let mut commands = Vec::new();
        let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) else {
            return Ok(());
        };
        process.core.step(now, &process.applied.control, event, &mut commands);
        for command in commands {
            self.execute_node_command(id, command)?;
        }
        Ok(())
    }

    pub(super) fn execute_node_command(&mut self, id: NodeId, command: NodeCommand) -> Result<(), Violation> {
        match command {
            NodeCommand::Write { seq, records } => self.write(id, seq, records)?,
            // Long calls run during one second in five.
            NodeCommand::Send { to, message: PeerMessage::ToLeader(ToLeader::CaughtUp { shards }) }
                if self.now / (1000 * MS) % 5 == 4 =>
            {
                self.send(
                    id,
                    to,
                    WireMessage::Peer(PeerMessage::ToLeader(ToLeader::WaitingForCalls { shards })),
                );
            }
            NodeCommand::Send { to, message } => self.send(id, to, WireMessage::Peer(message)),
            NodeCommand::SendAppends { to, ranges } => self.send_appends(id, to, ranges)?,
            NodeCommand::SendFetched { to, ranges } => {
                let mut parts = Vec::new();
                for range in ranges {
                    let entries =
                        self.read_log(id, range.shard.shard, range.previous.position, range.last)?;
                    parts.push(range.with_entries(entries));
                }
                self.send(id, to, WireMessage::Peer(PeerMessage::Fetched(parts)));
            }
            NodeCommand::SendSnapshot { to, shard } => {
                let snapshot = self.nodes[&id].disk.snapshot(shard.shard);
                self.log_trace(|| format!("{id} sends {to} a snapshot of shard {}", shard.shard));
                self.send(id, to, WireMessage::Snapshot(shard, snapshot));
            }
            NodeCommand::DiscardSnapshot { .. } => {}
            NodeCommand::Serving { shard } => self.start_serving(id, shard)?,
            NodeCommand::NotServing { shard } => {
                self.log_trace(|| format!("{id} stops serving shard {} under {}", shard.shard, shard.epoch));
                if let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) {
                    process.served.remove(&shard.shard);
                    process.held_shards.remove(&shard.shard);
                }
            }
            NodeCommand::Drain { shards } => {
                let boot = self.nodes[&id].boot;
                let delay = self.random.range(0, 150) * MS;
                if let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) {
                    process.held_shards.extend(shards.iter().copied());
                }
                self.queue.push(self.now + delay, ClusterEvent::Drained(id, boot, shards));
            }
            NodeCommand::Resume { shards } => {
                if let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) {
                    shards.iter().for_each(|shard| {
                        process.held_shards.remove(shard);
                    });
                }
            }
            NodeCommand::LeaseUntil(expiry) => {
                if let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) {
                    process.lease_until = expiry;
                }
            }
            NodeCommand::Sequenced { shard, position } => self.handle_sequenced(id, shard, position),
            NodeCommand::Rejected { .. } => {}
            NodeCommand::Committed { shard, position } => self.handle_committed(id, shard, position)?,
            NodeCommand::Apply { shard, upto } => self.apply_state(id, shard, upto)?,
        }
        Ok(())
    }

    /// Sends ranges of the log. Some are large enough to fill the send window, and are cut at a random entry.
    fn send_appends(&mut self, id: NodeId, to: NodeId, ranges: Vec<AppendRange>) -> Result<(), Violation> {
        let has_large_ranges = !self.faults_disabled && matches!(self.setup.mix, Mix::Laggards | Mix::Damage);
        let (mut appends, mut reports) = (Vec::new(), Vec::new());
        for mut range in ranges {
            let (previous, last) = (range.previous.position, range.last);
            if has_large_ranges && last > previous && self.random.permille(LARGE_RANGE_PERMILLE) {
                range.last = Position(self.random.range(previous.0, last.0));
                let bytes = if range.last > previous { SEND_WINDOW_BYTES } else { 0 };
                reports.push(SentRange {
                    shard: range.shard,
                    last: range.last,
                    bytes,
                    is_cut: range.last < last,
                });
            }
            let entries = self.read_log(id, range.shard.shard, previous, range.last)?;
            appends.push(range.with_entries(entries));
        }
        self.send(id, to, WireMessage::Peer(PeerMessage::Append(appends)));
        if !reports.is_empty() {
            self.queue.push(self.now, ClusterEvent::AppendsSent(id, self.nodes[&id].boot, to, reports));
        }
        Ok(())
    }

    fn read_log(
        &self,
        id: NodeId,
        shard: ShardId,
        previous: Position,
        last: Position,
    ) -> Result<Vec<shardloom_sharding::protocol::messages::Entry>, Violation> {
        let disk = &self.nodes[&id].disk.shards[shard.index()];
        if previous < disk.base.position || last > disk.last() || previous > last {
            return Err(Violation(format!("(a) shard {shard}: {id} is to send what its log does not hold")));
        }
        Ok(disk.read(previous, last))
    }

    fn write(&mut self, id: NodeId, seq: WriteSeq, records: Vec<Record>) -> Result<(), Violation> {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        for record in records {
            if let Record::Append { shard, previous, .. } = &record {
                let disk = &node.disk.shards[shard.index()];
                if (previous.position.0 as usize) < disk.state.len() || previous.position > disk.last() {
                    return Err(Violation(format!(
                        "(a) shard {shard}: {id} writes after {}, but its state ends at {} and its log at {}",
                        previous.position,
                        disk.state.len(),
                        disk.last()
                    )));
                }
            }
            if self.trace && !matches!(record, Record::Seal { .. }) {
                println!("{:>9.3} ms  {id} writes {} {record:?}", self.now as f64 / MS as f64, seq.0);
            }
            node.disk.write(seq, record);
        }
        self.sync(id);
        Ok(())
    }

    fn sync(&mut self, id: NodeId) {
        let faults_disabled = self.faults_disabled;
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let (boot, lag, newest) = (node.boot, node.disk_lag, node.disk.newest_unsynced());
        let Some(process) = node.process.as_mut().filter(|process| !process.syncing) else { return };
        if let Some(last_write) = newest {
            process.syncing = true;
            let slow = !faults_disabled && self.random.permille(30);
            let delay =
                if slow { self.random.range(1, 300) * MS } else { self.random.range(100_000, 4 * MS) };
            self.queue.push(self.now + delay + lag, ClusterEvent::Synced(id, boot, last_write));
        }
    }

    pub(super) fn synced(&mut self, id: NodeId, boot: Boot, last_write: WriteSeq) -> Result<(), Violation> {
        if !self.is_running(id, boot) {
            return Ok(());
        }
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk.sync(last_write);
            if let Some(process) = node.process.as_mut() {
                process.syncing = false;
            }
        }
        self.node_step(id, NodeEvent::Durable { upto: last_write })?;
        self.sync(id);
        Ok(())
    }

    fn start_serving(&mut self, id: NodeId, shard: ShardEpoch) -> Result<(), Violation> {
        self.log_trace(|| format!("{id} serves shard {} under {}", shard.shard, shard.epoch));
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let visible_values = node.disk.shards[shard.shard.index()].visible_values();
        if let Some(process) = node.process.as_mut() {
            process.served.insert(shard.shard, ServedShard { epoch: shard.epoch, ..ServedShard::default() });
            process.held_shards.remove(&shard.shard);
        }
        self.oracle.check_serving(shard, id, &visible_values)
    }

    fn apply_state(&mut self, id: NodeId, shard: ShardId, last_position: Position) -> Result<(), Violation> {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let disk = &node.disk.shards[shard.index()];
        let start = disk.state.len();
        if last_position > disk.last() || (start as u64) < disk.base.position.0.min(last_position.0) {
            return Err(Violation(format!(
                "(a) shard {shard}: {id} is to apply up to {last_position}, its state ends at {start}, and its log holds {} to {}",
                disk.base.position,
                disk.last()
            )));
        }
        node.disk.apply(shard, last_position);
        let state = node.disk.shards[shard.index()].state.clone();
        if self.random.permille(if self.faults_disabled { 0 } else { 30 }) {
            self.queue.push(self.now + self.random.range(0, 200) * MS, ClusterEvent::Checkpoint(id));
        }
        self.oracle.check_applied(shard, id, start, &state[start..])
    }

    pub(super) fn checkpoint(&mut self, id: NodeId) -> Result<(), Violation> {
        let shard = ShardId(self.random.range(0, u64::from(self.setup.shards) - 1) as u32);
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.process.is_some()) else { return Ok(()) };
        let last_position = node.disk.checkpoint(shard);
        let retained_count = self.random.range(0, 4);
        let last_position = Position(last_position.0.saturating_sub(retained_count));
        let position_before = |entries| Position(last_position.0.saturating_sub(entries));
        let beyond = RetentionCutoff {
            lagging: position_before(LOG_RETAINED_ENTRIES),
            snapshot: position_before(2 * LOG_RETAINED_ENTRIES),
        };
        self.node_step(id, NodeEvent::Compact { shard, upto: last_position, retention: beyond })
    }

    /// Passes an event to a leader core and executes the resulting commands.
    pub(super) fn leader_step(&mut self, id: NodeId, event: LeaderEvent) -> Result<(), Violation> {
        self.notify_clock_freeze(id)?;
        let now = self.clock(id);
        let mut commands = Vec::new();
        let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) else {
            return Ok(());
        };
        process.leader.step(now, &process.applied.control, event, &mut commands);
        self.execute_leader_commands(id, commands)
    }

    pub(super) fn execute_leader_commands(
        &mut self,
        id: NodeId,
        commands: Vec<LeaderCommand>,
    ) -> Result<(), Violation> {
        let leader_term = self.nodes.get(&id).and_then(|node| node.process.as_ref()?.leader_term);
        for command in commands {
            match command {
                LeaderCommand::Send { to, message } => {
                    self.send(id, to, WireMessage::Peer(PeerMessage::FromLeader(message)));
                }
                LeaderCommand::Propose { write_id, changes } => {
                    self.log_trace(|| format!("{id} proposes {changes:?}"));
                    let term = leader_term.unwrap_or_default();
                    self.start_write(ControlWrite {
                        from: id,
                        term,
                        decision: LeaderDecision::Propose(changes),
                        ticket: Some(write_id),
                    });
                }
                LeaderCommand::Commit { write_id, epoch, term, shards } => {
                    self.log_trace(|| format!("{id} commits {epoch} for {shards:?} in term {term}"));
                    let decision = LeaderDecision::Commit(term, epoch, shards);
                    let term = leader_term.unwrap_or_default();
                    self.start_write(ControlWrite { from: id, term, decision, ticket: Some(write_id) });
                }
                LeaderCommand::SetLeaseBound { .. } if !self.log.at_level_4 => {}
                LeaderCommand::SetLeaseBound { write_id, term, ms } => {
                    self.log_trace(|| format!("{id} lets leases run for {ms} ms, in term {term}"));
                    let decision = LeaderDecision::BoundLeases(term, ms);
                    let term = leader_term.unwrap_or_default();
                    self.start_write(ControlWrite { from: id, term, decision, ticket: Some(write_id) });
                }
                LeaderCommand::Quarantine { write_id, node, outages, .. } => {
                    self.log_trace(|| format!("{id} has {node} quarantined after {outages} outages"));
                    let mut members = self.log.newest.members.clone();
                    let live = |member: &&mut Member| {
                        member.replica.node == node && member.status == MemberStatus::Live
                    };
                    members
                        .iter_mut()
                        .filter(live)
                        .for_each(|member| member.status = MemberStatus::Quarantined);
                    let (decision, term) =
                        (LeaderDecision::Members(members), leader_term.unwrap_or_default());
                    self.start_write(ControlWrite { from: id, term, decision, ticket: Some(write_id) });
                }
                LeaderCommand::Alarm(alarm) => self.log_trace(|| format!("{id}: {alarm:?}")),
            }
        }
        Ok(())
    }
}
