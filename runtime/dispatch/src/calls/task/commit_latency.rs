//! Estimates recent commit latency. A call with less time left does not start, because it would be executed
//! without its caller getting the reply.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The estimate halves after this long without an equally long wait, so that a single disk stall does not
/// affect later calls.
const HALF_LIFE: Duration = Duration::from_millis(500);
/// The maximum estimate, which is half of the default call timeout.
const EXPECTED_MAX: Duration = Duration::from_secs(5);
/// The number of low bits that hold a wait's duration in milliseconds. The high bits hold its end time.
const WAIT_BITS: u32 = 16;

/// The longest recent wait for a commit.
#[derive(Debug)]
pub struct CommitLatency {
    started_at: Instant,
    /// The wait's end time in milliseconds since `started_at`, packed with its duration.
    longest: AtomicU64,
}

impl Default for CommitLatency {
    fn default() -> CommitLatency {
        CommitLatency { started_at: Instant::now(), longest: AtomicU64::new(0) }
    }
}

impl CommitLatency {
    /// Records how long a result waited before it was released.
    pub fn record(&self, wait_time: Duration, now: Instant) {
        if wait_time >= self.expected(now) {
            let ended_at = millis(now.saturating_duration_since(self.started_at));
            let longest = ended_at << WAIT_BITS | millis(wait_time.min(EXPECTED_MAX));
            // If two threads race, either value is acceptable.
            self.longest.store(longest, Ordering::Relaxed);
        }
    }

    /// Returns how long a result may have to wait.
    pub fn expected(&self, now: Instant) -> Duration {
        let longest = self.longest.load(Ordering::Relaxed);
        let (ended_at, wait_time) = (longest >> WAIT_BITS, longest & ((1 << WAIT_BITS) - 1));
        let ended_at = self.started_at + Duration::from_millis(ended_at);
        let half_lives = now.saturating_duration_since(ended_at).as_secs_f64() / HALF_LIFE.as_secs_f64();
        Duration::from_millis(wait_time).mul_f64((-half_lives).exp2())
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_wait_counts_and_decays() {
        let commit_latency = CommitLatency::default();
        assert_eq!(commit_latency.expected(Instant::now()), Duration::ZERO);
        commit_latency.record(Duration::from_secs(3), Instant::now());
        commit_latency.record(Duration::from_millis(3), Instant::now());
        let now = Instant::now();
        let expected_after = |half_lives| commit_latency.expected(now + HALF_LIFE * half_lives);
        assert!(expected_after(0) > Duration::from_secs(2), "{:?}", expected_after(0));
        assert!(
            expected_after(1) <= Duration::from_millis(1_500)
                && expected_after(12) < Duration::from_millis(1)
        );
        commit_latency.record(Duration::from_secs(3_600), Instant::now());
        assert!(commit_latency.expected(Instant::now()) <= EXPECTED_MAX);
    }
}
