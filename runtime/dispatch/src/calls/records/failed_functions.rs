//! Tracks shard functions that fail on this node, so that operators learn about keys without a shard.
//!
//! Only the last failure of each workload is stored. It is dropped if it does not recur for a while, and it
//! does not survive a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::FunctionAlarm;
use tokio::time::Instant;

use crate::view::{View, Workload};

/// How long a failure keeps its alarm raised.
const ALARM_TTL: Duration = Duration::from_secs(600);
/// The number of characters of a key to store and show in errors. Callers choose the key.
const KEY_CHARS_MAX: usize = 64;

#[derive(Debug)]
struct FunctionFailure {
    /// The count restarts when the function changes.
    function: Option<Digest>,
    calls: u64,
    key: String,
    reason: String,
    failed_at: Instant,
}

/// The shard functions that recently failed on this node, with at most one entry per workload.
#[derive(Debug, Default)]
pub struct FailedFunctions(Mutex<BTreeMap<String, FunctionFailure>>);

impl FailedFunctions {
    /// Records that the shard function failed for a call.
    pub fn record(&self, workload: &Workload, key: &str, reason: &str) {
        let function = workload.spec.shard_function;
        let mut failures = self.0.lock();
        let calls = failures
            .get(&workload.name)
            .filter(|failure| failure.function == function && failure.failed_at.elapsed() < ALARM_TTL)
            .map_or(0, |failure| failure.calls);
        if calls == 0 {
            tracing::warn!(
                workload = workload.name,
                key = truncate_key(key),
                reason,
                "shard function failed"
            );
        }
        let failure = FunctionFailure {
            function,
            calls: calls + 1,
            key: truncate_key(key),
            reason: reason.to_owned(),
            failed_at: Instant::now(),
        };
        failures.insert(workload.name.clone(), failure);
    }

    /// Returns alarms for recent failures of functions that are still deployed, and drops the other entries.
    pub fn alarms(&self, view: &View) -> Vec<FunctionAlarm> {
        let mut failures = self.0.lock();
        failures.retain(|workload, failure| {
            let deployed_function = view.workloads.get(workload).map(|workload| workload.spec.shard_function);
            failure.failed_at.elapsed() < ALARM_TTL && deployed_function == Some(failure.function)
        });
        let alarm = |(workload, failure): (&String, &FunctionFailure)| FunctionAlarm {
            workload: workload.clone(),
            calls: failure.calls,
            key: failure.key.clone(),
            reason: failure.reason.clone(),
            seconds_ago: u32::try_from(failure.failed_at.elapsed().as_secs()).unwrap_or(u32::MAX),
        };
        failures.iter().map(alarm).collect()
    }
}

/// Truncates a key for display.
pub fn truncate_key(key: &str) -> String {
    match key.char_indices().nth(KEY_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &key[..end]),
        None => key.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_at_char_boundary() {
        assert_eq!(truncate_key("é"), "é");
        assert_eq!(truncate_key(&"é".repeat(64)), "é".repeat(64));
        assert_eq!(truncate_key(&"é".repeat(65)), format!("{}...", "é".repeat(64)));
    }
}
