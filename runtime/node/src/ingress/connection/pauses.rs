//! Detects that this process was paused, for example by swapping or a VM migration.
//!
//! A client that has closed its connection looks like one that has only closed its sending side, so both get
//! a grace period. After a pause, that period may have expired long before the node reads the end of the
//! stream.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use shardloom_cluster::clock;
use shardloom_sharding::protocol::timing::Time;
use tokio::time::sleep;

/// The interval between heartbeats.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest gap between heartbeats that counts as a pause: the grace period of a half-closed connection.
const PAUSE_DURATION_MIN: Duration = Duration::from_secs(1).saturating_add(TICK_INTERVAL);
/// How long after a pause the node may still be reading requests that arrived during it.
const BACKLOG_DURATION_MAX: Duration = Duration::from_secs(2);

/// A heartbeat whose gaps reveal pauses.
#[derive(Debug)]
pub struct PauseDetector {
    last_tick: AtomicU64,
    backlog_until: AtomicU64,
}

impl Default for PauseDetector {
    fn default() -> PauseDetector {
        PauseDetector { last_tick: AtomicU64::new(clock::now().0), backlog_until: AtomicU64::new(0) }
    }
}

impl PauseDetector {
    /// Runs the heartbeat. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            self.tick(clock::now());
            sleep(TICK_INTERVAL).await;
        }
    }

    /// Whether data that is read now may have waited through a pause.
    pub(crate) fn was_paused(&self) -> bool {
        self.was_paused_at(clock::now())
    }

    fn tick(&self, now: Time) {
        if self.is_overdue(now) {
            self.backlog_until.store((now + BACKLOG_DURATION_MAX).0, Ordering::SeqCst);
        }
        self.last_tick.store(now.0, Ordering::SeqCst);
    }

    fn was_paused_at(&self, now: Time) -> bool {
        // A connection may be polled before the first heartbeat after the pause.
        self.is_overdue(now) || now.0 < self.backlog_until.load(Ordering::SeqCst)
    }

    fn is_overdue(&self, now: Time) -> bool {
        now - Time(self.last_tick.load(Ordering::SeqCst)) > PAUSE_DURATION_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_reported_until_backlog_is_read() {
        let detector = PauseDetector::default();
        let mut now = Time(detector.last_tick.load(Ordering::SeqCst)) + TICK_INTERVAL;
        assert!(!detector.was_paused_at(now));
        now = now + PAUSE_DURATION_MIN;
        assert!(detector.was_paused_at(now));
        let backlog_until = now + BACKLOG_DURATION_MAX;
        while now < backlog_until {
            detector.tick(now);
            assert!(detector.was_paused_at(now));
            now = now + TICK_INTERVAL;
        }
        assert!(!detector.was_paused_at(now));
    }
}
