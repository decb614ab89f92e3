//! The simulation of a whole cluster from one seed: its clock, network and event dispatch.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_sharding::ids::{Boot, DiskId, NodeId, Term};
use shardloom_sharding::plan::{Member, MemberStatus, PlanSettings, Zone};
use shardloom_sharding::protocol::earlier_leaders::LastHeartbeats;
use shardloom_sharding::protocol::leader::{LeaderCore, LeaderEvent, LeaderSettings};
use shardloom_sharding::protocol::node::{ChangedShards, NodeCore, NodeEvent};
use shardloom_sharding::protocol::timing::{Time, Timing};

use super::control_log::{AppliedState, ControlLog};
use super::disk::Disk;
use super::node::{NodeProcess, SimNode};
use super::oracle::{Oracle, Violation};
use super::queue::{ClusterEvent, EventQueue, WireMessage};
use super::retries::RetryState;
use super::{Mix, RunStats, SimulationConfig};
use crate::random::Random;

/// A millisecond of simulated time, in ns.
pub(super) const MS: u64 = 1_000_000;

/// A simulated cluster.
pub struct ClusterSimulation {
    pub(super) setup: SimulationConfig,
    pub(super) random: Random,
    pub(super) now: u64,
    pub(super) queue: EventQueue,
    pub(super) nodes: BTreeMap<NodeId, SimNode>,
    pub(super) log: ControlLog,
    pub(super) oracle: Oracle,
    /// Directed links that drop all messages.
    pub(super) cut_links: BTreeSet<(NodeId, NodeId)>,
    /// Whether fault injection is off.
    pub(super) faults_disabled: bool,
    pub(super) leaderless_since: Option<u64>,
    pub(super) writes: u64,
    /// The ID of the write that is being appended to a log.
    pub(super) current_write: u64,
    pub(super) retries: RetryState,
    pub(super) wiped: bool,
    pub(super) events: u64,
    pub(super) trace: bool,
}

impl ClusterSimulation {
    /// Creates a cluster whose nodes all start at time zero.
    pub fn new(setup: SimulationConfig, seed: u64, trace: bool) -> ClusterSimulation {
        let mut random = Random::new(seed);
        let ids: Vec<NodeId> = (1..=setup.nodes).map(NodeId).collect();
        let members: Vec<Member> = ids.iter().map(|id| member(*id, DiskId(id.0 * 100))).collect();
        let voters = ids.iter().copied().take(setup.voters as usize).collect();
        let mut log = ControlLog::new(setup.shards, members.clone(), voters, setup.rules);
        // With this mix, an upgrade completes while faults are being injected.
        log.at_level_4 = setup.mix != Mix::Leases;
        let node = |id: NodeId, random: &mut Random| SimNode {
            id,
            disk_id: DiskId(id.0 * 100),
            boot: Boot(0),
            disk: Disk::new(setup.shards),
            process: None,
            paused: None,
            paused_at: 0,
            term: Term(0),
            saved: AppliedState::new(setup.shards, members.clone(), setup.rules),
            clock: (random.range(0, 1000) * MS, random.range(9950, 10_050)),
            stopped_ns: 0,
            missed: 0,
            timing: Timing::DEFAULT,
            copy: None,
            lag: 0,
            disk_lag: 0,
        };
        let nodes = ids.iter().map(|id| (*id, node(*id, &mut random))).collect();
        let mut sim = ClusterSimulation {
            random,
            now: 0,
            queue: EventQueue::default(),
            nodes,
            log,
            oracle: Oracle::new(setup.shards),
            cut_links: BTreeSet::new(),
            faults_disabled: false,
            leaderless_since: None,
            writes: 0,
            current_write: 0,
            retries: RetryState::new(),
            wiped: false,
            events: 0,
            trace,
            setup,
        };
        for id in ids {
            sim.queue.push(0, ClusterEvent::Start(id));
        }
        for event in [ClusterEvent::Heartbeat, ClusterEvent::Election, ClusterEvent::Client] {
            sim.queue.push(1, event);
        }
        sim.queue.push(2500 * MS, ClusterEvent::Fault);
        sim
    }

