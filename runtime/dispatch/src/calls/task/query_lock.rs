//! Orders an object's queries and writes. Queries run concurrently with the object's calls and read the live
//! state, so no batch of the object is logged while a query runs. Otherwise the query could see half of a
//! call (rule 39). A waiting batch has priority over new queries.
//!
//! A client's query may wait for an internal query, which waits for no other query to be answered. For this
//! to be free of deadlocks, **an internal query never waits for a client's query**, not even through a
//! waiting batch. Each [`QueryTier`] therefore has its own lock, reader tasks and permits. A batch takes the
//! clients' lock first, and never waits for a client's query while it holds the other.
//!
//! In shard scope, all of a workload's keys on a shard count as one object.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::tasks::TaskName;
use tokio::sync::{MutexGuard, Notify, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

use crate::view::Workload;

/// The maximum number of concurrent queries per object and tier: as many CPUs as a node can spare for one
/// key.
const READERS_MAX: usize = 8;

/// The origin of a query, which decides the resources that it uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryTier {
    /// A query of a client or a subscriber, or an operator's SQL statement.
    Client,
    /// A query that a node makes on behalf of a handler or an admin.
    Internal,
}

impl QueryTier {
    pub fn of(operation: &Operation) -> QueryTier {
        if operation.is_internal_query() { QueryTier::Internal } else { QueryTier::Client }
    }
}

/// The locks of the objects that are in use by more than their own calls.
#[derive(Debug, Default)]
pub struct ObjectLocks {
    /// The number of queries in flight on this node.
    queries: Arc<AtomicUsize>,
    /// Keyed by workload and key.
    locks: Mutex<HashMap<(String, String), Weak<ObjectLock>>>,
}

/// The locks of one object.
#[derive(Debug, Default)]
pub struct ObjectLock {
    /// Shared by clients' queries, and held exclusively by a batch.
    client_rows: Arc<RwLock<()>>,
    /// The same for internal queries.
    internal_rows: Arc<RwLock<()>>,
    /// The number of queries assigned to each reader task. The second half serves internal queries.
    reads: [AtomicUsize; 2 * READERS_MAX],
    /// Held while deleting expired values.
    sweep: tokio::sync::Mutex<()>,
    /// The number of running calls that have deleted expired values.
    calls: AtomicUsize,
    /// The same for clients' queries.
    client_queries: AtomicUsize,
    client_query_started: Notify,
    /// Held while creating a feed.
    head: tokio::sync::Mutex<()>,
}

/// Tracks a query from when it is queued until it is answered.
#[derive(Debug)]
pub struct QueryGuard {
    pub object: Arc<ObjectLock>,
    pub tier: QueryTier,
    reader: usize,
    queries: Arc<AtomicUsize>,
}

/// Blocks an object's queries until drop.
#[derive(Debug)]
pub struct ExclusiveGuard {
    internal_rows: Option<OwnedRwLockWriteGuard<()>>,
    _client_rows: OwnedRwLockWriteGuard<()>,
    object: Arc<ObjectLock>,
}

impl ExclusiveGuard {
    /// Lets internal queries run until `wait` completes. Use it for any wait that may depend on another
    /// object's batch, and thereby on a client's query.
    pub async fn admit_internal_queries<T>(&mut self, wait: impl Future<Output = T>) -> T {
        self.internal_rows = None;
        let output = wait.await;
        self.internal_rows = Some(Arc::clone(&self.object.internal_rows).write_owned().await);
        output
    }
}

/// Marks a client's query as running, until drop.
#[derive(Debug)]
pub struct ClientQueryGuard<'a>(&'a ObjectLock);

/// Marks a call that has deleted expired values as running, until drop.
#[derive(Debug)]
pub struct RunningCallGuard(Arc<ObjectLock>);

impl ObjectLocks {
    /// Registers a query, and returns the name of the least busy reader task to run it on.
    pub fn register_query(
        &self,
        workload: &Workload,
        shard: ShardId,
        key: &str,
        tier: QueryTier,
    ) -> (QueryGuard, TaskName<'static>) {
        self.queries.fetch_add(1, Ordering::SeqCst);
        let object = self.get(workload, shard, key);
        let first = if tier == QueryTier::Client { 0 } else { READERS_MAX };
        let readers = first..first + READERS_MAX;
        let reader =
            readers.min_by_key(|index| object.reads[*index].load(Ordering::Relaxed)).unwrap_or(first);
        object.reads[reader].fetch_add(1, Ordering::Relaxed);
        let key = if workload.spec.state_scope == StateScope::Object { key } else { "" };
        let task = TaskName::reader(&workload.name, key, reader);
        (QueryGuard { object, tier, reader, queries: Arc::clone(&self.queries) }, task)
    }

    /// Returns whether any query may be running on this node. If not, a batch needs no lock.
    pub fn has_queries(&self) -> bool {
        self.queries.load(Ordering::SeqCst) > 0
    }

    /// Returns the lock for a key's object.
    pub fn get(&self, workload: &Workload, shard: ShardId, key: &str) -> Arc<ObjectLock> {
        let key = match workload.spec.state_scope {
            StateScope::Object => key.to_owned(),
            StateScope::Shard => shard.to_string(),
        };
        let mut locks = self.locks.lock();
        // Drop unused entries before the map grows.
        if locks.len() == locks.capacity() {
            locks.retain(|_, object| object.strong_count() > 0);
        }
        let slot = locks.entry((workload.name.clone(), key)).or_default();
        slot.upgrade().unwrap_or_else(|| {
            let object = Arc::default();
            *slot = Arc::downgrade(&object);
            object
        })
    }
}

