//! Decides whether calls need the pool. Pure logic: the caller supplies the threads' usage.

use std::time::Duration;

use crate::thread_kind::ThreadKind;

/// Calls leave the single thread when it is busy for this fraction of the time, because beyond that they
/// queue for it.
const BUSY_THRESHOLD: f64 = 0.85;
/// Calls also leave when long polls take this fraction of the time, because short calls wait behind them.
const LONG_POLL_THRESHOLD: f64 = 0.05;
/// Calls return when the usage of all threads stays below this fraction of both thresholds. The gap keeps a
/// steady load from flapping.
const RETURN_FRACTION: f64 = 0.8;
/// The number of consecutive low samples required to return, because bursts tend to recur.
const LOW_SAMPLES_MIN: u8 = 5;
/// A pool up to this size gains little CPU time from competing programs, so waiting for a CPU does not count
/// as busy. A larger pool would get many times the share of one thread.
const SMALL_POOL_THREADS_MAX: usize = 2;

/// A breakdown of the time that threads have spent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ThreadUsage {
    /// Time with tasks to run.
    pub(crate) awake: Duration,
    /// The part of `awake` spent in long polls.
    pub(crate) in_long_polls: Duration,
    /// Time spent waiting for a CPU.
    pub(crate) delayed: Duration,
}

/// The policy that decides where calls run.
#[derive(Debug)]
pub(crate) struct PoolPolicy {
    pool_threads: usize,
    /// The number of low samples still required. At zero, calls run on the single thread.
    low_samples_needed: u8,
}

impl PoolPolicy {
    pub(crate) fn new(pool_threads: usize) -> PoolPolicy {
        PoolPolicy { pool_threads, low_samples_needed: 0 }
    }

    pub(crate) fn active(&self) -> ThreadKind {
        if self.low_samples_needed == 0 { ThreadKind::Single } else { ThreadKind::Pool }
    }

    /// Treats the last sample as a busy one.
    pub(crate) fn require_pool(&mut self) {
        self.low_samples_needed = LOW_SAMPLES_MIN;
    }

    /// Records the active threads' usage during the `interval` since the last sample.
    pub(crate) fn record_sample(&mut self, usage: ThreadUsage, interval: Duration) {
        let discounted_delay =
            if self.pool_threads <= SMALL_POOL_THREADS_MAX { usage.delayed } else { Duration::ZERO };
        let fraction = |time: Duration| time.saturating_sub(discounted_delay).div_duration_f64(interval);
        let load = f64::max(
            fraction(usage.awake) / BUSY_THRESHOLD,
            fraction(usage.in_long_polls) / LONG_POLL_THRESHOLD,
        );
        let threshold = match self.active() {
            ThreadKind::Single => 1.0,
            ThreadKind::Pool => RETURN_FRACTION,
        };
        let needs_pool = load >= threshold && self.pool_threads > 1;
        self.low_samples_needed =
            if needs_pool { LOW_SAMPLES_MIN } else { self.low_samples_needed.saturating_sub(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the active threads after each sample. A sample is the percentages of time awake, in long
    /// polls, and delayed.
    fn decisions(pool_threads: usize, samples: &[[u64; 3]]) -> Vec<ThreadKind> {
        let mut policy = PoolPolicy::new(pool_threads);
        let sample = |percent: &[u64; 3]| {
            let [awake, in_long_polls, delayed] = percent.map(Duration::from_millis);
            policy.record_sample(ThreadUsage { awake, in_long_polls, delayed }, Duration::from_millis(100));
            policy.active()
        };
        samples.iter().map(sample).collect()
    }

    #[test]
    fn busy_or_blocked_thread_activates_pool() {
        assert_eq!(decisions(8, &[[80, 4, 0], [90, 0, 0]]), [ThreadKind::Single, ThreadKind::Pool]);
        assert_eq!(decisions(8, &[[10, 6, 0]]), [ThreadKind::Pool]);
    }

    #[test]
    fn cpu_wait_counts_for_large_pools() {
        assert_eq!(decisions(2, &[[100, 40, 45]]), [ThreadKind::Single]);
        assert_eq!(decisions(8, &[[100, 0, 45]]), [ThreadKind::Pool]);
    }

    #[test]
    fn load_below_threshold_does_not_flap() {
        assert_eq!(decisions(8, &[[75, 0, 0]; 20]), [ThreadKind::Single; 20]);
        let samples = [&[[90, 0, 0]], &[[75, 0, 0]; 19][..]].concat();
        assert_eq!(decisions(8, &samples), [ThreadKind::Pool; 20]);
    }

    #[test]
    fn calls_return_after_consecutive_low_samples() {
        let (busy, low_samples) = ([[300, 0, 0]], [[30, 0, 0]; LOW_SAMPLES_MIN as usize]);
        let kinds = decisions(8, &[&busy, &low_samples[1..], &busy, &low_samples].concat());
        assert_eq!(kinds.iter().position(|kind| *kind == ThreadKind::Single), Some(kinds.len() - 1));
    }
}
