//! This node's timer scheduler ([`TimerScheduler`]), shared between calls and the task that fires timers.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use shardloom_objects::timer_scheduler::{TimerScheduler, WorkloadShard};
use shardloom_objects::timers::{DEAD_LETTER, DUE, parse_due_row};
use shardloom_protocol::batch::Change;
use shardloom_sharding::ids::ShardId;
use tokio::sync::Notify;

use super::location_set::LocationSet;

/// The timer schedule, and the locations that may have dead-lettered timers.
#[derive(Debug)]
pub struct TimerQueue {
    scheduler: Mutex<TimerScheduler>,
    /// Maximum number of parked runs per workload.
    parked_max: usize,
    /// Notified when the next due time moves earlier, or a run is parked.
    due_changed: Notify,
    /// Locations that may have dead-lettered timers.
    pub dead_letters: LocationSet,
}

/// Keeps a run parked until dropped.
pub struct ParkedRun<'a> {
    queue: &'a TimerQueue,
    location: WorkloadShard,
}

impl Drop for ParkedRun<'_> {
    fn drop(&mut self) {
        self.queue.scheduler().unpark(&self.location);
    }
}

impl TimerQueue {
    /// Timers get half of a workload's `busy_objects_max`, so that a backlog after an outage does not starve
    /// callers.
    pub fn new(busy_objects_max: usize, parked_max: usize) -> TimerQueue {
        let scheduler = Mutex::new(TimerScheduler::new(busy_objects_max / 2));
        TimerQueue { scheduler, parked_max, due_changed: Notify::new(), dead_letters: LocationSet::default() }
    }

    /// Locks the scheduler. Calls that set timers block while the guard is held.
    pub fn scheduler(&self) -> MutexGuard<'_, TimerScheduler> {
        self.scheduler.lock()
    }

    /// Updates the schedule from changes that a call has logged.
    pub fn observe_changes(&self, shard: ShardId, workload: &str, changes: &[Change]) {
        let location = || WorkloadShard { shard, workload: Arc::from(workload) };
        let set = |kind| {
            changes.iter().filter(move |change| change.value.is_some() && change.key.first() == Some(&kind))
        };
        if set(DEAD_LETTER).next().is_some() {
            self.dead_letters.insert(location());
        }
        let Some(due) = set(DUE).filter_map(|change| Some(parse_due_row(&change.key)?.0)).min() else {
            return;
        };
        let mut scheduler = self.scheduler();
        let previous_wakeup = scheduler.next_wakeup();
        scheduler.notify_write(&location(), due);
        if scheduler.next_wakeup() != previous_wakeup {
            self.due_changed.notify_one();
        }
    }

    /// Lets another timer start in place of one that waits. Returns `None` if too many are parked.
    pub fn park(&self, location: WorkloadShard) -> Option<ParkedRun<'_>> {
        if !self.scheduler().park(&location, self.parked_max) {
            return None;
        }
        self.due_changed.notify_one();
        Some(ParkedRun { queue: self, location })
    }

    /// Waits until the next due time moves earlier, or a run is parked.
    pub async fn wait_for_earlier(&self) {
        self.due_changed.notified().await;
    }
}
