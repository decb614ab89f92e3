//! Detects that a node is running but cannot make progress (rule 16).
//!
//! Renewals are the leader's only sign of life, and sending one needs neither the disk nor the control log.
//! A stalled node stops renewing, so the leader fails its shards over and reports it as unreachable.

use std::fmt;
use std::time::Duration;

use crate::ids::Epoch;

use super::super::timing::{Time, Timing};

/// How long a grant may wait for its proposal to be applied. The node cannot use the grant in the meantime,
/// so this only has to cover the usual catch-up after a restart.
const APPLY_STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the disk may go without completing a pending write. A busy disk can take seconds for one
/// fdatasync, and the node keeps serving in the meantime.
const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a node cannot make progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    /// Writes to the shard logs do not become durable.
    Disk,
    /// The node does not apply the control log.
    ControlLog,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stall::Disk => "disk writes are not completing",
            Stall::ControlLog => "the Raft log is not being applied",
        })
    }
}

/// Tracks how long the node has been waiting for its disk and for the control log.
#[derive(Clone, Debug, Default)]
pub(super) struct StallDetector {
    /// While writes are pending: when the first was queued, or when the disk last completed one.
    disk: Option<Time>,
    /// The first unapplied proposal that a grant referred to, and when that grant arrived.
    proposal: Option<(Epoch, Time)>,
}

impl StallDetector {
    pub(super) fn write_queued(&mut self, now: Time) {
        self.disk.get_or_insert(now);
    }

    pub(super) fn write_completed(&mut self, now: Time, more_pending: bool) {
        self.disk = more_pending.then_some(now);
    }

    pub(super) fn grant_blocked(&mut self, now: Time, proposal: Epoch) {
        self.proposal.get_or_insert((proposal, now));
    }

    pub(super) fn applied(&mut self, applied: Epoch) {
        self.proposal.take_if(|(proposal, _)| *proposal <= applied);
    }

    /// Clears the wait, because after `repair control` the new leader's log may lack the proposal that its
    /// predecessor referred to.
    pub(super) fn leader_changed(&mut self) {
        self.proposal = None;
    }

    /// Returns the current stall, if any. A lease longer than a limit extends that limit, because the
    /// operator expects pauses of that length.
    pub(super) fn check(&self, now: Time, timing: &Timing) -> Option<Stall> {
        let exceeds = |since: Time, limit: Duration| now.since(since) >= limit.max(timing.lease);
        if self.disk.is_some_and(|since| exceeds(since, DISK_STALL_TIMEOUT)) {
            return Some(Stall::Disk);
        }
        self.proposal
            .is_some_and(|(_, since)| exceeds(since, APPLY_STALL_TIMEOUT))
            .then_some(Stall::ControlLog)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: Timing = Timing::DEFAULT;

    fn second(seconds: u64) -> Time {
        Time(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn slow_disk_is_not_stalled() {
        let mut detector = StallDetector::default();
        detector.write_queued(second(0));
        detector.write_completed(second(4), true);
        detector.write_queued(second(6));
        assert_eq!(detector.check(second(8), &TIMING), None);
        assert_eq!(detector.check(second(9), &TIMING), Some(Stall::Disk));
        assert_eq!(detector.check(second(9), &TIMING.with_lease(Duration::from_secs(15))), None);
        detector.write_completed(second(20), false);
        assert_eq!(detector.check(second(60), &TIMING), None);
    }

    #[test]
    fn apply_stall_ends_on_apply_or_new_leader() {
        let mut detector = StallDetector::default();
        detector.grant_blocked(second(0), Epoch(7));
        detector.grant_blocked(second(2), Epoch(9));
        detector.applied(Epoch(6));
        assert_eq!(detector.check(second(3), &TIMING), Some(Stall::ControlLog));
        detector.applied(Epoch(7));
        assert_eq!(detector.check(second(3), &TIMING), None);
        detector.grant_blocked(second(3), Epoch(9));
        detector.leader_changed();
        assert_eq!(detector.check(second(60), &TIMING), None);
    }
}
