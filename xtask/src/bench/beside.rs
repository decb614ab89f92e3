//! What plain calls notice of something that goes on beside them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;

use super::connection::Connection;
use super::figures::Figures;

/// The time from one call to the next. Each is timed from when it was due, so a stall counts for all that it holds up.
const EVERY: Duration = Duration::from_millis(5);
/// Keys that are called in turn.
const KEYS: u32 = 100;

/// Makes calls that write, through the first node for as long as `work` runs.
pub(super) fn calls_beside<T>(
    cluster: &Cluster,
    workload: &str,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Figures)> {
    let (mut connection, is_over) =
        (Connection::open(cluster.node(0).addresses.http)?, AtomicBool::new(false));
    thread::scope(|scope| {
        let calls = scope.spawn(|| -> Result<Figures> {
            let (begun, mut figures) = (Instant::now(), Figures::default());
            for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let due = begun + EVERY * number;
                thread::sleep(due.saturating_duration_since(Instant::now()));
                connection.exchange(&post(workload, &format!("plain-{}", number % KEYS), "move", ""))?;
                figures.add(due.elapsed());
            }
            Ok(figures)
        });
        let done = work();
        is_over.store(true, Ordering::Relaxed);
        Ok((done?, calls.join().map_err(|_| anyhow!("the caller panicked"))??))
    })
}

/// The bytes of a call.
pub(super) fn post(workload: &str, key: &str, method: &str, body: &str) -> Vec<u8> {
    let (path, bytes) = (call_path(workload, key, method), body.len());
    format!("POST {path} HTTP/1.1\r\nhost: bench\r\ncontent-length: {bytes}\r\n\r\n{body}").into_bytes()
}

/// Their middle and their 99th percentile, in words.
pub(super) fn told(figures: &Figures) -> String {
    let ms = |share| figures.quantile(share).as_secs_f64() * 1000.0;
    format!("p50 {:.1} ms, p99 {:.1} ms", ms(0.5), ms(0.99))
}
