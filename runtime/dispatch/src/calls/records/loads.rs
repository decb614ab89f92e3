//! The load of a shard on its owner, by workload and by key. It is counted as calls run, and smoothed once a
//! second.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_protocol::load::{KeyReport, LoadRates};
use shardloom_sharding::ids::ShardId;

use super::hot_keys::HotKeys;
use super::load_meter::{LoadMeter, SampleWindow, Usage};

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The lowest coverage that rates are divided by. It keeps the first calls on a new owner from looking like a
/// sustained load, and is reached after three seconds.
const COVERAGE_MIN: f64 = 0.25;

/// A shard's activity, counted by its tasks.
#[derive(Debug, Default)]
pub struct LoadCounter {
    queued: AtomicU32,
    meters: Mutex<ShardMeters>,
}

#[derive(Debug, Default)]
struct ShardMeters {
    /// Only deployed workloads with recent calls.
    workloads: BTreeMap<String, LoadMeter>,
    keys: HotKeys,
    /// The part of the averaging period during which this node owned the shard. Rates are divided by it.
    /// Otherwise a shard would look idle after each move, and the planner would move more shards to its
    /// owner.
    coverage: f64,
}

impl ShardMeters {
    fn correction(&self) -> f64 {
        1.0 / self.coverage.max(COVERAGE_MIN)
    }
}

impl LoadCounter {
    /// Records work for a workload, and for one of its keys if `key` is given.
    pub fn record(&self, workload: &str, key: Option<&str>, usage: Usage) {
        let mut meters = self.meters.lock();
        match meters.workloads.get_mut(workload) {
            Some(meter) => meter.record(usage),
            None => meters.workloads.entry(workload.to_owned()).or_default().record(usage),
        }
        if let Some(key) = key {
            meters.keys.record(workload, key, usage);
        }
    }

    /// Drops the key of an erased object.
    pub fn forget(&self, workload: &str, key: &str) {
        self.meters.lock().keys.forget(workload, key);
    }

    pub fn record_enqueue(&self) {
        self.queued.fetch_add(1, Ordering::Relaxed);
    }

    pub fn record_dequeue(&self) {
        self.queued.fetch_sub(1, Ordering::Relaxed);
    }

    pub fn queue_depth(&self) -> u32 {
        self.queued.load(Ordering::Relaxed)
    }

    /// Updates the rates of a shard that this node owns.
    pub fn sample(&self, window: SampleWindow, is_deployed: impl Fn(&str) -> bool) {
        let mut meters = self.meters.lock();
        meters.coverage = meters.coverage * window.decay + (1.0 - window.decay);
        meters.workloads.retain(|name, meter| {
            meter.sample(window);
            !meter.is_idle() && is_deployed(name)
        });
        meters.keys.sample(window, is_deployed);
    }

    /// Drops the rates of a shard that this node does not own.
    pub fn reset(&self) {
        *self.meters.lock() = ShardMeters::default();
    }

    /// Returns the rates of each workload with recent calls, as of the last sample.
    pub fn workloads(&self) -> BTreeMap<String, LoadRates> {
        let meters = self.meters.lock();
        let correction = meters.correction();
        meters
            .workloads
            .iter()
            .map(|(name, meter)| (name.clone(), meter.rates().scaled(correction)))
            .collect()
    }

    /// Returns the tracked keys, as of the last sample.
    pub fn keys(&self, shard: ShardId) -> Vec<KeyReport> {
        let meters = self.meters.lock();
        let sampled_keys = meters.keys.iter().filter(|entry| entry.rates().cost() > 0.0);
        sampled_keys
            .map(|entry| KeyReport {
                workload: entry.workload.clone(),
                key: entry.key.clone(),
                is_truncated: entry.is_truncated,
                shard,
                rates: entry.rates().scaled(meters.correction()),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_owner_reports_full_load_within_seconds() {
        let (counter, window) = (LoadCounter::default(), SampleWindow::new(SAMPLE_INTERVAL));
        for second in 1..=60 {
            for call in 0..10 {
                counter.record("w", Some("key"), Usage::call(call < 3, Duration::from_millis(20)));
            }
            counter.sample(window, |_| true);
            for rates in [counter.workloads()["w"], counter.keys(ShardId(0))[0].rates] {
                let actual = [rates.reads_per_second, rates.writes_per_second, rates.cpu_ms_per_second];
                for (actual, expected) in actual.into_iter().zip([7.0, 3.0, 200.0]) {
                    assert!(actual < expected + 0.01, "second {second}: {rates:?}");
                    assert!(second < 3 || actual > expected - 0.01, "second {second}: {rates:?}");
                }
            }
        }
        (0..180).for_each(|_| counter.sample(window, |_| true));
        assert!(counter.workloads().is_empty() && counter.keys(ShardId(0)).is_empty());
    }
}
