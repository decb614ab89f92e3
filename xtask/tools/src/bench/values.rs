//! `cargo xtask bench values`: the latency of writing and reading large values, and their effect on
//! concurrent small calls.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;
use shardloom_harness::clients::join_client;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::{HttpClient, call_path};

use super::isolation::{SMALL_CALL_CLIENTS, run_small_call_client};
use super::samples::Samples;
use super::start_cluster;

/// The guest that stores the values.
const KV: &str = "kv";

/// Measure small calls while others write and read large values.
#[derive(Args)]
pub(crate) struct ValuesBench {
    /// Bytes of each large value.
    #[arg(long, default_value_t = 8 << 20)]
    bytes: usize,
    /// Number of clients that alternately write and read a large value, each under its own key.
    #[arg(long, default_value_t = 2)]
    clients: usize,
    /// Duration of each phase in seconds, without and with the large-value clients.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

impl ValuesBench {
    pub(crate) fn run(self) -> Result<()> {
        let cluster = start_cluster(64)?;
        cluster.deploy(KV, KV, &["--state-scope", "object"])?;
        let (baseline, ..) = self.measure(&cluster, 0)?;
        let (under_load, writes, reads) = self.measure(&cluster, self.clients)?;
        let p99_ratio = under_load.quantile_ms(0.99) / baseline.quantile_ms(0.99);
        if self.json {
            let value = json!({ "bytes": self.bytes, "clients": self.clients,
                                "write_ms": writes.quantile_ms(0.5), "read_ms": reads.quantile_ms(0.5),
                                "small_p99_ms": under_load.quantile_ms(0.99), "small_quiet_p99_ms": baseline.quantile_ms(0.99),
                                "small_p99_ratio": p99_ratio });
            println!("{value:#}");
            return Ok(());
        }
        println!(
            "values of {} bytes: written in {:.0} ms, read in {:.0} ms (p50)",
            self.bytes,
            writes.quantile_ms(0.5),
            reads.quantile_ms(0.5)
        );
        for (name, samples) in [("quiet", &baseline), ("beside them", &under_load)] {
            println!(
                "small calls, {name}: p50 {:.2} ms, p99 {:.2} ms",
                samples.quantile_ms(0.5),
                samples.quantile_ms(0.99)
            );
        }
        println!("p99 of small calls: {p99_ratio:.1} times the quiet value");
        Ok(())
    }

    /// Returns the latencies of small calls, large writes and large reads while `clients` clients use large
    /// values.
    fn measure(&self, cluster: &Cluster, clients: usize) -> Result<(Samples, Samples, Samples)> {
        let stop = AtomicBool::new(false);
        let nodes = cluster.urls();
        let mut samples = (Samples::default(), Samples::default(), Samples::default());
        thread::scope(|scope| {
            let small: Vec<_> = (0..SMALL_CALL_CLIENTS)
                .map(|number| {
                    let (nodes, stop) = (&nodes, &stop);
                    // Half of them write.
                    let method = if number % 2 == 0 { "add" } else { "get" };
                    scope.spawn(move || run_small_call_client(nodes, method, number, stop))
                })
                .collect();
            let large: Vec<_> = (0..clients)
                .map(|number| {
                    let (nodes, stop) = (&nodes, &stop);
                    scope.spawn(move || self.client(nodes, number, stop))
                })
                .collect();
            thread::sleep(Duration::from_secs(self.seconds));
            stop.store(true, Ordering::Relaxed);
            for handle in small {
                join_client(handle)??.into_iter().for_each(|latency| samples.0.add(latency));
            }
            for handle in large {
                for (write, read) in join_client(handle)?? {
                    samples.1.add(write);
                    samples.2.add(read);
                }
            }
            Ok(samples)
        })
    }

    /// Writes and reads a value in a loop, and returns the latencies.
    fn client(
        &self,
        nodes: &[String],
        number: usize,
        stop: &AtomicBool,
    ) -> Result<Vec<(Duration, Duration)>> {
        let http = HttpClient::with_connections(1);
        let value = vec![b'v'; self.bytes];
        let mut latencies = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let node = &nodes[(number + latencies.len()) % nodes.len()];
            let call = |method, body: &[u8]| {
                let started = Instant::now();
                let path = call_path(KV, &format!("large-{number}"), method);
                let reply = http.request("POST", format!("{node}{path}")).body(body).send()?.ensure_ok()?;
                anyhow::Ok((started.elapsed(), reply.body.len()))
            };
            let ((write, _), (read, bytes)) = (call("put", &value)?, call("get", &[])?);
            ensure!(bytes == self.bytes, "{bytes} bytes were read");
            latencies.push((write, read));
        }
        Ok(latencies)
    }
}
