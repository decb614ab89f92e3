//! Call statistics of this node's shards for the last few minutes, in fixed intervals.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use crate::telemetry::latencies::upper_bound;

/// The length of an interval in seconds: short enough to show when a problem began, and long enough to need
/// few intervals.
pub const INTERVAL_S: u64 = 10;
/// The number of intervals to retain, including the current one. They cover ten minutes.
const INTERVALS_MAX: usize = 61;

/// Statistics for a set of calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallStats {
    pub calls: u64,
    pub errors: u64,
    /// A latency histogram: call counts by exclusive upper bound, in microseconds.
    pub latencies: BTreeMap<u64, u64>,
}

impl CallStats {
    pub fn add(&mut self, other: &CallStats) {
        self.calls += other.calls;
        self.errors += other.errors;
        for (upper_bound, calls) in &other.latencies {
            *self.latencies.entry(*upper_bound).or_default() += calls;
        }
    }
}

/// The calls that ended within one interval.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrafficInterval {
    /// The interval's start, in intervals since the Unix epoch.
    pub number: u64,
    /// Client calls that this node received and that reached no component.
    pub rejected: u64,
    /// All other calls, by workload.
    pub workloads: BTreeMap<String, CallStats>,
}

/// The most recent intervals.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<VecDeque<TrafficInterval>>);

impl Traffic {
    /// Counts a call that ended in `interval`, in the given latency bucket.
    pub fn record(&self, interval: u64, workload: &str, is_failure: bool, bucket: usize) {
        self.with_interval(interval, |interval| {
            if !interval.workloads.contains_key(workload) {
                interval.workloads.insert(workload.to_owned(), CallStats::default());
            }
            let Some(count) = interval.workloads.get_mut(workload) else { return };
            count.calls += 1;
            count.errors += u64::from(is_failure);
            *count.latencies.entry(upper_bound(bucket)).or_default() += 1;
        });
    }

    /// Counts a call that could not be served.
    pub fn record_rejection(&self, interval: u64) {
        self.with_interval(interval, |interval| interval.rejected += 1);
    }

    /// Returns all intervals before `interval`, oldest first and without gaps.
    pub fn before(&self, interval: u64) -> Vec<TrafficInterval> {
        let intervals = self.0.lock();
        let first = interval.saturating_sub(INTERVALS_MAX as u64 - 1);
        let find = |number| intervals.iter().find(|interval| interval.number == number).cloned();
        (first..interval)
            .map(|number| find(number).unwrap_or(TrafficInterval { number, ..TrafficInterval::default() }))
            .collect()
    }

    fn with_interval(&self, number: u64, count: impl FnOnce(&mut TrafficInterval)) {
        let mut intervals = self.0.lock();
        // If the wall clock is set back, calls are added to the last interval.
        if intervals.back().is_none_or(|last| last.number < number) {
            intervals.push_back(TrafficInterval { number, ..TrafficInterval::default() });
        }
        while intervals.len() > INTERVALS_MAX {
            intervals.pop_front();
        }
        if let Some(last) = intervals.back_mut() {
            count(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::latencies::bucket_of;

    #[test]
    fn intervals_have_no_gaps() {
        let traffic = Traffic::default();
        traffic.record(100, "w", false, bucket_of(5));
        traffic.record(100, "w", true, bucket_of(900));
        traffic.record_rejection(102);
        traffic.record(103, "w", false, bucket_of(5));
        let intervals = traffic.before(103);
        assert_eq!(intervals.len(), INTERVALS_MAX - 1);
        let [.., first, empty_interval, rejected_interval] = &*intervals else { panic!("{intervals:?}") };
        let count = &first.workloads["w"];
        assert_eq!((first.number, count.calls, count.errors, count.latencies[&6]), (100, 2, 1, 1));
        assert_eq!((empty_interval.number, empty_interval.workloads.len()), (101, 0));
        assert_eq!((rejected_interval.number, rejected_interval.rejected), (102, 1));
    }

    #[test]
    fn old_intervals_are_evicted() {
        let traffic = Traffic::default();
        for number in 0..1_000 {
            traffic.record_rejection(number);
        }
        assert_eq!(traffic.0.lock().len(), INTERVALS_MAX);
        assert!(traffic.before(1_000).iter().all(|interval| interval.rejected == 1));
    }
}
