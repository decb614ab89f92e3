//! The instance pool for object-scope workloads. An instance serves whichever object is called next, on any
//! of the node's shards. Memory use therefore depends on concurrency, not on the number of objects and
//! shards.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use shardloom_sharding::ids::Position;
use shardloom_sharding::instances::{InstanceMemory, Reusability};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::rules::AllRules;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::query_lock::QueryTier;
use crate::calls::cpu_queue::CpuQueue;
use crate::view::WorkloadRevision;

/// How long an idle instance is retained: longer than the pauses of a workload that is in use.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The reciprocal of the fraction of the limit to evict at once, so that not every new instance has to search
/// for a victim.
pub const EVICTION_DIVISOR: usize = 16;

/// This node's idle instances, and the permits for running calls, by workload.
#[derive(Debug)]
pub struct InstancePool<I> {
    concurrent_calls_max: usize,
    workloads: Mutex<HashMap<String, WorkloadPool<I>>>,
}

#[derive(Debug)]
struct WorkloadPool<I> {
    call_permits: Arc<Semaphore>,
    /// Queries have separate permits, because the calls that hold all call permits may be waiting for a query
    /// (rule 39).
    query_permits: Arc<Semaphore>,
    /// For the same reason, internal queries do not share the permits of clients' queries.
    internal_query_permits: Arc<Semaphore>,
    /// Interrupts have separate permits, because they must not wait for the calls of other objects.
    interrupt_permits: Arc<Semaphore>,
    cpu_queue: Arc<CpuQueue>,
    /// Ordered by last use, with the most recent at the end.
    idle: VecDeque<IdleInstance<I>>,
}

#[derive(Debug)]
struct IdleInstance<I> {
    instance: I,
    revision: WorkloadRevision,
    observed: ObservedState,
    idle_since: Instant,
}

/// The shard state that an instance may have cached in its memory.
#[derive(Clone, Debug)]
pub struct ObservedState {
    pub shard_epoch: ShardEpoch,
    /// The newest write that the instance could have seen.
    pub last_seen_position: Position,
    /// The shard's commit position.
    pub committed: watch::Receiver<Position>,
}

impl ObservedState {
    fn reusability_for(&self, shard_epoch: ShardEpoch) -> Reusability {
        // Check this before the position, so that a commit between the two reads is not missed.
        let is_epoch_over = self.committed.has_changed().is_err();
        let is_committed = *self.committed.borrow() >= self.last_seen_position;
        InstanceMemory { source: self.shard_epoch, is_committed, is_epoch_over }
            .reusability(AllRules, shard_epoch)
    }
}

impl<I> InstancePool<I> {
    /// `concurrent_calls_max` is the maximum number of concurrent calls per workload.
    pub fn new(concurrent_calls_max: usize) -> InstancePool<I> {
        InstancePool { concurrent_calls_max, workloads: Mutex::default() }
    }

