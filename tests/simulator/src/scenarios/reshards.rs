//! An operator who grows pools, and moves a load's workloads between them.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use shardloom_api::operations::OperationType;
use shardloom_api::status::Status;
use shardloom_harness::Cluster;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::random::Random;
use shardloom_preload::log;

use crate::faults::sleep_up_to;
use crate::plan::{Plan, Stream};
use crate::report::ReshardCounts;

const POOLS: [&str; 2] = ["default", "other"];
/// The share of seeds that reshard. The others keep their calls free of pauses.
const SEEDS_PERCENT: usize = 67;
/// The longest pause between two commands.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The longest time until a reshard is aborted. Many finish within it.
const ABORT_MAX: Duration = Duration::from_millis(100);

static COMPLETED: AtomicU64 = AtomicU64::new(0);
static ABORTED: AtomicU64 = AtomicU64::new(0);

/// Returns the outcomes of this run's reshards.
pub(crate) fn counts() -> ReshardCounts {
    ReshardCounts { completed: COMPLETED.load(Ordering::Relaxed), aborted: ABORTED.load(Ordering::Relaxed) }
}

/// Reshards `workloads` during `action`, if the seed says so.
pub(super) fn during<T>(
    cluster: &mut Cluster,
    plan: &Plan,
    workloads: &[&str],
    action: impl FnOnce(&mut Cluster) -> Result<T>,
) -> Result<T> {
    let mut random = plan.random(Stream::Reshards);
    if !random.percent(SEEDS_PERCENT) {
        return action(cluster);
    }
    cluster.cli(&["pool", "create", POOLS[1], "--shards", random.pick(&["1", "2", "5"])])?;
    let cli = cluster.command_line();
    let operate = |mut random: Random, stop: &AtomicBool| {
        while !stop.load(Ordering::Relaxed) {
            sleep_up_to(&mut random, PAUSE_MAX);
            let (first, mut cli) = (random.below(cli.servers.len()), cli.clone());
            cli.servers.rotate_left(first);
            // Commands may fail during faults.
            let _ = if random.percent(15) {
                grow(&cli, &mut random)
            } else {
                reshard(&cli, workloads, &mut random)
            };
        }
        Ok(())
    };
    Ok(run_clients_during([random], operate, || action(cluster))?.0)
}

fn status(cli: &CommandLine) -> Result<Status> {
    Ok(serde_json::from_str(&cli.run(&["status", "--json"])?)?)
}

fn grow(cli: &CommandLine, random: &mut Random) -> Result<()> {
    let pools = status(cli)?.pools;
    let pool = random.pick(&pools);
    let count = (pool.shard_count + 1 + random.below(4) as u32).to_string();
    log("operator", &format!("growing {} to {count} shards", pool.name));
    cli.run(&["pool", "set", &pool.name, "--shards", &count]).map(drop)
}

fn reshard(cli: &CommandLine, workloads: &[&str], random: &mut Random) -> Result<()> {
    let arguments = ["reshard", random.pick(workloads), "--pool", random.pick(&POOLS)];
    log("operator", &format!("{} --server {}", arguments.join(" "), cli.servers[0]));
    let child = cli.command(&arguments)?.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    if random.percent(25) {
        sleep_up_to(random, ABORT_MAX);
        let _ = abort(cli);
    }
    let output = child.wait_with_output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    log("operator", &text);
    COMPLETED.fetch_add(text.contains("writes waited").into(), Ordering::Relaxed);
    Ok(())
}

fn abort(cli: &CommandLine) -> Result<()> {
    for operation in
        status(cli)?.operations.iter().filter(|operation| operation.kind == OperationType::Reshard)
    {
        log("operator", &cli.run(&["operations", "abort", &operation.id.to_string(), "--yes"])?);
        ABORTED.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}
