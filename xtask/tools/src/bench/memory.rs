//! `cargo xtask bench memory`: the memory of idle nodes, and its growth under a steady or mixed load.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use shardloom_harness::clients::{run_clients, run_clients_during};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::live::socket::Socket;
use shardloom_harness::live::{self, LiveLoad};
use shardloom_harness::{ClusterOptions, until};

use super::connection::{Connection, encode_call};
use super::prepare;
use super::process_stats::{anonymous_kib, proportional_kib};

/// The guest that is called, and its workload name.
const WORKLOAD: &str = "counter";
const KEYS: u32 = 1_000;
const CALLERS: u32 = 16;
/// The time for which the nodes are idle before the first measurement.
const IDLE_TIME: Duration = Duration::from_secs(20);
const MINUTE: Duration = Duration::from_secs(60);
/// The WebSockets that the mixed load opens and closes in each [`SOCKET_INTERVAL`].
const SOCKETS: usize = 30;
const SOCKET_INTERVAL: Duration = Duration::from_secs(1);
const SOCKET_TIMEOUT: Duration = Duration::from_secs(10);
const ROOMS: usize = 5;
const CYCLES_PER_REPORT: u32 = 10;
/// The calls per node before the first cycle. A node records its last 100,000 calls, and that record would
/// otherwise grow during the cycles. The margin covers uneven shares of the keys.
const WARM_UP_CALLS_PER_NODE: u32 = 125_000;

/// Measure the memory of nodes: first idle, then once a minute under load.
#[derive(Args)]
pub(crate) struct MemoryBench {
    /// The duration of the load.
    #[arg(long, default_value_t = 10)]
    minutes: u32,
    /// Writing calls per second.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Use four nodes instead of three, and add WebSockets, deploys and shard moves to the load.
    #[arg(long)]
    mixed: bool,
    /// Drain and add one of four nodes this many times during the load, instead of running for --minutes.
    #[arg(long, conflicts_with = "minutes")]
    cycles: Option<u32>,
    /// The number of shards.
    #[arg(long, default_value_t = 1024)]
    shards: u32,
}

#[derive(Clone, Copy)]
enum LoadClient {
    Caller(u32),
    Sockets,
}

/// The numbers of completed and failed operations of one kind.
#[derive(Default)]
struct OperationCounts {
    completed: AtomicU64,
    failed: AtomicU64,
}

impl OperationCounts {
    fn record<T>(&self, result: Result<T>) -> Option<T> {
        let counter = if result.is_ok() { &self.completed } else { &self.failed };
        counter.fetch_add(1, Ordering::Relaxed);
        result.ok()
    }

    fn format(&self, name: &str) -> String {
        let [completed, failed] = [&self.completed, &self.failed].map(|count| count.load(Ordering::Relaxed));
        format!("{completed} {name} completed, {failed} failed")
    }
}

impl MemoryBench {
    pub(crate) fn run(self) -> Result<()> {
        prepare()?;
        let nodes = if self.mixed || self.cycles.is_some() { 4 } else { 3 };
        let cluster =
            Cluster::start_with(ClusterOptions { shards: self.shards, ..ClusterOptions::new(nodes)? })?;
        thread::sleep(IDLE_TIME);
        report("idle", &cluster)?;
        cluster.deploy(WORKLOAD, WORKLOAD, &[])?;
        if self.mixed {
            LiveLoad::deploy(&cluster)?;
        }
        let addresses = Vec::from_iter(cluster.running().map(|node| node.addresses.http));
        if self.cycles.is_some() {
            warm_up(&addresses)?;
            report("warm", &cluster)?;
        }
        let (calls, sockets) = (OperationCounts::default(), OperationCounts::default());
        let clients = (0..CALLERS).map(LoadClient::Caller).chain(self.mixed.then_some(LoadClient::Sockets));
        let run_client = |client, stop: &AtomicBool| {
            match client {
                LoadClient::Caller(number) => self.run_caller(number, &addresses, &calls, stop),
                LoadClient::Sockets => run_sockets(&addresses, &sockets, stop),
            }
            Ok(())
        };
        run_clients_during(clients, run_client, || match self.cycles {
            Some(cycles) => run_cycles(&cluster, cycles),
            None => self.run_minutes(&cluster),
        })?;
        println!("{}", calls.format("calls"));
        if self.mixed {
            println!("{}", sockets.format("sockets"));
        }
        Ok(())
    }

    fn run_minutes(&self, cluster: &Cluster) -> Result<()> {
        let started = Instant::now();
        for minute in 1..=self.minutes {
            if self.mixed {
                deploy_and_move(cluster, minute)?;
            }
            thread::sleep((MINUTE * minute).saturating_sub(started.elapsed()));
            report(&format!("minute {}", started.elapsed().as_secs() / 60), cluster)?;
        }
        Ok(())
    }

