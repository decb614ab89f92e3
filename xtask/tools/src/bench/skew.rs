//! `cargo xtask bench skew`: a skewed, CPU-bound load without writes on five nodes. Measures the busiest
//! node's CPU time relative to the mean, with uniform weights and with `by-load`, and the bytes that are
//! copied.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;

use super::load_process::LoadProcess;
use super::map_watcher::{POLL_INTERVAL, ShardMapWatcher};
use super::prepare;
use super::state::usage::ResourceUsage;

const NODES: usize = 5;
/// The guest that is called, and its workload name. A call of `slow` with the body `1` computes for about a
/// millisecond.
const BUSY_WORKLOAD: &str = "faulty";
/// The guest that holds the shards' data, and its workload name.
const DATA_WORKLOAD: &str = "kv";
const VALUES_PER_SHARD: u32 = 4;
const VALUE_BYTES: usize = 4 << 10;
/// The number of concurrent writers.
const WRITERS: usize = 16;
/// The time for the load to start and for the guests to be instantiated.
const WARM_UP: Duration = Duration::from_secs(5);

/// Measure how evenly `by-load` spreads the CPU time of a skewed load over five nodes.
#[derive(Args)]
pub(crate) struct SkewBench {
    /// The number of shards.
    #[arg(long, default_value_t = 1_024)]
    shards: u32,
    /// The number of keys, which are called in a Zipf distribution.
    #[arg(long, default_value_t = 1_000)]
    keys: u32,
    /// The exponent of that distribution.
    #[arg(long, default_value_t = 0.99)]
    zipf: f64,
    /// Calls per second.
    #[arg(long, default_value_t = 600)]
    rate: u32,
    /// The length of each CPU measurement, in seconds.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// The time from setting the weigher to the start of the second measurement, in seconds.
    #[arg(long, default_value_t = 40)]
    settle: u64,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

impl SkewBench {
    pub(crate) fn run(self) -> Result<()> {
        prepare()?;
        let cluster =
            Cluster::start_with(ClusterOptions { shards: self.shards, ..ClusterOptions::new(NODES)? })?;
        for workload in [BUSY_WORKLOAD, DATA_WORKLOAD] {
            cluster.deploy(workload, workload, &[])?;
        }
        let shard_bytes = fill(&cluster, self.shards * VALUES_PER_SHARD)?;
        let _load = self.start_load(&cluster)?;
        thread::sleep(WARM_UP);
        let uniform = self.measure_cpu(&cluster)?;
        eprintln!("uniform weights: {uniform:.2?} s of CPU");

        let mut watcher = ShardMapWatcher::start(&cluster)?;
        let settled_at = Instant::now() + Duration::from_secs(self.settle);
        cluster.cli(&["weigher", "set", "--built-in", "by-load"])?;
        while Instant::now() < settled_at {
            watcher.poll(&cluster)?;
            thread::sleep(POLL_INTERVAL);
        }
        // Polling the map would add to one node's CPU time.
        let by_load = self.measure_cpu(&cluster)?;
        eprintln!("by-load: {by_load:.2?} s of CPU");
        watcher.poll(&cluster)?;

        let stored_bytes: usize = shard_bytes.values().sum();
        let copied_bytes: usize =
            watcher.copied_shards.iter().filter_map(|shard| shard_bytes.get(shard)).sum();
        let (moved, copies) = (watcher.changed_shards.len(), watcher.copied_shards.len());
        let (uniform, by_load) = (busiest_over_mean(&uniform), busiest_over_mean(&by_load));
        if self.json {
            let value = json!({
                "shards": self.shards, "keys": self.keys, "zipf": self.zipf, "rate": self.rate,
                "busiest_over_mean": { "uniform": uniform, "by_load": by_load }, "shards_moved": moved,
                "replicas_copied": copies, "bytes_copied": copied_bytes, "bytes_stored": stored_bytes,
            });
            println!("{}", serde_json::to_string_pretty(&value)?);
        } else {
            let (from, to) = (self.settle, self.settle + self.seconds);
            println!("busiest node's CPU over the mean: {uniform:.2} with uniform weights");
            println!("{from} to {to} s after setting by-load: {by_load:.2}");
            println!(
                "{moved} shards moved; {copies} replicas and {copied_bytes} of {stored_bytes} bytes copied"
            );
        }
        Ok(())
    }

    /// Starts a load that outlasts the benchmark.
    fn start_load(&self, cluster: &Cluster) -> Result<LoadProcess> {
        let seconds = 2 * (WARM_UP.as_secs() + 2 * self.seconds + self.settle);
        let mut command =
            cluster.cli_command(&["bench", BUSY_WORKLOAD, "--method", "slow", "--body", "1"])?;
        command.args(["--rate", &self.rate.to_string(), "--seconds", &seconds.to_string()]);
        command.args(["--keys", &self.keys.to_string(), "--zipf", &self.zipf.to_string()]);
        LoadProcess::start(command)
    }

    /// Returns the CPU seconds that each node uses during one measurement.
    fn measure_cpu(&self, cluster: &Cluster) -> Result<Vec<f64>> {
        let read = || -> Result<Vec<f64>> {
            cluster.running().map(|node| Ok(ResourceUsage::from_pids(node.pid())?.cpu_s)).collect()
        };
        let before = read()?;
        thread::sleep(Duration::from_secs(self.seconds));
        Ok(read()?.into_iter().zip(before).map(|(after, before)| after - before).collect())
    }
}

fn busiest_over_mean(cpu_s: &[f64]) -> f64 {
    cpu_s.iter().copied().fold(0.0, f64::max) * cpu_s.len() as f64 / cpu_s.iter().sum::<f64>()
}

/// Stores `count` values, and returns their total size on each shard.
fn fill(cluster: &Cluster, count: u32) -> Result<BTreeMap<usize, usize>> {
    let shards = run_clients(0..WRITERS, |writer| {
        let put = |number: usize| {
            let key = format!("data-{number}");
            let reply = cluster.call(writer % NODES, DATA_WORKLOAD, &key, "put", &[b'v'; VALUE_BYTES])?;
            Ok(reply.ensure_ok()?.owner_and_epoch().context("no owner stamp")?.shard as usize)
        };
        (writer..count as usize).step_by(WRITERS).map(put).collect::<Result<Vec<usize>>>()
    })?;
    let mut shard_bytes = BTreeMap::new();
    shards.into_iter().flatten().for_each(|shard| *shard_bytes.entry(shard).or_default() += VALUE_BYTES);
    Ok(shard_bytes)
}
