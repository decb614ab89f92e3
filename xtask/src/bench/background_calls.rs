//! Measures the latency of ordinary calls while other work runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;

use super::connection::Connection;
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
    let (mut connection, is_done) =
        (Connection::open(cluster.node(0).addresses.http)?, AtomicBool::new(false));
    thread::scope(|scope| {
        let calls = scope.spawn(|| -> Result<Samples> {
            let (started, mut samples) = (Instant::now(), Samples::default());
            for number in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let due = started + CALL_INTERVAL * number;
                thread::sleep(due.saturating_duration_since(Instant::now()));
                connection.exchange(&encode_call(
                    workload,
                    &format!("plain-{}", number % KEYS),
                    "move",
                    "",
                ))?;
                samples.add(due.elapsed());
            }
            Ok(samples)
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        Ok((result?, calls.join().map_err(|_| anyhow!("the caller panicked"))??))
    })
}

/// Encodes a call as an HTTP request.
pub(super) fn encode_call(workload: &str, key: &str, method: &str, body: &str) -> Vec<u8> {
    let (path, bytes) = (call_path(workload, key, method), body.len());
    format!("POST {path} HTTP/1.1\r\nhost: bench\r\ncontent-length: {bytes}\r\n\r\n{body}").into_bytes()
}

/// Formats the p50 and p99.
pub(super) fn format_percentiles(samples: &Samples) -> String {
    let ms = |share| samples.quantile(share).as_secs_f64() * 1000.0;
    format!("p50 {:.1} ms, p99 {:.1} ms", ms(0.5), ms(0.99))
}