    /// Runs the fault phase, then continues until the cluster has recovered.
    pub fn run(mut self) -> Result<RunStats, Violation> {
        let faults_end = self.setup.storm_ms * MS;
        while self.now < faults_end {
            self.run_next_event()?;
        }
        self.heal();
        let healed_at = self.now;
        let mut recovered_at = None;
        while self.now < healed_at + self.setup.recovery_ms * MS {
            self.run_next_event()?;
            if self.all_served() {
                recovered_at = Some(self.now - healed_at);
                break;
            }
        }
        let Some(recovered_at) = recovered_at else {
            return Err(Violation(format!(
                "(live) not all shards are served {} ms after the last fault: {}",
                self.setup.recovery_ms,
                self.unserved()
            )));
        };
        // Check once more that all acknowledged writes are readable.
        let end = self.now + 2000 * MS;
        while self.now < end {
            self.run_next_event()?;
        }
        self.final_reads()?;
        while let Some((id, shard)) = self.damaged().first() {
            if self.now > end + self.setup.recovery_ms * MS {
                return Err(Violation(format!("(live) {id} has not got the state of shard {shard} again")));
            }
            self.run_next_event()?;
        }
        Ok(RunStats { recovered_ms: recovered_at / MS, events: self.events, replies: self.oracle.replies })
    }

    pub(super) fn run_next_event(&mut self) -> Result<(), Violation> {
        let Some((due_time, event)) = self.queue.pop() else {
            return Err(Violation("nothing is to happen".into()));
        };
        self.now = self.now.max(due_time);
        self.events += 1;
        self.handle_event(event)
    }

    fn handle_event(&mut self, event: ClusterEvent) -> Result<(), Violation> {
        if let Some(id) = target_node(&event)
            && let Some(deferred) = self.nodes.get_mut(&id).and_then(|node| node.paused.as_mut())
        {
            deferred.push(event);
            return Ok(());
        }
        match event {
            ClusterEvent::Tick(id, boot) => self.tick(id, boot),
            ClusterEvent::Deliver(from, to, wire) => self.deliver(from, to, wire),
            ClusterEvent::Synced(id, boot, last_write) => self.synced(id, boot, last_write),
            ClusterEvent::Apply(id, boot) => self.apply(id, boot),
            ClusterEvent::AppendsSent(id, boot, to, ranges) if self.is_running(id, boot) => {
                self.node_step(id, NodeEvent::AppendsSent { to, ranges })
            }
            ClusterEvent::AppendsSent(..) => Ok(()),
            ClusterEvent::Drained(id, boot, shards) => match self.is_running(id, boot) {
                true => self.node_step(id, NodeEvent::Drained { shards }),
                false => Ok(()),
            },
            ClusterEvent::Checkpoint(id) => self.checkpoint(id),
            ClusterEvent::Depose(id, boot, term) => self.depose(id, boot, term),
            ClusterEvent::Heartbeat => self.heartbeat(),
            ClusterEvent::Election => self.election(),
            ClusterEvent::Decide => self.decide(),
            ClusterEvent::Client => self.client_step(),
            ClusterEvent::Fault => self.inject_fault(),
            ClusterEvent::Start(id) => self.start(id),
            ClusterEvent::Resume(id) => self.resume(id),
            ClusterEvent::ChangeVoters(id, term) => self.change_voters(id, term),
            ClusterEvent::RestoreLinks(links) => {
                links.iter().for_each(|link| {
                    self.cut_links.remove(link);
                });
                Ok(())
            }
        }
    }

    pub(super) fn log_trace(&self, text: impl FnOnce() -> String) {
        if self.trace {
            println!("{:>9.3} ms  {}", self.now as f64 / MS as f64, text());
        }
    }

