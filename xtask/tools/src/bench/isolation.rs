//! `cargo xtask bench neighbours`: how each kind of guest misbehaviour affects the latency of other calls.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::{Value, json};
use shardloom_api::nodes::NodeState;
use shardloom_harness::clients::join_client;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::HttpClient;
use shardloom_harness::http::call_path;

use super::samples::Samples;
use super::{WORKLOAD, start_cluster};

/// The guest that misbehaves in a different way for each method.
const FAULTY: &str = "faulty";
const METHODS: [&str; 17] = [
    "ok",
    "invalid",
    "not-found",
    "conflict",
    "failed",
    "slow",
    "trap",
    "panic",
    "loop",
    "alloc",
    "alloc-and-cope",
    "recurse",
    "big-reply",
    "many-headers",
    "big-headers",
    "big-failure",
    "log-flood",
];
/// The number of well-behaved callers, each with its own key.
pub(super) const SMALL_CALL_CLIENTS: usize = 16;
/// The interval between each neighbour's calls.
const CALL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of callers of the faulty method, each with one call in flight.
const CALLERS: usize = 2;

/// Measure a neighbour's latency beside each method of the guest that misbehaves.
#[derive(Args)]
pub(crate) struct IsolationBench {
    /// How many seconds each method is called.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

struct IsolationStats {
    method: &'static str,
    faults: u64,
    latencies: Samples,
}

impl IsolationBench {
    pub(crate) fn run(self) -> Result<()> {
        let cluster = start_cluster(1024)?;
        cluster.deploy(FAULTY, FAULTY, &[])?;
        let baseline = self.measure(&cluster, "(quiet)")?;
        let base = baseline.latencies.quantile(0.99);
        let mut outcomes = vec![baseline];
        for method in METHODS {
            outcomes.push(self.measure(&cluster, method)?);
            eprintln!("{method} done");
        }
        if self.json {
            let values: Vec<Value> = outcomes.iter().map(IsolationStats::to_json).collect();
            println!("{}", serde_json::to_string_pretty(&values)?);
        } else {
            outcomes.iter().for_each(|outcome| println!("{}", outcome.format_line(base)));
        }
        let live = cluster.status(0)?.nodes.iter().filter(|node| node.state == NodeState::Live).count();
        ensure!(live == cluster.size(), "{live} nodes live");
        Ok(())
    }

    /// Measures the neighbours' latency while `method` is called. An unknown method measures the baseline.
    fn measure(&self, cluster: &Cluster, method: &'static str) -> Result<IsolationStats> {
        let (stop, faults) = (AtomicBool::new(false), AtomicU64::new(0));
        let nodes = cluster.urls();
        let results: Result<Vec<Vec<Duration>>> = thread::scope(|scope| {
            let neighbours: Vec<_> = (0..SMALL_CALL_CLIENTS)
                .map(|number| {
                    let (nodes, stop) = (&nodes, &stop);
                    scope.spawn(move || run_small_call_client(nodes, "get", number, stop))
                })
                .collect();
            for caller in 0..if METHODS.contains(&method) { CALLERS } else { 0 } {
                let (nodes, stop, faults) = (&nodes, &stop, &faults);
                scope.spawn(move || misbehave(nodes, method, caller, stop, faults));
            }
            thread::sleep(Duration::from_secs(self.seconds));
            stop.store(true, Ordering::Relaxed);
            neighbours.into_iter().map(|handle| join_client(handle)?).collect()
        });
        let latencies = results?.into_iter().flatten().collect();
        Ok(IsolationStats { method, faults: faults.into_inner(), latencies })
    }
}

/// Calls one key of a well-behaved guest and returns the latencies. Every call must succeed.
pub(super) fn run_small_call_client(
    nodes: &[String],
    method: &str,
    number: usize,
    done: &AtomicBool,
) -> Result<Vec<Duration>> {
    let http = HttpClient::with_connections(1);
    let path = call_path(WORKLOAD, &format!("neighbour-{number}"), method);
    let (mut latencies, mut due, mut sequence) = (Vec::new(), Instant::now(), number);
    while !done.load(Ordering::Relaxed) {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        due = (due + CALL_INTERVAL).max(Instant::now());
        sequence += 1;
        let started = Instant::now();
        http.request("POST", format!("{}{path}", nodes[sequence % nodes.len()])).send()?.ensure_ok()?;
        latencies.push(started.elapsed());
    }
    Ok(latencies)
}

/// Calls the faulty method in a loop, on many shards.
fn misbehave(nodes: &[String], method: &str, caller: usize, stop: &AtomicBool, faults: &AtomicU64) {
    let http = HttpClient::with_connections(1);
    let mut sequence = caller;
    while !stop.load(Ordering::Relaxed) {
        sequence += 1;
        let path = call_path(FAULTY, &format!("faulty-{caller}-{sequence}"), method);
        // The call is expected to fail. The cluster tests check how.
        let _ = http.request("POST", format!("{}{path}", nodes[sequence % nodes.len()])).send();
        faults.fetch_add(1, Ordering::Relaxed);
    }
}

impl IsolationStats {
    fn format_line(&self, base: Duration) -> String {
        let times = self.latencies.quantile(0.99).as_secs_f64() / base.as_secs_f64();
        format!(
            "{:<14} {:>7} calls of it   neighbours' p50 {:>7.2} ms   p99 {:>7.2} ms   {times:>5.1} times quiet",
            self.method,
            self.faults,
            self.latencies.quantile_ms(0.5),
            self.latencies.quantile_ms(0.99)
        )
    }

    fn to_json(&self) -> Value {
        json!({ "method": self.method, "calls": self.faults,
                "p50_us": self.latencies.quantile_us(0.5),
                "p99_us": self.latencies.quantile_us(0.99) })
    }
}
