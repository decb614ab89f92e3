//! Checks the fault tolerance calculation against simulated clusters: a failure that it calls survivable is
//! survived, and one that it calls fatal is not.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::plan::Zone;
use shardloom_sharding::tolerance::{Availability, NodeCondition, Topology};

use super::SimulationConfig;
use super::control_log::{ControlWrite, LeaderDecision};
use super::oracle::Violation;
use super::simulation::{ClusterSimulation, MS};
use crate::random::Random;
use crate::rules::RuleSet;

/// How long a cluster may take to accept writes on all shards after a failure, in ms.
const RECOVERY_MS: u64 = 20_000;
/// The time that moves take to finish, in ms.
const SETTLE_MS: u64 = 5_000;
/// How long a probe write may take, in ms.
const PROBE_MS: u64 = 300;
/// The latency of a hung operation, in ns: longer than any run.
const HANG: u64 = 3_600_000 * MS;
/// The maximum number of successive failures in a run.
const ROUNDS: usize = 3;

/// The number of failures of each kind that a run has checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// Survivable failures of arbitrary nodes.
    pub node_failures: usize,
    /// Survivable losses of a zone.
    pub zone_failures: usize,
    /// Survivable failures in which nodes hung instead of crashing.
    pub hangs: usize,
    /// Failures that were predicted to be fatal.
    pub fatal_failures: usize,
}

/// Runs a cluster with random voters, replicas and zones through successive failures. Fails if a prediction
/// is wrong or the protocol breaks a guarantee.
pub fn run_failures(rules: RuleSet, seed: u64, trace: bool) -> Result<Coverage, Violation> {
    let mut random = Random::new(seed);
    let nodes = random.range(3, 7);
    let setup = SimulationConfig {
        nodes,
        voters: nodes.min(*random.pick(&[3, 5, 5])),
        shards: random.range(4, 8) as u32,
        replicas: *random.pick(&[1, 2, 3, 3, 3, 4, 5]),
        call_every_ms: 40,
        ..SimulationConfig::from_seed(rules, seed)
    };
    let mut sim = ClusterSimulation::new(setup, seed, trace);
    sim.faults_disabled = true;
    let mut scenario = Scenario { world: sim, failed: BTreeSet::new(), coverage: Coverage::default() };
    scenario.expect_recovery("the start")?;
    scenario.assign_zones()?;
    for _ in 0..ROUNDS {
        scenario.fail_within_tolerance()?;
        // The simulated Raft group would elect a hung node, so no election may follow a hang.
        if scenario.coverage.hangs > 0 {
            return Ok(scenario.coverage);
        }
    }
    scenario.fail_beyond_tolerance()?;
    Ok(scenario.coverage)
}

struct Scenario {
    world: ClusterSimulation,
    failed: BTreeSet<NodeId>,
    coverage: Coverage,
}

impl Scenario {
    fn advance(&mut self, ms: u64) -> Result<(), Violation> {
        let end = self.world.now + ms * MS;
        while self.world.now < end {
            self.world.run_next_event()?;
        }
        Ok(())
    }

    fn append(&mut self, decision: LeaderDecision) {
        if let Some(from) = self.world.log.leader {
            self.world.start_write(ControlWrite { from, term: self.world.log.term, decision, ticket: None });
        }
    }

    /// Puts the nodes into random zones. The resulting moves may still be in progress on return.
    fn assign_zones(&mut self) -> Result<(), Violation> {
        let zones = self.world.random.range(2, 4);
        let mut members = self.world.log.newest.members.clone();
        for member in &mut members {
            member.zone = Zone(self.world.random.range(1, zones) as u32);
        }
        self.append(LeaderDecision::Members(members));
        let delay = self.world.random.range(20, 1_000);
        self.advance(delay)
    }

    fn nodes(&self) -> BTreeMap<NodeId, NodeCondition> {
        let members = self.world.log.newest.members.iter();
        let conditions = members.map(|member| {
            let (id, disk) = (member.replica.node, member.replica.disk);
            let availability = if self.failed.contains(&id) { Availability::Down } else { Availability::Up };
            (id, NodeCondition { disk, zone: member.zone.0.to_string(), availability })
        });
        conditions.collect()
    }

    fn topology(&self) -> Topology {
        Topology::new(&self.nodes(), &self.world.log.voters, &self.world.log.newest.control)
    }

