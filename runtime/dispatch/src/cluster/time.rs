//! Cluster time, which timers use. It is derived from the voters' clocks (rule 32), and advances with this
//! node's monotonic clock between updates.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use shardloom_host::Clock;

/// This node's estimate of the cluster time.
#[derive(Debug)]
pub struct ClusterTime {
    started_at: Instant,
    /// The cluster time at `started_at`, in milliseconds since the Unix epoch, or 0 while it is unknown.
    origin_unix_ms: AtomicU64,
    updated: Notify,
    /// The number of times that the time was set back.
    set_back_count: AtomicU64,
    /// The latest time that a guest has read, in nanoseconds since the Unix epoch.
    last_read_ns: AtomicU64,
}

/// The smallest backward step that counts as setting the clock back, in milliseconds. NTP corrections are
/// smaller.
const SET_BACK_MS: u64 = 500;

impl Default for ClusterTime {
    fn default() -> ClusterTime {
        ClusterTime {
            started_at: Instant::now(),
            origin_unix_ms: AtomicU64::new(0),
            updated: Notify::new(),
            set_back_count: AtomicU64::new(0),
            last_read_ns: AtomicU64::new(0),
        }
    }
}

impl ClusterTime {
    /// Returns the clock that guests read.
    pub fn guest_clock(self: &Arc<Self>) -> Clock {
        let (time, local_clock) = (Arc::clone(self), Clock::default());
        // Calls wait until the cluster time is known. The local clock is the fallback for clusters in which
        // some members run another build.
        Clock::new(move || time.for_guests().unwrap_or_else(|| local_clock.unix_time()))
    }

    /// Returns milliseconds since the Unix epoch, or `None` until enough members have reported their clocks.
    pub fn now(&self) -> Option<u64> {
        self.since_epoch().map(|now| now.as_millis() as u64)
    }

    /// Returns the cluster time, or the local clock's while that is unknown.
    pub fn now_or_local(&self) -> u64 {
        self.now().unwrap_or_else(shardloom_api::calendar::now_unix_ms)
    }

    /// Returns the time that guests read. Members' replies take time, so each update corrects the time
    /// slightly. After a small backward correction, this clock pauses instead of going back.
    pub fn for_guests(&self) -> Option<Duration> {
        let now = self.since_epoch()?;
        let nanos = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let latest = Duration::from_nanos(self.last_read_ns.fetch_max(nanos, Ordering::Relaxed));
        if latest > now + Duration::from_millis(SET_BACK_MS) {
            self.last_read_ns.store(nanos, Ordering::Relaxed);
            return Some(now);
        }
        Some(now.max(latest))
    }

    /// Sets the current cluster time.
    pub fn set(&self, now: u64) {
        if self.now().is_some_and(|before| before > now.saturating_add(SET_BACK_MS)) {
            self.set_back_count.fetch_add(1, Ordering::Relaxed);
        }
        self.origin_unix_ms.store(now.saturating_sub(self.elapsed()).max(1), Ordering::Relaxed);
        self.updated.notify_waiters();
    }

    /// Returns how often the time was set back. Due times from before that may be too far in the future.
    pub fn times_set_back(&self) -> u64 {
        self.set_back_count.load(Ordering::Relaxed)
    }

    pub fn is_known(&self) -> bool {
        self.origin_unix_ms.load(Ordering::Relaxed) > 0
    }

    /// Waits until the time is known.
    pub async fn wait_until_known(&self) {
        let mut update_signal = std::pin::pin!(self.updated.notified());
        update_signal.as_mut().enable();
        if self.now().is_none() {
            update_signal.await;
        }
    }

    fn since_epoch(&self) -> Option<Duration> {
        let origin_ms = self.origin_unix_ms.load(Ordering::Relaxed);
        (origin_ms > 0).then(|| Duration::from_millis(origin_ms) + self.started_at.elapsed())
    }

    fn elapsed(&self) -> u64 {
        self.started_at.elapsed().as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An upper bound on the time between two lines of a test, in milliseconds.
    const SLACK_MS: u64 = 60_000;

    #[tokio::test]
    async fn advances_from_last_update() {
        let time = ClusterTime::default();
        assert_eq!(time.now(), None);
        for reported in [1_000_000, 900_000] {
            time.set(reported);
            time.wait_until_known().await;
            let now = time.now().unwrap();
            assert!((reported..reported + SLACK_MS).contains(&now), "{now}");
        }
        assert_eq!(time.times_set_back(), 1);
    }

    #[test]
    fn guest_time_ignores_small_corrections() {
        let time = ClusterTime::default();
        time.set(1_000_000);
        let first = time.for_guests().unwrap();
        time.set(first.as_millis() as u64 - SET_BACK_MS / 2);
        assert!(time.for_guests().unwrap() >= first);
        time.set(1_000_000 - 2 * SLACK_MS);
        assert!(time.for_guests().unwrap() < first);
    }
}
