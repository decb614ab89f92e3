//! The report for one kind of fault.

use std::time::Duration;

use serde_json::{Value, json};
use shardloom_harness::delay::DelaySummary;
use shardloom_harness::live::LiveStats;
use shardloom_harness::sql::SqlStats;

use super::admin_load::AdminStats;
use super::kinds::FaultKind;
use super::run::RunResults;

/// The statistics of one kind of fault, over all its runs.
pub(super) struct FaultReport {
    kind: FaultKind,
    pub(super) runs: usize,
    /// The number of completed calls and operations, and how many of them were writes.
    pub(super) calls: u64,
    pub(super) writes: u64,
    /// The number of operations whose histories were checked, and of operations through faulty nodes that got
    /// no reply.
    pub(super) checked: u64,
    pub(super) pending: u64,
    /// The number of calls that failed through unaffected nodes.
    pub(super) failed: u64,
    /// The longest time without any reply, and the longest call latency, in each run.
    pub(super) gaps: Vec<Duration>,
    pub(super) slowest: Vec<Duration>,
    /// The observations of subscribers and sockets, if there were any.
    pub(super) feed_stats: Option<LiveStats>,
    /// The calls of the SQL load, if it ran.
    pub(super) sql_stats: Option<SqlStats>,
    /// The concurrent admin activity, if there was any.
    pub(super) admin_stats: Option<AdminStats>,
    /// The totals of the deadline probes, if there were any.
    delay: Option<DelaySummary>,
}

impl FaultReport {
    pub(super) fn new(kind: FaultKind) -> Self {
        let (gaps, slowest) = (Vec::new(), Vec::new());
        Self {
            kind,
            runs: 0,
            calls: 0,
            writes: 0,
            checked: 0,
            pending: 0,
            failed: 0,
            gaps,
            slowest,
            feed_stats: None,
            sql_stats: None,
            admin_stats: None,
            delay: None,
        }
    }

    /// Adds a run.
    pub(super) fn add(&mut self, results: &RunResults) {
        self.runs += 1;
        self.calls += results.counters.calls + results.summary.operations;
        self.writes += results.counters.writes + results.summary.writes;
        self.checked += results.summary.operations;
        self.pending += results.summary.pending;
        self.failed += (results.counters.failures.len() + results.record.failures.len()) as u64;
        self.gaps.push(results.summary.longest_gap);
        self.slowest.push(results.slowest());
        self.feed_stats.get_or_insert_default().merge(results.feed_stats);
        if let Some(evidence) = &results.delay {
            self.delay.get_or_insert_default().add(evidence.summary());
        }
        if let Some(stats) = results.admin_stats {
            self.admin_stats.get_or_insert_default().merge(stats);
        }
    }

    pub(super) fn format_line(&self) -> String {
        let ((gap, gap_worst), (slowest, slowest_worst)) =
            (median_and_max(&self.gaps), median_and_max(&self.slowest));
        format!(
            "{:<11} {:>2} runs  {:>9} calls, {:>8} of them writes, {:>8} judged by histories, {:>4} pending, {:>4} failed  \
             gap p50 {gap:.3?} worst {gap_worst:.3?}  slowest call p50 {slowest:.3?} worst {slowest_worst:.3?}{}{}{}{}",
            format!("{:?}", self.kind),
            self.runs,
            self.calls,
            self.writes,
            self.checked,
            self.pending,
            self.failed,
            self.feed_stats.map(|feed_stats| format!("\n            {feed_stats}")).unwrap_or_default(),
            self.sql_stats.map(|stats| format!("\n            {stats}")).unwrap_or_default(),
            self.delay.map(|delay| format!("\n            {delay}")).unwrap_or_default(),
            self.admin_stats.map(|stats| format!("\n            {stats}")).unwrap_or_default(),
        )
    }

    pub(super) fn to_json(&self) -> Value {
        let ((gap, gap_worst), (slowest, slowest_worst)) =
            (median_and_max(&self.gaps), median_and_max(&self.slowest));
        json!({ "kind": format!("{:?}", self.kind), "runs": self.runs, "calls": self.calls, "writes": self.writes,
                "judged": self.checked, "pending": self.pending, "failed": self.failed,
                "gap_p50_ms": gap.as_millis() as u64, "gap_worst_ms": gap_worst.as_millis() as u64,
                "slowest_p50_ms": slowest.as_millis() as u64, "slowest_worst_ms": slowest_worst.as_millis() as u64,
                "followed": self.feed_stats.map(|feed_stats| feed_stats.to_json()),
                "delay": self.delay, "sql": self.sql_stats,
                "operated": self.admin_stats.map(|stats| stats.to_string()) })
    }
}

/// Returns the median and the maximum.
fn median_and_max(times: &[Duration]) -> (Duration, Duration) {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    let time_at = |index: usize| sorted.get(index).copied().unwrap_or_default();
    (time_at(sorted.len() / 2), time_at(sorted.len().saturating_sub(1)))
}