    pub(super) fn is_running(&self, id: NodeId, boot: Boot) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.process.is_some() && node.boot == boot)
    }

    pub(super) fn clock(&self, id: NodeId) -> Time {
        self.nodes.get(&id).map_or(Time(0), |node| node.clock(self.now))
    }

    /// Starts a node from its disk.
    pub(super) fn start(&mut self, id: NodeId) -> Result<(), Violation> {
        let (rules, setup, now) = (self.setup.rules, self.setup, self.now);
        let timing = self.timing();
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        if node.process.is_some() {
            return Ok(());
        }
        node.boot = Boot(node.boot.0 + 1);
        node.timing = timing;
        let boot = node.boot;
        let plan = PlanSettings { replicas: setup.replicas, threshold_percent: 10, moves_max: Some(4) };
        let settings = LeaderSettings { timing, plan, moves_in_flight: 4 };
        let core =
            NodeCore::with_rules(rules, node.replica(), boot, timing, setup.shards, node.disk.stored());
        let process = NodeProcess {
            core,
            leader: LeaderCore::with_rules(rules, settings),
            applied: node.saved.clone(),
            applying: false,
            syncing: false,
            served: BTreeMap::new(),
            held_shards: BTreeSet::new(),
            lease_until: Time(0),
            election_won: None,
            leader_term: None,
            written: Vec::new(),
            acked: BTreeMap::new(),
            last_heard: LastHeartbeats::new(node.clock(now)),
            electors: Vec::new(),
            unheard: BTreeMap::new(),
            acks_valid_from: Time(0),
            voters: Vec::new(),
        };
        let (newest, members) = (process.applied.control.newest_proposal(), process.applied.members.clone());
        let leases = process.applied.leases;
        node.process = Some(process);
        self.log_trace(|| format!("{id} starts, boot {boot}"));
        self.queue.push(now + self.random.range(1, 50) * MS, ClusterEvent::Tick(id, boot));
        self.leader_step(id, LeaderEvent::Members(members))?;
        self.leader_step(id, LeaderEvent::Leases(leases))?;
        self.node_step(id, NodeEvent::Applied { changed: ChangedShards::All, newest_proposal: newest })
    }

    pub(super) fn resume(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some(deferred_events) = node.paused.take() else { return Ok(()) };
        let paused_at = node.paused_at;
        self.account_for_pause(id, paused_at);
        self.log_trace(|| format!("{id} goes on"));
        for event in deferred_events {
            self.handle_event(event)?;
        }
        Ok(())
    }

    fn tick(&mut self, id: NodeId, boot: Boot) -> Result<(), Violation> {
        if !self.is_running(id, boot) {
            return Ok(());
        }
        self.queue.push(self.now + 50 * MS + self.random.range(0, 3) * MS, ClusterEvent::Tick(id, boot));
        self.leader_step(id, LeaderEvent::Tick)?;
        self.node_step(id, NodeEvent::Tick)
    }

    /// Sends a message. The network may drop, delay, duplicate or reorder it, but never corrupts it.
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, wire: WireMessage) {
        if from == to {
            self.queue.push(self.now, ClusterEvent::Deliver(from, to, wire));
            return;
        }
        let (loss, duplication) = if self.faults_disabled { (0, 0) } else { (self.setup.loss_permille, 10) };
        if self.cut_links.contains(&(from, to)) || self.random.permille(loss) {
            return;
        }
        let bulk = if matches!(wire, WireMessage::Snapshot(..)) { self.random.range(1, 50) * MS } else { 0 };
        let copies = 1 + u64::from(self.random.permille(duplication));
        for _ in 0..copies {
            let slow = !self.faults_disabled && self.random.permille(20);
            let delay =
                if slow { self.random.range(1, 800) * MS } else { self.random.range(100_000, 3 * MS) };
            self.queue.push(self.now + delay + bulk, ClusterEvent::Deliver(from, to, wire.clone()));
        }
    }
}

/// Returns a live member with capacity 1.
pub(super) fn member(node: NodeId, disk: DiskId) -> Member {
    let replica = shardloom_sharding::ids::Replica { node, disk };
    Member { replica, capacity: 1, zone: Zone(node.0 as u32), status: MemberStatus::Live }
}

/// Returns the node whose pause defers this event, if any.
fn target_node(event: &ClusterEvent) -> Option<NodeId> {
    match event {
        ClusterEvent::Tick(id, _)
        | ClusterEvent::Deliver(_, id, _)
        | ClusterEvent::Synced(id, _, _)
        | ClusterEvent::Apply(id, _)
        | ClusterEvent::AppendsSent(id, ..)
        | ClusterEvent::Drained(id, _, _)
        | ClusterEvent::Checkpoint(id)
        | ClusterEvent::ChangeVoters(id, _)
        | ClusterEvent::Depose(id, _, _) => Some(*id),
        ClusterEvent::Heartbeat
        | ClusterEvent::Election
        | ClusterEvent::Decide
        | ClusterEvent::Client
        | ClusterEvent::Fault
        | ClusterEvent::Start(_)
        | ClusterEvent::Resume(_)
        | ClusterEvent::RestoreLinks(_) => None,
    }
}
