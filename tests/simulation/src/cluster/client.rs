//! Simulated clients that write and read, and the shell's replies to them.

use shardloom_sharding::ids::{NodeId, Position, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::node::NodeEvent;
use shardloom_sharding::requests::RequestStatus;

use super::Mix;
use super::node::{PendingRead, PendingWrite};
use super::oracle::{Invocation, Violation};
use super::queue::ClusterEvent;
use super::retries::{FORWARDERS, ForwardedRequest, LOST_PERMILLE};
use super::simulation::{ClusterSimulation, MS};

/// The maximum number of writes per shard in a run. It is small because states hold the full history.
const SHARD_WRITES_MAX: u64 = 150;

impl ClusterSimulation {
    pub(super) fn client_step(&mut self) -> Result<(), Violation> {
        self.queue
            .push(self.now + self.random.range(MS, 2 * self.setup.call_every_ms * MS), ClusterEvent::Client);
        if self.setup.mix == Mix::Doubts && self.random.permille(400) {
            return self.retry_write();
        }
        let shard = ShardId(self.random.range(0, u64::from(self.setup.shards) - 1) as u32);
        let Some(id) = self.pick_owner(shard) else { return Ok(()) };
        if self.random.permille(600) && self.writes < SHARD_WRITES_MAX * u64::from(self.setup.shards) {
            return self.write_call(id, shard);
        }
        self.read(id, shard)
    }

    /// Picks a node that accepts calls for a shard. Several may do so briefly.
    pub(super) fn pick_owner(&mut self, shard: ShardId) -> Option<NodeId> {
        let is_serving = |id: &NodeId| {
            let node = &self.nodes[id];
            let Some(process) = node.process.as_ref().filter(|_| node.paused.is_none()) else { return false };
            process.served.contains_key(&shard)
                && !process.held_shards.contains(&shard)
                && self.reply_clock(*id) < process.lease_until
        };
        let candidates: Vec<NodeId> = self.nodes.keys().copied().filter(is_serving).collect();
        if candidates.is_empty() { None } else { Some(*self.random.pick(&candidates)) }
    }

    fn write_call(&mut self, id: NodeId, shard: ShardId) -> Result<(), Violation> {
        self.writes += 1;
        if self.setup.mix == Mix::Doubts {
            self.begin_request(shard);
        }
        self.execute_write(id, shard, self.writes)
    }

    /// Appends a write to the log of a shard that the node serves.
    pub(super) fn execute_write(&mut self, id: NodeId, shard: ShardId, write: u64) -> Result<(), Violation> {
        self.current_write = write;
        let epoch = self.nodes[&id].process.as_ref().map(|process| process.served[&shard].epoch);
        let Some(epoch) = epoch else { return Ok(()) };
        let batch = write.to_le_bytes().as_slice().into();
        self.node_step(id, NodeEvent::Batches { batches: vec![(ShardEpoch { shard, epoch }, batch)] })
    }

    /// Records the log position of the newest write's batch.
    pub(super) fn handle_sequenced(&mut self, id: NodeId, shard_epoch: ShardEpoch, position: Position) {
        let write = PendingWrite { id: self.current_write, invoked: self.oracle.invoked(shard_epoch.shard) };
        let process = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut());
        if let Some(served) = process.and_then(|process| process.served.get_mut(&shard_epoch.shard)) {
            served.writes.insert(position, write);
        }
    }

    /// Simulates a guest that reads the whole state. The reply is held until that state is committed.
    pub(super) fn read(&mut self, id: NodeId, shard: ShardId) -> Result<(), Violation> {
        let invocation: Invocation = self.oracle.invoked(shard);
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let disk = &node.disk.shards[shard.index()];
        let pending_read =
            PendingRead { last: disk.last(), seen_values: disk.visible_values(), invoked: invocation };
        let Some(served_shard) = node.process.as_mut().and_then(|process| process.served.get_mut(&shard))
        else {
            return Ok(());
        };
        served_shard.reads.push(pending_read);
        let shard_epoch = ShardEpoch { shard, epoch: served_shard.epoch };
        let committed = served_shard.committed;
        self.handle_committed(id, shard_epoch, committed)
    }

    /// Releases the replies that depend on the log up to `position`, if the node may still reply.
    pub(super) fn handle_committed(
        &mut self,
        id: NodeId,
        shard_epoch: ShardEpoch,
        position: Position,
    ) -> Result<(), Violation> {
        let now = self.reply_clock(id);
        let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) else {
            return Ok(());
        };
        let may_reply = process.core.may_reply(now, shard_epoch);
        let served_shard = process
            .served
            .get_mut(&shard_epoch.shard)
            .filter(|served_shard| served_shard.epoch == shard_epoch.epoch);
        let Some(served_shard) = served_shard else { return Ok(()) };
        served_shard.committed = served_shard.committed.max(position);
        let committed = served_shard.committed;
        let later = served_shard.writes.split_off(&committed.next());
        let writes = std::mem::replace(&mut served_shard.writes, later);
        let reads: Vec<PendingRead> =
            served_shard.reads.extract_if(.., |read| read.last <= committed).collect();
        if !may_reply {
            return Ok(());
        }
        for (position, write) in writes {
            self.oracle.check_write(shard_epoch, id, position, write.id, write.invoked)?;
        }
        for read in reads {
            self.oracle.check_read(shard_epoch, id, &read.seen_values, read.invoked)?;
        }
        Ok(())
    }

    /// Assigns the newest write to a random forwarding process. Its reply may be lost.
    pub(super) fn begin_request(&mut self, shard: ShardId) {
        let forwarder = self.random.range(0, FORWARDERS - 1) as usize;
        let id = self.retries.forwarders[forwarder].begin(self.now / (MS / 1000));
        self.retries.requests.insert(self.writes, ForwardedRequest { id, forwarder, shard });
        self.retries.open.push(self.writes);
        if !self.random.permille(LOST_PERMILLE) {
            self.retries.finish(self.writes);
        }
    }

    /// Resends a write with an unknown outcome to a node that serves its shard.
    pub(super) fn retry_write(&mut self) -> Result<(), Violation> {
        if self.retries.open.is_empty() {
            return Ok(());
        }
        let write = *self.random.pick(&self.retries.open);
        let ForwardedRequest { id: request, shard, .. } = self.retries.requests[&write];
        let Some(owner) = self.pick_owner(shard) else { return Ok(()) };
        let node = &self.nodes[&owner];
        let committed = node.process.as_ref().map(|process| process.served[&shard].committed);
        let request_status = self
            .retries
            .memory(&node.disk.shards[shard.index()])
            .status_with_rules(self.setup.rules, request);
        self.log_trace(|| format!("{owner} is asked for {write} on shard {shard} again: {request_status:?}"));
        match request_status {
            // The reply to this attempt may be lost as well.
            RequestStatus::New => self.execute_write(owner, shard, write),
            // Do not reply until the write is committed.
            RequestStatus::Executed(position) if Some(position) > committed => Ok(()),
            RequestStatus::Executed(_) | RequestStatus::Forgotten => {
                self.retries.finish(write);
                Ok(())
            }
        }
    }
}
