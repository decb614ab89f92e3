//! The monotonic clock used for all cluster decisions. It includes time spent in suspend.
//!
//! No decision depends on a wall clock. `CLOCK_BOOTTIME` makes leases safe on a machine that suspends: with a
//! clock that stops during suspend, a node could resume and keep serving under a lease that expired long ago.

use shardloom_sharding::protocol::timing::Time;

/// Returns the nanoseconds since the machine booted, including time in suspend.
#[expect(unsafe_code, reason = "rustix bypasses libc, where the simulator replaces the clocks")]
pub fn now() -> Time {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &mut time) };
    assert_eq!(status, 0, "Linux always has this clock");
    Time(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}
