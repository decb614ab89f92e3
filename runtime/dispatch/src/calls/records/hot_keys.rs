//! Finds the busiest keys of a shard in constant space, with the Space-Saving algorithm (Metwally, Agrawal
//! and El Abbadi, 2005).
//!
//! A key that is not tracked replaces the key with the lowest priority and inherits that priority. So every
//! key that causes more than `1 / KEYS_MAX` of the shard's load is tracked. The reported rates count only the
//! calls since the key was last inserted, so they are never too high.

use std::hash::{DefaultHasher, Hash, Hasher};

use shardloom_protocol::load::LoadRates;

use super::load_meter::{LoadMeter, SampleWindow, Usage};

/// The number of keys tracked per shard. Each call searches them linearly.
const KEYS_MAX: usize = 16;
/// The number of bytes stored of each key. This limits the sketch to about 8 KiB per busy shard.
const KEY_BYTES_MAX: usize = 256;

/// The busiest keys of one shard, across all workloads.
#[derive(Debug, Default)]
pub struct HotKeys(Vec<TrackedKey>);

#[derive(Debug, Default)]
pub struct TrackedKey {
    /// The hash of the workload and the whole key.
    hash: u64,
    /// An upper bound of the key's recent cost.
    priority: f64,
    meter: LoadMeter,
    pub workload: String,
    pub key: String,
    pub is_truncated: bool,
}

impl TrackedKey {
    pub fn rates(&self) -> LoadRates {
        self.meter.rates()
    }
}

impl HotKeys {
    pub fn record(&mut self, workload: &str, key: &str, usage: Usage) {
        let hash = hash(workload, key);
        let index = self.0.iter().position(|entry| entry.hash == hash);
        let index = index.unwrap_or_else(|| self.insert(hash, workload, key));
        let entry = &mut self.0[index];
        entry.priority += usage.cost();
        entry.meter.record(usage);
    }

    /// Starts tracking a key, and returns its index. Reuses the buffers of the key that it replaces.
    fn insert(&mut self, hash: u64, workload: &str, key: &str) -> usize {
        if self.0.len() < KEYS_MAX {
            self.0.push(TrackedKey::default());
        }
        let lowest = (0..self.0.len()).min_by(|a, b| self.0[*a].priority.total_cmp(&self.0[*b].priority));
        let index = lowest.unwrap_or_default();
        let entry = &mut self.0[index];
        let prefix = &key[..key.floor_char_boundary(KEY_BYTES_MAX)];
        workload.clone_into(&mut entry.workload);
        prefix.clone_into(&mut entry.key);
        (entry.hash, entry.is_truncated, entry.meter) =
            (hash, prefix.len() < key.len(), LoadMeter::default());
        index
    }

    /// Updates the rates, and drops idle keys and the keys of workloads that are not deployed.
    pub fn sample(&mut self, window: SampleWindow, is_deployed: impl Fn(&str) -> bool) {
        self.0.retain_mut(|entry| {
            entry.priority *= window.decay;
            entry.meter.sample(window);
            !entry.meter.is_idle() && is_deployed(&entry.workload)
        });
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    pub fn forget(&mut self, workload: &str, key: &str) {
        let hash = hash(workload, key);
        self.0.retain(|entry| entry.hash != hash);
    }

    pub fn iter(&self) -> impl Iterator<Item = &TrackedKey> {
        self.0.iter()
    }
}

fn hash(workload: &str, key: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (workload, key).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn second() -> SampleWindow {
        SampleWindow::new(Duration::from_secs(1))
    }

    #[test]
    fn tracks_heavy_keys_without_overestimating() {
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut sketch, mut exact) = (HotKeys::default(), BTreeMap::<String, LoadMeter>::new());
            for _ in 0..10 {
                let (hot_key, hot_share) = (random.random_range(0..4), random.random_range(0.0..0.6));
                for _ in 0..500 {
                    let is_hot = random.random_bool(hot_share);
                    let key = if is_hot { hot_key } else { random.random_range(4..500) }.to_string();
                    let cpu_us = if random.random_bool(0.005) { 50_000 } else { 20 };
                    let usage = Usage::call(random.random_bool(0.5), Duration::from_micros(cpu_us));
                    sketch.record("w", &key, usage);
                    exact.entry(key).or_default().record(usage);
                }
                sketch.sample(second(), |_| true);
                exact.values_mut().for_each(|meter| meter.sample(second()));
                assert!(sketch.0.len() <= KEYS_MAX);
                let slack = exact.values().map(|meter| meter.rates().cost()).sum::<f64>() / KEYS_MAX as f64;
                for (key, meter) in &exact {
                    let entry = sketch.iter().find(|entry| entry.key == *key);
                    let error = meter.rates().cost() - entry.map_or(0.0, |entry| entry.rates().cost());
                    assert!(
                        (-1e-9..=slack + 1e-9).contains(&error),
                        "seed {seed}, key {key}: {error}, {slack}"
                    );
                }
            }
        }
    }

    #[test]
    fn long_keys_are_truncated_but_distinct() {
        let (mut sketch, prefix) = (HotKeys::default(), "€".repeat(KEY_BYTES_MAX));
        for suffix in ["a", "b"] {
            sketch.record("w", &format!("{prefix}{suffix}"), Usage::call(false, Duration::ZERO));
        }
        assert_eq!(sketch.iter().filter(|entry| entry.is_truncated && entry.key.len() == 255).count(), 2);
        sketch.forget("w", &format!("{prefix}a"));
        assert_eq!(sketch.iter().count(), 1);
    }

    #[test]
    fn drops_idle_and_undeployed_keys() {
        let mut sketch = HotKeys::default();
        for workload in ["deployed", "undeployed"] {
            sketch.record(workload, "key", Usage::call(true, Duration::from_millis(1)));
        }
        sketch.sample(second(), |workload| workload == "deployed");
        assert_eq!(sketch.iter().count(), 1);
        (0..120).for_each(|_| sketch.sample(second(), |_| true));
        assert_eq!(sketch.0.capacity(), 0);
    }
}
