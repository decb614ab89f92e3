//! A load of counter writes and reads to run during faults.
//!
//! Each client has its own counters and one call in flight at a time, so it knows the correct reply to every
//! call. A lost write, a duplicated write and a stale read all show up as a wrong number.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::clients::run_clients_during;
use crate::epoch_checker::EpochChecker;
use crate::http::HttpClient;
use crate::http::call_path;
use crate::wait::until;

/// Counters per client. They are spread over the shards, so that every node owns some.
const KEYS: usize = 8;
/// The call timeout. A node holds a call until this deadline, whatever happens to the owner.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The extra time that the client waits beyond the call timeout.
const SLACK: Duration = Duration::from_secs(5);
/// The pause after a failed call. Without it, a client would spin while no node is running.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(50);

/// The configuration of the counter load.
pub struct CounterLoad<'a> {
    /// The name of a workload that runs the `counter` guest.
    pub workload: &'a str,
    /// The nodes to call, round-robin.
    pub nodes: Vec<String>,
    /// A prefix that separates this load's keys from those of other loads.
    pub name: String,
    /// The number of answered calls per client.
    completed: Vec<AtomicU64>,
}

/// The results of the counter load.
#[derive(Default)]
pub struct LoadReport {
    /// Calls that got a correct reply.
    pub calls: u64,
    /// The number of those calls that were writes.
    pub writes: u64,
    /// Descriptions of calls that got no reply, or a status other than 200.
    pub failures: Vec<String>,
    /// Descriptions of incorrect replies.
    pub violations: Vec<String>,
    /// The longest duration of a call.
    pub slowest: Duration,
    /// The owner and epoch of every reply.
    pub epochs: EpochChecker,
}

impl LoadReport {
    /// Adds another client's results. Fails if two nodes replied under the same epoch.
    pub fn merge(&mut self, other: LoadReport) -> Result<()> {
        self.calls += other.calls;
        self.writes += other.writes;
        self.failures.extend(other.failures);
        self.violations.extend(other.violations);
        self.slowest = self.slowest.max(other.slowest);
        self.epochs.merge(other.epochs)
    }

    /// Checks that every call got a correct reply.
    pub fn verify(&self) -> Result<()> {
        self.verify_safety()?;
        let failure_count = self.failures.len();
        ensure!(failure_count == 0, "{failure_count} calls failed, the first: {}", self.failures[0]);
        Ok(())
    }

    /// Checks that every reply was correct. Failed calls are allowed.
    pub fn verify_safety(&self) -> Result<()> {
        let wrong = self.violations.len();
        ensure!(wrong == 0, "{wrong} incorrect replies, the first: {}", self.violations[0]);
        self.epochs.verify()
    }
}

struct CounterState {
    key: String,
    total: u64,
    /// The number of failed writes with an unknown outcome. The next reply resolves them.
    unknown: u64,
}

impl<'a> CounterLoad<'a> {
    pub fn new(workload: &'a str, nodes: Vec<String>, clients: usize, name: &str) -> Self {
        let completed_calls = (0..clients).map(|_| AtomicU64::new(0)).collect();
        Self { workload, nodes, name: name.to_owned(), completed: completed_calls }
    }

    /// Waits until each client has received `count` more replies. Clients are counted separately, so that the
    /// others cannot hide one that is stuck on a shard.
    pub fn wait_for_calls(&self, count: u64, timeout: Duration) -> Result<()> {
        let completed = || self.completed.iter().map(|completed| completed.load(Ordering::Relaxed));
        let initial: Vec<u64> = completed().collect();
        until("every client to get replies", timeout, || {
            let new_calls: Vec<u64> =
                completed().zip(&initial).map(|(completed, initial)| completed - initial).collect();
            ensure!(
                new_calls.iter().all(|new_calls| *new_calls >= count),
                "replies per client: {new_calls:?}, expected {count}"
            );
            Ok(())
        })
    }

