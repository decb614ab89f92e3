//! A load of additions without idempotency keys, in calls of about 20 ms. An acknowledged call must take
//! effect exactly once, whatever happens to its workload in the meantime.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::clients::run_clients_during;
use crate::http::HttpClient;
use crate::http::call_path;
use crate::wait::until;

pub const GUEST: &str = "scripted";
/// The keys. Each has one sum that many clients add to.
pub const KEYS: [&str; 3] = ["a", "b", "c"];
/// The millions of steps that a call computes, which take about 20 ms.
const CALL_MILLIONS: usize = 16;
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The extra time that the client waits beyond the call timeout.
const SLACK: Duration = Duration::from_secs(5);
/// The time after which an impatient client disconnects. Its call may then be queued, running or finished.
const DISCONNECT_AFTER: Duration = Duration::from_millis(10);
/// The pause after a rejected call. Without it, a client would spin between an undeploy and the next deploy.
const REJECTED_PAUSE: Duration = Duration::from_millis(5);
/// The time allowed for reading a sum on a busy machine.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The configuration of the load of additions.
#[derive(Clone, Debug)]
pub struct SumLoad {
    /// The name under which [`GUEST`] is deployed.
    pub workload: String,
    /// The nodes to call, round-robin.
    pub urls: Vec<String>,
    /// The number of clients. With many per key, calls queue up on the key's shard.
    pub clients: usize,
    /// The pause between a client's calls.
    pub pause: Duration,
    /// Each client disconnects during one in this many calls. 0 means never.
    pub disconnect_every: usize,
}

/// The outcomes of the calls for one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallCounts {
    /// Acknowledged calls.
    pub acknowledged: u64,
    /// Calls with an unknown outcome.
    pub unknown: u64,
    /// Calls with an unknown outcome from before the state was deleted. They may still have been queued at
    /// that time.
    pub late: u64,
}

/// The outcomes of calls, by key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SumReport(BTreeMap<&'static str, CallCounts>);

impl SumReport {
    /// Adds the counts of other clients.
    pub fn merge(&mut self, other: &SumReport) {
        for (key, counts) in &other.0 {
            let total = self.0.entry(key).or_default();
            (total.acknowledged, total.unknown) =
                (total.acknowledged + counts.acknowledged, total.unknown + counts.unknown);
        }
    }

    /// Records that the state was deleted, which discards all earlier additions.
    pub fn mark_deleted(&mut self) {
        for counts in self.0.values_mut() {
            *counts = CallCounts { acknowledged: 0, unknown: 0, late: counts.unknown };
        }
    }

    /// Returns the number of calls acknowledged since the state was last deleted.
    pub fn acknowledged(&self) -> u64 {
        self.0.values().map(|counts| counts.acknowledged).sum()
    }
}

impl SumLoad {
    /// Runs the load during `action`, and returns the outcomes by key. Fails if a node sends a malformed
    /// reply.
    pub fn run_during<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<(T, SumReport)> {
        let (result, reports) =
            run_clients_during(0..self.clients, |number, done| self.client(number, done), action)?;
        let mut report = SumReport::default();
        reports.iter().for_each(|client_report| report.merge(client_report));
        Ok((result, report))
    }

    /// Repeatedly adds 1 to a sum. Also creates and deletes a second row, so that the size of the state goes
    /// up and down.
    fn client(&self, number: usize, stop: &AtomicBool) -> Result<SumReport> {
        let http = HttpClient::with_connections(1);
        let mut report = SumReport::default();
        for sequence in number.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let key = KEYS[number % KEYS.len()];
            let row_command = if sequence % 2 == 0 { "set passing some-value" } else { "delete passing" };
            let script = format!("add sum-{key} 1\nbusy {CALL_MILLIONS}\n{row_command}");
            let url =
                format!("{}{}", self.urls[sequence % self.urls.len()], call_path(&self.workload, key, ""));
            let request = http
                .request("POST", url)
                .header("shardloom-timeout-ms", &CALL_TIMEOUT.as_millis().to_string());
            let disconnects = self.disconnect_every > 0 && sequence % self.disconnect_every == 0;
            let timeout = if disconnects { DISCONNECT_AFTER } else { CALL_TIMEOUT + SLACK };
            let counts = report.0.entry(key).or_default();
            match request.body(script).timeout(timeout).send() {
                Ok(reply) if reply.status == 200 => counts.acknowledged += 1,
                Ok(reply) => {
                    let problem: Value = reply.json()?;
                    counts.unknown += u64::from(problem["executed"] == "unknown");
                    thread::sleep(REJECTED_PAUSE);
                }
                Err(_) => counts.unknown += 1,
            }
            thread::sleep(self.pause);
        }
        Ok(report)
    }

    /// Reads a key's sum through the first node that answers.
    pub fn read_sum(&self, key: &str) -> Result<u64> {
        let http = HttpClient::new();
        let mut sequence = 0;
        until("a sum", READ_TIMEOUT, || {
            sequence += 1;
            let url =
                format!("{}{}", self.urls[sequence % self.urls.len()], call_path(&self.workload, key, ""));
            let text = http.request("POST", url).body(format!("add sum-{key} 0")).send()?.ensure_ok()?.text();
            text.trim().parse().with_context(|| text.clone())
        })
    }

    /// Checks every sum against the outcomes of the calls. Fails if an acknowledged call was lost, or a call
    /// was counted twice.
    pub fn check(&self, report: &SumReport) -> Result<()> {
        for (key, CallCounts { acknowledged, unknown, late }) in &report.0 {
            let actual = self.read_sum(key)?;
            ensure!(
                (*acknowledged..=acknowledged + unknown + late).contains(&actual),
                "{}, {key}: {actual} calls took effect, {acknowledged} were acknowledged, and {} are unknown",
                self.workload,
                unknown + late
            );
        }
        Ok(())
    }
}
