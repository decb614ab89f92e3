//! `cargo xtask bench messages`: the latency and throughput of messages between keys, compared with two
//! writing calls.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;

use super::connection::{Connection, encode_call};
use super::prepare;
use super::samples::Samples;

/// The guest that sends the messages, and its workload name.
const WORKLOAD: &str = "posted";
/// The interval between checks of whether all messages have arrived.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time that all messages may take to arrive.
const DONE_TIMEOUT: Duration = Duration::from_secs(300);

/// Measure messages between keys.
#[derive(Args)]
pub(crate) struct MessagesBench {
    /// Messages between one pair of keys; each is sent when the one before is carried out.
    #[arg(long, default_value_t = 500)]
    messages: u32,
    /// Pairs that do so at once, and clients that call at once.
    #[arg(long, default_value_t = 64)]
    pairs: usize,
    /// How many shards the cluster has.
    #[arg(long, default_value_t = 64)]
    shards: u32,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

impl MessagesBench {
    pub(crate) fn run(self) -> Result<()> {
        prepare()?;
        let cluster = Cluster::start_with(ClusterOptions { shards: self.shards, ..ClusterOptions::new(3)? })?;
        cluster.wait("the workload to be deployed", DONE_TIMEOUT, |cluster| {
            cluster.deploy(WORKLOAD, WORKLOAD, &["--state-scope", "object"])
        })?;
        // Warm up, because the first calls also create instances.
        self.ping_pong(&cluster, "warm", 4)?;
        let one_pair = self.ping_pong(&cluster, "one", 1)?;
        let many_pairs = self.ping_pong(&cluster, "many", self.pairs)?;
        let (call, _) = self.call(&cluster, "call", 1)?;
        let (_, calls) = self.call(&cluster, "calls", self.pairs)?;
        let message_ms = one_pair.as_secs_f64() * 1000.0 / f64::from(self.messages);
        let messages = (self.pairs as f64 * f64::from(self.messages)) / many_pairs.as_secs_f64();
        let call_ms = call.quantile_ms(0.5);
        let pairs = self.pairs;
        if self.json {
            let value = json!({ "message_ms": message_ms, "two_calls_ms": 2.0 * call_ms, "pairs": pairs,
                                "messages_per_second": messages, "calls_per_second": calls });
            println!("{}", serde_json::to_string_pretty(&value)?);
            return Ok(());
        }
        println!(
            "one message after another: {message_ms:.2} ms each; two calls that write: {:.2} ms",
            2.0 * call_ms
        );
        println!("{pairs} at once: {messages:.0} messages a second; {calls:.0} calls that write");
        Ok(())
    }

    /// Makes `pairs` pairs of keys pass a message back and forth, and returns the elapsed time.
    fn ping_pong(&self, cluster: &Cluster, name: &str, pairs: usize) -> Result<Duration> {
        let started = Instant::now();
        for pair in 0..pairs {
            let body = format!("{name}-{pair}-b {}", self.messages + 1);
            cluster
                .call(pair % cluster.size(), WORKLOAD, &format!("{name}-{pair}-a"), "pass", body.as_bytes())?
                .ensure_ok()?;
        }
        for pair in 0..pairs {
            let count = |side: &str| -> Result<u32> {
                let reply =
                    cluster.call(0, WORKLOAD, &format!("{name}-{pair}-{side}"), "get", b"")?.ensure_ok()?;
                reply.text().parse().context("invalid balance")
            };
            while count("a")? + count("b")? < self.messages + 1 {
                anyhow::ensure!(
                    started.elapsed() < DONE_TIMEOUT,
                    "the messages of pair {pair} did not arrive"
                );
                thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(started.elapsed())
    }

    /// Runs `clients` closed-loop clients, each on its own key. Returns the latencies and the calls per
    /// second.
    fn call(&self, cluster: &Cluster, name: &str, clients: usize) -> Result<(Samples, f64)> {
        let started = Instant::now();
        let latencies = run_clients(0..clients, |client| -> Result<Vec<Duration>> {
            let address = cluster.node(client % cluster.size()).addresses.http;
            let mut connection = Connection::open(address)?;
            let request = encode_call(WORKLOAD, &format!("{name}-{client}"), "add", "1");
            let time_call = |_| {
                let sent_at = Instant::now();
                connection.exchange(&request).map(|()| sent_at.elapsed())
            };
            (0..self.messages).map(time_call).collect()
        })?;
        let elapsed = started.elapsed();
        let count = latencies.iter().map(Vec::len).sum::<usize>();
        Ok((latencies.into_iter().flatten().collect(), count as f64 / elapsed.as_secs_f64()))
    }
}
