//! `cargo xtask bench placement`: a skewed load on three nodes, then five. Measures the weigher's effect on
//! the busiest node's share, the time and number of moves it needs, and whether shards move back and forth.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::{Value, json};
use shardloom_harness::cluster::Cluster;

use super::load_process::LoadProcess;
use super::map_watcher::{POLL_INTERVAL, ShardMapWatcher};
use super::{WORKLOAD, start_cluster};

const SHARDS: u32 = 1_000;
/// The number of nodes that join.
const JOINING_NODES: usize = 2;
/// The time without moves after which the cluster counts as settled: slightly more than two weigher runs.
const QUIET: Duration = Duration::from_secs(70);
/// The time that the cluster may take to settle.
const SETTLED_TIMEOUT: Duration = Duration::from_secs(900);
/// The imbalance that the planner tolerates, as in the setting `balance_threshold`.
const THRESHOLD: f64 = 0.1;

/// Measure what the weigher does for a skewed load, on three nodes and with two more.
#[derive(Args)]
pub(crate) struct PlacementBench {
    /// How many keys are called, by Zipf's law.
    #[arg(long, default_value_t = 10_000)]
    keys: u32,
    /// The exponent of that law.
    #[arg(long, default_value_t = 0.99)]
    zipf: f64,
    /// Calls a second: enough that there is something to level.
    #[arg(long, default_value_t = 2_000)]
    rate: u32,
    /// For how many seconds each share is measured.
    #[arg(long, default_value_t = 30)]
    seconds: u32,
    /// For how many seconds is watched, after all has settled, whether a shard moves twice.
    #[arg(long, default_value_t = 300)]
    watch: u64,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

/// The results of one phase.
struct PhaseStats {
    took: Duration,
    shards: usize,
    copies: usize,
    moved_twice: usize,
}

impl PlacementBench {
    pub(crate) fn run(self) -> Result<()> {
        let mut cluster = start_cluster(SHARDS)?;
        let uniform = self.busiest_share(&cluster)?;
        eprintln!("three nodes, without a weigher: {}", percent(uniform));

        let load = self.load(&cluster)?;
        let watch = ShardMapWatcher::start(&cluster)?;
        cluster.cli(&["weigher", "set", "--built-in", "by-load"])?;
        let weighed_stats = settle(watch, &cluster)?;
        // Measure with the final weights. The intermediate ones no longer apply.
        drop(load);
        let three_node_share = self.busiest_share(&cluster)?;
        eprintln!("three nodes, weighed: {} after {:.0?}", percent(three_node_share), weighed_stats.took);

        let load = self.load(&cluster)?;
        let copies_min = min_replicas_to_copy();
        let watch = ShardMapWatcher::start(&cluster)?;
        for _ in 0..JOINING_NODES {
            cluster.join()?;
        }
        cluster.wait_for_members(3 + JOINING_NODES, SETTLED_TIMEOUT)?;
        let grown = settle(watch, &cluster)?;
        drop(load);
        let five_node_share = self.busiest_share(&cluster)?;
        eprintln!("five nodes, weighed: {} after {:.0?}", percent(five_node_share), grown.took);

        let load = self.load(&cluster)?;
        let mut watch = ShardMapWatcher::start(&cluster)?;
        let end = Instant::now() + Duration::from_secs(self.watch);
        while Instant::now() < end {
            watch.poll(&cluster)?;
            thread::sleep(POLL_INTERVAL);
        }
        drop(load);
        let moved_twice_count = watch.moved_twice();
        let phase = |stats: &PhaseStats| {
            json!({ "settled_s": stats.took.as_secs_f64(), "shards_moved": stats.shards, "copies": stats.copies,
                    "moved_twice": stats.moved_twice })
        };
        let value = json!({
            "keys": self.keys, "zipf": self.zipf, "shards": SHARDS, "rate": self.rate,
            "busiest_share": { "three_uniform": uniform, "three_weighed": three_node_share, "five_weighed": five_node_share },
            "level_share": { "three": 1.0 / 3.0, "five": 1.0 / 5.0 },
            "weigher": phase(&weighed_stats), "growth": phase(&grown), "growth_copies_at_least": copies_min,
            "watched_s": self.watch, "moved_while_watched": watch.changes.len(), "moved_twice_while_watched": moved_twice_count,
        });
        if self.json {
            println!("{}", serde_json::to_string_pretty(&value)?);
        } else {
            println!(
                "busiest node's share of the calls: {} of three without a weigher, {} with by-load; {} of five",
                percent(uniform),
                percent(three_node_share),
                percent(five_node_share)
            );
            for (name, stats) in [("weigher", &weighed_stats), ("growth", &grown)] {
                println!(
                    "{name}: settled after {:.0?}; {} shards changed ({} of them twice), {} replicas copied",
                    stats.took, stats.shards, stats.moved_twice, stats.copies
                );
            }
            println!("growth: at least {copies_min} replicas had to be copied");
            println!(
                "{} s after: {} shards changed, {moved_twice_count} of them twice",
                self.watch,
                watch.changes.len()
            );
        }
        ensure!(moved_twice_count == 0, "{moved_twice_count} shards moved twice during the measurement");
        Ok(())
    }

