//! Calls that write nothing run beside each other for one object, and never beside a call that may write: they read the
//! state as it is, and would see half a transaction.
//!
//! Every call of an object takes its lock, whatever its version says: the next version may name such methods while it runs.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use shardloom_protocol::workload::{Bodies, StateScope};
use shardloom_sharding::tasks::TaskName;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::errand::Errand;
use super::trip::Taken;
use crate::server::view::Workload;

/// Tasks that read one object at once, at most: as many as a node has processors to spare for one key.
const READERS_MAX: usize = 8;

/// How a call uses its object.
#[derive(Debug)]
pub struct Use {
    /// Which of the tasks that read runs it; none where it may write.
    reader: Option<usize>,
    object: Arc<Used>,
}

/// An object that calls use.
#[derive(Debug, Default)]
struct Used {
    lock: Arc<RwLock<()>>,
    /// The calls that each of its readers has.
    reads: [AtomicUsize; READERS_MAX],
}

/// Leave to run; it is to be kept until the call has run.
#[derive(Debug)]
pub enum Leave {
    /// Beside others that read.
    Read(OwnedRwLockReadGuard<()>),
    /// Alone.
    Write(OwnedRwLockWriteGuard<()>),
}

impl Drop for Use {
    fn drop(&mut self) {
        if let Some(reader) = self.reader {
            self.object.reads[reader].fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Use {
    /// That of a call which writes nothing, by the reader that has least to do.
    fn read(object: Arc<Used>) -> Use {
        let reader = (0..READERS_MAX).min_by_key(|at| object.reads[*at].load(Ordering::Relaxed)).unwrap_or(0);
        object.reads[reader].fetch_add(1, Ordering::Relaxed);
        Use { reader: Some(reader), object }
    }

    fn write(object: Arc<Used>) -> Use {
        Use { reader: None, object }
    }

    /// Whether it writes nothing.
    pub fn is_read(&self) -> bool {
        self.reader.is_some()
    }

    /// Waits for leave.
    pub async fn begin(&self) -> Leave {
        let lock = Arc::clone(&self.object.lock);
        if self.is_read() {
            Leave::Read(lock.read_owned().await)
        } else {
            Leave::Write(lock.write_owned().await)
        }
    }
}

/// A workload, and the key of one of its objects.
type Object = (String, String);

/// The objects that calls use at this moment.
#[derive(Debug, Default)]
pub struct Objects {
    locks: Mutex<HashMap<Object, Weak<Used>>>,
}

impl Objects {
    /// How a call uses its object, and the task that runs it; none where it uses no object.
    pub fn used_by(&self, workload: &Workload, taken: &Taken) -> Option<(Use, TaskName<'static>)> {
        let spec = &workload.spec;
        if spec.state_scope == StateScope::Shard || taken.errand.arrives() {
            return None;
        }
        let (name, key) = (&workload.name, &taken.request.key);
        let is_streamed = spec.http.as_ref().is_some_and(|http| http.bodies == Bodies::Streamed);
        let is_read = matches!(taken.errand, Errand::Call)
            && !is_streamed
            && spec.read_only.contains(&taken.request.method);
        let object = self.lock(name, key);
        let used = if is_read { Use::read(object) } else { Use::write(object) };
        let task = match used.reader {
            Some(reader) => TaskName::reader(name, key, reader),
            None => TaskName::object(name, key),
        };
        Some((used, task))
    }

    fn lock(&self, workload: &str, key: &str) -> Arc<Used> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        // Before it grows, what nobody uses goes.
        if locks.len() == locks.capacity() {
            locks.retain(|_, lock| lock.strong_count() > 0);
        }
        let known = locks.entry((workload.to_owned(), key.to_owned())).or_default();
        known.upgrade().unwrap_or_else(|| {
            let lock = Arc::default();
            *known = Arc::downgrade(&lock);
            lock
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn reads_of_an_object_begin_beside_each_other_and_a_write_alone() {
        let objects = Objects::default();
        let [read, other, write] =
            [Use::read, Use::read, Use::write].map(|used| used(objects.lock("w", "a")));
        let reading = [&read, &other].map(|read| read.begin().now_or_never());
        assert!(reading.iter().all(Option::is_some) && write.begin().now_or_never().is_none());
        drop(reading);
        let writing = write.begin().now_or_never();
        assert!(writing.is_some() && read.begin().now_or_never().is_none());
        let elsewhere = Use::write(objects.lock("w", "b"));
        assert!(elsewhere.begin().now_or_never().is_some());
    }

    #[test]
    fn objects_that_nobody_uses_are_forgotten() {
        let objects = Objects::default();
        let kept = objects.lock("w", "kept");
        (0..1_000).for_each(|key| drop(objects.lock("w", &key.to_string())));
        assert!(Arc::ptr_eq(&kept, &objects.lock("w", "kept")));
        assert!(objects.locks.lock().unwrap().len() < 100);
    }

    #[test]
    fn no_read_waits_behind_a_slow_one_while_a_reader_is_free() {
        let objects = Objects::default();
        let read = || Use::read(objects.lock("w", "a"));
        let slow = read();
        assert!((0..3 * READERS_MAX).all(|_| read().reader != slow.reader));
    }
}
