//! One fault under load. The load consists of:
//! - per-client counters, whose replies are checked immediately;
//! - shared objects, whose histories are checked at the end;
//! - messages and timers, each of which must take effect exactly once;
//! - rooms with subscribers and sockets.

use std::sync::atomic::AtomicU64;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::delay::{self, Evidence, Links};
use shardloom_harness::durable_calls::{DurableCallLoad, DurableCallStats};
use shardloom_harness::live::{LiveLoad, LiveStats};
use shardloom_harness::load::{CounterLoad, LoadReport};
use shardloom_harness::shared::record::SharedStats;
use shardloom_harness::shared::{SharedLoad, SharedReport};

use super::admin_load::{AdminLoad, AdminStats};
use super::kinds::{FaultKind, wait_until_healthy};
use super::members;

/// The guest and workload name of the per-client counters. The shared load also uses it.
const WORKLOAD: &str = "counter";
/// The number of clients that send messages and set timers. It is small, because their calls are not
/// measured.
const STORED_CLIENTS: usize = 4;
/// The time that the load runs before the fault, and after its last step.
const BEFORE: Duration = Duration::from_secs(2);
const AFTER: Duration = Duration::from_secs(6);
/// The time that a node may take to restart on another build.
const RESTART_TIMEOUT: Duration = Duration::from_secs(90);

/// The parameters of one run.
pub(super) struct FaultRun<'a> {
    pub(super) kind: FaultKind,
    /// The 1-based run number.
    pub(super) number: usize,
    /// The number of clients in each load.
    pub(super) clients: usize,
    pub(super) seed: u64,
    /// Whether admin operations run concurrently.
    pub(super) with_operator: bool,
    /// Whether the nodes start on the previous release and are upgraded during the run.
    pub(super) with_upgrade: bool,
    /// The links to delay. Only for [`FaultKind::Delay`].
    pub(super) links: Option<&'a Links>,
}

/// The clients' observations in one run.
pub(super) struct RunResults {
    pub(super) counters: LoadReport,
    pub(super) record: SharedReport,
    pub(super) summary: SharedStats,
    pub(super) durable_calls: DurableCallStats,
    pub(super) feed_stats: LiveStats,
    /// Details of the fault that its kind does not imply.
    pub(super) details: String,
    /// The concurrent admin activity.
    pub(super) admin_stats: Option<AdminStats>,
    /// The results of the deadline probes. Only for [`FaultKind::Delay`].
    pub(super) delay: Option<Evidence>,
}

/// Deploys the workloads of the loads.
pub(super) fn deploy(cluster: &Cluster) -> Result<()> {
    SharedLoad::deploy(cluster)?;
    SharedLoad::deploy_gateway(cluster)?;
    DurableCallLoad::deploy(cluster)?;
    LiveLoad::deploy(cluster)
}

/// Deploys the deadline probes and routes all peer traffic through relays.
pub(super) fn prepare_delay(cluster: &mut Cluster) -> Result<Links> {
    delay::deploy(cluster)?;
    Links::install(cluster)
}

/// Disables quarantine, which repeated faults would trigger, and the cooldown after a weigher moves a shard.
pub(super) fn disable_flap_protection(cluster: &Cluster) -> Result<()> {
    cluster.cli(&["settings", "set", "flap_limit=0", "cool_down=0s"]).map(drop)
}

