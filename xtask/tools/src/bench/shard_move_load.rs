//! The load that runs during a move: calls to the moving shard and to other shards, and a probe of disk
//! latency.

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use shardloom_harness::HttpClient;
use shardloom_harness::clients::join_client;
use shardloom_harness::http::call_path;

use super::samples::Samples;

/// The guest that stores the values.
pub(super) const WORKLOAD: &str = "kv";
/// The tenant prefix of the moving shard's keys. Each tenant maps to one shard.
pub(super) const LARGE: &str = "large";
/// The number of writers for the moving shard, and also for the other shards.
const WRITERS: usize = 4;
/// The interval between a writer's calls, which keeps the disk busy but not saturated.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// The call timeout. A node holds a call this long, whatever happens to the owner.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval and the write size of the disk probe.
const FDATASYNC_INTERVAL: Duration = Duration::from_millis(25);
const FDATASYNC_BYTES: usize = 4 << 10;

/// A completed call.
struct CompletedCall {
    started: Instant,
    end: Instant,
    /// Whether the call went to the moving shard.
    large: bool,
}

/// The observations of the load.
#[derive(Default)]
pub(super) struct MoveLoadResults {
    calls: Vec<CompletedCall>,
    errors: Vec<String>,
    fdatasync: Samples,
}

impl MoveLoadResults {
    /// Checks that every write was executed exactly once.
    pub(super) fn check(&self) -> Result<()> {
        match self.errors.first() {
            Some(first) => bail!("{} calls failed, the first: {first}", self.errors.len()),
            None => Ok(()),
        }
    }

    /// Returns the number of completed calls, all of which are writes.
    pub(super) fn writes(&self) -> usize {
        self.calls.len()
    }

    /// Returns the longest gap between replies from the moving shard, assuming that calls were always
    /// waiting.
    pub(super) fn longest_pause(&self, from: Instant, to: Instant) -> Duration {
        let mut end_times: Vec<Instant> =
            self.calls.iter().filter(|call| call.large).map(|call| call.end).collect();
        end_times.retain(|end| (from..=to + CALL_TIMEOUT).contains(end));
        end_times.sort();
        let pairs = end_times.windows(2).filter(|pair| pair[0] <= to);
        pairs.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Returns the latencies of the calls to other shards that started in this period.
    pub(super) fn other_latencies(&self, period: Range<Instant>) -> impl Iterator<Item = Duration> {
        let other_calls = self.calls.iter().filter(move |call| !call.large && period.contains(&call.started));
        other_calls.map(|call| call.end - call.started)
    }

    /// Returns the disk's sync latencies.
    pub(super) fn fdatasync(&self) -> &Samples {
        &self.fdatasync
    }

    fn merge(&mut self, other: MoveLoadResults) {
        self.calls.extend(other.calls);
        self.errors.extend(other.errors);
    }
}

/// Writes to the moving shard and to other shards through all `nodes` while `action` runs.
pub(super) fn during<T>(
    nodes: &[String],
    shard: u32,
    scratch: &Path,
    action: impl FnOnce() -> Result<T>,
) -> Result<(T, MoveLoadResults)> {
    let tenants = other_tenants(nodes, shard)?;
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let writers: Vec<_> = (0..2 * WRITERS)
            .map(|number| {
                let tenant = if number < WRITERS { LARGE } else { &tenants[number - WRITERS] };
                let stop = &stop;
                scope.spawn(move || write(nodes, tenant, number, stop))
            })
            .collect();
        let disk = scope.spawn(|| fdatasync(scratch, &stop));
        let outcome = action();
        stop.store(true, Ordering::Relaxed);
        let mut results = MoveLoadResults::default();
        for writer in writers {
            results.merge(join_client(writer)??);
        }
        results.fdatasync = join_client(disk)??;
        Ok((outcome?, results))
    })
}

/// Finds tenants that are not on the moving shard.
fn other_tenants(nodes: &[String], shard: u32) -> Result<Vec<String>> {
    let http = HttpClient::new();
    let mut tenants = Vec::new();
    for number in 0..64 {
        let tenant = format!("small-{number}");
        let path = call_path(WORKLOAD, &format!("{tenant}:probe"), "put");
        let reply = http.request("POST", format!("{}{path}", nodes[0])).body(b"x").send()?.ensure_ok()?;
        if reply.owner_and_epoch().is_some_and(|stamp| stamp.shard != shard) {
            tenants.push(tenant);
        }
        if tenants.len() == WRITERS {
            return Ok(tenants);
        }
    }
    bail!("found too few tenants on other shards")
}

/// Increments a private counter. Every reply must be one more than the previous one.
fn write(nodes: &[String], tenant: &str, number: usize, stop: &AtomicBool) -> Result<MoveLoadResults> {
    let http = HttpClient::with_connections(1);
    let unix_ns = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_nanos();
    let path = call_path("counter", &format!("{tenant}:{number}-{unix_ns}"), "add");
    let (mut results, mut total) = (MoveLoadResults::default(), 0_u64);
    while !stop.load(Ordering::Relaxed) {
        let started = Instant::now();
        let node = &nodes[(number + total as usize) % nodes.len()];
        let request = http.request("POST", format!("{node}{path}")).body(b"1");
        let request = request.header("shardloom-timeout-ms", &CALL_TIMEOUT.as_millis().to_string());
        total += 1;
        match request.timeout(CALL_TIMEOUT * 2).send()?.ensure_ok() {
            Ok(reply) if reply.text().trim() == total.to_string() => {
                results.calls.push(CompletedCall { started, end: Instant::now(), large: tenant == LARGE });
            }
            Ok(reply) => {
                results.errors.push(format!("{tenant}: {} instead of {total}", reply.text().trim()));
                total = reply.text().trim().parse()?;
            }
            Err(error) => {
                results.errors.push(format!("{tenant}: {error:#}"));
                total -= 1;
            }
        }
        thread::sleep(WRITE_INTERVAL.saturating_sub(started.elapsed()));
    }
    ensure!(total > 0, "nothing was written to {tenant}");
    Ok(results)
}

/// Measures how long the disk takes to sync a small write under the current load.
fn fdatasync(scratch: &Path, stop: &AtomicBool) -> Result<Samples> {
    let mut file = File::create(scratch)?;
    let mut samples = Samples::default();
    while !stop.load(Ordering::Relaxed) {
        file.write_all(&[0; FDATASYNC_BYTES])?;
        let started = Instant::now();
        file.sync_data()?;
        samples.add(started.elapsed());
        thread::sleep(FDATASYNC_INTERVAL);
    }
    Ok(samples)
}
