//! A node's shard tasks, in one slot per shard. Tasks are created on first use, dropped at handover, and
//! evicted when there are too many.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::shard_table::ShardTable;
use shardloom_sharding::tasks::{ShardTasks, SubmitOutcome, TaskName};
use shardloom_threads::expects_disk_waits;
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;

use super::outcome::CallOutcome;
use super::overload::Overload;
use super::records::load_meter::SampleWindow;
use super::records::loads::LoadCounter;
use super::request::RequestIds;
use super::state_handles::{StateHandle, StateHandles};
use super::task::inline::CallerGate;
use super::task::instances::EVICTION_DIVISOR;
use super::task::query_lock::ObjectLocks;
use super::task::queue::{CallReceiver, CallSender, call_queue};
use super::task::residents::{Activation, PendingObject};
use super::task::{QueuedCall, ShardTask, TaskContext, flush};
use crate::guests::GuestRuntime;
use crate::view::{View, Workload};

/// The number of calls between counts of the idle instances.
const CALLS_PER_CHECK: u64 = 64;

/// A shard's tasks and counters on this node.
#[derive(Debug, Default)]
pub struct ShardSlot {
    /// The shard's load across all workloads.
    pub load: Arc<LoadCounter>,
    /// The number of calls that are waiting for the shard to be served, and are not queued yet.
    pub waiting: AtomicU32,
    states: Arc<StateHandles>,
    tasks: Mutex<ShardTasks<CallSender>>,
}

impl ShardSlot {
    fn tasks(&self) -> MutexGuard<'_, ShardTasks<CallSender>> {
        self.tasks.lock()
    }
}

/// The slots of all shards.
pub struct ShardSlots {
    slots: ShardTable<Arc<ShardSlot>>,
    pub(super) context: Arc<TaskContext>,
    pub overload: Overload,
    ids: Arc<RequestIds>,
    tracker: TaskTracker,
    created_at: Instant,
    call_count: AtomicU64,
    tasks: Arc<AtomicUsize>,
    tasks_max: usize,
    queue_max: usize,
}

/// The way in which a call starts its shard task, if there is none yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskStart {
    /// In the caller's async task.
    Inline,
    Spawned,
}

/// The queue of the shard's task is full.
#[derive(Debug, PartialEq, Eq)]
pub struct QueueFull;

impl ShardSlots {
    /// Creates an empty slot for each shard.
    pub fn new(
        context: Arc<TaskContext>,
        ids: Arc<RequestIds>,
        tasks_max: usize,
        queue_max: usize,
        tracker: TaskTracker,
    ) -> ShardSlots {
        ShardSlots {
            slots: ShardTable::default(),
            context,
            ids,
            tracker,
            overload: Overload::default(),
            created_at: Instant::now(),
            call_count: AtomicU64::new(0),
            tasks: Arc::default(),
            tasks_max,
            queue_max,
        }
    }

    /// Returns a shard's slot, or `None` if no cluster can have that shard.
    pub fn slot(&self, shard: ShardId) -> Option<&Arc<ShardSlot>> {
        self.slots.get(shard)
    }

    /// Returns whether a workload has an unfinished call on a shard, other than a query.
    pub fn has_calls(&self, shard: ShardId, workload: &str) -> bool {
        self.slot(shard).is_some_and(|slot| slot.tasks().has_calls(workload))
    }

    pub fn node(&self) -> NodeId {
        self.context.node
    }

    pub fn guests(&self) -> &GuestRuntime {
        &self.context.guests
    }

    pub fn object_locks(&self) -> &ObjectLocks {
        &self.context.object_locks
    }

    /// Returns the handle to a workload's state on a shard, in exactly this epoch.
    pub fn state_handle(
        &self,
        shard: ShardId,
        epoch: Epoch,
        workload: &str,
        view: &View,
    ) -> Option<Arc<StateHandle>> {
        let handle = self.slot(shard)?.states.open(&self.context.cluster, shard, epoch, workload, view);
        handle.filter(|handle| handle.epoch == epoch)
    }