impl ObjectLock {
    /// Waits until no batch of the object is about to be logged, and blocks batches while the guard is held.
    pub async fn read(&self, tier: QueryTier) -> RwLockReadGuard<'_, ()> {
        match tier {
            QueryTier::Client => self.client_rows.read().await,
            QueryTier::Internal => self.internal_rows.read().await,
        }
    }

    /// Waits until none of the object's queries is running.
    pub async fn lock_exclusive(self: Arc<ObjectLock>) -> ExclusiveGuard {
        let _client_rows = Arc::clone(&self.client_rows).write_owned().await;
        let internal_rows = Some(Arc::clone(&self.internal_rows).write_owned().await);
        ExclusiveGuard { internal_rows, _client_rows, object: self }
    }

    /// Acquires the lock for deleting expired values.
    pub async fn lock_sweep(&self) -> MutexGuard<'_, ()> {
        self.sweep.lock().await
    }

    /// Like [`Self::lock_sweep`], for an internal query. Returns `None` if a client's query is running, for
    /// which the sweep's batch would wait. That query has just swept.
    pub async fn lock_sweep_unless_queried(&self) -> Option<MutexGuard<'_, ()>> {
        let is_queried = || self.client_queries.load(Ordering::SeqCst) > 0;
        let started = self.client_query_started.notified();
        if is_queried() {
            return None;
        }
        tokio::select! {
            biased;
            () = started => None,
            guard = self.sweep.lock() => (!is_queried()).then_some(guard),
        }
    }

    /// Marks a client's query as running. The caller must hold the sweep lock.
    pub fn mark_client_query(&self) -> ClientQueryGuard<'_> {
        self.client_queries.fetch_add(1, Ordering::SeqCst);
        self.client_query_started.notify_waiters();
        ClientQueryGuard(self)
    }

    /// Marks a call as running. The caller must hold the sweep lock.
    pub fn mark_running(self: &Arc<ObjectLock>) -> RunningCallGuard {
        self.calls.fetch_add(1, Ordering::Relaxed);
        RunningCallGuard(Arc::clone(self))
    }

    /// Returns whether a call is running. The caller must hold the sweep lock.
    pub fn is_running(&self) -> bool {
        self.calls.load(Ordering::Relaxed) > 0
    }

    /// Acquires the lock with which a running query writes a feed's head.
    pub async fn lock_feed_head(&self) -> MutexGuard<'_, ()> {
        self.head.lock().await
    }
}

impl Drop for QueryGuard {
    fn drop(&mut self) {
        self.object.reads[self.reader].fetch_sub(1, Ordering::Relaxed);
        self.queries.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for ClientQueryGuard<'_> {
    fn drop(&mut self) {
        self.0.client_queries.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for RunningCallGuard {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use futures::future::join_all;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[tokio::test]
    async fn waiting_batch_blocks_new_queries() {
        for tier in [QueryTier::Client, QueryTier::Internal] {
            let object = Arc::<ObjectLock>::default();
            let query_guards = (object.read(tier).await, object.read(tier).await);
            let mut batch = Box::pin(Arc::clone(&object).lock_exclusive());
            assert!((&mut batch).now_or_never().is_none() && object.read(tier).now_or_never().is_none());
            drop(query_guards);
            drop(batch.await);
            assert!(object.read(tier).now_or_never().is_some());
        }
    }

    /// Runs queries, sweeps and batches on two objects in a seeded order.
    #[test]
    fn nested_queries_never_deadlock() {
        for seed in 0..200 {
            let objects = [(); 2].map(|()| Arc::<ObjectLock>::default());
            let shared_rows = tokio::sync::Mutex::new(());
            let random = Mutex::new(StdRng::seed_from_u64(seed));
            let pick = |count: usize| random.lock().random_range(0..count);
            let pause = async || {
                for _ in 0..pick(4) {
                    tokio::task::yield_now().await;
                }
            };
            let sweep = async |object: &Arc<ObjectLock>| {
                pause().await;
                if !object.is_running() && pick(2) == 0 {
                    drop(Arc::clone(object).lock_exclusive().await);
                }
            };
            let client_query = async |object: &Arc<ObjectLock>| {
                let sweep_guard = object.lock_sweep().await;
                sweep(object).await;
                let _running = object.mark_client_query();
                drop(sweep_guard);
                pause().await;
                let _rows = object.read(QueryTier::Client).await;
                pause().await;
                let target = &objects[pick(2)];
                if let Some(_sweep_guard) = target.lock_sweep_unless_queried().await {
                    sweep(target).await;
                }
                let _target_rows = target.read(QueryTier::Internal).await;
                pause().await;
            };
            let call = async |object: &Arc<ObjectLock>| {
                let sweep_guard = object.lock_sweep().await;
                sweep(object).await;
                let _running = object.mark_running();
                drop(sweep_guard);
                pause().await;
                // A batch may take the two locks in either order, because an object runs one call at a time.
                if pick(2) == 0 {
                    let mut guard = Arc::clone(object).lock_exclusive().await;
                    pause().await;
                    drop(guard.admit_internal_queries(shared_rows.lock()).await);
                } else {
                    let _shared = shared_rows.lock().await;
                    pause().await;
                    drop(Arc::clone(object).lock_exclusive().await);
                }
            };
            let tasks = (0..8).map(async |task| {
                for _ in 0..4 {
                    pause().await;
                    match objects.get(task) {
                        Some(object) => call(object).await,
                        None => client_query(&objects[task % 2]).await,
                    }
                }
            });
            // Each poll advances every task that is not blocked.
            let mut run = pin!(join_all(tasks));
            assert!((0..10_000).any(|_| run.as_mut().now_or_never().is_some()), "deadlock with seed {seed}");
        }
    }
}
