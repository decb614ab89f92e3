//! Injects a seeded sequence of faults, counts their effects, and restarts nodes as a service manager would.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{fs, mem, thread};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use shardloom_api::nodes::NodeState;
use shardloom_harness::cluster::{EXIT_TIMEOUT, READY_TIMEOUT};
use shardloom_harness::random::Random;
use shardloom_harness::{Cluster, disk_filler};
use shardloom_preload::world::{MILLISECOND, SECOND};
use shardloom_preload::{log, world};

use crate::faults::{disks, links, sleep_up_to};
use crate::plan::{FaultKind, Plan, Stream, name};
use crate::probes;
use crate::report::{FAULT_SOURCE, FaultCounts};

/// The number of kinds that a seed picks. Few kinds make repetitions and particular combinations likely.
const KINDS_PER_RUN: usize = 5;
/// The longest time until the next fault or the repair. It exceeds every timeout that detects a failure.
const FAULT_DURATION_MAX: Duration = Duration::from_secs(8);
/// The longest time without faults.
const CALM_DURATION_MAX: Duration = Duration::from_secs(4);
/// The longest time between the restarts of two nodes. A majority elects a leader and recovers within it.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(5);
/// After the last fault, all nodes must be ready and all shards replicated within this time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Larger steps would expire the idempotency keys and delay the timers on which the checkers rely.
const CLOCK_STEPS_SECONDS: [i64; 4] = [-20, -2, 2, 20];

pub(crate) struct Nemesis {
    pub(crate) kinds: Vec<FaultKind>,
    pub(crate) counts: FaultCounts,
    random: Random,
    /// The faults since the last repair, each with the count of its effect before it.
    active: Vec<(FaultKind, u64)>,
    full_disks: BTreeSet<usize>,
    /// The only node whose files are damaged, so that every shard keeps an intact majority.
    damaged_node: Option<usize>,
    identity: disks::IdentityGuard,
    /// The nodes that may exit because of a disk fault.
    may_exit: BTreeSet<usize>,
    removed_node: Option<usize>,
}

impl Nemesis {
    pub(crate) fn new(plan: &Plan) -> Self {
        let (mut random, mut kinds) = (plan.random(Stream::Faults), plan.options.faults.clone());
        if kinds.is_empty() {
            kinds.extend((0..KINDS_PER_RUN).map(|_| *random.pick(FaultKind::value_variants())));
        }
        Self {
            kinds,
            counts: FaultCounts::new(),
            random,
            active: Vec::new(),
            full_disks: BTreeSet::new(),
            damaged_node: None,
            identity: disks::IdentityGuard::default(),
            may_exit: BTreeSet::new(),
            removed_node: None,
        }
    }