impl FaultRun<'_> {
    /// Starts the loads, injects the fault, and waits until the cluster has recovered.
    pub(super) fn execute(&self, cluster: &mut Cluster) -> Result<RunResults> {
        wait_until_healthy(cluster)?;
        let victims = self.kind.victims(cluster, self.seed as usize)?;
        if let (Some(fault), Some(victim)) = (self.kind.fault(), victims.first()) {
            fault.prepare(cluster, *victim)?;
            wait_until_healthy(cluster)?;
        }
        let urls = |faulty: bool| -> Vec<String> {
            let nodes = (0..cluster.size()).filter(|index| victims.contains(index) == faulty);
            nodes.map(|index| cluster.url(index, "")).collect()
        };
        // An upgrade stops every node once.
        let (steady, faulty) = if self.with_upgrade {
            (Vec::new(), [urls(false), urls(true)].concat())
        } else {
            (urls(false), urls(true))
        };
        let name = format!("{:?}-{}-{}", self.kind, self.seed, self.number);
        let nodes = if steady.is_empty() { faulty.clone() } else { steady.clone() };
        let counter_load = CounterLoad::new(WORKLOAD, nodes, self.clients, &format!("{name}-own"));
        let clients = self.clients;
        let nodes = cluster.urls();
        let durable_load = DurableCallLoad { nodes, clients: STORED_CLIENTS, name: format!("{name}-stored") };
        let live = LiveLoad::new(cluster, &name, self.seed)?;
        let shared_load = SharedLoad {
            with_gateway: true,
            healthy: steady,
            faulty,
            clients,
            seed: self.seed,
            name,
            completed: AtomicU64::new(0),
        };
        let (mut details, mut delay) = (String::new(), None);
        let admin_load =
            self.with_operator.then(|| AdminLoad::new(cluster, self.kind, self.seed)).transpose()?;
        let load = || {
            counter_load.run_during(|| {
                shared_load.run_during(|| {
                    let mut action = || {
                        thread::sleep(BEFORE);
                        if self.with_upgrade {
                            upgrade(
                                cluster,
                                (0..cluster.size()).filter(|node| !victims.contains(node)).take(1),
                            )?;
                            // A node that the fault itself restarts comes back on this build.
                            victims.iter().for_each(|victim| cluster.node_mut(*victim).binary = None);
                        }
                        if let Some(links) = self.links {
                            delay =
                                Some(delay::inject(cluster, links, &victims, &shared_load.name, self.seed)?);
                        } else {
                            details = self.kind.inject(cluster, &victims, self.seed)?;
                        }
                        live.mark_healed();
                        thread::sleep(AFTER);
                        if let Some(victim) = victims.first().filter(|_| self.with_operator) {
                            details += &members::change(cluster, *victim, self.seed)?;
                        }
                        if self.with_upgrade {
                            upgrade(cluster, 0..cluster.size())?;
                        }
                        Ok(())
                    };
                    let admin_stats = match admin_load {
                        Some(admin_load) => Some(admin_load.during(action)?),
                        None => action().map(|()| None)?,
                    };
                    wait_until_healthy(cluster)?;
                    if self.with_upgrade {
                        cluster.wait_for_format_level()?;
                    }
                    Ok(admin_stats)
                })
            })
        };
        let results = live.run_during(|| durable_load.run_during(load));
        let ((((admin_stats, record), counters), durable_results), feed_stats) =
            results.with_context(|| details.clone())?;
        let summary = record.stats();
        ensure!(counters.writes > 0 && summary.writes > 0, "the load wrote nothing");
        Ok(RunResults {
            counters,
            record,
            summary,
            durable_calls: durable_results,
            feed_stats,
            details,
            admin_stats,
            delay,
        })
    }
}

/// Restarts these nodes on the current build, one at a time.
fn upgrade(cluster: &mut Cluster, nodes: impl Iterator<Item = usize>) -> Result<()> {
    for node in nodes {
        cluster.node_mut(node).binary = None;
        cluster.terminate(node)?;
        cluster.restart(node)?;
        cluster.wait_for_members(cluster.size(), RESTART_TIMEOUT)?;
    }
    Ok(())
}

impl RunResults {
    /// Checks that every reply was correct and, unless `may_fail` is set, that every call succeeded.
    pub(super) fn check(&self, may_fail: bool) -> Result<()> {
        if let Some(evidence) = &self.delay {
            evidence.verify()?;
            self.record.verify_strictly_linearizable()?;
        }
        if may_fail {
            self.counters.verify_safety()?;
            return self.record.verify_safety();
        }
        self.counters.verify()?;
        self.record.verify()
    }

    /// Returns the longest latency of a call through an unaffected node.
    pub(super) fn slowest(&self) -> Duration {
        self.counters.slowest.max(self.record.slowest)
    }

    pub(super) fn format_line(&self) -> String {
        let SharedStats { operations, writes, gateway_writes, pending, keys, longest_gap: gap } =
            self.summary;
        let DurableCallStats { payments, lines, runs } = self.durable_calls;
        let admin_stats = self.admin_stats.map(|stats| stats.to_string()).unwrap_or_default();
        let feed_stats = self.feed_stats;
        let delay = self.delay.as_ref().map(|evidence| evidence.summary().to_string()).unwrap_or_default();
        format!(
            "own {} calls, {} of them writes; shared {operations} operations, {writes} of them writes, \
             {gateway_writes} through the gateway, on {keys} keys, {pending} pending, {} replayed; \
             {} messages and {runs} runs of timers, each once; {feed_stats}; gap {gap:.3?}, slowest {:.3?}; {delay}{} {admin_stats}",
            self.counters.calls,
            self.counters.writes,
            self.record.replayed,
            payments + lines,
            self.slowest(),
            self.details
        )
    }
}
