//! `cargo xtask bench formation`: many node processes join a cluster of one. Measures the time and CPU until
//! the shards are balanced, and until the shards of a killed node or leader are served again.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::{Value, json};
use shardloom_api::moves::Moves;
use shardloom_api::nodes::{Node, NodeState};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::Cluster;

use super::samples::Samples;
use super::state::usage::ResourceUsage;
use super::{WORKLOAD, prepare, probe};

/// The interval between checks of the balance. Each check costs the nodes CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time that the cluster may take to balance.
const BALANCED_TIMEOUT: Duration = Duration::from_secs(900);
/// The time that a shard may take to be served again.
const SERVED_TIMEOUT: Duration = Duration::from_secs(120);
/// The time over which idle CPU usage is measured.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// The imbalance that the planner tolerates, as in the setting `balance_threshold`.
const THRESHOLD: f64 = 0.1;

/// Measure how a large cluster of real processes forms, balances and fails over.
#[derive(Args)]
pub(crate) struct FormationBench {
    /// The number of nodes.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u8).range(3..))]
    nodes: u8,
    /// The number of shards. Each node must get at least 32.
    #[arg(long, default_value_t = 10_000)]
    shards: u32,
    /// The number of runs. Each kills one node, and then the leader.
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Override a setting on every node, such as `timings.peer_idle_ms=60000`. Can be repeated.
    #[arg(long, value_name = "SECTION.NAME=VALUE")]
    set: Vec<String>,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

/// The measurements of one kind of failover.
#[derive(Default)]
struct FailoverSamples {
    time: Samples,
    cpu: Samples,
}

impl FormationBench {
    pub(crate) fn run(self) -> Result<()> {
        prepare()?;
        let nodes = usize::from(self.nodes);
        let flags = self.set.iter().map(|setting| format!("--set={setting}")).collect();
        let mut cluster =
            Cluster::start_with(ClusterOptions { shards: self.shards, flags, ..ClusterOptions::new(1)? })?;
        // Repeated kills must not quarantine a node.
        cluster.cli(&["settings", "set", "flap_limit=0"])?;
        let first_epoch = cluster.status(0)?.epoch;
        let (started, cpu_before) = (Instant::now(), cpu_time(&cluster)?);
        (1..nodes).try_for_each(|_| cluster.join().map(drop))?;
        wait_until_balanced(&cluster)?;
        let (balanced, balance_cpu) = (started.elapsed(), cpu_time(&cluster)? - cpu_before);
        let entries = cluster.status(0)?.epoch - first_epoch;
        let shards = cluster.shards(0)?;
        let epochs: BTreeSet<u64> = shards.iter().map(|shard| shard.epoch).collect();
        let sets: BTreeSet<BTreeSet<&String>> =
            shards.iter().map(|shard| shard.replicas.iter().collect()).collect();
        eprintln!("balanced after {balanced:.1?}");

        cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
        let cpu_before = cpu_time(&cluster)?;
        thread::sleep(IDLE_TIME);
        let idle_cores = (cpu_time(&cluster)? - cpu_before).div_duration_f64(IDLE_TIME);

        let (mut of_node, mut of_leader) = (FailoverSamples::default(), FailoverSamples::default());
        for run in 0..self.runs {
            let follower = (cluster.leader()? + 1 + run % (nodes - 1)) % nodes;
            of_node.measure(&mut cluster, follower)?;
            let leader = cluster.leader()?;
            of_leader.measure(&mut cluster, leader)?;
            eprintln!("run {} of {} done", run + 1, self.runs);
        }

        if self.json {
            let value = json!({
                "nodes": nodes, "shards": self.shards, "balanced_s": balanced.as_secs_f64(),
                "balance_cpu_s": balance_cpu.as_secs_f64(), "control_entries": entries, "epochs": epochs.len(),
                "replica_sets": sets.len(), "idle_cores": idle_cores,
                "killed_node": of_node.to_json(), "killed_leader": of_leader.to_json(),
            });
            println!("{}", serde_json::to_string_pretty(&value)?);
            return Ok(());
        }
        println!("{} shards from one node to {nodes}", self.shards);
        println!(
            "balanced after {balanced:.1?}, with {balance_cpu:.1?} of CPU and {entries} control log entries"
        );
        println!("the map has {} epochs and {} replica sets", epochs.len(), sets.len());
        println!("idle, all nodes together use {idle_cores:.2} cores");
        for (name, samples) in [("node", &of_node), ("leader", &of_leader)] {
            println!("{}", samples.time.format_line(&format!("kill -9 of a {name} until served")));
            println!("{}", samples.cpu.format_line("  CPU of the other nodes in that time"));
        }
        Ok(())
    }
}

impl FailoverSamples {
    /// Kills `victim`, and measures until a sample of its shards and of other shards have all answered a
    /// call. Then restores the cluster.
    fn measure(&mut self, cluster: &mut Cluster, victim: usize) -> Result<()> {
        let ingress = (victim + 1) % cluster.size();
        let keys = probe::find_keys(cluster, ingress, &cluster.id_of(victim)?)?;
        let started = Instant::now();
        cluster.kill(victim)?;
        let cpu_before = cpu_time(cluster)?;
        for key in keys.victims.iter().chain(&keys.others) {
            cluster.wait("a shard to be served", SERVED_TIMEOUT, |cluster| {
                cluster.call(ingress, WORKLOAD, key, "get", b"")?.ensure_ok()
            })?;
        }
        self.time.add(started.elapsed());
        self.cpu.add(cpu_time(cluster)? - cpu_before);
        cluster.wait("all shards to be served", SERVED_TIMEOUT, |cluster| {
            let totals = cluster.status(ingress)?.shards;
            ensure!(totals.all_served(), "{totals:?}");
            Ok(())
        })?;
        cluster.restart(victim)?;
        wait_until_balanced(cluster)
    }

