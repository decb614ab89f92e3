//! `cargo xtask bench`: the benchmarks that verify the performance claims.

mod background_calls;
mod backup;
mod client;
mod closed_loop;
mod connection;
mod engines;
mod failover;
mod formation;
mod isolation;
mod load_process;
mod map_watcher;
mod memory;
mod messages;
mod placement;
mod probe;
mod process_stats;
mod queries;
mod requests;
mod rolling;
mod samples;
mod scale;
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

use crate::{guests, step, wasm_target};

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
    Rolling(rolling::RollingBench),
    Requests(requests::RequestsBench),
    Neighbours(isolation::IsolationBench),
    Values(values::ValuesBench),
    State(state::StateBench),
    Sql(sql::SqlBench),
    Storage(storage::StorageBench),
    Engines(engines::EnginesBench),
    Client(client::ClientBench),
    Scale(scale::ScaleBench),
    Memory(memory::MemoryBench),
    Timers(timers::TimersBench),
    Messages(messages::MessagesBench),
    Followers(subscribers::SubscribersBench),
    Questions(queries::QueriesBench),
    Move(shard_move::MoveBench),
    Backup(backup::BackupBench),
    Placement(placement::PlacementBench),
    Skew(skew::SkewBench),
    Formation(formation::FormationBench),
    /// Measure the planner and the map codec with 100,000 shards on 1,000 nodes.
    Planner,
    /// Fifty nodes and ten thousand shards in one process: the first map, the death of a node, memory.
    Fifty,
}

impl Bench {
    pub(crate) fn run(self) -> Result<()> {
        match self.what {
            Benchmark::Seed => cargo_bench("shardloom-sharding", "seed_table"),
            Benchmark::Failover(failover) => failover.run(),
            Benchmark::Rolling(rolling) => rolling.run(),
            Benchmark::Requests(requests) => requests.run(),
            Benchmark::Neighbours(neighbours) => neighbours.run(),
            Benchmark::Values(values) => values.run(),
            Benchmark::State(state) => state.run(),
            Benchmark::Sql(sql) => sql.run(),
            Benchmark::Storage(storage) => storage.run(),
            Benchmark::Engines(engines) => engines.run(),
            Benchmark::Client(client) => client.run(),
            Benchmark::Scale(scale) => scale.run(),
            Benchmark::Memory(memory) => memory.run(),
            Benchmark::Timers(timers) => timers.run(),
            Benchmark::Messages(messages) => messages.run(),
            Benchmark::Followers(followers) => followers.run(),
            Benchmark::Questions(questions) => questions.run(),
            Benchmark::Move(shard_move) => shard_move.run(),
            Benchmark::Backup(backup) => backup.run(),
            Benchmark::Placement(placement) => placement.run(),
            Benchmark::Skew(skew) => skew.run(),
            Benchmark::Formation(formation) => formation.run(),
            Benchmark::Planner => cargo_bench("shardloom-sharding", "large_cluster"),
            Benchmark::Fifty => cargo_bench("shardloom-cluster", "fifty"),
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
        artefacts::use_binary(step::build_binary(true)?);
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
