//! What time it is for timers, as this node has heard it: by the clocks of the members that vote (rule 32).
//! From one answer to the next it counts on by its own monotonic clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use shardloom_control::Level;
use tokio::sync::Notify;

/// What the level of formats must be: below it there are no timers.
pub const TIMERS_SINCE: Level = Level(6);
/// The same for timers with a first date and a zone.
pub const CALENDAR_SINCE: Level = Level(9);

/// The cluster's time.
#[derive(Debug)]
pub struct ClusterTime {
    began: Instant,
    /// What it was when this node began, in milliseconds since 1970; 0 as long as nobody has told.
    then: AtomicU64,
    told: Notify,
    /// How often it was set back.
    set_back: AtomicU64,
    /// The latest that a guest has read, in nanoseconds since 1970.
    shown: AtomicU64,
}

/// Clocks that are set by NTP go back by less, in milliseconds.
const SET_BACK_MS: u64 = 500;

impl Default for ClusterTime {
    fn default() -> ClusterTime {
        ClusterTime {
            began: Instant::now(),
            then: AtomicU64::new(0),
            told: Notify::new(),
            set_back: AtomicU64::new(0),
            shown: AtomicU64::new(0),
        }
    }
}

impl ClusterTime {
    /// Milliseconds since 1970; none as long as not enough members have told.
    pub fn now(&self) -> Option<u64> {
        self.since_1970().map(|now| now.as_millis() as u64)
    }

    /// What guests read. Answers of members take time, so each corrects it by a little: then it stands still,
    /// and does not go back.
    pub fn for_guests(&self) -> Option<Duration> {
        let now = self.since_1970()?;
        let nanos = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let latest = Duration::from_nanos(self.shown.fetch_max(nanos, Ordering::Relaxed));
        if latest > now + Duration::from_millis(SET_BACK_MS) {
            self.shown.store(nanos, Ordering::Relaxed);
            return Some(now);
        }
        Some(now.max(latest))
    }

    /// Notes what it is at this moment.
    pub fn set(&self, now: u64) {
        if self.now().is_some_and(|before| before > now.saturating_add(SET_BACK_MS)) {
            self.set_back.fetch_add(1, Ordering::Relaxed);
        }
        self.then.store(now.saturating_sub(self.elapsed()).max(1), Ordering::Relaxed);
        self.told.notify_waiters();
    }

    /// How often it was set back: dates from before may be too far off.
    pub fn times_set_back(&self) -> u64 {
        self.set_back.load(Ordering::Relaxed)
    }

    /// Waits until it is known.
    pub async fn known(&self) {
        let mut told = std::pin::pin!(self.told.notified());
        told.as_mut().enable();
        if self.now().is_none() {
            told.await;
        }
    }

    fn since_1970(&self) -> Option<Duration> {
        let then = self.then.load(Ordering::Relaxed);
        (then > 0).then(|| Duration::from_millis(then) + self.began.elapsed())
    }

    fn elapsed(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// More than lies between two lines of a test, in milliseconds.
    const MEANWHILE: u64 = 60_000;

    #[tokio::test]
    async fn it_goes_on_from_what_was_told_last() {
        let time = ClusterTime::default();
        assert_eq!(time.now(), None);
        for told in [1_000_000, 900_000] {
            time.set(told);
            time.known().await;
            let now = time.now().unwrap();
            assert!((told..told + MEANWHILE).contains(&now), "{now}");
        }
        assert_eq!(time.times_set_back(), 1);
    }

    #[test]
    fn guests_see_it_go_back_only_when_clocks_are_set_back() {
        let time = ClusterTime::default();
        time.set(1_000_000);
        let first = time.for_guests().unwrap();
        time.set(first.as_millis() as u64 - SET_BACK_MS / 2);
        assert!(time.for_guests().unwrap() >= first);
        time.set(1_000_000 - 2 * MEANWHILE);
        assert!(time.for_guests().unwrap() < first);
    }
}