    fn to_json(&self) -> Value {
        json!({ "served": self.time.to_json(), "cpu": self.cpu.to_json() })
    }
}

/// Returns the CPU time that the running nodes have used.
fn cpu_time(cluster: &Cluster) -> Result<Duration> {
    let usage = ResourceUsage::from_pids(cluster.running().filter_map(|node| node.pid()))?;
    Ok(Duration::from_secs_f64(usage.cpu_s))
}

fn wait_until_balanced(cluster: &Cluster) -> Result<()> {
    let started = Instant::now();
    while let Err(error) = check_balance(cluster) {
        if started.elapsed() >= BALANCED_TIMEOUT {
            return Err(error).with_context(|| format!("not balanced after {BALANCED_TIMEOUT:?}"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Succeeds if no move is left, and all nodes are live and have their share of the shards and replicas.
fn check_balance(cluster: &Cluster) -> Result<()> {
    let moves: Moves = cluster.admin(0, "GET", "/v1/moves").send()?.ensure_ok()?.json()?;
    ensure!(moves.in_flight + moves.waiting == 0, "{} moves are left", moves.in_flight + moves.waiting);
    let nodes: Vec<Node> = cluster.admin(0, "GET", "/v1/nodes").send()?.ensure_ok()?.json()?;
    let live = nodes.iter().filter(|node| node.state == NodeState::Live).count();
    ensure!(live == cluster.size(), "{live} of {} nodes are live", cluster.size());
    let owned: Vec<u32> = nodes.iter().map(|node| node.shards_owned).collect();
    let held: Vec<u32> = nodes.iter().map(|node| node.shards_held).collect();
    for counts in [owned, held] {
        let share = f64::from(counts.iter().sum::<u32>()) / live as f64;
        let is_balanced = |count: &u32| (f64::from(*count) - share).abs() <= (share * THRESHOLD).max(1.0);
        ensure!(counts.iter().all(is_balanced), "the nodes have {counts:?} shards");
    }
    Ok(())
}