    fn workloads(&self) -> MutexGuard<'_, HashMap<String, WorkloadPool<I>>> {
        self.workloads.lock()
    }

    /// Waits for a permit to run another object of the workload. Waiters are served in FIFO order.
    ///
    /// # Cancel safety
    /// Dropping the future loses its position in the queue.
    pub async fn acquire(&self, workload: &str) -> Option<OwnedSemaphorePermit> {
        self.acquire_from(workload, |pool| &pool.call_permits, true).await
    }

    /// Like [`Self::acquire`], for a query. It has the same cancel safety.
    pub async fn acquire_for_query(&self, workload: &str, tier: QueryTier) -> Option<OwnedSemaphorePermit> {
        match tier {
            QueryTier::Client => self.acquire_from(workload, |pool| &pool.query_permits, true).await,
            QueryTier::Internal => {
                self.acquire_from(workload, |pool| &pool.internal_query_permits, true).await
            }
        }
    }

    /// Like [`Self::acquire`], for an interrupt. It has the same cancel safety.
    pub async fn acquire_for_interrupt(&self, workload: &str) -> Option<OwnedSemaphorePermit> {
        self.acquire_from(workload, |pool| &pool.interrupt_permits, false).await
    }

    async fn acquire_from(
        &self,
        workload: &str,
        select: fn(&WorkloadPool<I>) -> &Arc<Semaphore>,
        waits_for_cpu: bool,
    ) -> Option<OwnedSemaphorePermit> {
        let queues = |pool: &WorkloadPool<I>| {
            let must_wait = waits_for_cpu && pool.cpu_queue.is_blocking(workload);
            (Arc::clone(select(pool)), must_wait.then(|| Arc::clone(&pool.cpu_queue)))
        };
        let (permits, cpu_queue) = {
            let mut workloads = self.workloads();
            match workloads.get(workload) {
                Some(pool) => queues(pool),
                None => {
                    let [call_permits, query_permits, internal_query_permits, interrupt_permits] =
                        [(); 4].map(|()| Arc::new(Semaphore::new(self.concurrent_calls_max)));
                    let pool = WorkloadPool {
                        call_permits,
                        query_permits,
                        internal_query_permits,
                        interrupt_permits,
                        cpu_queue: Arc::default(),
                        idle: VecDeque::new(),
                    };
                    queues(workloads.entry(workload.to_owned()).or_insert(pool))
                }
            }
        };
        if let Some(cpu_queue) = cpu_queue {
            cpu_queue.wait(workload).await;
        }
        // The semaphores are never closed.
        permits.acquire_owned().await.ok()
    }

    /// Takes an idle instance of this revision that may run on the given shard.
    pub fn take(&self, workload: &str, revision: WorkloadRevision, shard_epoch: ShardEpoch) -> Option<I> {
        let mut discarded_instances = Vec::new();
        let mut workloads = self.workloads();
        let idle = &mut workloads.get_mut(workload)?.idle;
        let mut matching_instance = None;
        for index in (0..idle.len()).rev() {
            match idle[index].observed.reusability_for(shard_epoch) {
                Reusability::Yes if idle[index].revision == revision => {
                    matching_instance = idle.remove(index);
                    break;
                }
                Reusability::Never => discarded_instances.extend(idle.remove(index)),
                Reusability::Yes | Reusability::NotYet => {}
            }
        }
        // Unlock first, because dropping an instance is slow.
        drop(workloads);
        drop(discarded_instances);
        matching_instance.map(|matching_instance| matching_instance.instance)
    }

    /// Returns an instance to the pool.
    pub fn put(
        &self,
        workload: &str,
        revision: WorkloadRevision,
        instance: I,
        observed_state: ObservedState,
    ) {
        let idle = IdleInstance { instance, revision, observed: observed_state, idle_since: Instant::now() };
        if let Some(pool) = self.workloads().get_mut(workload) {
            pool.idle.push_back(idle);
        }
    }

    /// Returns the number of idle instances.
    pub fn idle_count(&self) -> usize {
        self.workloads().values().map(|pool| pool.idle.len()).sum()
    }

    /// Adds the time at which each instance became idle.
    pub fn list_idle(&self, times: &mut Vec<Instant>) {
        times.extend(self.workloads().values().flat_map(|pool| &pool.idle).map(|idle| idle.idle_since));
    }

    /// Drops the instances that became idle at or before `time`. Returns the number dropped.
    pub fn drop_until(&self, time: Instant) -> usize {
        let mut discarded_instances = Vec::new();
        for pool in self.workloads().values_mut() {
            let count = pool.idle.iter().rposition(|idle| idle.idle_since <= time).map_or(0, |last| last + 1);
            discarded_instances.extend(pool.idle.drain(..count));
        }
        discarded_instances.len()
    }

    /// Drops instances that have been idle for long, and all instances of undeployed workloads. Returns the
    /// number dropped.
    pub fn prune(&self, is_deployed: impl Fn(&str) -> bool) -> usize {
        let mut discarded_instances = Vec::new();
        self.workloads().retain(|workload, pool| {
            let is_retained = is_deployed(workload);
            let expired_count = pool.idle.partition_point(|idle| idle.idle_since.elapsed() >= IDLE_TIMEOUT);
            discarded_instances
                .extend(pool.idle.drain(..if is_retained { expired_count } else { pool.idle.len() }));
            // Running and waiting calls hold references to the semaphores.
            is_retained
                || Arc::strong_count(&pool.call_permits) > 1
                || Arc::strong_count(&pool.query_permits) > 1
                || Arc::strong_count(&pool.interrupt_permits) > 1
        });
        discarded_instances.len()
    }

    /// Drops the least recently used `1 / divisor` of each workload's idle instances. Returns the number
    /// dropped.
    pub fn evict(&self, divisor: usize) -> usize {
        let mut discarded_instances = Vec::new();
        for pool in self.workloads().values_mut() {
            let eviction_count = pool.idle.len().div_ceil(divisor);
            discarded_instances.extend(pool.idle.drain(..eviction_count));
        }
        discarded_instances.len()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use shardloom_sharding::ids::{Epoch, ShardId};

    use super::*;

    const HERE: ShardEpoch = ShardEpoch { shard: ShardId(1), epoch: Epoch(5) };
    const NEXT_EPOCH: ShardEpoch = ShardEpoch { shard: ShardId(1), epoch: Epoch(6) };
    const ELSEWHERE: ShardEpoch = ShardEpoch { shard: ShardId(2), epoch: Epoch(5) };

    fn revision(version: u64) -> WorkloadRevision {
        WorkloadRevision { version, deployed_index: 0, secrets_changed_index: 0 }
    }

    fn put(instances: &InstancePool<char>, instance: char, position: u64, log: &watch::Sender<Position>) {
        let observed_state = ObservedState {
            shard_epoch: HERE,
            last_seen_position: Position(position),
            committed: log.subscribe(),
        };
        instances.put("w", revision(1), instance, observed_state);
    }

    #[tokio::test]
    async fn instance_changes_shard_after_commit() {
        let (instances, log) = (InstancePool::new(2), watch::Sender::new(Position(6)));
        drop(instances.acquire("w").await);
        put(&instances, 'a', 7, &log);
        assert_eq!(instances.take("w", revision(1), ELSEWHERE), None);
        assert_eq!(instances.take("w", revision(1), NEXT_EPOCH), None);
        assert_eq!(instances.take("w", revision(1), HERE), Some('a'), "replies here wait for the same");
        put(&instances, 'a', 7, &log);
        log.send_replace(Position(7));
        assert_eq!(instances.take("w", revision(2), ELSEWHERE), None, "it is of another version");
        assert_eq!(instances.take("w", revision(1), ELSEWHERE), Some('a'));
        put(&instances, 'a', 7, &log);
        put(&instances, 'b', 8, &log);
        drop(log);
        assert_eq!(
            instances.take("w", revision(1), NEXT_EPOCH),
            Some('a'),
            "what it has seen was committed before"
        );
        assert_eq!(
            (instances.take("w", revision(1), NEXT_EPOCH), instances.idle_count()),
            (None, 0),
            "what b has seen never was"
        );
    }

    #[tokio::test]
    async fn waiters_are_served_in_order() {
        let instances = InstancePool::<char>::new(1);
        let first = instances.acquire("w").await;
        let (mut second, mut third) = (Box::pin(instances.acquire("w")), Box::pin(instances.acquire("w")));
        assert!((&mut second).now_or_never().is_none() && (&mut third).now_or_never().is_none());
        assert!(instances.acquire("another").now_or_never().is_some());
        drop(first);
        assert!((&mut third).now_or_never().is_none());
        drop((&mut second).now_or_never());
        assert!(third.now_or_never().is_some());
    }

    #[tokio::test]
    async fn prunes_undeployed_and_evicts_lru() {
        let (instances, log) = (InstancePool::new(1), watch::Sender::new(Position(0)));
        let permit = instances.acquire("w").await;
        for instance in ['a', 'b', 'c'] {
            put(&instances, instance, 0, &log);
        }
        assert_eq!((instances.prune(|_| true), instances.evict(3)), (0, 1));
        assert_eq!(instances.take("w", revision(1), HERE), Some('c'));
        assert_eq!((instances.prune(|_| false), instances.idle_count()), (1, 0));
        assert!(instances.acquire("w").now_or_never().is_none(), "its call is under way");
        drop(permit);
    }
}
