//! A set of locations (shard and workload) that need to be scanned.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use shardloom_objects::timer_scheduler::WorkloadShard;
use shardloom_sharding::ids::ShardId;

/// Locations that may contain rows of interest.
#[derive(Debug, Default)]
pub struct LocationSet {
    /// The sequence number of each location's latest insertion.
    set: Mutex<BTreeMap<WorkloadShard, u64>>,
    next_sequence: AtomicU64,
}

impl LocationSet {
    fn set(&self) -> MutexGuard<'_, BTreeMap<WorkloadShard, u64>> {
        self.set.lock()
    }

    pub fn insert(&self, location: WorkloadShard) {
        self.set().insert(location, self.next_sequence.fetch_add(1, Ordering::Relaxed));
    }

    /// Drops the locations on shards that this node no longer owns.
    pub fn retain(&self, is_own: impl Fn(ShardId) -> bool) {
        self.set().retain(|location, _| is_own(location.shard));
    }

    /// Sums the results of `count` by workload. A location is dropped if its count is zero, and retained if
    /// its count is unknown.
    pub fn count(&self, count: impl Fn(&WorkloadShard) -> Option<usize>) -> BTreeMap<String, u64> {
        let (locations, mut sums) = (self.set().clone(), BTreeMap::new());
        for (location, sequence) in locations {
            match count(&location) {
                Some(0) => {
                    let mut set = self.set();
                    // Keep a location that was inserted again during the count.
                    if set.get(&location) == Some(&sequence) {
                        set.remove(&location);
                    }
                }
                Some(rows) => *sums.entry(location.workload.to_string()).or_default() += rows as u64,
                None => {}
            }
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_is_dropped_only_when_empty() {
        let locations = LocationSet::default();
        let total = || locations.count(|_| Some(2)).get("w").copied();
        locations.insert(WorkloadShard { shard: ShardId(1), workload: "w".into() });
        locations.count(|_| {
            assert_eq!(total(), Some(2), "a concurrent count still sees the location");
            None
        });
        locations.count(|location| {
            locations.insert(location.clone());
            Some(0)
        });
        assert_eq!(total(), Some(2));
        locations.count(|_| Some(0));
        assert_eq!(total(), None);
    }
}
