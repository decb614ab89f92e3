//! `cargo xtask bench scale`: three nodes with 10,000 shards. Measures idle memory, failover time and the
//! time to start from disk.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};
use shardloom_api::nodes::NodeState;
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;

use super::connection::{Connection, encode_call};
use super::process_stats::resident_kib;
use super::samples::Samples;
use super::start_cluster;

/// The guest that is written to, and its workload name.
const WORKLOAD: &str = "kv";
/// The number of keys written, enough for every shard to have state.
const KEYS: usize = 60_000;
/// The number of concurrent writers.
const WRITERS: usize = 16;
const VALUE_BYTES: usize = 128;
/// The idle time before memory is measured.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The timeout for all shards to be served.
const SERVED_TIMEOUT: Duration = Duration::from_secs(120);

/// Measure ten thousand shards on three nodes.
#[derive(Args)]
pub(crate) struct ScaleBench {
    /// How many shards.
    #[arg(long, default_value_t = 10_000)]
    shards: u32,
    /// How often a node is killed, and how often all are.
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

impl ScaleBench {
    pub(crate) fn run(self) -> Result<()> {
        let mut cluster = start_cluster(self.shards)?;
        cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
        let empty_mib = resident_mib(&cluster)?;
        fill(&cluster)?;
        thread::sleep(IDLE_TIME);
        let filled_mib = resident_mib(&cluster)?;
        let (mut death, mut restart) = (Samples::default(), Samples::default());
        for run in 0..self.runs {
            let leader = cluster.leader()?;
            let victim = (leader + 1 + run % 2) % cluster.size();
            cluster.kill(victim)?;
            death.add(time_until_served(&mut cluster)?);
            cluster.restart(victim)?;
            cluster.wait_for_members(cluster.size(), SERVED_TIMEOUT)?;
            cluster.wait_until_settled(SERVED_TIMEOUT)?;
            (0..cluster.size()).try_for_each(|index| cluster.kill(index))?;
            (0..cluster.size()).try_for_each(|index| cluster.restart(index))?;
            restart.add(time_until_served(&mut cluster)?);
            cluster.wait_for_members(cluster.size(), SERVED_TIMEOUT)?;
            cluster.wait_until_settled(SERVED_TIMEOUT)?;
            eprintln!("run {} of {} done", run + 1, self.runs);
        }
        if self.json {
            let value: Value = json!({ "shards": self.shards, "resident_mib_fresh": empty_mib, "resident_mib_filled": filled_mib,
                                       "after_death": death.to_json(), "from_disk": restart.to_json() });
            println!("{}", serde_json::to_string_pretty(&value)?);
        } else {
            println!(
                "{} shards, memory of a node: {empty_mib:?} MiB fresh, {filled_mib:?} MiB with {KEYS} keys",
                self.shards
            );
            println!("{}", death.format_line("kill -9 of a node until all shards are served"));
            println!("{}", restart.format_line("all nodes from disk until all shards are served"));
        }
        Ok(())
    }
}

/// Returns the time until every running node reports that all shards are served.
fn time_until_served(cluster: &mut Cluster) -> Result<Duration> {
    let started = Instant::now();
    // The survivors list the dead node as the owner of its shards until they consider it unreachable.
    cluster.wait("the failure to be detected", SERVED_TIMEOUT, |cluster| {
        let any_node = cluster.first_running()?;
        let nodes = cluster.status(any_node)?.nodes;
        let running_count = cluster.running().count();
        let live = nodes.iter().filter(|node| node.state == NodeState::Live).count();
        anyhow::ensure!(live == running_count, "{live} of {running_count} nodes are live");
        Ok(())
    })?;
    cluster.wait_until_served(SERVED_TIMEOUT)?;
    Ok(started.elapsed())
}

/// Writes every key once.
fn fill(cluster: &Cluster) -> Result<()> {
    let value = "v".repeat(VALUE_BYTES);
    run_clients(0..WRITERS, |writer| {
        let mut connection = Connection::open(cluster.node(writer % cluster.size()).addresses.http)?;
        let mut keys = (writer..KEYS).step_by(WRITERS).map(|number| format!("scale-{number}"));
        keys.try_for_each(|key| connection.exchange(&encode_call(WORKLOAD, &key, "put", &value)))
    })?;
    Ok(())
}

/// Returns each node's resident memory, in MiB.
pub(super) fn resident_mib(cluster: &Cluster) -> Result<Vec<u64>> {
    cluster
        .running()
        .map(|node| Ok(resident_kib(node.pid().context("a node is not running")?)? / 1024))
        .collect()
}
