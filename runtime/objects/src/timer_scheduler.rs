//! Decides which timers run next on one node. Received messages and TTLs are also driven by timers.
//!
//! The schedule is derived from the rows, which stay on disk. For each workload on a shard, memory holds a
//! cursor to the first row that may have to run. A write only moves the cursor back, so the order of write
//! notifications does not matter. A scan moves it forward.
//!
//! A key has one run at a time. The rows of a busy key are skipped, and scanned again when its run ends,
//! together with the row of that run. Keys, shards and workloads are served round-robin. A timer rereads its
//! row when it runs (rule 30), so a stale page is harmless.

mod cursors;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_sharding::ids::ShardId;

use crate::rows::next_key;
use crate::timer_scan::{TimerPage, TimerScan};
use crate::timers::{due_from, parse_due_row};
use cursors::{KeyRows, ScanCursors, due_time_of};

/// Delay before retrying a failed scan or run.
pub const RETRY_MS: u64 = 1_000;
/// Maximum number of keys queued in memory per workload and shard. Further keys wait on disk, in order of due
/// time.
const WAITING_KEYS_MAX: usize = 256;

/// A workload on a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkloadShard {
    pub shard: ShardId,
    pub workload: Arc<str>,
}

/// An input to the scheduler. Each command is answered by exactly one event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchedulerEvent {
    /// Time has passed, or the scheduler was notified of a change.
    Tick,
    /// A scan returned this page. It is empty if this node does not serve the workload on that shard.
    ScanDone(WorkloadShard, TimerScan, TimerPage),
    /// Nothing may run there at present, or the rows cannot be read.
    ScanFailed(WorkloadShard, TimerScan),
    /// This row's run has ended, and the timer's new state is stored.
    RunDone(WorkloadShard, Bytes),
    /// This row's run has ended, possibly without changing anything.
    RunFailed(WorkloadShard, Bytes),
}

/// An action that the scheduler requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchedulerCommand {
    /// Read a page.
    Scan(WorkloadShard, TimerScan),
    /// Queue the timer of this row as a call of its key.
    Run(WorkloadShard, Bytes),
}

/// The shards and keys of one workload that wait for a run slot.
#[derive(Debug, Default)]
struct WorkloadQueue {
    running: usize,
    /// The runs that wait for another service. They do not count towards the limit.
    parked: usize,
    /// Shards, and individual keys on them, in the order in which they are served.
    ready: VecDeque<(ShardId, Option<String>)>,
    /// Shards whose future due times are scanned when `ready` is empty.
    early: BTreeSet<ShardId>,
}

/// The timer scheduler of one node.
#[derive(Debug)]
pub struct TimerScheduler {
    runs_max: usize,
    cursors: BTreeMap<WorkloadShard, ScanCursors>,
    /// Each workload and shard, ordered by when it next needs attention.
    wakeups: BTreeSet<(u64, WorkloadShard)>,
    queues: BTreeMap<Arc<str>, WorkloadQueue>,
    /// The most recently scanned workload.
    last_workload: Arc<str>,
    is_scanning: bool,
}

impl TimerScheduler {
    /// Creates a scheduler that runs up to `runs_max` timers per workload at once.
    pub fn new(runs_max: usize) -> TimerScheduler {
        TimerScheduler {
            runs_max: runs_max.max(1),
            cursors: BTreeMap::new(),
            wakeups: BTreeSet::new(),
            queues: BTreeMap::new(),
            last_workload: Arc::from(""),
            is_scanning: false,
        }
    }

    /// Records that a timer with this due time was, or may have been, written.
    pub fn notify_write(&mut self, target: &WorkloadShard, due: u64) {
        self.update_cursors(target, |cursors| cursors.rewind(due_from(due)));
    }

    /// Schedules a scan of all timers of a workload on a shard. Called when this node starts to serve it, or
    /// when its time went backwards.
    pub fn open(&mut self, target: &WorkloadShard, now: u64) {
        self.notify_write(target, 0);
        self.schedule_early_scan(target, due_from(now));
    }

    /// Frees the slot of a run until [`Self::unpark`], unless the workload has `parked_max` such runs.
    /// Returns whether it did. The next step fills the slot.
    pub fn park(&mut self, target: &WorkloadShard, parked_max: usize) -> bool {
        let queue = self.queue(target);
        let has_capacity = queue.parked < parked_max;
        queue.parked += usize::from(has_capacity);
        has_capacity
    }

