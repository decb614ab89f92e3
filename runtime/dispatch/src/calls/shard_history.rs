//! The owner's state for the [history](shardloom_objects::history) of one workload on one shard.

use std::collections::HashSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shardloom_objects::history::Coverage;
use tokio::sync::{Notify, RwLock, RwLockReadGuard};

/// The time for which `status` reports that a limit has cut history short.
const LOSS_WARNING_PERIOD: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub struct ShardHistory {
    /// A copy of the coverage row, loaded on first use.
    pub(super) coverage: OnceLock<Mutex<Option<Coverage>>>,
    /// Serializes the writes of that row.
    pub(super) coverage_writer: tokio::sync::Mutex<()>,
    /// Writes hold this for reading, so that none is in flight when recording starts or stops.
    pub(super) switch: RwLock<()>,
    /// The objects whose history is being changed.
    pub(super) locked_keys: Mutex<HashSet<String>>,
    unlocked: Notify,
    has_garbage: AtomicBool,
    last_loss: Mutex<Option<Instant>>,
    last_pruning: Mutex<Option<Instant>>,
}

/// The exclusive right to change one object's history.
pub struct HistoryLock<'a> {
    history: &'a ShardHistory,
    key: &'a str,
}

impl Drop for HistoryLock<'_> {
    fn drop(&mut self) {
        self.history.locked_keys.lock().remove(self.key);
        self.history.unlocked.notify_waiters();
    }
}

impl ShardHistory {
    /// Keeps recording on or off while the guard lives.
    pub async fn hold_setting(&self) -> RwLockReadGuard<'_, ()> {
        self.switch.read().await
    }

    pub async fn lock<'a>(&'a self, key: &'a str) -> HistoryLock<'a> {
        loop {
            let unlocked = self.unlocked.notified();
            if self.locked_keys.lock().insert(key.to_owned()) {
                return HistoryLock { history: self, key };
            }
            unlocked.await;
        }
    }

    /// Records that points were dropped before their retention ended.
    pub fn note_loss(&self) {
        *self.last_loss.lock() = Some(Instant::now());
        self.request_pruning();
    }

    pub fn has_recent_loss(&self) -> bool {
        self.last_loss.lock().is_some_and(|time| time.elapsed() < LOSS_WARNING_PERIOD)
    }

    pub fn request_pruning(&self) {
        self.has_garbage.store(true, Ordering::Relaxed);
    }

    /// Returns whether a pass over the heads is due, and if so, counts it as started.
    pub fn start_pruning(&self, interval: Duration) -> bool {
        let mut last = self.last_pruning.lock();
        let is_due = self.has_garbage.swap(false, Ordering::Relaxed)
            || last.is_none_or(|last| last.elapsed() >= interval);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
