//! Clients that call counters at a steady rate during admin commands. No call may fail, and the version that
//! serves a key may decrease only through a rollback.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use shardloom_harness::HttpClient;
use shardloom_harness::clients::{run_clients_during, wait_for_more_calls};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;

/// The name under which the `counter` guest must be deployed.
pub(crate) const WORKLOAD: &str = "w";
/// Each client has its own keys and one call in flight.
const CLIENTS: usize = 4;
/// Keys per client.
const KEYS: usize = 24;
/// The interval between a client's calls, which gives 200 calls per second in total.
const CALL_INTERVAL: Duration = Duration::from_millis(20);
/// The call timeout that the node enforces.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The extra time that the client waits beyond the call timeout.
const SLACK: Duration = Duration::from_secs(5);
/// The number of calls to wait for between two changes.
pub(crate) const CALLS_BETWEEN: u64 = 300;
/// The time allowed for those calls.
pub(crate) const CALLS_TIMEOUT: Duration = Duration::from_secs(60);
/// A counter's initial value. It has two digits, so that a version limited to one-byte replies fails.
const INITIAL_VALUE: u64 = 10;

/// The timing and result of one call.
#[derive(Clone, Debug)]
pub(crate) struct CallSample {
    pub(crate) sent: Instant,
    pub(crate) answered: Instant,
    pub(crate) result: CallResult,
}

#[derive(Clone, Debug)]
pub(crate) enum CallResult {
    /// The version that served the call.
    Version(u64),
    /// The error code.
    Failed(String),
}

/// The start and end time of an admin command.
pub(crate) struct CommandSpan {
    pub(crate) started: Instant,
    pub(crate) finished: Instant,
}

#[derive(Default)]
pub(crate) struct PacedReport {
    /// The calls by key, in time order.
    pub(crate) samples: BTreeMap<String, Vec<CallSample>>,
    /// The shard of each key that was ever answered.
    pub(crate) shards: BTreeMap<String, u64>,
}

/// The numbers of answered and failed calls.
#[derive(Default)]
pub(crate) struct PacedProgress {
    pub(crate) answered: AtomicU64,
    pub(crate) failed: AtomicU64,
}

impl PacedProgress {
    /// Waits until `count` more calls are answered.
    pub(crate) fn wait_for_calls(&self, count: u64) -> Result<()> {
        wait_for_more_calls(&self.answered, count, CALLS_TIMEOUT)
    }
}

/// Calls counters through `nodes` while `action` runs.
pub(crate) fn under_load<T>(
    nodes: &[String],
    action: impl FnOnce(&PacedProgress) -> Result<T>,
) -> Result<(T, PacedReport)> {
    let progress = PacedProgress::default();
    let (result, reports) = run_clients_during(
        0..CLIENTS,
        |number, done| client(number, nodes, done, &progress),
        || action(&progress),
    )?;
    let mut report = PacedReport::default();
    for PacedReport { samples, shards } in reports {
        report.samples.extend(samples);
        report.shards.extend(shards);
    }
    Ok((result, report))
}

fn client(
    number: usize,
    nodes: &[String],
    stop: &AtomicBool,
    progress: &PacedProgress,
) -> Result<PacedReport> {
    let http = HttpClient::with_connections(1);
    let (mut report, mut totals) = (PacedReport::default(), [0; KEYS]);
    for sequence in number.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{number}-{}", sequence % KEYS);
        let amount = if totals[sequence % KEYS] == 0 { INITIAL_VALUE } else { 1 };
        let url = format!(
            "{}{}",
            nodes[(sequence + sequence / KEYS) % nodes.len()],
            call_path(WORKLOAD, &key, "add")
        );
        let request = http.request("POST", url).body(amount.to_string());
        let sent_at = Instant::now();
        let reply = request
            .header("shardloom-timeout-ms", &CALL_TIMEOUT.as_millis().to_string())
            .timeout(CALL_TIMEOUT + SLACK)
            .send()?;
        let result = if reply.status == 200 {
            let total: u64 = reply.text().parse()?;
            // A failed call's writes are rolled back, and each version continues with the previous version's
            // state.
            ensure!(
                total == totals[sequence % KEYS] + amount,
                "{key}: {total} after {}",
                totals[sequence % KEYS]
            );
            totals[sequence % KEYS] = total;
            let stamp = reply.owner_and_epoch().context("the reply has no owner stamp")?;
            report.shards.insert(key.clone(), u64::from(stamp.shard));
            progress.answered.fetch_add(1, Ordering::Relaxed);
            CallResult::Version(reply.header("shardloom-workload-version").parse()?)
        } else {
            progress.failed.fetch_add(1, Ordering::Relaxed);
            CallResult::Failed(reply.code())
        };
        report.samples.entry(key).or_default().push(CallSample {
            sent: sent_at,
            answered: Instant::now(),
            result,
        });
        thread::sleep(CALL_INTERVAL.saturating_sub(sent_at.elapsed()));
    }
    Ok(report)
}

