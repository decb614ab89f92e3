//! `cargo xtask bench`: the benchmarks that verify the performance claims.

mod background_calls;
mod backup;
mod closed_loop;
mod connection;
mod failover;
mod formation;
mod isolation;
mod load_process;
mod map_watcher;
mod memory;
mod messages;
mod probe;
mod process_stats;
mod queries;
mod samples;
mod shard_move;
mod shard_move_load;
mod skew;
mod sql;
mod state;
mod storage;
mod subscribers;
mod timers;
mod values;

use anyhow::Result;
use clap::{Args, Subcommand};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::{ClusterOptions, artefacts};
use xtask::{guests, step, wasm_target};

/// The guest that is called, and its workload name.
const WORKLOAD: &str = "word-count";

/// Measure.
#[derive(Args)]
pub(crate) struct Bench {
    #[command(subcommand)]
    what: Benchmark,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Key to shard, shard to node, plans and map encoding, each beside a plain reference.
    Seed,
    Failover(failover::Failover),
    Neighbours(isolation::IsolationBench),
    Values(values::ValuesBench),
    State(state::StateBench),
    Sql(sql::SqlBench),
    Storage(storage::StorageBench),
    Memory(memory::MemoryBench),
    Timers(timers::TimersBench),
    Messages(messages::MessagesBench),
    Followers(subscribers::SubscribersBench),
    Questions(queries::QueriesBench),
    Move(shard_move::MoveBench),
    Backup(backup::BackupBench),
    Skew(skew::SkewBench),
    Formation(formation::FormationBench),
    /// Measure the planner and the map codec with 100,000 shards on 1,000 nodes.
    Planner,
}

impl Bench {
    pub(crate) fn run(self) -> Result<()> {
        match self.what {
            Benchmark::Seed => cargo_bench("shardloom-sharding", "seed_table"),
            Benchmark::Failover(failover) => failover.run(),
            Benchmark::Neighbours(neighbours) => neighbours.run(),
            Benchmark::Values(values) => values.run(),
            Benchmark::State(state) => state.run(),
            Benchmark::Sql(sql) => sql.run(),
            Benchmark::Storage(storage) => storage.run(),
            Benchmark::Memory(memory) => memory.run(),
            Benchmark::Timers(timers) => timers.run(),
            Benchmark::Messages(messages) => messages.run(),
            Benchmark::Followers(followers) => followers.run(),
            Benchmark::Questions(questions) => questions.run(),
            Benchmark::Move(shard_move) => shard_move.run(),
            Benchmark::Backup(backup) => backup.run(),
            Benchmark::Skew(skew) => skew.run(),
            Benchmark::Formation(formation) => formation.run(),
            Benchmark::Planner => cargo_bench("shardloom-sharding", "large_cluster"),
        }
    }
}

fn cargo_bench(package: &str, name: &str) -> Result<()> {
    step::cargo(["bench", "--locked", "--package", package, "--bench", name]).run()
}

/// Builds the guests and the release binary, unless the environment names existing ones.
pub(crate) fn prepare() -> Result<()> {
    if std::env::var_os("SHARDLOOM_GUESTS").is_none() {
        guests::build_rust(&wasm_target::ensure()?)?;
    }
    if std::env::var_os("SHARDLOOM_BIN").is_none() {
        artefacts::use_binary(step::build_release()?);
    }
    Ok(())
}

/// Starts three nodes of the release build and deploys a workload.
fn start_cluster(shards: u32) -> Result<Cluster> {
    prepare()?;
    let cluster = Cluster::start_with(ClusterOptions { shards, ..ClusterOptions::new(3)? })?;
    cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
    Ok(cluster)
}
