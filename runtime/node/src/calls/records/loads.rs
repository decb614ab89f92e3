//! Per-shard load on this node. It is counted as calls run, and smoothed once a second with an exponentially
//! weighted moving average.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_protocol::peer::ShardLoad;
use shardloom_sharding::ids::ShardId;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The time constant of the average: about two thirds of a change show after this long. It is short compared
/// with the interval between weigher runs, so that the new owner of a moved shard knows its load. It is long
/// compared with a burst, which is no reason to move a shard.
pub const LOAD_TIME_CONSTANT: Duration = Duration::from_secs(10);

/// A shard's activity since the node started, counted by its tasks.
#[derive(Debug, Default)]
pub struct LoadCounter {
    calls: AtomicU64,
    busy_ns: AtomicU64,
    queued: AtomicU32,
}

impl LoadCounter {
    /// Records a call that kept a guest busy for `busy`.
    pub fn record_call(&self, busy: Duration) {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let busy_ns = u64::try_from(busy.as_nanos()).unwrap_or(u64::MAX);
        self.busy_ns.fetch_add(busy_ns, Ordering::Relaxed);
    }

    pub fn record_enqueue(&self) {
        self.queued.fetch_add(1, Ordering::Relaxed);
    }

    pub fn record_dequeue(&self) {
        self.queued.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct SmoothedLoad {
    calls_seen: u64,
    busy_ns_seen: u64,
    calls_per_second: f64,
    busy_ms_per_second: f64,
}

impl SmoothedLoad {
    fn sample(&mut self, calls: u64, busy_ns: u64, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64().max(1e-3);
        let decay = (-seconds / LOAD_TIME_CONSTANT.as_secs_f64()).exp();
        let calls_now = (calls - self.calls_seen) as f64 / seconds;
        let busy_now = (busy_ns - self.busy_ns_seen) as f64 / 1e6 / seconds;
        self.calls_per_second = smooth(self.calls_per_second, calls_now, decay);
        self.busy_ms_per_second = smooth(self.busy_ms_per_second, busy_now, decay);
        (self.calls_seen, self.busy_ns_seen) = (calls, busy_ns);
    }
}

fn smooth(old: f64, new: f64, decay: f64) -> f64 {
    old * decay + new * (1.0 - decay)
}

/// The smoothed rates of all shards.
#[derive(Debug, Default)]
pub struct LoadRates {
    rates: Mutex<Vec<SmoothedLoad>>,
}

impl LoadRates {
    /// Samples every shard's counter, `elapsed` after the previous sample.
    pub fn sample<'a>(&self, counters: impl Iterator<Item = &'a LoadCounter>, elapsed: Duration) {
        let mut rates = self.rates.lock();
        for (index, counter) in counters.enumerate() {
            if index == rates.len() {
                rates.push(SmoothedLoad::default());
            }
            let calls = counter.calls.load(Ordering::Relaxed);
            let busy_ns = counter.busy_ns.load(Ordering::Relaxed);
            rates[index].sample(calls, busy_ns, elapsed);
        }
    }

    /// Returns a shard's load as of the last sample.
    pub fn load(&self, shard: ShardId, counter: &LoadCounter, state_bytes: u64) -> ShardLoad {
        let rates = self.rates.lock();
        let rate = rates.get(shard.index()).copied().unwrap_or_default();
        ShardLoad {
            shard,
            calls_per_second: rate.calls_per_second,
            busy_ms_per_second: rate.busy_ms_per_second,
            queue_depth: counter.queued.load(Ordering::Relaxed),
            state_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_converges_and_decays() {
        let counter = LoadCounter::default();
        let rates = LoadRates::default();
        for _ in 0..60 {
            (0..10).for_each(|_| counter.record_call(Duration::from_millis(20)));
            rates.sample([&counter].into_iter(), SAMPLE_INTERVAL);
        }
        let load = rates.load(ShardId(0), &counter, 5);
        assert!((load.calls_per_second - 10.0).abs() < 0.1, "{load:?}");
        assert!((load.busy_ms_per_second - 200.0).abs() < 2.0, "{load:?}");
        for _ in 0..60 {
            rates.sample([&counter].into_iter(), SAMPLE_INTERVAL);
        }
        assert!(rates.load(ShardId(0), &counter, 5).calls_per_second < 0.1);
    }

    #[test]
    fn smoothing_ignores_sample_interval() {
        for interval in [Duration::from_millis(500), SAMPLE_INTERVAL, Duration::from_secs(5)] {
            let (counter, rates) = (LoadCounter::default(), LoadRates::default());
            let samples = LOAD_TIME_CONSTANT.as_millis() / interval.as_millis();
            for _ in 0..samples {
                (0..interval.as_millis() / 10).for_each(|_| counter.record_call(Duration::ZERO));
                rates.sample([&counter].into_iter(), interval);
            }
            let calls = rates.load(ShardId(0), &counter, 0).calls_per_second;
            assert!((62.0..65.0).contains(&calls), "{calls} of 100, sampled each {interval:?}");
        }
    }
}
