//! Questions run beside the calls of their object, on the state as it is written. So no batch of the object
//! is logged while one runs: it would see half a call (rule 39). A batch that waits goes before further
//! questions.
//!
//! Where the state belongs to the shard, all keys of a workload there are one object.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::tasks::TaskName;
use tokio::sync::{MutexGuard, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

use crate::view::Workload;

/// Questions of one object that run at once, at most: as many as a node has processors to spare for one key.
const READERS_MAX: usize = 8;

/// The objects that are in use by more than their calls.
#[derive(Debug, Default)]
pub struct Objects {
    /// The questions that this node has in hand.
    questions: Arc<AtomicUsize>,
    /// By workload and key.
    used: Mutex<HashMap<(String, String), Weak<Object>>>,
}

/// One of them.
#[derive(Debug, Default)]
pub struct Object {
    /// Questions share it; a batch has it alone.
    rows: Arc<RwLock<()>>,
    /// The questions that each of its readers has.
    reads: [AtomicUsize; READERS_MAX],
    /// Held by whoever removes what has expired.
    sweep: tokio::sync::Mutex<()>,
    /// Calls that have done so, and still run.
    calls: AtomicUsize,
    /// Held by whoever begins a feed.
    head: tokio::sync::Mutex<()>,
}

/// A question, from its way into a queue to its answer.
#[derive(Debug)]
pub struct Reading {
    /// The object that is asked.
    pub object: Arc<Object>,
    reader: usize,
    questions: Arc<AtomicUsize>,
}

/// No question of an object runs for as long as this is kept.
#[derive(Debug)]
pub struct Alone {
    _rows: OwnedRwLockWriteGuard<()>,
    _object: Arc<Object>,
}

/// A call runs that has removed what had expired.
#[derive(Debug)]
pub struct Running(Arc<Object>);

impl Objects {
    /// Takes a question in hand, and names the task that runs it: the reader that has least to do.
    pub fn ask(&self, workload: &Workload, shard: ShardId, key: &str) -> (Reading, TaskName<'static>) {
        self.questions.fetch_add(1, Ordering::SeqCst);
        let object = self.of(workload, shard, key);
        let reader = (0..READERS_MAX).min_by_key(|at| object.reads[*at].load(Ordering::Relaxed)).unwrap_or(0);
        object.reads[reader].fetch_add(1, Ordering::Relaxed);
        let key = if workload.spec.state_scope == StateScope::Object { key } else { "" };
        let task = TaskName::reader(&workload.name, key, reader);
        (Reading { object, reader, questions: Arc::clone(&self.questions) }, task)
    }

    /// Whether any question may run on this node. If not, a batch need look no further.
    pub fn are_asked(&self) -> bool {
        self.questions.load(Ordering::SeqCst) > 0
    }

    /// The object of a key.
    pub fn of(&self, workload: &Workload, shard: ShardId, key: &str) -> Arc<Object> {
        let key = match workload.spec.state_scope {
            StateScope::Object => key.to_owned(),
            StateScope::Shard => shard.to_string(),
        };
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        // Before it grows, what nobody uses goes.
        if used.len() == used.capacity() {
            used.retain(|_, object| object.strong_count() > 0);
        }
        let known = used.entry((workload.name.clone(), key)).or_default();
        known.upgrade().unwrap_or_else(|| {
            let object = Arc::default();
            *known = Arc::downgrade(&object);
            object
        })
    }
}

impl Object {
    /// Waits until no batch of it is about to be logged; none is for as long as the guard is kept.
    pub async fn read(&self) -> RwLockReadGuard<'_, ()> {
        self.rows.read().await
    }

    /// Waits until none of its questions runs.
    pub async fn alone(self: Arc<Object>) -> Alone {
        Alone { _rows: Arc::clone(&self.rows).write_owned().await, _object: self }
    }

    /// Leave to remove what has expired.
    pub async fn sweep(&self) -> MutexGuard<'_, ()> {
        self.sweep.lock().await
    }

    /// Notes that a call runs, for who has that leave.
    pub fn run(self: &Arc<Object>) -> Running {
        self.calls.fetch_add(1, Ordering::Relaxed);
        Running(Arc::clone(self))
    }

    /// Whether one does, for who has that leave.
    pub fn is_running(&self) -> bool {
        self.calls.load(Ordering::Relaxed) > 0
    }

    /// Leave to write the head of a feed, for a question that runs.
    pub async fn head(&self) -> MutexGuard<'_, ()> {
        self.head.lock().await
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.object.reads[self.reader].fetch_sub(1, Ordering::Relaxed);
        self.questions.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_batch_waits_for_the_questions_that_run_and_goes_before_further_ones() {
        let object = Arc::<Object>::default();
        let running = (object.read().await, object.read().await);
        let mut batch = Box::pin(Arc::clone(&object).alone());
        assert!((&mut batch).now_or_never().is_none() && object.read().now_or_never().is_none());
        drop(running);
        drop(batch.await);
        assert!(object.read().now_or_never().is_some());
    }
}