    /// Records that a parked run has stopped waiting.
    pub fn unpark(&mut self, target: &WorkloadShard) {
        self.queue(target).parked -= 1;
    }

    /// Returns when the next [`SchedulerEvent::Tick`] is needed.
    pub fn next_wakeup(&self) -> Option<u64> {
        self.wakeups.first().map(|(wakeup, _)| *wakeup)
    }

    /// Whether the scheduler holds no state.
    pub fn is_empty(&self) -> bool {
        self.cursors.is_empty() && self.wakeups.is_empty() && self.queues.is_empty()
    }

    /// Handles an event, and appends the resulting commands.
    pub fn step(&mut self, now: u64, event: SchedulerEvent, commands: &mut Vec<SchedulerCommand>) {
        self.is_scanning &= !matches!(event, SchedulerEvent::ScanDone(..) | SchedulerEvent::ScanFailed(..));
        match event {
            SchedulerEvent::Tick => {}
            SchedulerEvent::ScanDone(target, scan, page) => self.handle_page(&target, scan, page, commands),
            SchedulerEvent::ScanFailed(target, scan) => self.handle_scan_failure(now, &target, scan),
            SchedulerEvent::RunDone(target, row) => {
                self.update_key(&target, key_of(&row), |rows| rows.add(row.clone()));
                self.end_run(&target, key_of(&row));
            }
            SchedulerEvent::RunFailed(target, row) => {
                self.retry(now, &target, row.clone()..=row.clone());
                self.end_run(&target, key_of(&row));
            }
        }
        self.enqueue_due(now);
        if !self.is_scanning
            && let Some((target, scan)) = self.next_scan()
        {
            self.is_scanning = true;
            commands.push(SchedulerCommand::Scan(target, scan));
        }
    }

    fn handle_page(
        &mut self,
        target: &WorkloadShard,
        scan: TimerScan,
        page: TimerPage,
        commands: &mut Vec<SchedulerCommand>,
    ) {
        let TimerPage { firing, next, waiting } = page;
        if let Some(row) = waiting {
            self.update_cursors(target, |cursors| cursors.rewind(row));
        }
        if let TimerScan::Key(key, round) = scan {
            let first = firing.into_iter().next();
            if let Some(from) = first.as_deref().map(next_key).or(next) {
                self.update_key(target, &key, |rows| rows.put_back(from..=round.end().clone()));
            }
            return match first {
                Some(row) => self.run(target, row, commands),
                None => self.queue_key(target, &key),
            };
        }
        let first_unadmitted = firing.into_iter().find(|row| !self.try_admit(target, row, commands));
        match (first_unadmitted.or(next), scan) {
            (None, _) => {}
            (Some(from), TimerScan::Early(_)) => self.schedule_early_scan(target, from),
            (Some(from), _) => self.update_cursors(target, |cursors| cursors.rewind(from)),
        }
    }

    fn handle_scan_failure(&mut self, now: u64, target: &WorkloadShard, scan: TimerScan) {
        match scan {
            TimerScan::Due(from) => self.retry(now, target, from.clone()..=from),
            TimerScan::Early(from) => self.retry(now, target, from..=due_from(u64::MAX)),
            TimerScan::Key(key, round) => {
                self.retry(now, target, round);
                self.queue_key(target, &key);
            }
        }
    }

    /// Runs a row, or defers it if its key is busy. Returns false if there was no capacity for either.
    fn try_admit(
        &mut self,
        target: &WorkloadShard,
        row: &Bytes,
        commands: &mut Vec<SchedulerCommand>,
    ) -> bool {
        let keys = self.cursors.get_mut(target).map(|cursors| &mut cursors.keys);
        let tracked_keys = keys.as_ref().map_or(0, |keys| keys.len());
        if let Some(rows) = keys.and_then(|keys| keys.get_mut(key_of(row))) {
            rows.add(row.clone());
            return true;
        }
        let runs_max = self.runs_max + self.queue(target).parked;
        let has_capacity =
            self.queue(target).running < runs_max && tracked_keys < runs_max + WAITING_KEYS_MAX;
        if has_capacity {
            self.update_cursors(target, |cursors| {
                cursors.keys.insert(key_of(row).to_owned(), KeyRows::default())
            });
            self.run(target, row.clone(), commands);
        }
        has_capacity
    }

