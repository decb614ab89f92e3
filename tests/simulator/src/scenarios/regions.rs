//! Two regions with a long round trip between them, each with three nodes and a pool.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use shardloom_api::nodes::NodeRole;
use shardloom_harness::cluster::READY_TIMEOUT;
use shardloom_harness::http::call_path;
use shardloom_harness::{Cluster, ClusterOptions, until};
use shardloom_preload::world::Link;
use shardloom_preload::{log, world};

use crate::plan::Plan;

const REGIONS: [&str; 2] = ["eu", "us"];
const NODES: usize = 6;
const ROUND_TRIP: Duration = Duration::from_millis(150);
/// The settings that the placement guide gives for this round trip.
const TIMINGS: &str =
    "timings.heartbeat_ms=300,timings.election_min_ms=900,timings.election_max_ms=1500,timings.lease_ms=2000";
/// The time within which the side with the voters elects a leader, and the other side loses its leases.
const CUT_DELAY: Duration = Duration::from_secs(10);
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

fn region_of(node: usize) -> usize {
    node % REGIONS.len()
}

fn label_flags(node: usize) -> Vec<String> {
    vec![format!("--label=region={}", REGIONS[region_of(node)])]
}

fn distant_links() -> impl Iterator<Item = &'static Link> {
    let pairs = (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to)));
    pairs.filter(|(from, to)| region_of(*from) != region_of(*to)).map(|(from, to)| &world().links[from][to])
}

pub(super) fn run(plan: &Plan) -> Result<()> {
    distant_links().for_each(|link| link.distance.set((ROUND_TRIP / 2).as_nanos() as u64));
    let cluster = &start()?;
    let mut totals = [0; REGIONS.len()];
    check_latency(cluster, &mut totals, plan.duration())?;
    check_cut(cluster, &mut totals)?;

    log("operator", &cluster.cli(&["reshard", "counter", "--pool-prefix=eu/=us", "--pool-prefix=us/=eu"])?);
    for (region, total) in totals.into_iter().enumerate() {
        let actual = add(cluster, region)?;
        ensure!(actual == total + 1, "{} counts {actual} after {total} writes and one more", REGIONS[region]);
    }
    Ok(())
}

fn start() -> Result<Cluster> {
    let flags = vec![format!("--set={TIMINGS}")];
    let options =
        ClusterOptions { shards: 2, flags, bootstrap_flags: label_flags(0), ..ClusterOptions::new(1)? };
    let mut cluster = Cluster::start_with(options)?;
    for node in 1..NODES {
        let flags = [cluster.join_flags(&cluster.create_token()?)?, label_flags(node)].concat();
        cluster.add(&flags)?;
    }
    cluster.wait_for_members(NODES, READY_TIMEOUT)?;
    for region in REGIONS {
        cluster.cli(&["pool", "create", region, "--shards=3", &format!("--label=region={region}")])?;
    }
    cluster.deploy(
        "counter",
        "counter",
        &["--state-scope=object", "--pool-prefix=eu/=eu", "--pool-prefix=us/=us"],
    )?;
    cluster.wait_until_settled(READY_TIMEOUT)?;
    Ok(cluster)
}

/// Increments the counter of a node's region through that node, and returns its value.
fn add(cluster: &Cluster, node: usize) -> Result<u64> {
    let key = format!("{}/tenant", REGIONS[region_of(node)]);
    let request = cluster.request(node, "POST", &call_path("counter", &key, "add")).body("1");
    let request = request.header("shardloom-timeout-ms", &CALL_TIMEOUT.as_millis().to_string());
    Ok(request.send()?.ensure_ok()?.text().trim().parse()?)
}

/// Writes through every node. No write may fail, and none may wait for the other region.
fn check_latency(cluster: &Cluster, totals: &mut [u64], duration: Duration) -> Result<()> {
    let (end, term) = (Instant::now() + duration, cluster.status(0)?.term);
    let mut latencies = vec![Vec::new(); NODES];
    for node in (0..NODES).cycle().take_while(|node| *node > 0 || Instant::now() < end) {
        let started = Instant::now();
        totals[region_of(node)] = add(cluster, node)?;
        latencies[node].push(started.elapsed());
        thread::sleep(WRITE_INTERVAL);
    }
    for (node, latencies) in latencies.iter_mut().enumerate() {
        latencies.sort();
        let median = latencies[(latencies.len() - 1) / 2];
        log(
            "checker",
            &format!("node-{}: median {median:?}, maximum {:?}", node + 1, latencies[latencies.len() - 1]),
        );
        ensure!(median < ROUND_TRIP, "writes through node-{} take {latencies:?}", node + 1);
    }
    ensure!(cluster.status(0)?.term == term, "the distance has caused an election");
    Ok(())
}

/// Cuts the regions apart. Only the one with a majority of the voters continues.
fn check_cut(cluster: &Cluster, totals: &mut [u64]) -> Result<()> {
    let mut voters = [0; REGIONS.len()];
    for node in cluster.status(0)?.nodes.iter().filter(|node| node.role != NodeRole::Learner) {
        voters[region_of(cluster.index_of(&node.id)?)] += 1;
    }
    let (majority, minority) = if voters[0] > voters[1] { (0, 1) } else { (1, 0) };
    log("fault", &format!("cutting the regions apart, which have {voters:?} voters"));
    distant_links().for_each(|link| link.is_cut.set(true));
    thread::sleep(CUT_DELAY);
    totals[majority] = add(cluster, majority)?;
    let result = add(cluster, minority);
    log("checker", &format!("the region without the voters replies {result:?}"));
    ensure!(result.is_err(), "a region without a lease has accepted a write");

    distant_links().for_each(|link| link.is_cut.set(false));
    let healed = Instant::now();
    let total = until("the cut-off region to resume", READY_TIMEOUT, || add(cluster, minority))?;
    log("checker", &format!("it resumes after {:?}", healed.elapsed()));
    ensure!(total > totals[minority], "it counts {total} after {} writes and one more", totals[minority]);
    totals[minority] = total;
    until("all nodes to be ready", READY_TIMEOUT, || {
        (0..NODES).try_for_each(|node| cluster.request(node, "GET", "/readyz").send()?.ensure_ok().map(drop))
    })
}
