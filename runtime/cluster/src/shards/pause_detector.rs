//! Detects machine pauses during which the clock stopped too.
//!
//! While a hypervisor pauses a virtual machine, all its clocks may stop. [`clock::now`] then misses that
//! time, and a long-expired lease would appear live. However, the hypervisor's tools or a time daemon correct
//! the wall clock afterwards. So when the wall clock jumps forward and the monotonic clock does not, the
//! difference counts against the lease. This can only end a lease, and nothing else depends on the wall
//! clock.
//!
//! This does not catch replies sent before the wall clock is corrected. See "Clocks" in
//! docs/operations/troubleshooting.md.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use shardloom_sharding::protocol::timing::Time;

use crate::clock;

/// The smallest jump that counts as a pause. A smaller one may be the delay between reading the two clocks.
const PAUSE_MIN_NS: i64 = 10_000_000;

/// Compares the wall clock with the node's monotonic clock.
#[derive(Debug)]
pub(crate) struct PauseDetector {
    /// The wall clock offset that the lease already accounts for.
    accounted_ns: AtomicI64,
}

impl Default for PauseDetector {
    fn default() -> PauseDetector {
        PauseDetector { accounted_ns: AtomicI64::new(wall_offset_ns()) }
    }
}

/// Returns the monotonic time, and how far the wall clock is ahead of it in nanoseconds.
fn read_clocks() -> (Time, i64) {
    // In this order, preemption between the two reads makes the wall clock look slower, never faster.
    let wall = UNIX_EPOCH.elapsed().map_or(0, |time| time.as_nanos() as i64);
    let now = clock::now();
    (now, wall.saturating_sub_unsigned(now.0))
}

fn wall_offset_ns() -> i64 {
    read_clocks().1
}

impl PauseDetector {
    /// Returns the monotonic time, and the pause time that the lease does not account for yet.
    pub(crate) fn read(&self) -> (Time, Duration) {
        let (now, offset_ns) = read_clocks();
        (now, self.unaccounted_at(offset_ns))
    }

    fn unaccounted_at(&self, offset_ns: i64) -> Duration {
        let extra_ns = offset_ns.saturating_sub(self.accounted_ns.load(Ordering::SeqCst));
        if extra_ns < PAUSE_MIN_NS { Duration::ZERO } else { Duration::from_nanos(extra_ns.unsigned_abs()) }
    }

    /// Records that the lease now accounts for an additional `span`.
    pub(crate) fn account_for(&self, span: Duration) {
        let span = i64::try_from(span.as_nanos()).unwrap_or(i64::MAX);
        self.accounted_ns.fetch_add(span, Ordering::SeqCst);
    }

    /// Lowers the baseline if the wall clock was set back, so that its next forward jump is detected. Must be
    /// called on every tick.
    pub(crate) fn rebase(&self) {
        self.rebase_to(wall_offset_ns());
    }

    fn rebase_to(&self, offset_ns: i64) {
        if offset_ns < self.accounted_ns.load(Ordering::SeqCst).saturating_sub(PAUSE_MIN_NS) {
            self.accounted_ns.store(offset_ns, Ordering::SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn forward_jump_is_pause_until_accounted() {
        let clocks = PauseDetector { accounted_ns: AtomicI64::new(50 * SECOND) };
        assert_eq!(clocks.unaccounted_at(50 * SECOND + PAUSE_MIN_NS - 1), Duration::ZERO);
        assert_eq!(clocks.unaccounted_at(53 * SECOND), Duration::from_secs(3));
        clocks.account_for(Duration::from_secs(3));
        assert_eq!(clocks.unaccounted_at(53 * SECOND), Duration::ZERO);
        assert_eq!(clocks.unaccounted_at(54 * SECOND), Duration::from_secs(1));
    }

    #[test]
    fn backward_jump_hides_no_pause() {
        let clocks = PauseDetector { accounted_ns: AtomicI64::new(50 * SECOND) };
        clocks.rebase_to(20 * SECOND);
        assert_eq!(clocks.unaccounted_at(20 * SECOND), Duration::ZERO);
        assert_eq!(clocks.unaccounted_at(22 * SECOND), Duration::from_secs(2));
        clocks.rebase_to(22 * SECOND);
        assert_eq!(
            clocks.unaccounted_at(22 * SECOND),
            Duration::from_secs(2),
            "forward it goes only once the lease knows"
        );
    }

    #[test]
    fn steady_clocks_show_no_pause() {
        let clocks = PauseDetector::default();
        clocks.rebase();
        assert_eq!(clocks.read().1, Duration::ZERO);
    }
}
