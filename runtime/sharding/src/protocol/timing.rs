//! Times on a node's own clock, and the durations that the protocol uses.

use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A time on one node's monotonic clock, in nanoseconds. The clock includes suspended time. Times from
/// different clocks are never compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Time(pub u64);

impl Time {
    /// Returns the time elapsed since `earlier`, or zero if `earlier` is in the future.
    #[must_use]
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Time;

    fn add(self, span: Duration) -> Time {
        Time(self.0.saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Time> for Time {
    type Output = Duration;

    fn sub(self, earlier: Time) -> Duration {
        self.since(earlier)
    }
}

impl Sub<Duration> for Time {
    type Output = Time;

    fn sub(self, span: Duration) -> Time {
        Time(self.0.saturating_sub(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The clock rates of two nodes differ by less than one part in this many. Any quartz clock is far more
/// accurate.
const DRIFT_DIVISOR: u32 = 50;
/// The minimum margin for clock drift.
const DRIFT_MARGIN_MIN: Duration = Duration::from_millis(20);
/// The maximum interval between renewals, however long the lease is. The leader must quickly notice
/// unreachable nodes, and a second process that uses the same ID.
const RENEW_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A leader stops granting leases after this many unacknowledged heartbeats. One heartbeat may be lost, and
/// the next one late.
const HEARTBEATS_IN_WINDOW: u32 = 3;

/// Returns how long to wait on one node's clock so that `span` has passed on every other node's clock.
#[must_use]
pub fn add_drift_margin(span: Duration) -> Duration {
    span + (span / DRIFT_DIVISOR).max(DRIFT_MARGIN_MIN)
}

/// Returns the minimum time that passes on any other node's clock while `span` passes on this one.
#[must_use]
pub fn subtract_drift_margin(span: Duration) -> Duration {
    span - span / DRIFT_DIVISOR
}

/// Returns a local time that is no earlier than `age` ago on another node's clock.
#[must_use]
pub fn time_from_remote_age(now: Time, age: Duration) -> Time {
    now - subtract_drift_margin(age)
}

/// The protocol's timeouts and intervals. Each node has its own, and safety does not require nodes to agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The length of the leases that this node grants as leader. A node may serve for this long after sending
    /// its renewal.
    pub lease: Duration,
    /// The maximum interval between renewals: a quarter of the lease.
    pub renew_every: Duration,
    /// The leader grants leases only within this time after sending a heartbeat that a quorum has
    /// acknowledged.
    pub quorum_window: Duration,
    /// How long the leader waits for seals from all live nodes before it continues with a quorum.
    pub ack_wait: Duration,
    /// How long an owner lets running calls finish before a planned change is proposed.
    pub hold: Duration,
    /// How long an owner holds calls if no proposal follows.
    pub hold_max: Duration,
    /// Maximum delay of a planned change for long calls.
    pub move_wait: Duration,
    /// The same, for an owner that is shutting down.
    pub leave_wait: Duration,
    /// How often the shell must call `step` with a tick.
    pub tick: Duration,
    /// How long to wait for a reply before resending a message.
    pub resend: Duration,
    /// How long an owner may go without a write quorum, or without a reply from its source, before it reports
    /// this to the leader.
    pub stuck: Duration,
    /// How long a recovery, a proposal or a commit may take before the leader retries. Doubles with each
    /// attempt.
    pub retry: Duration,
    /// The upper limit for `retry`.
    pub retry_max: Duration,
    /// How long an unreachable node keeps its replicas before they are replaced.
    pub replica_grace: Duration,
    /// How long replicas must be unreachable before a shard that cannot otherwise commit writes continues
    /// without them. Most restarts finish within this time, and need no new copy.
    pub shrink_after: Duration,
    /// Minimum time between two rebalancing moves of the same shard.
    pub cool_down: Duration,
}

impl Timing {
    /// The cluster defaults.
    pub const DEFAULT: Timing = Timing {
        lease: Duration::from_millis(1000),
        renew_every: Duration::from_millis(250),
        quorum_window: Duration::from_millis(300),
        ack_wait: Duration::from_millis(500),
        hold: Duration::from_millis(100),
        hold_max: Duration::from_millis(1000),
        move_wait: Duration::from_secs(30),
        leave_wait: Duration::from_millis(2500),
        tick: Duration::from_millis(50),
        resend: Duration::from_millis(200),
        stuck: Duration::from_millis(1000),
        retry: Duration::from_millis(2000),
        retry_max: Duration::from_secs(60),
        replica_grace: Duration::from_secs(600),
        shrink_after: Duration::from_secs(10),
        cool_down: Duration::from_secs(300),
    };

    /// Sets the lease length and the renewal interval that follows from it.
    #[must_use]
    pub fn with_lease(self, lease: Duration) -> Timing {
        Timing { lease, renew_every: (lease / 4).min(RENEW_INTERVAL_MAX), ..self }
    }

    /// Adjusts the timing for a Raft group with this heartbeat interval.
    #[must_use]
    pub fn with_heartbeats(self, interval: Duration) -> Timing {
        Timing { quorum_window: self.quorum_window.max(interval * HEARTBEATS_IN_WINDOW), ..self }
    }

    /// Sets the wait for seals.
    #[must_use]
    pub fn with_ack_wait(self, ack_wait: Duration) -> Timing {
        // A proposal that is replaced before its seals have arrived would never be committed.
        Timing {
            ack_wait,
            retry: self.retry.max(ack_wait * 4),
            retry_max: self.retry_max.max(ack_wait * 8),
            ..self
        }
    }

    /// Sets the wait for running calls.
    #[must_use]
    pub fn with_hold(self, hold: Duration) -> Timing {
        // The leader proposes after at most twice this time. If calls resumed earlier, the hold would be
        // useless.
        Timing { hold, hold_max: self.hold_max.max(hold * 4), ..self }
    }
}

impl Default for Timing {
    fn default() -> Timing {
        Timing::DEFAULT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn slow_heartbeats_widen_quorum_window() {
        assert_eq!(Timing::DEFAULT.with_heartbeats(ms(100)), Timing::DEFAULT);
        assert_eq!(Timing::DEFAULT.with_heartbeats(ms(1000)).quorum_window, ms(3000));
    }

    #[test]
    fn renewal_and_margin_scale_with_lease() {
        assert_eq!(Timing::DEFAULT.with_lease(ms(1000)), Timing::DEFAULT);
        assert_eq!(Timing::DEFAULT.with_lease(ms(400)).renew_every, ms(100));
        assert_eq!(Timing::DEFAULT.with_lease(ms(60_000)).renew_every, ms(1000));
        assert_eq!((add_drift_margin(ms(1000)), add_drift_margin(ms(60_000))), (ms(1020), ms(61_200)));
    }

    #[test]
    fn timeouts_exceed_configured_waits() {
        assert_eq!(Timing::DEFAULT.with_ack_wait(ms(500)).with_hold(ms(100)), Timing::DEFAULT);
        let slow = Timing::DEFAULT.with_ack_wait(ms(60_000)).with_hold(ms(10_000));
        assert!(slow.retry > slow.ack_wait && slow.retry_max > slow.retry && slow.hold_max > slow.hold * 2);
    }
}