    /// Injects up to three faults at a time, and checks that the cluster recovers after the last.
    pub(crate) fn run_for(&mut self, cluster: &mut Cluster, duration: Duration) -> Result<()> {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            sleep_up_to(&mut self.random, CALM_DURATION_MAX);
            for _ in 0..*self.random.pick(&[1, 1, 2, 2, 3]) {
                let kind = *self.random.pick(&self.kinds);
                // Clients have a fixed list of nodes.
                self.inject(cluster, if kind == FaultKind::Replace { FaultKind::Kill } else { kind })?;
                sleep_up_to(&mut self.random, FAULT_DURATION_MAX);
            }
            self.heal(cluster)?;
        }
        self.check_recovery(cluster)
    }

    /// Starts a fault, and returns the node at its center.
    pub(crate) fn inject(&mut self, cluster: &mut Cluster, kind: FaultKind) -> Result<usize> {
        self.reap(cluster)?;
        let mut nodes = self.shuffled_members(cluster);
        if matches!(kind, FaultKind::BadSector | FaultKind::FlippedBit) {
            nodes = vec![*self.damaged_node.get_or_insert(nodes[0])];
        }
        self.counts.entry(kind).or_default().injections += 1;
        self.active.push((kind, world().effects(kind.effect())));
        let details = self
            .strike(cluster, kind, &nodes)
            .with_context(|| format!("during the fault {}", name(&kind)))?;
        let target = if kind == FaultKind::Blackout {
            "all nodes".to_owned()
        } else {
            format!("node-{}", nodes[0] + 1)
        };
        log(FAULT_SOURCE, format!("{} at {target} {details}", name(&kind)).trim_end());
        Ok(nodes[0])
    }

    fn strike(&mut self, cluster: &mut Cluster, kind: FaultKind, nodes: &[usize]) -> Result<String> {
        let (victim, random) = (nodes[0], &mut self.random);
        let (node, machine) = (cluster.node_mut(victim), &world().machines[victim]);
        match kind {
            FaultKind::Kill | FaultKind::Terminate | FaultKind::Pause if !node.is_started() => {}
            FaultKind::Kill => node.kill()?,
            FaultKind::Terminate => {
                // A paused node, or one whose disk hangs, may not stop by itself.
                if let Err(error) = node.terminate(EXIT_TIMEOUT) {
                    ensure!(self.active.len() > 1, error);
                    node.kill()?;
                }
            }
            FaultKind::Pause => node.pause()?,
            FaultKind::Replace => self.replace(cluster, victim)?,
            FaultKind::Partition
            | FaultKind::Cut
            | FaultKind::OneWayCut
            | FaultKind::Loss
            | FaultKind::Duplication
            | FaultKind::Jitter
            | FaultKind::Hold => return Ok(links::inject(kind, nodes, random)),
            FaultKind::ClockStep => {
                let seconds = *random.pick(&CLOCK_STEPS_SECONDS);
                machine.wall_clock_offset.set(seconds * SECOND as i64);
                return Ok(format!("by {seconds} s"));
            }
            FaultKind::SlowSync => {
                let delay_ms = *random.pick(&[50, 500, 3_000]);
                machine.sync_delay.set(delay_ms * MILLISECOND);
                return Ok(format!("by up to {delay_ms} ms"));
            }
            FaultKind::HungSync => machine.syncs_hang.set(true),
            FaultKind::FailedSync => {
                self.may_exit.insert(victim);
                machine.syncs_fail.set(true);
            }
            FaultKind::PowerCut | FaultKind::Blackout => {
                let victims = if kind == FaultKind::Blackout { nodes } else { &nodes[..1] };
                match random.below(3) {
                    0 => disks::pause_between_syncs(victim, random),
                    1 => disks::accumulate_unsynced(victims, random),
                    _ => {}
                }
                for node in victims {
                    // Undoing a removal takes space.
                    if self.full_disks.remove(node) {
                        disks::free_space(cluster.node(*node))?;
                    }
                    disks::cut_power(cluster.node_mut(*node), random)?;
                }
            }
            FaultKind::FullDisk => {
                self.may_exit.insert(victim);
                self.full_disks.insert(victim);
                disk_filler::fill(&node.data_directory())?;
            }
            FaultKind::BadSector | FaultKind::FlippedBit => {
                self.may_exit.insert(victim);
                // Most files are read only at startup.
                if node.is_started() && random.percent(70) {
                    node.kill()?;
                }
                return disks::damage(kind, node, &mut self.identity, random);
            }
        }
        Ok(String::new())
    }

    /// Adds a node, and then drains and removes another. A run does this at most once.
    fn replace(&mut self, cluster: &mut Cluster, node: usize) -> Result<()> {
        if self.removed_node.is_some() {
            return cluster.kill(node);
        }
        let id = cluster.id_of(node)?;
        cluster.join()?;
        cluster.wait_for_members(cluster.size(), READY_TIMEOUT)?;
        cluster.cli(&["node", "drain", &id])?;
        cluster.cli(&["node", "remove", &id])?;
        self.removed_node = Some(node);
        cluster.node_mut(node).wait_for_exit(EXIT_TIMEOUT).map(drop)
    }

    /// Ends all faults, except for damage to files.
    pub(crate) fn heal(&mut self, cluster: &mut Cluster) -> Result<()> {
        log(FAULT_SOURCE, "all healed");
        self.reap(cluster)?;
        links::heal();
        for node in mem::take(&mut self.full_disks) {
            disks::free_space(cluster.node(node))?;
        }
        for index in self.members(cluster) {
            let (node, machine) = (cluster.node_mut(index), &world().machines[index]);
            machine.wall_clock_offset.take();
            machine.sync_delay.take();
            machine.syncs_hang.take();
            // The writes that a failed sync did not store are gone when the node reads them again.
            if machine.syncs_fail.take() && !node.is_started() {
                disks::cut_power(node, &mut self.random)?;
            }
            if node.is_started() {
                node.resume()?;
            }
        }
        // The first majority may have to recover without the node that knows the most.
        for node in self.shuffled_members(cluster) {
            if !cluster.node(node).is_started() {
                sleep_up_to(&mut self.random, RESTART_DELAY_MAX);
                cluster.restart(node)?;
            }
        }
        self.count_effects();
        Ok(())
    }

    /// Checks that all nodes become ready, that all shards get their replicas back, and that each node then
    /// serves every key.
    pub(crate) fn check_recovery(&mut self, cluster: &mut Cluster) -> Result<()> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        while let Err(error) =
            self.members(cluster).into_iter().try_for_each(|node| check_health(cluster, node))
        {
            ensure!(
                Instant::now() < deadline,
                "no recovery within {RECOVERY_TIMEOUT:?} of the last fault: {error:#}"
            );
            thread::sleep(RECOVERY_POLL_INTERVAL);
            self.restart_stopped(cluster)?;
        }
        self.count_effects();
        self.check_no_damage_reported(cluster)?;
        probes::check_ready_nodes_serve(cluster, probes::FAILOVER_TIMEOUT)
    }

    pub(crate) fn restart_stopped(&self, cluster: &mut Cluster) -> Result<()> {
        self.reap(cluster)?;
        for node in self.members(cluster) {
            if !cluster.node(node).is_started() {
                cluster.restart(node)?;
            }
        }
        Ok(())
    }

    /// Collects the nodes that have exited by themselves. Fails unless a disk fault explains that.
    fn reap(&self, cluster: &mut Cluster) -> Result<()> {
        for node in self.members(cluster) {
            if cluster.node_mut(node).check_alive().is_err() {
                let status = cluster.node_mut(node).wait_for_exit(EXIT_TIMEOUT)?;
                ensure!(
                    self.may_exit.contains(&node) && status.code().is_some(),
                    "node-{} has stopped ({status}): {}",
                    node + 1,
                    cluster.node(node).log_tail().lines().last().unwrap_or_default()
                );
            }
        }
        Ok(())
    }

    /// The other replicas can hide a missing sync, but the node itself notices the loss.
    fn check_no_damage_reported(&self, cluster: &Cluster) -> Result<()> {
        for node in (0..cluster.size()).filter(|node| Some(*node) != self.damaged_node) {
            let log = fs::read_to_string(cluster.node(node).log_path())?;
            if let Some(line) = log.lines().find(|line| disks::reports_own_damage(line)) {
                bail!("node-{} has lost synced data from an intact disk: {line}", node + 1);
            }
        }
        Ok(())
    }

    fn count_effects(&mut self) {
        self.active.sort();
        self.active.dedup_by_key(|(kind, _)| *kind);
        for (kind, before) in self.active.drain(..) {
            self.counts.entry(kind).or_default().effects += world().effects(kind.effect()) - before;
        }
        // Damage outlasts the repair.
        for kind in [FaultKind::BadSector, FaultKind::FlippedBit] {
            self.counts.entry(kind).and_modify(|count| count.effects = world().effects(kind.effect()));
        }
    }

    fn shuffled_members(&mut self, cluster: &Cluster) -> Vec<usize> {
        let mut nodes = self.members(cluster);
        nodes.sort_by_cached_key(|_| self.random.next_u64());
        nodes
    }

    fn members(&self, cluster: &Cluster) -> Vec<usize> {
        (0..cluster.size()).filter(|node| Some(*node) != self.removed_node).collect()
    }
}

fn check_health(cluster: &Cluster, node: usize) -> Result<()> {
    cluster
        .request(node, "GET", "/readyz")
        .send()
        .and_then(|reply| reply.ensure_ok())
        .with_context(|| format!("node-{} is not ready", node + 1))?;
    let status = cluster.status(node)?;
    let is_healthy = status.nodes.iter().all(|node| node.state == NodeState::Live)
        && status.shards.all_served()
        && status.shards.under_replicated == 0;
    ensure!(is_healthy, "node-{} reports {:?} and {:?}", node + 1, status.shards, status.warnings);
    Ok(())
}
