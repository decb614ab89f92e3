//! Fault injection and healing.

use std::time::Duration;

use shardloom_sharding::ids::{DiskId, NodeId, ShardId};
use shardloom_sharding::plan::{Member, MemberStatus};
use shardloom_sharding::protocol::node::NodeEvent;
use shardloom_sharding::protocol::timing::Timing;

use super::Mix;
use super::control_log::{ControlWrite, LeaderDecision};
use super::disk::Disk;
use super::oracle::Violation;
use super::queue::ClusterEvent;
use super::simulation::{ClusterSimulation, MS, member};

/// The delay after which a shard continues with half of its replicas. It is short enough to expire within a
/// run.
const SHRINK_AFTER: Duration = Duration::from_millis(1500);

impl ClusterSimulation {
    pub(super) fn inject_fault(&mut self) -> Result<(), Violation> {
        if self.faults_disabled {
            return Ok(());
        }
        let pause = self.random.range(self.setup.fault_every_ms / 4, self.setup.fault_every_ms * 2);
        self.queue.push(self.now + pause * MS, ClusterEvent::Fault);
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        let id = *self.random.pick(&ids);
        let roll = match self.setup.mix {
            Mix::All | Mix::Doubts => self.random.range(0, 99),
            Mix::Laggards => *self.random.pick(&[68, 68, 76, 76, 86, 86, 86, 30]),
            Mix::Disks => *self.random.pick(&[0, 0, 30, 45, 76, 82, 82, 95]),
            Mix::Sites => *self.random.pick(&[100, 100, 100, 101, 0, 86]),
            Mix::Leases => *self.random.pick(&[0, 0, 30, 45, 45, 68, 68, 86, 102]),
            Mix::Standstills => *self.random.pick(&[30, 30, 30, 0, 68, 76]),
            Mix::OldDisk | Mix::OldDiskUnnoticed => *self.random.pick(&[0, 30, 45, 76, 103, 104]),
            Mix::Damage => *self.random.pick(&[0, 22, 45, 68, 76, 105, 105, 106, 106]),
        };
        match roll {
            0..22 => {
                self.crash(id);
                let delay = self.down_time();
                self.queue.push(self.now + delay, ClusterEvent::Start(id));
            }
            22..25 => {
                self.log_trace(|| "the power fails".into());
                for id in ids {
                    self.crash(id);
                    let delay = self.random.range(5, 400) * MS;
                    self.queue.push(self.now + delay, ClusterEvent::Start(id));
                }
            }
            25..42 => self.pause(id),
            42..60 => self.isolate(id, &ids),
            60..68 => self.cut_link(&ids),
            68..76 => self.elect(),
            76..82 => self.change_members(id),
            82..86 => self.wipe(id),
            86..91 => {
                let lag = self.random.range(0, 1200) * MS;
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.lag = if node.lag == 0 { lag } else { 0 };
                }
            }
            91..95 => {
                let lag = self.random.range(0, 700) * MS;
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.disk_lag = if node.disk_lag == 0 { lag } else { 0 };
                }
            }
            100 => self.split(&ids),
            101 => {
                if let Some(leader) = self.log.leader {
                    self.queue.push(self.now, ClusterEvent::ChangeVoters(leader, self.log.term));
                }
            }
            102 => self.log.at_level_4 = true,
            103 => self.copy_disk(id),
            104 => self.restore_old_disk(id),
            105 => {
                self.damage(id);
                let delay = self.down_time();
                self.queue.push(self.now + delay, ClusterEvent::Start(id));
            }
            106 => self.damage_while_running(id)?,
            _ => {
                self.log_trace(|| format!("{id} is about to end"));
                self.node_step(id, NodeEvent::Leave)?;
            }
        }
        Ok(())
    }

    /// Returns the timing settings for a node that starts now.
    pub(super) fn timing(&mut self) -> Timing {
        let base = Timing { shrink_after: SHRINK_AFTER, ..Timing::DEFAULT };
        if self.setup.mix != Mix::Leases {
            return base;
        }
        let lease = Duration::from_millis(*self.random.pick(&[400, 1000, 1000, 4000]));
        let heartbeats = Duration::from_millis(*self.random.pick(&[100, 100, 500]));
        base.with_lease(lease).with_heartbeats(heartbeats)
    }

    /// Partitions the leader, one other voter and all learners from the rest. After a delay, the leader
    /// changes the voters.
    fn split(&mut self, ids: &[NodeId]) {
        let Some(leader) = self.log.leader else { return };
        let voters = self.voters();
        let second = *self.random.pick(&voters);
        let is_here = |id: &NodeId| *id == leader || *id == second || !voters.contains(id);
        let (first_side, there): (Vec<NodeId>, Vec<NodeId>) = ids.iter().copied().partition(is_here);
        self.log_trace(|| format!("{first_side:?} and {there:?} do not hear each other"));
        let links =
            first_side.iter().flat_map(|a| there.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect();
        self.cut_temporarily(links);
        let delay = self.random.range(100, 1500) * MS;
        self.queue.push(self.now + delay, ClusterEvent::ChangeVoters(leader, self.log.term));
    }

    /// Saves a copy of a node's disk.
    fn copy_disk(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.get_mut(&id).filter(|node| node.copy.is_none()) {
            let mut disk = node.disk.clone();
            disk.crash(0);
            node.copy = Some((disk, node.boot, node.saved.clone()));
            self.log_trace(|| format!("{id} is copied"));
        }
    }

    /// Restarts a node from an older copy of its disk. This happens once per run, and to at most a minority
    /// of any shard's replicas. If the rollback is detected, it is equivalent to losing the disk.
    fn restore_old_disk(&mut self, id: NodeId) {
        let Some((disk, boot, saved)) = self.nodes.get_mut(&id).and_then(|node| node.copy.take()) else {
            return;
        };
        if self.wiped || self.setup.replicas < 3 || self.is_sole_replica(id) {
            return;
        }
        if self.setup.mix == Mix::OldDisk {
            return self.wipe(id);
        }
        self.wiped = true;
        self.crash(id);
        self.log_trace(|| format!("{id} is as it was in boot {boot}"));
        self.queue.remove_node_events(id);
        if let Some(node) = self.nodes.get_mut(&id) {
            (node.disk, node.boot, node.saved) = (disk, boot, saved);
        }
        self.queue.push(self.now + 100 * MS, ClusterEvent::Start(id));
    }

    fn down_time(&mut self) -> u64 {
        if self.random.permille(400) {
            self.random.range(5, 60) * MS
        } else {
            self.random.range(60, 3500) * MS
        }
    }

    pub(super) fn crash(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.process.is_some()) else { return };
        node.process = None;
        node.paused = None;
        let persisted_count = self.random.range(0, node.disk.queued() as u64) as usize;
        node.disk.crash(persisted_count);
        self.log_trace(|| format!("{id} crashes; {persisted_count} queued records were on the disk"));
    }

    /// Crashes a node and corrupts the state of some of its shards. A shard is never corrupted on two disks
    /// at once.
    fn damage(&mut self, id: NodeId) {
        self.crash(id);
        for shard in (0..self.setup.shards).map(ShardId) {
            let is_damaged_elsewhere = self.nodes.values().any(|node| node.disk.is_damaged(shard));
            if is_damaged_elsewhere || self.random.permille(500) {
                continue;
            }
            self.log_trace(|| format!("the state of shard {shard} on {id} is damaged"));
            if let Some(node) = self.nodes.get_mut(&id) {
                node.disk.damage(shard);
            }
        }
    }

    /// Corrupts the state of one shard on a running node, which detects it at once.
    fn damage_while_running(&mut self, id: NodeId) -> Result<(), Violation> {
        let shard = ShardId(self.random.range(0, u64::from(self.setup.shards) - 1) as u32);
        let is_damaged_elsewhere = self.nodes.values().any(|node| node.disk.is_damaged(shard));
        let node = self
            .nodes
            .get_mut(&id)
            .filter(|node| node.process.is_some() && node.paused.is_none() && !is_damaged_elsewhere);
        if !node.is_some_and(|node| node.disk.damage_in_use(shard)) {
            return Ok(());
        }
        self.log_trace(|| format!("{id} finds the state of shard {shard} damaged"));
        self.node_step(id, NodeEvent::StateDamaged { shard })
    }

    /// Returns the replicas whose state is still corrupted.
    pub(super) fn damaged(&self) -> Vec<(NodeId, ShardId)> {
        let shards = || (0..self.setup.shards).map(ShardId);
        let damaged_shards = |id: NodeId| {
            let disk = &self.nodes[&id].disk;
            shards().filter(move |shard| disk.is_damaged(*shard)).map(move |shard| (id, shard))
        };
        self.nodes.keys().flat_map(|id| damaged_shards(*id)).collect()
    }

    fn pause(&mut self, id: NodeId) {
        let delay = self.down_time();
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.paused.is_none()) else { return };
        (node.paused, node.paused_at) = (Some(Vec::new()), self.now);
        self.log_trace(|| format!("{id} pauses for {} ms", delay / MS));
        self.queue.push(self.now + delay, ClusterEvent::Resume(id));
    }

    fn isolate(&mut self, id: NodeId, ids: &[NodeId]) {
        let mut links = Vec::new();
        for other in ids.iter().filter(|other| **other != id) {
            links.extend([(id, *other), (*other, id)]);
        }
        self.log_trace(|| format!("{id} is cut off"));
        self.cut_temporarily(links);
    }

    fn cut_link(&mut self, ids: &[NodeId]) {
        let (a, b) = (*self.random.pick(ids), *self.random.pick(ids));
        if a != b {
            self.log_trace(|| format!("{a} no longer reaches {b}"));
            let mut links = vec![(a, b)];
            if self.random.permille(500) {
                links.push((b, a));
            }
            self.cut_temporarily(links);
        }
    }

    fn cut_temporarily(&mut self, links: Vec<(NodeId, NodeId)>) {
        let delay = self.down_time() * 2;
        self.cut_links.extend(links.iter().copied());
        self.queue.push(self.now + delay, ClusterEvent::RestoreLinks(links));
    }

    /// Starts or ends a drain, or adds a node.
    fn change_members(&mut self, id: NodeId) {
        let mut members = self.log.newest.members.clone();
        let new_id = NodeId(self.nodes.len() as u64 + 1);
        if self.random.permille(400) && new_id.0 <= self.setup.nodes + 2 {
            let mut node = self.nodes[&id].clone();
            node.id = new_id;
            node.disk_id = DiskId(new_id.0 * 100);
            node.disk = Disk::new(self.setup.shards);
            node.boot = shardloom_sharding::ids::Boot(0);
            (node.process, node.paused, node.copy) = (None, None, None);
            node.saved = self.log.newest.clone();
            members.push(member(new_id, node.disk_id));
            self.nodes.insert(new_id, node);
            self.queue.push(self.now + MS, ClusterEvent::Start(new_id));
            self.log_trace(|| format!("{new_id} joins"));
        } else {
            let live = members.iter().filter(|member| member.status == MemberStatus::Live).count();
            for member in members.iter_mut().filter(|member| member.replica.node == id) {
                member.status = match member.status {
                    MemberStatus::Live if live > usize::from(self.setup.replicas) => MemberStatus::Draining,
                    _ => MemberStatus::Live,
                };
                self.log_trace(|| format!("{id} is {:?}", member.status));
            }
        }
        self.write_members(members);
    }

    fn write_members(&mut self, members: Vec<Member>) {
        if let Some(leader) = self.log.leader {
            let term = self.log.term;
            self.start_write(ControlWrite {
                from: leader,
                term,
                decision: LeaderDecision::Members(members),
                ticket: None,
            });
        }
    }

    /// Erases a node's disk. This happens once per run, and to at most a minority of any shard's replicas.
    fn wipe(&mut self, id: NodeId) {
        if self.wiped || self.setup.replicas < 3 || self.is_sole_replica(id) {
            return;
        }
        self.wiped = true;
        self.crash(id);
        self.log_trace(|| format!("{id} loses its disk"));
        let shards = self.setup.shards;
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk = Disk::new(shards);
            node.disk_id = DiskId(node.disk_id.0 + 1);
        }
        let disk = self.nodes[&id].disk_id;
        let mut members = self.log.newest.members.clone();
        members
            .iter_mut()
            .filter(|member| member.replica.node == id)
            .for_each(|member| member.replica.disk = disk);
        self.write_members(members);
        self.queue.push(self.now + 100 * MS, ClusterEvent::Start(id));
    }

    /// Returns whether this node is, or is about to become, the only replica of some shard.
    fn is_sole_replica(&self, id: NodeId) -> bool {
        let control = &self.log.newest.control;
        let committed = control.committed();
        committed.shards().any(|shard| committed.replicas(shard).all(|replica| replica.node == id))
            || control
                .pending_proposals()
                .any(|(_, next)| next.replicas.iter().all(|replica| replica.node == id))
    }

    /// Ends all faults: restores links, resumes and starts all nodes, and removes lag.
    pub(super) fn heal(&mut self) {
        self.log_trace(|| "all is well again".into());
        self.faults_disabled = true;
        self.cut_links.clear();
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            self.queue.push(self.now, ClusterEvent::Resume(id));
            self.queue.push(self.now + MS, ClusterEvent::Start(id));
            if let Some(node) = self.nodes.get_mut(&id) {
                (node.lag, node.disk_lag) = (0, 0);
            }
        }
        if self.log.leader.is_none_or(|leader| !self.has_majority(leader)) {
            self.leaderless_since = None;
        }
    }

    fn owner_serves(&self, shard: ShardId) -> bool {
        let control = &self.log.newest.control;
        let (epoch, owner) = (control.committed().epoch(shard), control.committed().owner(shard));
        let Some(node) = owner.and_then(|owner| self.nodes.get(&owner)) else { return false };
        let Some(process) = &node.process else { return false };
        node.paused.is_none()
            && process.core.serving(shard) == Some(epoch)
            && node.clock(self.now) < process.lease_until
    }

    pub(super) fn all_served(&self) -> bool {
        (0..self.setup.shards).all(|shard| self.owner_serves(ShardId(shard)))
    }

    pub(super) fn unserved(&self) -> String {
        let control = &self.log.newest.control;
        let shards = (0..self.setup.shards).map(ShardId).filter(|shard| !self.owner_serves(*shard));
        let list: Vec<String> = shards.map(|shard| format!("{shard}: {:?}", control.row(shard))).collect();
        list.join("; ")
    }

    /// Reads every shard at its owner.
    pub(super) fn final_reads(&mut self) -> Result<(), Violation> {
        for shard in (0..self.setup.shards).map(ShardId) {
            let owner = self.log.newest.control.committed().owner(shard).filter(|_| self.owner_serves(shard));
            if let Some(owner) = owner {
                self.read(owner, shard)?;
            }
        }
        Ok(())
    }
}