    fn bench(&self, cluster: &Cluster, seconds: u32, seed: u32) -> Result<std::process::Command> {
        let args = [
            "bench",
            WORKLOAD,
            "--json",
            "--rate",
            &self.rate.to_string(),
            "--keys",
            &self.keys.to_string(),
            "--zipf",
            &self.zipf.to_string(),
            "--seed",
            &seed.to_string(),
            "--seconds",
            &seconds.to_string(),
        ];
        cluster.cli_command(&args)
    }

    /// Returns the fraction of all calls that the busiest node runs.
    fn busiest_share(&self, cluster: &Cluster) -> Result<f64> {
        let output = self.bench(cluster, self.seconds, 1)?.output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "the load failed: {stderr}");
        let reply: Value = serde_json::from_slice(&output.stdout)?;
        let nodes = reply["lanes"][0]["nodes"].as_array().context("no nodes")?.clone();
        let calls: Vec<f64> = nodes.iter().filter_map(|node| node["ok"].as_f64()).collect();
        Ok(calls.iter().copied().fold(0.0, f64::max) / calls.iter().sum::<f64>().max(1.0))
    }

    /// Starts the same load in the background. It runs until it is dropped, or for the longest that a phase
    /// may take.
    fn load(&self, cluster: &Cluster) -> Result<LoadProcess> {
        let longest = SETTLED_TIMEOUT.as_secs().max(self.watch) as u32 + 60;
        LoadProcess::start(self.bench(cluster, longest, 2)?)
    }
}

/// Waits until nothing has moved for a while. The reported time ends at the last change.
fn settle(mut watch: ShardMapWatcher, cluster: &Cluster) -> Result<PhaseStats> {
    while watch.last_change.elapsed() < QUIET {
        ensure!(
            watch.started.elapsed() < SETTLED_TIMEOUT,
            "shards are still moving after {SETTLED_TIMEOUT:?}"
        );
        thread::sleep(POLL_INTERVAL);
        watch.poll(cluster)?;
    }
    Ok(PhaseStats {
        took: watch.last_change - watch.started,
        shards: watch.changes.len(),
        copies: watch.copied_shards.len(),
        moved_twice: watch.moved_twice(),
    })
}

/// Returns the minimum number of replicas that the new nodes need to hold their share within the threshold.
/// The shards are too small for their sizes to matter.
fn min_replicas_to_copy() -> usize {
    let share = f64::from(3 * SHARDS) / (3 + JOINING_NODES) as f64;
    JOINING_NODES * (share * (1.0 - THRESHOLD)).ceil() as usize
}

fn percent(fraction: f64) -> String {
    format!("{:.1} %", fraction * 100.0)
}