    fn run(&mut self, target: &WorkloadShard, row: Bytes, commands: &mut Vec<SchedulerCommand>) {
        self.queue(target).running += 1;
        commands.push(SchedulerCommand::Run(target.clone(), row));
    }

    fn end_run(&mut self, target: &WorkloadShard, key: &str) {
        self.queue(target).running -= 1;
        self.queue_key(target, key);
    }

    /// Requeues a key, or drops it if it has no rows left.
    fn queue_key(&mut self, target: &WorkloadShard, key: &str) {
        if self.update_key(target, key, |rows| rows.is_empty()) == Some(false) {
            self.queue(target).ready.push_back((target.shard, Some(key.to_owned())));
        } else {
            self.update_cursors(target, |cursors| cursors.keys.remove(key));
        }
    }

    fn retry(&mut self, now: u64, target: &WorkloadShard, rows: RangeInclusive<Bytes>) {
        self.update_cursors(target, |cursors| {
            cursors.retries_early |= due_time_of(rows.end()) > now;
            cursors.retry(now.saturating_add(RETRY_MS), rows.start().clone());
        });
    }

    fn schedule_early_scan(&mut self, target: &WorkloadShard, start_row: Bytes) {
        self.update_cursors(target, |cursors| {
            cursors.early = cursors.early.take().into_iter().chain([start_row]).min()
        });
        self.queue(target).early.insert(target.shard);
    }

    fn enqueue_due(&mut self, now: u64) {
        while let Some((_, target)) = self.wakeups.first().filter(|(wakeup, _)| *wakeup <= now).cloned() {
            match self
                .update_cursors(&target, |cursors| cursors.retry.take_if(|(due_time, _)| *due_time <= now))
            {
                Some((_, row)) => {
                    let is_early = self.update_cursors(&target, |cursors| {
                        cursors.rewind(row);
                        std::mem::take(&mut cursors.retries_early)
                    });
                    if is_early {
                        self.schedule_early_scan(&target, due_from(now));
                    }
                }
                None => {
                    self.update_cursors(&target, |cursors| {
                        debug_assert!(!cursors.is_queued, "{target:?} is already queued");
                        debug_assert!(cursors.due.is_some(), "{target:?} woke up with nothing to scan");
                        cursors.is_queued = true;
                    });
                    self.queue(&target).ready.push_back((target.shard, None));
                }
            }
        }
    }

    /// Picks the next scan, round-robin among the workloads that have a free run slot.
    fn next_scan(&mut self) -> Option<(WorkloadShard, TimerScan)> {
        let has_work = |queue: &WorkloadQueue| !queue.ready.is_empty() || !queue.early.is_empty();
        self.queues.retain(|_, queue| queue.running > 0 || queue.parked > 0 || has_work(queue));
        let after_last = self.queues.range::<str, _>((Excluded(&*self.last_workload), Unbounded));
        let (workload, _) = after_last
            .chain(&self.queues)
            .find(|(_, queue)| queue.running < self.runs_max + queue.parked && has_work(queue))?;
        self.last_workload = Arc::clone(workload);
        let (workload, queue) = (Arc::clone(&self.last_workload), self.queues.get_mut(&self.last_workload)?);
        let Some((shard, key)) = queue.ready.pop_front() else {
            let target = WorkloadShard { shard: queue.early.pop_first()?, workload };
            return self
                .update_cursors(&target, |cursors| cursors.early.take())
                .map(|from| (target, TimerScan::Early(from)));
        };
        let target = WorkloadShard { shard, workload };
        let scan = match key {
            Some(key) => {
                self.update_key(&target, &key, KeyRows::take)?.map(|round| TimerScan::Key(key, round))
            }
            None => self.update_cursors(&target, |cursors| {
                cursors.is_queued = false;
                cursors.due.take().map(TimerScan::Due)
            }),
        };
        Some((target, scan?))
    }

    fn queue(&mut self, target: &WorkloadShard) -> &mut WorkloadQueue {
        self.queues.entry(Arc::clone(&target.workload)).or_default()
    }

