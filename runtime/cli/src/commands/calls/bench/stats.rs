//! Statistics for one routing mode: call counts, outcomes and latencies, by node and by method.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use super::response::CallFailure;

/// The maximum recorded latency, in microseconds. Longer latencies are clamped to it.
const LATENCY_US_MAX: u64 = 600_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;
/// The maximum number of distinct failure kinds. A component can return arbitrary responses.
const FAILURE_KINDS_MAX: usize = 100;

/// Statistics for a group of calls. Latencies cover only successful calls, because fast failures would skew
/// them.
#[derive(Debug)]
pub(super) struct CallStats {
    pub(super) ok: u64,
    pub(super) failed: u64,
    /// In microseconds.
    pub(super) latencies: Histogram<u64>,
}

impl Default for CallStats {
    fn default() -> CallStats {
        let latencies = Histogram::new_with_bounds(1, LATENCY_US_MAX, SIGNIFICANT_DIGITS);
        CallStats { ok: 0, failed: 0, latencies: latencies.expect("the histogram bounds are valid") }
    }
}

impl CallStats {
    /// Records a call: its latency if it succeeded, or `None` if it failed.
    pub(super) fn record(&mut self, latency: Option<Duration>) {
        match latency {
            Some(latency) => {
                self.ok += 1;
                self.latencies.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
            }
            None => self.failed += 1,
        }
    }

    pub(super) fn clear(&mut self) {
        (self.ok, self.failed) = (0, 0);
        self.latencies.reset();
    }
}

/// A finished call.
#[derive(Debug)]
pub(super) struct CallRecord {
    /// The node that ran the call, or else the node that it was sent to.
    pub(super) node: usize,
    pub(super) method: usize,
    /// The latency is measured from the call's scheduled start.
    pub(super) outcome: Result<Duration, CallFailure>,
    /// Whether the call ran without being forwarded.
    pub(super) direct: bool,
    /// Whether the call started late because no client was free.
    pub(super) late: bool,
}

/// Failures of one kind.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FailureStats {
    pub(super) calls: u64,
    /// The description of one example.
    pub(super) detail: String,
}

/// All statistics for one routing mode.
#[derive(Debug, Default)]
pub(super) struct ModeStats {
    pub(super) all: CallStats,
    /// Indexed by node.
    pub(super) nodes: Vec<CallStats>,
    /// Indexed by method.
    pub(super) methods: Vec<CallStats>,
    /// Keyed by error code and `executed` value.
    pub(super) failures: BTreeMap<(String, &'static str), FailureStats>,
    pub(super) direct: u64,
    pub(super) late: u64,
    /// The number of calls that were due but never started.
    pub(super) not_started: u64,
    /// The total time during which calls were started.
    pub(super) duration: Duration,
}

impl ModeStats {
    pub(super) fn record(&mut self, call: CallRecord) {
        let latency = call.outcome.as_ref().ok().copied();
        self.all.record(latency);
        get_or_grow(&mut self.nodes, call.node).record(latency);
        get_or_grow(&mut self.methods, call.method).record(latency);
        self.direct += u64::from(call.direct);
        self.late += u64::from(call.late);
        if let Err(CallFailure { code, executed, detail }) = call.outcome {
            let has_capacity = self.failures.len() < FAILURE_KINDS_MAX;
            let kind = (code, executed);
            let kind = if has_capacity || self.failures.contains_key(&kind) {
                kind
            } else {
                ("other".into(), executed)
            };
            self.failures.entry(kind).or_insert(FailureStats { calls: 0, detail }).calls += 1;
        }
    }

    /// Returns the number of successful calls per second.
    pub(super) fn per_second(&self) -> f64 {
        let seconds = self.duration.as_secs_f64();
        if seconds > 0.0 { self.all.ok as f64 / seconds } else { 0.0 }
    }
}

fn get_or_grow(parts: &mut Vec<CallStats>, number: usize) -> &mut CallStats {
    if parts.len() <= number {
        parts.resize_with(number + 1, CallStats::default);
    }
    &mut parts[number]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call_record(outcome: Result<Duration, CallFailure>) -> CallRecord {
        CallRecord { node: 1, method: 0, outcome, direct: true, late: false }
    }

    #[test]
    fn counts_each_call_once_per_group() {
        let mut stats = ModeStats { duration: Duration::from_secs(2), ..ModeStats::default() };
        for ms in [1, 2, 3] {
            stats.record(call_record(Ok(Duration::from_millis(ms))));
        }
        stats.record(call_record(Err(CallFailure::client_side("lost", "unknown", "first"))));
        stats.record(CallRecord {
            node: 0,
            ..call_record(Err(CallFailure::client_side("lost", "unknown", "second")))
        });
        stats.record(call_record(Err(CallFailure::client_side("lost", "no", "other"))));
        assert_eq!((stats.all.ok, stats.all.failed, stats.direct), (3, 3, 6));
        assert_eq!((stats.nodes[1].ok, stats.nodes[1].failed, stats.nodes[0].failed), (3, 2, 1));
        assert_eq!(stats.all.latencies.len(), 3);
        let lost_failures = &stats.failures[&("lost".to_owned(), "unknown")];
        assert_eq!(*lost_failures, FailureStats { calls: 2, detail: "first".into() });
        assert_eq!(stats.failures.values().map(|failures| failures.calls).sum::<u64>(), 3);
        assert_eq!(stats.per_second(), 1.5);
    }

    #[test]
    fn excess_failure_kinds_are_merged() {
        let mut stats = ModeStats::default();
        for number in 0..1_000 {
            stats.record(call_record(Err(CallFailure::client_side(&format!("code-{number}"), "no", ""))));
        }
        assert_eq!(stats.failures.len(), FAILURE_KINDS_MAX + 1);
        assert_eq!(stats.failures.values().map(|failures| failures.calls).sum::<u64>(), 1_000);
    }

    #[test]
    fn clamps_excessive_latency() {
        let mut call_stats = CallStats::default();
        call_stats.record(Some(Duration::MAX));
        assert!(call_stats.latencies.max() >= LATENCY_US_MAX);
    }
}
