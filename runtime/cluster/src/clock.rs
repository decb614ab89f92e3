//! The monotonic clock used for all cluster decisions. It includes time spent in suspend.
//!
//! No decision depends on a wall clock. `CLOCK_BOOTTIME` makes leases safe on a machine that suspends: with a
//! clock that stops during suspend, a node could resume and keep serving under a lease that expired long ago.

use rustix::time::{ClockId, clock_gettime};
use shardloom_sharding::protocol::timing::Time;

/// Returns the nanoseconds since the machine booted, including time in suspend.
pub fn now() -> Time {
    let time = clock_gettime(ClockId::Boottime);
    Time(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}