    /// Updates the cursors of a workload on a shard, and its entry in `wakeups`.
    fn update_cursors<T>(&mut self, target: &WorkloadShard, change: impl FnOnce(&mut ScanCursors) -> T) -> T {
        let cursors = self.cursors.entry(target.clone()).or_default();
        let old_wakeup = cursors.wakeup_time();
        let result = change(cursors);
        let wakeup = cursors.wakeup_time();
        if cursors.is_empty() {
            self.cursors.remove(target);
        }
        if wakeup != old_wakeup {
            if let Some(old_wakeup) = old_wakeup {
                let was_scheduled = self.wakeups.remove(&(old_wakeup, target.clone()));
                debug_assert!(was_scheduled, "the wakeup of {target:?} is missing");
            }
            self.wakeups.extend(wakeup.map(|wakeup| (wakeup, target.clone())));
        }
        debug_assert!(self.wakeups.len() <= self.cursors.len(), "a wakeup outlived its cursors");
        result
    }

    fn update_key<T>(
        &mut self,
        target: &WorkloadShard,
        key: &str,
        change: impl FnOnce(&mut KeyRows) -> T,
    ) -> Option<T> {
        self.cursors.get_mut(target)?.keys.get_mut(key).map(change)
    }
}

fn key_of(row: &[u8]) -> &str {
    parse_due_row(row).map_or("", |(_, name)| name.key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryState;
    use crate::timers::{Timer, TimerName, with_timer_index};

    /// Runs one timer for each of `keys`, due in that order, four at a time. Returns the run order, the
    /// number of scans, and the peak number of tracked keys.
    fn run_all(keys: impl Iterator<Item = String>) -> (Vec<String>, usize, usize) {
        let target = WorkloadShard { shard: ShardId(0), workload: Arc::from("w") };
        let (mut rows, mut scheduler, now) = (MemoryState::default(), TimerScheduler::new(4), 1_000_000);
        let write = |rows: &mut MemoryState, name: TimerName<'_>, timer: Option<Timer>| {
            rows.apply(with_timer_index(rows, vec![name.write(timer.as_ref()).unwrap()]).unwrap());
        };
        for (due, key) in (0..).zip(keys) {
            write(&mut rows, TimerName { key: &key, name: &format!("{due}") }, Some(Timer::internal(due)));
        }
        scheduler.open(&target, now);
        let (mut runs, mut scans, mut keys_max) = (Vec::new(), 0, 0);
        let (mut event, mut commands) = (SchedulerEvent::Tick, Vec::new());
        loop {
            scheduler.step(now, event, &mut commands);
            keys_max = keys_max.max(scheduler.cursors.get(&target).map_or(0, |cursors| cursors.keys.len()));
            if commands.is_empty() {
                assert!(rows.0.is_empty() && scheduler.is_empty(), "{scheduler:?}");
                return (runs, scans, keys_max);
            }
            // Scans complete before runs, because they are faster.
            let next = commands.iter().position(|command| matches!(command, SchedulerCommand::Scan(..)));
            event = match commands.remove(next.unwrap_or(0)) {
                SchedulerCommand::Scan(target, scan) => {
                    scans += 1;
                    let page = scan.read(&rows, now).unwrap();
                    SchedulerEvent::ScanDone(target, scan, page)
                }
                SchedulerCommand::Run(target, row) => {
                    write(&mut rows, parse_due_row(&row).unwrap().1, None);
                    runs.push(key_of(&row).to_owned());
                    SchedulerEvent::RunDone(target, row)
                }
            };
        }
    }

    #[test]
    fn busy_key_is_fair_and_cheap() {
        let keys = std::iter::repeat_n("busy", 10_000).chain(["other"]);
        let (runs, scans, _) = run_all(keys.map(str::to_owned));
        assert_eq!((runs.len(), runs[1].as_str()), (10_001, "other"));
        assert!(scans < 11_000, "{scans}");
    }

    #[test]
    fn memory_is_bounded() {
        let (runs, _, keys_max) = run_all((0..10_000).map(|number| (number % 2_000).to_string()));
        assert_eq!(runs.len(), 10_000);
        assert!(keys_max <= 4 + WAITING_KEYS_MAX, "{keys_max}");
    }
}
