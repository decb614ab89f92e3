//! Decides which leases a leader may grant in its term, and how long it waits for the leases of earlier
//! leaders (rule 17).

use std::time::Duration;

use super::super::lease::{IMPLICIT_TIMING, LeaseBound};
use super::super::rules::{Rule, Rules};
use super::super::timing::{Time, Timing, add_drift_margin};

/// The state that determines whether a leader may grant leases.
#[derive(Clone, Debug)]
pub(super) struct LeaseGrantor {
    /// No earlier leader has had a quorum after this time. Until the voters reply, this is the time of the
    /// election.
    earlier_last_contact: Time,
    /// How long leases from earlier leaders may run after that time.
    earlier_lease_bound: Duration,
    /// Send time of the newest heartbeat that a quorum has acknowledged.
    quorum_acked: Option<Time>,
    /// The bound in the control log. `since` is when this leader learned of it.
    bound: LeaseBound,
    started_at: Time,
    /// Time of the last request to write a new bound.
    requested_at: Option<Time>,
}

/// The length of a lease that is being granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaseLength {
    /// The longest that any node may take the lease to be.
    pub(super) at_most: Duration,
    /// The length stated in the grant, from format level 4.
    pub(super) stated: Option<Duration>,
}

fn from_ms(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

/// Returns the timing to assume when grants carry no length. Nodes may then assume longer leases than this
/// leader does.
fn implicit_timing(timing: &Timing) -> Timing {
    let quorum_window = timing.quorum_window.min(IMPLICIT_TIMING.quorum_window);
    Timing { lease: timing.lease.max(IMPLICIT_TIMING.lease), quorum_window, ..*timing }
}

impl LeaseGrantor {
    /// Starts the term of a leader that won the election at `election_time`. `bound` is the bound in the
    /// control log.
    pub(super) fn new(now: Time, election_time: Time, bound: LeaseBound, timing: &Timing) -> LeaseGrantor {
        // Without a bound, an earlier leader may have used the default window, regardless of this leader's
        // configuration.
        let earlier_timing =
            Timing { quorum_window: IMPLICIT_TIMING.quorum_window, ..implicit_timing(timing) };
        let earlier_lease_bound = from_ms(bound.ms().unwrap_or(LeaseBound::needed(&earlier_timing)));
        LeaseGrantor {
            earlier_last_contact: election_time,
            earlier_lease_bound,
            quorum_acked: None,
            bound,
            started_at: now,
            requested_at: None,
        }
    }

    /// Records that a quorum has acknowledged the heartbeat sent at `send_time`.
    pub(super) fn record_quorum_ack(&mut self, send_time: Time) {
        self.quorum_acked = self.quorum_acked.max(Some(send_time));
    }

    /// Records that a quorum has had no contact with an earlier leader after `contact_time`.
    pub(super) fn record_earlier_contact(&mut self, contact_time: Time) {
        self.earlier_last_contact = self.earlier_last_contact.min(contact_time);
    }

    /// Discards the last acknowledgement after the clock was paused, because no heartbeat counts as recent
    /// then.
    pub(super) fn handle_pause<R: Rules>(&mut self, rules: R) {
        self.quorum_acked = self.quorum_acked.filter(|_| !rules.is_enabled(Rule::WallClockEndsLease));
    }

    /// Whether a quorum has recently acknowledged this leader.
    pub(super) fn has_quorum(&self, now: Time, timing: &Timing) -> bool {
        self.quorum_acked.is_some_and(|sent_at| now.since(sent_at) <= timing.quorum_window)
    }

    /// Updates the bound from the control log.
    pub(super) fn set_bound(&mut self, now: Time, bound: LeaseBound) {
        if self.bound != bound {
            (self.bound, self.started_at, self.requested_at) = (bound, now, None);
        }
    }

    /// Returns the lease that this leader may grant now, if any.
    pub(super) fn lease<R: Rules>(&self, rules: R, now: Time, timing: &Timing) -> Option<LeaseLength> {
        let (timing, stated) = match self.bound.ms() {
            None => (implicit_timing(timing), None),
            Some(ms) if LeaseBound::needed(timing) > ms && rules.is_enabled(Rule::GrantWithinBound) => {
                return None;
            }
            Some(_) => (*timing, Some(timing.lease)),
        };
        let may_grant = self.has_quorum(now, &timing) || !rules.is_enabled(Rule::GrantWithQuorum);
        may_grant.then_some(LeaseLength { at_most: timing.lease, stated })
    }

    /// Whether all leases granted by earlier leaders have expired.
    pub(super) fn earlier_leases_expired(&self, now: Time) -> bool {
        now.since(self.earlier_last_contact) >= add_drift_margin(self.earlier_lease_bound)
    }

    /// Returns the bound to write to the control log now, in milliseconds, if it needs to change.
    pub(super) fn bound_to_write<R: Rules>(&mut self, rules: R, now: Time, timing: &Timing) -> Option<u32> {
        let needed_bound = LeaseBound::needed(timing);
        let new_bound = match self.bound.ms() {
            // The bound must also cover leases that were granted without a length.
            None => needed_bound.max(LeaseBound::needed(&implicit_timing(timing))),
            Some(ms) => {
                let has_expired = now.since(self.started_at) >= add_drift_margin(from_ms(ms))
                    || !rules.is_enabled(Rule::BoundOutlasted);
                Some(needed_bound)
                    .filter(|needed_bound| *needed_bound > ms || *needed_bound < ms && has_expired)?
            }
        };
        if self.requested_at.is_some_and(|requested_at| now.since(requested_at) < timing.retry) {
            return None;
        }
        self.requested_at = Some(now);
        Some(new_bound)
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::rules::AllRules;
    use super::*;
    use crate::ids::Term;

    const TIMING: Timing = Timing::DEFAULT;

    fn at(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    fn bound(ms: u32) -> LeaseBound {
        let mut bound = LeaseBound::default();
        bound.apply(Term(1), Term(1), ms);
        bound
    }

    /// A leader that was elected at time 0 and always has a quorum.
    struct GrantorFixture {
        grantor: LeaseGrantor,
        timing: Timing,
    }

    impl GrantorFixture {
        fn new(bound: LeaseBound, lease_ms: u64) -> GrantorFixture {
            let timing = TIMING.with_lease(Duration::from_millis(lease_ms));
            GrantorFixture { grantor: LeaseGrantor::new(at(0), at(0), bound, &timing), timing }
        }

        /// Returns the stated and the maximum length of the granted lease, in milliseconds.
        fn lease(&mut self, ms: u64) -> Option<(Option<u128>, u128)> {
            self.grantor.record_quorum_ack(at(ms));
            let lease = self.grantor.lease(AllRules, at(ms), &self.timing)?;
            Some((lease.stated.map(|stated| stated.as_millis()), lease.at_most.as_millis()))
        }

        fn bound_to_write(&mut self, ms: u64) -> Option<u32> {
            self.grantor.bound_to_write(AllRules, at(ms), &self.timing)
        }
    }

    #[test]
    fn longer_lease_raises_bound_first() {
        let mut fixture = GrantorFixture::new(bound(1300), 15_000);
        assert_eq!(fixture.lease(10), None);
        assert_eq!(
            (fixture.bound_to_write(10), fixture.bound_to_write(20)),
            (Some(15_300), None),
            "the write is retried only after a timeout"
        );
        assert_eq!(fixture.bound_to_write(2010), Some(15_300));
        fixture.grantor.set_bound(at(2020), bound(15_300));
        assert_eq!(fixture.lease(2020), Some((Some(15_000), 15_000)));
        assert!(
            !fixture.grantor.earlier_leases_expired(at(1325))
                && fixture.grantor.earlier_leases_expired(at(1326))
        );
        assert_eq!(fixture.bound_to_write(60_000), None);
    }

    #[test]
    fn earlier_leases_expire_from_last_contact() {
        let mut fixture = GrantorFixture::new(bound(1300), 1000);
        fixture.grantor = LeaseGrantor::new(at(900), at(900), bound(1300), &TIMING);
        assert!(!fixture.grantor.earlier_leases_expired(at(2225)));
        fixture.grantor.record_earlier_contact(at(100));
        fixture.grantor.record_earlier_contact(at(500));
        assert!(
            !fixture.grantor.earlier_leases_expired(at(1425))
                && fixture.grantor.earlier_leases_expired(at(1426))
        );
    }

    #[test]
    fn bound_is_lowered_after_leases_expire() {
        let mut fixture = GrantorFixture::new(bound(15_300), 1000);
        assert_eq!(fixture.lease(10), Some((Some(1000), 1000)), "shorter leases are granted immediately");
        assert_eq!(fixture.bound_to_write(15_605), None);
        assert!(!fixture.grantor.earlier_leases_expired(at(15_605)));
        assert!(fixture.grantor.earlier_leases_expired(at(15_606)));
        assert_eq!(fixture.bound_to_write(15_606), Some(1300));
    }

    #[test]
    fn missing_bound_assumes_default_or_longer() {
        for (own, at_most, needed) in [(400, 1000, 1300), (1000, 1000, 1300), (5000, 5000, 5300)] {
            let mut fixture = GrantorFixture::new(LeaseBound::default(), own);
            assert_eq!(fixture.lease(10), Some((None, at_most)));
            assert_eq!(fixture.bound_to_write(10), Some(needed));
            assert!(!fixture.grantor.earlier_leases_expired(at(u64::from(needed))));
        }
        // Leases that were granted without a length must expire before the bound is lowered to what this
        // leader needs.
        let mut short_fixture = GrantorFixture::new(LeaseBound::default(), 400);
        short_fixture.grantor.set_bound(at(9000), bound(1300));
        assert_eq!(
            (short_fixture.bound_to_write(10_325), short_fixture.bound_to_write(10_326)),
            (None, Some(700))
        );
    }

    #[test]
    fn no_grant_without_quorum() {
        let mut fixture = GrantorFixture::new(bound(1300), 1000);
        assert!(fixture.lease(0).is_some());
        assert!(fixture.grantor.lease(AllRules, at(300), &TIMING).is_some());
        assert_eq!(fixture.grantor.lease(AllRules, at(301), &TIMING), None);
        // With slow heartbeats the window is longer, but only once the bound in the control log allows it.
        let slow = TIMING.with_heartbeats(Duration::from_millis(1000));
        assert_eq!(fixture.grantor.lease(AllRules, at(301), &slow), None);
        fixture.grantor.set_bound(at(310), bound(4000));
        assert!(fixture.grantor.lease(AllRules, at(3000), &slow).is_some());
        assert_eq!(fixture.grantor.lease(AllRules, at(3001), &slow), None);
    }
}
