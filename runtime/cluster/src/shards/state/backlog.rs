//! Backpressure from the database: writers wait, in order, while too many written bytes are unflushed.
//!
//! Only writes to shards that this node owns count, because only these are held in memory. Bytes that the
//! flusher cannot take yet do not count either, so that one shard cannot block the others indefinitely.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// How long a node counts as backlogged after a write had to wait. Also limits the rate of log warnings.
const WARNING_PERIOD: Duration = Duration::from_secs(30);

/// Backpressure statistics for metrics and warnings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogStats {
    /// Bytes that count against `unflushed_bytes_max`.
    pub bytes: u64,
    /// Writes that had to wait, since the node started.
    pub delayed: u64,
    /// Writes that were rejected after their wait.
    pub rejected: u64,
    /// Whether writes had to wait recently.
    pub is_throttling: bool,
}

/// The queue of writers that are waiting for the flusher. Its length is bounded by the calls in flight.
#[derive(Debug, Default)]
pub(super) struct WriterQueue {
    /// Held by the first waiting writer. The lock is fair.
    head: tokio::sync::Mutex<()>,
    progress: Notify,
    delayed: AtomicU64,
    rejected: AtomicU64,
    warned_at: Mutex<Option<Instant>>,
}

impl WriterQueue {
    /// Waits to reach the head of the queue, and then until `reserve` succeeds. Returns false if that takes
    /// longer than `wait`.
    pub(super) async fn wait(&self, wait: Duration, reserve: impl Fn() -> bool) -> bool {
        self.delayed.fetch_add(1, Ordering::Relaxed);
        self.warn();
        let reserve_result = tokio::time::timeout(wait, async {
            let _head = self.head.lock().await;
            while !reserve() {
                self.progress.notified().await;
            }
        });
        let is_reserved = reserve_result.await.is_ok();
        self.rejected.fetch_add(u64::from(!is_reserved), Ordering::Relaxed);
        is_reserved
    }

    /// Makes the first writer try again, because the backlog has shrunk.
    pub(super) fn wake(&self) {
        self.progress.notify_one();
    }

    pub(super) fn stats(&self, bytes: u64) -> BacklogStats {
        let warned = *self.warned_at.lock();
        BacklogStats {
            bytes,
            delayed: self.delayed.load(Ordering::Relaxed),
            rejected: self.rejected.load(Ordering::Relaxed),
            // Under constant load the next warning comes just after one period.
            is_throttling: warned.is_some_and(|warned_at| warned_at.elapsed() < 2 * WARNING_PERIOD),
        }
    }

    fn warn(&self) {
        let mut warned = self.warned_at.lock();
        if warned.is_none_or(|warned_at| warned_at.elapsed() >= WARNING_PERIOD) {
            *warned = Some(Instant::now());
            tracing::warn!("writes arrive faster than the database stores them: throttling writers");
        }
    }
}
