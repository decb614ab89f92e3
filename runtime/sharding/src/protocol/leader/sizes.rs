//! Tracks the sizes of the shards' states, by which the planner balances replicas.
//!
//! Sizes are not stored in the control log. Each leader collects them from the owners, and copies no data for
//! the sake of balance until it has them. It would otherwise undo its predecessor's placement.

use std::time::Duration;

use super::super::timing::Time;
use crate::ids::ShardId;
use crate::map::ShardMap;

/// A shard with at most this many bytes is *small*: copying it costs less than its handover.
const SMALL_SHARD_BYTES_MAX: u64 = 64 << 10;

/// The timeout for a new leader to get all shards' sizes. It covers a restart of the whole cluster.
/// Afterwards, a shard that has not been reported counts as average.
const REPORT_WAIT: Duration = Duration::from_secs(30);

/// The planner gets new sizes once the changes add up to the average node's data divided by this. A smaller
/// drift is well within the default threshold.
const DRIFT_DIVISOR: u64 = 20;

/// The minimum drift, so that rounding alone does not cause new plans.
const DRIFT_MIB_MIN: u64 = 4;

const MIB: u64 = 1 << 20;

/// Whether the shell reports shard sizes to the leader's core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeReports {
    /// It does, so a new leader waits for them.
    Expected,
    /// It may not. Shards count as equal in size until it does.
    Optional,
}

/// The shard sizes that one leader knows.
#[derive(Clone, Debug)]
pub(super) struct SizeTracker {
    started_at: Time,
    /// The last reported size of each shard, in bytes.
    reported: Vec<Option<u64>>,
    /// The planner's input. It is replaced as a whole, so that shards that grow alike stay equal.
    planned_mib: Option<Vec<u32>>,
}

impl SizeTracker {
    pub(super) fn new(now: Time, map: &ShardMap, reports: SizeReports) -> SizeTracker {
        // A shard that has never had an owner is empty.
        let is_empty = |shard| reports == SizeReports::Expected && map.owner(shard).is_none();
        let reported: Vec<Option<u64>> = map.shards().map(|shard| is_empty(shard).then_some(0)).collect();
        let is_known = reports == SizeReports::Optional || reported.iter().all(Option::is_some);
        SizeTracker { started_at: now, reported, planned_mib: is_known.then(Vec::new) }
    }

    /// Records the shards that were added to `map`, which are empty.
    pub(super) fn add_shards(&mut self, map: &ShardMap) {
        self.reported.resize(map.shard_count() as usize, Some(0));
    }

    /// Records the size of each shard in bytes. A shard without one keeps its last size. Returns whether the
    /// planner's input has changed.
    pub(super) fn record(&mut self, now: Time, sizes: &[Option<u64>], nodes: usize) -> bool {
        self.reported.iter_mut().zip(sizes).for_each(|(last, size)| *last = size.or(*last));
        let known_count = self.reported.iter().flatten().count();
        let is_waiting = known_count < self.reported.len() && now.since(self.started_at) < REPORT_WAIT;
        if self.planned_mib.is_none() && is_waiting {
            return false;
        }
        let to_mib = |bytes: u64| u32::try_from(bytes / MIB).unwrap_or(u32::MAX);
        let total_mib: u64 = self.reported.iter().flatten().map(|bytes| u64::from(to_mib(*bytes))).sum();
        let mean_mib = (total_mib / known_count.max(1) as u64) as u32;
        let sizes_mib: Vec<u32> = self.reported.iter().map(|bytes| bytes.map_or(mean_mib, to_mib)).collect();
        let drift_max = (total_mib / nodes.max(1) as u64 / DRIFT_DIVISOR).max(DRIFT_MIB_MIN);
        let has_changed = self.planned_mib.as_ref().is_none_or(|planned| {
            let planned = planned.iter().copied().chain(std::iter::repeat(0));
            let drift =
                sizes_mib.iter().zip(planned).map(|(size, planned)| u64::from(size.abs_diff(planned)));
            drift.sum::<u64>() >= drift_max
        });
        if has_changed {
            self.planned_mib = Some(sizes_mib);
        }
        has_changed
    }

    /// Returns the sizes for the planner, or `None` while the leader is waiting for them.
    pub(super) fn planned_mib(&self) -> Option<&[u32]> {
        self.planned_mib.as_deref()
    }

    /// Returns the shard's last reported size in bytes.
    pub(super) fn bytes(&self, shard: ShardId) -> Option<u64> {
        self.reported.get(shard.index()).copied().flatten()
    }
}

/// Whether a shard of this size is small.
pub(super) fn is_small(bytes: u64) -> bool {
    bytes <= SMALL_SHARD_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DiskId, Epoch, NodeId, Replica};

    fn tracker() -> SizeTracker {
        let (mut map, replica) = (ShardMap::new(3), Replica { node: NodeId(1), disk: DiskId(1) });
        for shard in map.shards() {
            map.assign(shard, Epoch(1), Some(replica.node), &[replica]).unwrap();
        }
        SizeTracker::new(Time(0), &map, SizeReports::Expected)
    }

    #[test]
    fn new_cluster_needs_no_report() {
        let sizes = SizeTracker::new(Time(0), &ShardMap::new(3), SizeReports::Expected);
        assert!(sizes.planned_mib().is_some() && sizes.bytes(ShardId(2)) == Some(0));
    }

    #[test]
    fn partial_reports_add_up() {
        let mut sizes = tracker();
        assert!(!sizes.record(Time(1), &[Some(8 * MIB), None, Some(0)], 1));
        assert_eq!(sizes.planned_mib(), None);
        assert_eq!([0, 1, 2].map(|shard| sizes.bytes(ShardId(shard))), [Some(8 * MIB), None, Some(0)]);
        assert!(sizes.record(Time(2), &[None, Some(MIB), None], 1));
        assert_eq!(sizes.planned_mib().unwrap(), [8, 1, 0]);
    }

    #[test]
    fn unreported_shard_counts_as_average_after_wait() {
        let mut sizes = tracker();
        assert!(sizes.record(Time(0) + REPORT_WAIT, &[Some(8 * MIB), None, Some(2 * MIB)], 1));
        assert_eq!(sizes.planned_mib().unwrap(), [8, 5, 2]);
    }

    #[test]
    fn small_drift_is_ignored_until_it_adds_up() {
        let mut sizes = tracker();
        let mut record = |mib: u64| sizes.record(Time(1), &[Some(mib * MIB); 3], 1);
        assert_eq!([1_000, 1_030, 980, 1_060, 1_061].map(&mut record), [true, false, false, true, false]);
    }
}