    /// Makes this caller's share of the calls, and reconnects after a failure.
    fn run_caller(&self, number: u32, addresses: &[SocketAddr], calls: &OperationCounts, stop: &AtomicBool) {
        let (address, started) = (addresses[number as usize % addresses.len()], Instant::now());
        let mut connection = None;
        for sequence in (number..).step_by(CALLERS as usize).take_while(|_| !stop.load(Ordering::Relaxed)) {
            thread::sleep(
                (Duration::from_secs(sequence.into()) / self.rate).saturating_sub(started.elapsed()),
            );
            let request = encode_call(WORKLOAD, &format!("k{}", sequence % KEYS), "add", "1");
            let opened = connection.map_or_else(|| Connection::open(address), Ok);
            connection = calls.record(opened.and_then(|mut open| open.exchange(&request).map(|()| open)));
        }
    }
}

fn warm_up(addresses: &[SocketAddr]) -> Result<()> {
    let calls = WARM_UP_CALLS_PER_NODE * addresses.len() as u32;
    run_clients(0..CALLERS, |caller| {
        let mut connection = Connection::open(addresses[caller as usize % addresses.len()])?;
        for sequence in (caller..calls).step_by(CALLERS as usize) {
            let (method, body) = if sequence < KEYS { ("add", "1") } else { ("get", "") };
            connection.exchange(&encode_call(WORKLOAD, &format!("k{}", sequence % KEYS), method, body))?;
        }
        Ok(())
    })?;
    Ok(())
}

/// Drains each node in turn, and adds it again.
fn run_cycles(cluster: &Cluster, cycles: u32) -> Result<()> {
    for cycle in 1..=cycles {
        let index = cycle as usize % cluster.size();
        let id = cluster.id_of(index)?;
        cluster.cli(&["node", "drain", &id, "--yes"])?;
        cluster.cli(&["node", "add", &id])?;
        until("the node to get its share", 2 * MINUTE, || {
            let status = cluster.status(index)?;
            let owned = Vec::from_iter(status.nodes.iter().map(|node| node.shards_owned));
            ensure!(
                owned.iter().all(|one| owned.iter().all(|other| 2 * one > *other)),
                "the nodes own {owned:?} shards"
            );
            Ok(())
        })?;
        if cycle % CYCLES_PER_REPORT == 0 {
            report(&format!("cycle {cycle}"), cluster)?;
        }
    }
    Ok(())
}

/// Deploys new versions. Drains a node in odd minutes, and adds it again in even ones.
fn deploy_and_move(cluster: &Cluster, minute: u32) -> Result<()> {
    let config = format!("--config=minute={minute}");
    cluster.deploy(WORKLOAD, WORKLOAD, &[&config])?;
    cluster.deploy(live::WORKLOAD, live::WORKLOAD, &["--state-scope=object", &config])?;
    let node = cluster.id_of((minute as usize - 1) / 2 % cluster.size())?;
    match minute % 2 {
        1 => cluster.cli(&["node", "drain", &node, "--wait", "0", "--yes"]).map(drop),
        _ => cluster.cli(&["node", "add", &node]).map(drop),
    }
}

/// Opens WebSockets, sends a message on each, and drops them.
fn run_sockets(addresses: &[SocketAddr], sockets: &OperationCounts, stop: &AtomicBool) {
    let open = |number: usize| {
        let room = format!("room-{}", number % ROOMS);
        let mut socket = Socket::open(addresses[number % addresses.len()], &room, "*")?;
        socket.send("hello")?;
        until("the message's event", SOCKET_TIMEOUT, || {
            ensure!(socket.read()?.is_some_and(|text| text.ends_with("hello")), "it has not arrived");
            Ok(())
        })?;
        Ok(socket)
    };
    while !stop.load(Ordering::Relaxed) {
        let _open = Vec::from_iter((0..SOCKETS).map(|number| sockets.record(open(number))));
        thread::sleep(SOCKET_INTERVAL);
    }
}

fn report(label: &str, cluster: &Cluster) -> Result<()> {
    let format = |read_kib: fn(u32) -> Result<u64>| {
        let pids = cluster.running().map(|node| node.pid().context("a node is not running"));
        let kib = pids.map(|pid| read_kib(pid?)).collect::<Result<Vec<u64>>>()?;
        let each = Vec::from_iter(kib.iter().map(|kib| kib / 1024));
        anyhow::Ok(format!("{:>4} MiB {each:?}", kib.iter().sum::<u64>() / 1024))
    };
    println!("{label:<10} anonymous {}   PSS {}", format(anonymous_kib)?, format(proportional_kib)?);
    Ok(())
}
