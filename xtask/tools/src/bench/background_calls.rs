//! Measures the latency of ordinary calls while other work runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::Cluster;

use super::connection::{Connection, encode_call};
use super::samples::Samples;

/// The interval between calls. Latency is measured from the scheduled time, so a stall counts against every
/// call that it delays.
const CALL_INTERVAL: Duration = Duration::from_millis(5);
/// The number of keys, which are called round-robin.
const KEYS: u32 = 100;

/// Makes writing calls through the first node while `work` runs, and returns their latencies.
pub(super) fn measure_calls_during<T>(
    cluster: &Cluster,
    workload: &str,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Samples)> {
    let connection = Connection::open(cluster.node(0).addresses.http)?;
    let client = |mut connection: Connection, stop: &AtomicBool| {
        let (started, mut latencies) = (Instant::now(), Vec::new());
        for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let due = started + CALL_INTERVAL * number;
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let key = format!("plain-{}", number % KEYS);
            connection.exchange(&encode_call(workload, &key, "move", ""))?;
            latencies.push(due.elapsed());
        }
        Ok(latencies)
    };
    let (result, latencies) = run_clients_during([connection], client, work)?;
    Ok((result, latencies.into_iter().flatten().collect()))
}

/// Formats the p50 and p99.
pub(super) fn format_percentiles(samples: &Samples) -> String {
    format!("p50 {:.1} ms, p99 {:.1} ms", samples.quantile_ms(0.5), samples.quantile_ms(0.99))
}