impl PacedReport {
    /// Checks that versions decreased only during `rollbacks`, each given as (command, from version, to
    /// version).
    pub(crate) fn check_versions(&self, rollbacks: &[(&CommandSpan, u64, u64)]) -> Result<()> {
        for (key, samples) in &self.samples {
            let mut newest: Option<(u64, &CallSample)> = None;
            for sample in samples {
                let CallResult::Version(version) = sample.result else { continue };
                if let Some((before, last)) = newest
                    && version < before
                {
                    let rollback = rollbacks.iter().find(|(step, from, to)| {
                        (*from, *to) == (before, version)
                            && sample.answered > step.started
                            && last.sent < step.finished
                    });
                    ensure!(
                        rollback.is_some(),
                        "{key}: version {version} after {before}: {last:?}, {sample:?}"
                    );
                }
                newest = Some((version, sample));
            }
        }
        Ok(())
    }

    /// Checks that all calls between two commands were served by one of `versions`.
    pub(crate) fn check_served_by(
        &self,
        versions: &[u64],
        previous_command: &CommandSpan,
        next_command: &CommandSpan,
    ) -> Result<()> {
        let mut count = 0;
        for sample in self.samples.values().flatten() {
            if sample.sent < previous_command.finished || sample.answered > next_command.started {
                continue;
            }
            if let CallResult::Version(version) = sample.result {
                ensure!(versions.contains(&version), "{sample:?} was not served by any of {versions:?}");
                count += 1;
            }
        }
        ensure!(count > 0, "no call ran between two steps");
        Ok(())
    }

    /// Checks that every call succeeded.
    pub(crate) fn check_all_answered(&self) -> Result<()> {
        for sample in self.samples.values().flatten() {
            ensure!(matches!(sample.result, CallResult::Version(_)), "a call failed: {sample:?}");
        }
        Ok(())
    }

    /// Formats the median and the maximum, over all called shards, of each shard's longest call.
    pub(crate) fn format_pauses(&self) -> String {
        let mut longest: BTreeMap<u64, Duration> = BTreeMap::new();
        for (key, shard) in &self.shards {
            let latencies = self.samples[key].iter().map(|sample| sample.answered - sample.sent);
            let pause = longest.entry(*shard).or_default();
            *pause = latencies.fold(*pause, Duration::max);
        }
        let mut sorted_pauses: Vec<Duration> = longest.into_values().collect();
        sorted_pauses.sort();
        let pause_at = |index: usize| sorted_pauses.get(index).copied().unwrap_or_default();
        let (median, longest_pause) =
            (pause_at(sorted_pauses.len() / 2), pause_at(sorted_pauses.len().saturating_sub(1)));
        format!(
            "longest call of {} shards: median {median:.1?}, worst {longest_pause:.1?}",
            sorted_pauses.len()
        )
    }
}

/// Runs an admin command and returns its start and end time.
pub(crate) fn run_timed(cluster: &Cluster, args: &[&str]) -> Result<CommandSpan> {
    let started = Instant::now();
    cluster.cli(args)?;
    let finished_at = Instant::now();
    println!("{}: {:?}", args.join(" "), finished_at - started);
    Ok(CommandSpan { started, finished: finished_at })
}
