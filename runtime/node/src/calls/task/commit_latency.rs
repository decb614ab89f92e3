//! How long results wait for their commit lately. A call that has less time left does not begin: it would be
//! carried out, and its caller would not hear of it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// After so long without a wait as long as the last, half of it is expected: a disk that stood still once
/// holds up nobody afterwards.
const HALF_LIFE: Duration = Duration::from_millis(500);
/// The longest wait that is expected: half of the time of a call that says nothing else.
const EXPECTED_MAX: Duration = Duration::from_secs(5);
/// Bits for the milliseconds of a wait; above them is when it ended.
const WAIT_BITS: u32 = 16;

/// The longest wait of late.
#[derive(Debug)]
pub struct CommitLatency {
    begun: Instant,
    /// When it ended, in milliseconds since `begun`, and how long it was.
    longest: AtomicU64,
}

impl Default for CommitLatency {
    fn default() -> CommitLatency {
        CommitLatency { begun: Instant::now(), longest: AtomicU64::new(0) }
    }
}

impl CommitLatency {
    /// Notes how long a result has waited that leaves now.
    pub fn note(&self, waited: Duration) {
        let now = Instant::now();
        if waited >= self.expected(now) {
            let ended = millis(now.saturating_duration_since(self.begun));
            let longest = ended << WAIT_BITS | millis(waited.min(EXPECTED_MAX));
            // Of two at once either will do.
            self.longest.store(longest, Ordering::Relaxed);
        }
    }

    /// How long a result may well have to wait.
    pub fn expected(&self, now: Instant) -> Duration {
        let longest = self.longest.load(Ordering::Relaxed);
        let (ended, waited) = (longest >> WAIT_BITS, longest & ((1 << WAIT_BITS) - 1));
        let ended = self.begun + Duration::from_millis(ended);
        let half_lives = now.saturating_duration_since(ended).as_secs_f64() / HALF_LIFE.as_secs_f64();
        Duration::from_millis(waited).mul_f64((-half_lives).exp2())
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_wait_counts_and_is_soon_forgotten() {
        let commit_latency = CommitLatency::default();
        assert_eq!(commit_latency.expected(Instant::now()), Duration::ZERO);
        commit_latency.note(Duration::from_secs(3));
        commit_latency.note(Duration::from_millis(3));
        let now = Instant::now();
        let after = |half_lives| commit_latency.expected(now + HALF_LIFE * half_lives);
        assert!(after(0) > Duration::from_secs(2), "{:?}", after(0));
        assert!(after(1) <= Duration::from_millis(1_500) && after(12) < Duration::from_millis(1));
        commit_latency.note(Duration::from_secs(3_600));
        assert!(commit_latency.expected(Instant::now()) <= EXPECTED_MAX);
    }
}
