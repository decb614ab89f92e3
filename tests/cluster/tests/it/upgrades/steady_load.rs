//! A steady load on counters, from clients that fail over to the next node. Each call is retried under its
//! idempotency key until it gets a reply, so every reply is known in advance. A call that gets no reply in
//! time fails the test.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::HttpClient;
use shardloom_harness::clients::{run_clients_during, wait_for_more_calls};
use shardloom_harness::http::call_path;

/// Each client has its own keys and one call in flight.
const CLIENTS: usize = 4;
/// Keys per client.
const KEYS: usize = 24;
/// The interval between a client's calls, which gives 200 calls per second in total.
const CALL_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout of one attempt.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for a call including retries. It is longer than a lease takes to expire.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after a call has failed on every node.
const PAUSE: Duration = Duration::from_millis(20);
/// The timeout of [`SteadyProgress::wait_for_calls`].
const CALLS_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of calls answered so far.
#[derive(Default)]
pub(super) struct SteadyProgress {
    answered: AtomicU64,
}

impl SteadyProgress {
    /// Waits until `count` more calls are answered.
    pub(super) fn wait_for_calls(&self, count: u64) -> Result<()> {
        wait_for_more_calls(&self.answered, count, CALLS_TIMEOUT)
    }
}

/// The statistics of a successful run.
#[derive(Debug, Default)]
pub(super) struct SteadyReport {
    /// Answered calls.
    pub(super) calls: u64,
    /// Calls that had to be retried.
    pub(super) retried: u64,
    /// The longest duration of a call, including retries.
    pub(super) longest: Duration,
}

/// Calls the workload `w` through `nodes` while `action` runs.
///
/// Fails if a call gets no reply in time, a wrong reply, or a reply from an older version than the previous
/// one.
pub(super) fn under_load<T>(
    nodes: &[String],
    action: impl FnOnce(&SteadyProgress) -> Result<T>,
) -> Result<(T, SteadyReport)> {
    let progress = SteadyProgress::default();
    let (result, reports) = run_clients_during(
        0..CLIENTS,
        |number, done| client(number, nodes, done, &progress),
        || action(&progress),
    )?;
    let mut report = SteadyReport::default();
    for SteadyReport { calls, retried, longest } in reports {
        report.calls += calls;
        report.retried += retried;
        report.longest = report.longest.max(longest);
    }
    Ok((result, report))
}

fn client(
    number: usize,
    nodes: &[String],
    stop: &AtomicBool,
    progress: &SteadyProgress,
) -> Result<SteadyReport> {
    let http = HttpClient::with_connections(nodes.len());
    let (mut report, mut totals, mut versions) = (SteadyReport::default(), [0_u64; KEYS], [0_u64; KEYS]);
    for sequence in number.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let (slot, key) = (sequence % KEYS, format!("{number}-{}", sequence % KEYS));
        let started = Instant::now();
        let answer = call(&http, nodes, number, sequence, &key)?;
        let elapsed = started.elapsed();
        totals[slot] += 1;
        ensure!(answer.total == totals[slot], "{key}: got {}, expected {}", answer.total, totals[slot]);
        let previous_version = std::mem::replace(&mut versions[slot], answer.version);
        ensure!(
            answer.version >= previous_version,
            "{key}: version {} after {previous_version}",
            answer.version
        );
        report.calls += 1;
        report.retried += u64::from(answer.tries > 1);
        report.longest = report.longest.max(elapsed);
        progress.answered.fetch_add(1, Ordering::Relaxed);
        thread::sleep(CALL_INTERVAL.saturating_sub(elapsed));
    }
    Ok(report)
}

struct CounterReply {
    total: u64,
    version: u64,
    tries: usize,
}

/// Increments a counter through the first node that answers.
fn call(
    http: &HttpClient,
    nodes: &[String],
    number: usize,
    sequence: usize,
    key: &str,
) -> Result<CounterReply> {
    let path = call_path("w", key, "add");
    let idempotency = format!("{number}-{sequence}");
    let (deadline, mut last) = (Instant::now() + RETRY_TIMEOUT, String::new());
    for attempt in 1.. {
        let node = &nodes[(sequence + sequence / KEYS + attempt) % nodes.len()];
        let request = http.request("POST", format!("{node}{path}")).body("1").timeout(CALL_TIMEOUT);
        match request.header("idempotency-key", &idempotency).send() {
            Ok(reply) if reply.status == 200 => {
                let version = reply.header("shardloom-workload-version").parse();
                let version = version.with_context(|| format!("{key}: the reply has no version"))?;
                return Ok(CounterReply { total: reply.text().parse()?, version, tries: attempt });
            }
            Ok(reply) => last = format!("{node}: {} {}", reply.status, reply.text()),
            Err(error) => last = format!("{node}: {error:#}"),
        }
        if Instant::now() >= deadline {
            break;
        }
        if attempt % nodes.len() == 0 {
            thread::sleep(PAUSE);
        }
    }
    bail!("call {sequence} of client {number} got no reply within {RETRY_TIMEOUT:?}; last error: {last}")
}
