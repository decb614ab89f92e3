//! Orders an object's queries and writes. Queries run concurrently with the object's calls and read the live
//! state, so no batch of the object is logged while a query runs. Otherwise the query could see half of a
//! call (rule 39). A waiting batch has priority over new queries.
//!
//! In shard scope, all of a workload's keys on a shard count as one object.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::tasks::TaskName;
use tokio::sync::{MutexGuard, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

use crate::view::Workload;

/// The maximum number of concurrent queries per object: as many CPUs as a node can spare for one key.
const READERS_MAX: usize = 8;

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
    /// Shared by queries, and held exclusively by a batch.
    rows: Arc<RwLock<()>>,
    /// The number of queries assigned to each reader task.
    reads: [AtomicUsize; READERS_MAX],
    /// Held while deleting expired values.
    sweep: tokio::sync::Mutex<()>,
    /// The number of running calls that have deleted expired values.
    calls: AtomicUsize,
    /// Held while creating a feed.
    head: tokio::sync::Mutex<()>,
}

/// Tracks a query from when it is queued until it is answered.
#[derive(Debug)]
pub struct QueryGuard {
    pub object: Arc<ObjectLock>,
    reader: usize,
    queries: Arc<AtomicUsize>,
}

/// Blocks an object's queries until drop.
#[derive(Debug)]
pub struct ExclusiveGuard {
    _rows: OwnedRwLockWriteGuard<()>,
    _object: Arc<ObjectLock>,
}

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
    ) -> (QueryGuard, TaskName<'static>) {
        self.queries.fetch_add(1, Ordering::SeqCst);
        let object = self.get(workload, shard, key);
        let reader =
            (0..READERS_MAX).min_by_key(|index| object.reads[*index].load(Ordering::Relaxed)).unwrap_or(0);
        object.reads[reader].fetch_add(1, Ordering::Relaxed);
        let key = if workload.spec.state_scope == StateScope::Object { key } else { "" };
        let task = TaskName::reader(&workload.name, key, reader);
        (QueryGuard { object, reader, queries: Arc::clone(&self.queries) }, task)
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
    pub async fn read(&self) -> RwLockReadGuard<'_, ()> {
        self.rows.read().await
    }

    /// Waits until none of the object's queries is running.
    pub async fn lock_exclusive(self: Arc<ObjectLock>) -> ExclusiveGuard {
        ExclusiveGuard { _rows: Arc::clone(&self.rows).write_owned().await, _object: self }
    }

    /// Acquires the lock for deleting expired values.
    pub async fn lock_sweep(&self) -> MutexGuard<'_, ()> {
        self.sweep.lock().await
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

impl Drop for RunningCallGuard {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn waiting_batch_blocks_new_queries() {
        let object = Arc::<ObjectLock>::default();
        let query_guards = (object.read().await, object.read().await);
        let mut batch = Box::pin(Arc::clone(&object).lock_exclusive());
        assert!((&mut batch).now_or_never().is_none() && object.read().now_or_never().is_none());
        drop(query_guards);
        drop(batch.await);
        assert!(object.read().now_or_never().is_some());
    }
}
