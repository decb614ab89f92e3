//! An operator who grows pools, and moves a load's workloads between them.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use shardloom_api::operations::{OperationList, OperationType};
use shardloom_api::status::Status;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::random::Random;
use shardloom_harness::{Cluster, HttpClient};
use shardloom_preload::{log, world};

use crate::faults::sleep_up_to;
use crate::plan::{Plan, Scenario, Stream};
use crate::report::{FAULT_SOURCE, ReshardCounts};

const POOLS: [&str; 2] = ["default", "other"];
/// The share of seeds that reshard. The others keep their calls free of pauses.
const SEEDS_PERCENT: usize = 67;
/// The longest pause between two commands. Each seed picks one.
const PAUSES_MAX: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(3)];
/// The time for which a node is cut off during a reshard. Its shards fail over within it.
const ISOLATION: Duration = Duration::from_secs(3);
/// The time for which messages are held around the start of a reshard. It is too short for a failover.
const MESSAGE_DELAY: Duration = Duration::from_millis(600);
/// The interval at which the operator looks for the start of a copy, which can take one disk sync.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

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
    let (cli, pause_max) = (cluster.command_line(), *random.pick(&PAUSES_MAX));
    // The cluster must be free of faults while its recovery is checked.
    let end = Instant::now() + plan.duration();
    let operate = |mut random: Random, stop: &AtomicBool| {
        let mut usual_duration = Duration::ZERO;
        while Instant::now() < end && !stop.load(Ordering::Relaxed) {
            let (first, mut cli) = (random.below(cli.servers.len()), cli.clone());
            cli.servers.rotate_left(first);
            // Commands may fail during faults.
            let _ = if random.percent(15) {
                grow(&cli, &mut random)
            } else {
                if plan.scenario == Scenario::Messages && random.percent(50) {
                    delay_messages(first, cli.servers.len());
                }
                reshard(&cli, workloads, &mut usual_duration, &mut random)
            };
            sleep_up_to(&mut random, pause_max);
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

/// A reshard is too short for the scenario's faults to hit all its steps, so this disturbs it within
/// `usual_duration`, which is that of the last undisturbed one.
fn reshard(
    cli: &CommandLine,
    workloads: &[&str],
    usual_duration: &mut Duration,
    random: &mut Random,
) -> Result<()> {
    let arguments = ["reshard", random.pick(workloads), "--pool", random.pick(&POOLS)];
    log("operator", &format!("{} --server {}", arguments.join(" "), cli.servers[0]));
    let child = cli.command(&arguments)?.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let started = Instant::now();
    let is_disturbed = !usual_duration.is_zero() && random.percent(50);
    if is_disturbed {
        if random.percent(50) {
            sleep_up_to(random, *usual_duration);
        } else {
            while started.elapsed() < *usual_duration && !is_copying(cli) {
                thread::sleep(POLL_INTERVAL);
            }
        }
        if random.percent(50) { drop(abort(cli)) } else { isolate(random.below(cli.servers.len())) }
    }
    let output = child.wait_with_output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    log("operator", &text);
    if text.contains("writes waited") {
        COMPLETED.fetch_add(1, Ordering::Relaxed);
        if !is_disturbed {
            *usual_duration = started.elapsed();
        }
    }
    Ok(())
}

fn is_copying(cli: &CommandLine) -> bool {
    let http = HttpClient::new();
    let request = http.request("GET", format!("{}/v1/admin/operations", cli.servers[0])).token(&cli.token);
    let list = request.timeout(ISOLATION).send().and_then(|reply| reply.json::<OperationList>());
    list.is_ok_and(|list| list.operations.iter().any(|operation| operation.is_staged))
}

/// Delays all packets from and to a node.
fn isolate(node: usize) {
    log(FAULT_SOURCE, &format!("holding the packets of node-{} for {ISOLATION:?}", node + 1));
    for other in (0..world().links.len()).filter(|other| *other != node) {
        hold(node, other, ISOLATION);
    }
    thread::sleep(ISOLATION);
}

/// Delays the packets between two nodes other than the coordinator. Otherwise nearly all messages arrive
/// before a reshard has paused their workload, and it has none to wait for.
fn delay_messages(coordinator: usize, node_count: usize) {
    let [one, other] = [1, 2].map(|offset| (coordinator + offset) % node_count);
    log(FAULT_SOURCE, &format!("holding the packets between node-{} and node-{}", one + 1, other + 1));
    hold(one, other, MESSAGE_DELAY);
    thread::sleep(MESSAGE_DELAY / 4);
}

fn hold(one: usize, other: usize, duration: Duration) {
    let (links, until) = (&world().links, world().now.get() + duration.as_nanos() as u64);
    for link in [&links[one][other], &links[other][one]] {
        link.held_until.set(link.held_until.get().max(until));
    }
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