    /// Queues a call on the shard task with this name, creating the task if necessary. On error, the call was
    /// not run. Returns a gate if the call has run inline, and the caller must wait for its commit.
    pub fn submit(
        &self,
        shard: ShardId,
        name: &TaskName<'_>,
        call: QueuedCall,
        start: TaskStart,
    ) -> Result<Option<CallerGate<'_>>, QueueFull> {
        let slot = self.slot(shard).ok_or(QueueFull)?;
        let used = self.stamp(call.queued_at);
        if self.is_at_capacity() {
            self.evict();
        }
        let epoch = call.permit.epoch();
        // Count the call before queueing it, because the task decrements the count as soon as it receives the
        // call.
        slot.load.record_enqueue();
        self.context.metrics.queue_depth.inc();
        let mut new_task = None;
        let create = |name: &Arc<str>| {
            let (sender, queue) = call_queue(self.queue_max);
            new_task = Some(self.create_task(shard, epoch, slot, name, queue));
            sender
        };
        let mut tasks = slot.tasks();
        let SubmitOutcome { accepted, added_workload_task, replaced } =
            tasks.submit(name, epoch, used, call, create);
        self.tasks.fetch_add(usize::from(added_workload_task), Ordering::Relaxed);
        // Unlock only now, so that the task is counted before it can be uncounted.
        drop(tasks);
        if replaced {
            // This loses the guest's memory, but not the shard.
            tracing::error!(?name, %shard, "shard task exited unexpectedly");
        }
        if !accepted {
            slot.load.record_dequeue();
            self.context.metrics.queue_depth.dec();
            return Err(QueueFull);
        }
        let Some(task) = new_task else { return Ok(None) };
        // A caller that is blocked on the disk could not time out.
        if start == TaskStart::Inline && !expects_disk_waits() {
            return Ok(task.start_inline(&self.tracker));
        }
        task.spawn(&self.tracker);
        Ok(None)
    }

    /// Returns whether the instance limit is reached, counting tasks and idle pooled instances. Idle
    /// instances are counted only periodically.
    fn is_at_capacity(&self) -> bool {
        let should_check = self.call_count.fetch_add(1, Ordering::Relaxed).is_multiple_of(CALLS_PER_CHECK);
        let idle = if should_check {
            self.context.instances.idle_count() + self.context.residents.count()
        } else {
            0
        };
        self.tasks.load(Ordering::Relaxed) + idle >= self.tasks_max
    }

    fn create_task(
        &self,
        shard: ShardId,
        epoch: Epoch,
        slot: &Arc<ShardSlot>,
        name: &Arc<str>,
        queue: CallReceiver,
    ) -> ShardTask {
        // Use a weak reference, because dropping the slot is what stops the task.
        let (weak_slot, name, tasks) = (Arc::downgrade(slot), Arc::clone(name), Arc::clone(&self.tasks));
        let on_finished = move |calls: usize| {
            if calls > 0
                && let Some(slot) = weak_slot.upgrade()
            {
                tasks.fetch_sub(slot.tasks().finish(&name, epoch, calls), Ordering::Relaxed);
            }
        };
        let (load, states) = (Arc::clone(&slot.load), Arc::clone(&slot.states));
        ShardTask::new(Arc::clone(&self.context), shard, load, states, queue, Box::new(on_finished))
    }

    /// For each of `shards`, drops the tasks that belong to an earlier epoch, a lost shard or an undeployed
    /// workload. A busy task is dropped after its last call.
    pub fn apply_view(&self, view: &View, shards: impl Iterator<Item = ShardId>) {
        for shard in shards {
            let Some(slot) = self.slot(shard) else { continue };
            let is_owner = view.map.owner(shard) == Some(view.this_node);
            let epoch = view.map.epoch(shard);
            let dropped_tasks = slot.tasks().retain_needed(|workload, newest| {
                is_owner && newest >= epoch && view.workloads.contains_key(workload)
            });
            self.tasks.fetch_sub(dropped_tasks, Ordering::Relaxed);
            slot.states.drop_before(epoch);
        }
    }

    /// Drops pooled and resident instances that have been idle for long, or whose workloads are undeployed.
    pub fn release_instances(&self, view: &View) {
        self.context.instances.prune(|workload| view.workloads.contains_key(workload));
        self.context.residents.prune(|workload| Some(Activation::of(view.workloads.get(workload)?)));
        self.context.guests.host().close_idle_databases();
        shardloom_host::restore_memory_headroom();
        self.context.metrics.guest_memory_bytes.set(shardloom_host::guest_memory_bytes() as i64);
        self.context.cluster.flush_holds().request_flush();
    }

    /// Lists the idle objects whose instances are about to be dropped with pending timeouts.
    pub fn due_for_flush(&self, view: &View) -> Vec<PendingObject<StateHandle>> {
        if !self.context.residents.has_had_timeouts() {
            return Vec::new();
        }
        self.context.residents.drop_lost_timeouts(|handle| view.map.epoch(handle.shard) > handle.epoch);
        self.context.residents.due_for_flush(|name, handle, activation| {
            let shard = ShardEpoch { shard: handle.shard, epoch: handle.epoch };
            view.workloads.get(name).is_some_and(|workload| Activation::of(workload).supersedes(activation))
                || self.context.cluster.flush_holds().is_closed(shard, name)
        })
    }

    /// Queues the flush of an object, if it may have timeouts. Returns the channel of the outcome.
    pub fn queue_flush(
        &self,
        shard: ShardId,
        workload: &Arc<Workload>,
        key: &str,
        is_interrupt: bool,
    ) -> Option<oneshot::Receiver<CallOutcome>> {
        let cluster = &self.context.cluster;
        if !cluster.flush_holds().has_had_timeouts(&workload.name) {
            return None;
        }
        let (permit, id) = (cluster.enter(shard).ok()?, self.ids.begin().id());
        let (call, outcome) = flush::new_call(permit, id, self.node(), workload.on_shard(shard), key);
        let (name, call) = (TaskName::object(&workload.name, key), QueuedCall { is_interrupt, ..call });
        self.submit(shard, &name, call, TaskStart::Spawned).ok()?;
        Some(outcome)
    }

    /// Evicts the least recently used idle tasks and pooled instances.
    fn evict(&self) {
        let evicted_instances =
            self.context.instances.evict(EVICTION_DIVISOR) + self.context.residents.evict(EVICTION_DIVISOR);
        self.context.metrics.instances_evicted.inc_by(evicted_instances as u64);
        self.context.cluster.flush_holds().request_flush();
        self.stop_oldest_tasks(|_| self.tasks_max / EVICTION_DIVISOR);
    }

    /// Converts a time to the number that orders tasks by last use.
    pub(super) fn stamp(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.created_at).as_nanos() as u64
    }

    /// Stops at least one idle task, or returns false. `count` gets their number, and says how many.
    pub(super) fn stop_oldest_tasks(&self, count: impl FnOnce(usize) -> usize) -> bool {
        let mut idle: Vec<u64> = Vec::new();
        for (_, slot) in self.slots.iter() {
            idle.extend(slot.tasks().idle());
        }
        if idle.is_empty() {
            return false;
        }
        let last_index = count(idle.len()).clamp(1, idle.len()) - 1;
        self.stop_tasks_until(*idle.select_nth_unstable(last_index).1);
        true
    }

    pub(super) fn stop_tasks_until(&self, newest_evicted: u64) {
        for (_, slot) in self.slots.iter() {
            let dropped_tasks = slot.tasks().evict(newest_evicted);
            self.tasks.fetch_sub(dropped_tasks, Ordering::Relaxed);
            self.context.metrics.instances_evicted.inc_by(dropped_tasks as u64);
        }
    }

    /// Samples all loads, `elapsed` after the previous sample.
    pub fn sample_loads(&self, view: &View, elapsed: Duration) {
        let window = SampleWindow::new(elapsed);
        for (shard, slot) in self.slots.iter() {
            if view.map.owner(shard) == Some(view.this_node) {
                slot.load.sample(window, |name| view.workloads.contains_key(name));
            } else {
                slot.load.reset();
            }
        }
    }
}