    /// Runs the load during `action`.
    pub fn run_during<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<(T, LoadReport)> {
        let is_aborted = AtomicBool::new(false);
        let (result, reports) = run_clients_during(
            0..self.completed.len(),
            |number, done| self.client(number, done, &is_aborted),
            || action().inspect_err(|_| is_aborted.store(true, Ordering::Relaxed)),
        )?;
        let mut report = LoadReport::default();
        reports.into_iter().try_for_each(|client_report| report.merge(client_report))?;
        Ok((result, report))
    }

    fn client(&self, number: usize, stop: &AtomicBool, is_aborted: &AtomicBool) -> Result<LoadReport> {
        let http = HttpClient::with_connections(1);
        let mut report = LoadReport::default();
        let key = |key| CounterState { key: format!("{}-{number}-{key}", self.name), total: 0, unknown: 0 };
        let mut counters: Vec<CounterState> = (0..KEYS).map(key).collect();
        let mut sequence = number;
        while !stop.load(Ordering::Relaxed) {
            sequence += 1;
            let counter = &mut counters[sequence / 2 % KEYS];
            self.call(&http, sequence, counter, &mut report)?;
            self.completed[number].store(report.calls, Ordering::Relaxed);
        }
        // A final read of each counter resolves the writes with unknown outcomes.
        for counter in &mut counters {
            if is_aborted.load(Ordering::Relaxed) {
                // The run has already failed, and the cluster may no longer respond.
                break;
            }
            sequence += 2 - sequence % 2;
            self.call(&http, sequence, counter, &mut report)?;
        }
        Ok(report)
    }

    /// Makes one call. Odd sequence numbers write and even ones read, so each counter is written and then
    /// read, through any node.
    fn call(
        &self,
        http: &HttpClient,
        sequence: usize,
        counter: &mut CounterState,
        report: &mut LoadReport,
    ) -> Result<()> {
        let is_write = sequence % 2 == 1;
        let (method, body) = if is_write { ("add", "1") } else { ("get", "") };
        let node = &self.nodes[sequence / 3 % self.nodes.len()];
        let path = call_path(self.workload, &counter.key, method);
        let started = Instant::now();
        let request = http.request("POST", format!("{node}{path}")).body(body.as_bytes());
        let request = request.header("shardloom-timeout-ms", &CALL_TIMEOUT.as_millis().to_string());
        let reply = request.timeout(CALL_TIMEOUT + SLACK).send();
        report.slowest = report.slowest.max(started.elapsed());
        let reply = match reply {
            Ok(reply) if reply.status == 200 => reply,
            Ok(reply) => {
                thread::sleep(PAUSE_AFTER_FAILURE);
                let is_unknown = reply.text().contains("\"unknown\"");
                counter.unknown += u64::from(is_write && is_unknown);
                report.failures.push(format!("{method} through {node}: {} {}", reply.status, reply.text()));
                return Ok(());
            }
            Err(error) => {
                thread::sleep(PAUSE_AFTER_FAILURE);
                counter.unknown += u64::from(is_write);
                report.failures.push(format!("{method} through {node}: {error:#}"));
                return Ok(());
            }
        };
        report.epochs.record(&reply)?;
        let minimum = counter.total + u64::from(is_write);
        let actual: Option<u64> = reply.text().trim().parse().ok();
        match actual {
            Some(actual) if (minimum..=minimum + counter.unknown).contains(&actual) => {
                counter.total = actual;
                counter.unknown = 0;
                report.calls += 1;
                report.writes += u64::from(is_write);
            }
            _ => {
                let owner_and_epoch = reply.owner_and_epoch();
                let expected = format!("{minimum}, or up to {} more", counter.unknown);
                report.violations.push(format!(
                    "{method} {} returned {:?}, expected {expected} ({owner_and_epoch:?})",
                    counter.key,
                    reply.text()
                ));
                counter.total = actual.unwrap_or(minimum);
            }
        }
        Ok(())
    }
}