    fn pick_live_nodes(&mut self, count: usize) -> BTreeSet<NodeId> {
        let mut live: Vec<NodeId> = self.nodes().into_keys().filter(|id| !self.failed.contains(id)).collect();
        live.sort_by_cached_key(|_| self.world.random.bits());
        live.into_iter().take(count).collect()
    }

    /// Fails a zone that is not critical, or as many nodes as are tolerated.
    fn fail_within_tolerance(&mut self) -> Result<(), Violation> {
        let (tolerance, nodes) = (self.topology().tolerance(), self.nodes());
        let zone = self.pick_live_nodes(1).first().map(|id| nodes[id].zone.clone()).unwrap_or_default();
        let victims = if !tolerance.critical_zones.contains_key(&zone) && self.world.random.permille(600) {
            self.coverage.zone_failures += 1;
            nodes.iter().filter(|(_, node)| node.zone == zone).map(|(id, _)| *id).collect()
        } else if tolerance.node_failures > 0 {
            self.coverage.node_failures += 1;
            self.pick_live_nodes(tolerance.node_failures)
        } else {
            return Ok(());
        };
        let keeps_leader = self.world.log.leader.is_some_and(|leader| !victims.contains(&leader));
        if keeps_leader && self.world.random.permille(400) {
            self.hang(&victims);
        } else {
            victims.iter().for_each(|id| self.world.crash(*id));
        }
        self.failed.extend(&victims);
        self.expect_recovery(&format!("the failure of {victims:?} with {tolerance:?}"))
    }

    /// Leaves the nodes running, but hangs the disk or the application of the control log.
    fn hang(&mut self, victims: &BTreeSet<NodeId>) {
        self.coverage.hangs += 1;
        let hangs_disk = self.world.random.permille(500);
        for node in self.world.nodes.values_mut().filter(|node| victims.contains(&node.id)) {
            if hangs_disk {
                node.disk_lag = HANG;
            } else {
                node.lag = HANG;
            }
        }
        // Like a deploy, an empty proposal moves no shard, but later grants depend on it.
        self.append(LeaderDecision::Propose(Vec::new()));
    }

    /// Crashes nodes whose loss is predicted to be fatal.
    fn fail_beyond_tolerance(&mut self) -> Result<(), Violation> {
        self.advance(SETTLE_MS)?;
        let topology = self.topology();
        let victims = self.pick_live_nodes(topology.tolerance().node_failures + 1);
        let impact = topology.impact(&victims);
        if impact.is_survivable() {
            return Ok(());
        }
        self.coverage.fatal_failures += 1;
        victims.iter().for_each(|id| self.world.crash(*id));
        self.failed.extend(&victims);
        match self.recovers()? {
            true => Err(Violation(format!("survived the failure of {victims:?} despite {impact:?}"))),
            false => Ok(()),
        }
    }

    fn expect_recovery(&mut self, failure: &str) -> Result<(), Violation> {
        match self.recovers()? {
            true => Ok(()),
            false => Err(Violation(format!("(live) no recovery after {failure}: {}", self.world.unserved()))),
        }
    }

    /// Returns whether every shard commits a write on a healthy owner in time.
    fn recovers(&mut self) -> Result<bool, Violation> {
        let deadline = self.world.now + RECOVERY_MS * MS;
        while self.world.now < deadline {
            if self.probe()? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn probe(&mut self) -> Result<bool, Violation> {
        let mut writes = Vec::new();
        for shard in (0..self.world.setup.shards).map(ShardId) {
            let Some(owner) = self.world.pick_owner(shard) else { continue };
            let position_before = self.world.nodes[&owner].disk.shards[shard.index()].last();
            self.world.writes += 1;
            self.world.execute_write(owner, shard, self.world.writes)?;
            writes.push((shard, owner, position_before));
        }
        self.advance(PROBE_MS)?;
        let committed = writes.iter().filter(|(shard, owner, position_before)| {
            let process = self.world.nodes[owner].process.as_ref();
            let served_shard = process.and_then(|process| process.served.get(shard));
            !self.failed.contains(owner)
                && served_shard.is_some_and(|served_shard| served_shard.committed > *position_before)
        });
        Ok(committed.count() == self.world.setup.shards as usize && self.world.all_served())
    }
}
