//! Leases, which limit how long a node may serve, as tracked by the node and by the leader (rules 16 and 17).
//!
//! The node measures a lease on its own clock, from when it *sent* the renewal, for the length that the grant
//! states. The leader measures from when it *made* the grant, which is later, and adds a margin for clock
//! drift. A lease that has expired for the leader has therefore also expired for the node.
//!
//! Later leaders do not know which leases were granted, but must still wait for them. The control log stores
//! the length of that wait: see [`LeaseBound`].

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{Boot, Epoch, Term};

use super::rules::{Rule, Rules};
use super::timing::{Time, Timing, add_drift_margin};

/// Maximum number of renewals that a node tracks, and of grants that wait for a proposal. This is more than
/// fit in one lease period.
const TRACKED_RENEWALS_MAX: usize = 16;

/// The timing to assume for a grant without a length. Below format level 4 no grant has one, and each node
/// uses its own setting, which equals this unless an operator has changed it. Builds that read those levels
/// rely on one second, so this value must stay the same even if the default changes.
pub const IMPLICIT_TIMING: Timing = Timing::DEFAULT;

/// The longest time that a lease can run after the last heartbeat for which its leader had a quorum. A new
/// leader waits this long before it takes a shard from an unreachable node. The control log holds the bound
/// once a leader has written one.
///
/// A leader whose leases would exceed the bound must raise it before granting any. A leader with shorter
/// leases lowers it after all leases granted under the old bound have expired. Nodes may therefore use
/// different lease lengths, for example while the setting is being changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseBound {
    ms: Option<u32>,
}

impl LeaseBound {
    /// Returns the bound that a leader with this timing needs, in milliseconds.
    pub fn needed(timing: &Timing) -> u32 {
        u32::try_from((timing.lease + timing.quorum_window).as_millis()).unwrap_or(u32::MAX)
    }

    /// Applies an entry that sets the bound. The entry is void unless it was written in the term in which it
    /// was decided, because another leader may have granted longer leases in between.
    pub fn apply(&mut self, written_term: Term, decided_term: Term, ms: u32) {
        if written_term == decided_term {
            self.ms = Some(ms);
        }
    }

    /// Returns the bound in milliseconds, if one has been written.
    pub fn ms(self) -> Option<u32> {
        self.ms
    }
}

/// A lease grant, as received by a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The boot that sent the renewal.
    pub boot: Boot,
    /// The renewal's sequence number.
    pub number: u64,
    /// The newest proposal in the control log.
    pub proposal: Epoch,
    /// The length of the lease, if the grant states one.
    pub lease: Option<Duration>,
}

/// A node's view of its own lease.
#[derive(Clone, Debug)]
pub struct NodeLease {
    boot: Boot,
    /// The lease length in this node's configuration.
    configured_duration: Duration,
    /// The length of the most recently granted lease.
    last_length: Duration,
    /// When a new leader appeared, if it has not granted a lease yet.
    new_leader_at: Option<Time>,
    number: u64,
    sent_renewals: VecDeque<(u64, Time)>,
    /// Grants that take effect once their proposal is applied, as (expiry, proposal).
    waiting: VecDeque<(Time, Epoch)>,
    expires_at: Time,
}

impl NodeLease {
    /// Creates the state for a new boot, which has no lease.
    pub fn new(boot: Boot, timing: &Timing) -> NodeLease {
        NodeLease {
            boot,
            configured_duration: timing.lease,
            last_length: timing.lease.min(IMPLICIT_TIMING.lease),
            new_leader_at: None,
            number: 0,
            sent_renewals: VecDeque::new(),
            waiting: VecDeque::new(),
            expires_at: Time(0),
        }
    }

    /// Records a renewal that is sent now, and returns its sequence number.
    pub fn renew(&mut self, now: Time) -> u64 {
        self.number += 1;
        if self.sent_renewals.len() == TRACKED_RENEWALS_MAX {
            self.sent_renewals.pop_front();
        }
        self.sent_renewals.push_back((self.number, now));
        self.number
    }

    /// Records that there is a new leader.
    pub fn leader_changed(&mut self, now: Time) {
        self.new_leader_at = Some(now);
    }

    /// Returns the interval between renewals, which is a quarter of the lease, whichever node sets its
    /// length. After an election, the node renews on every tick for up to one lease period, because the new
    /// leader may start granting at any moment and the last lease is running out.
    pub fn renew_every(&self, now: Time, timing: &Timing) -> Duration {
        let normal = timing.renew_every.min(self.last_length / 4);
        match self.new_leader_at {
            Some(changed_at) if now.since(changed_at) < self.last_length => normal.min(timing.tick),
            _ => normal,
        }
    }

    /// Handles a grant. `applied` is the newest proposal that this node has applied. Returns whether the
    /// lease was extended.
    pub fn handle_grant<R: Rules>(&mut self, rules: R, grant: LeaseGrant, applied: Epoch) -> bool {
        let LeaseGrant { boot, number, proposal, lease } = grant;
        let Some((_, sent)) =
            self.sent_renewals.iter().find(|(sent, _)| *sent == number && boot == self.boot)
        else {
            return false;
        };
        self.new_leader_at = None;
        self.last_length = match rules.is_enabled(Rule::LeaseAsGranted) {
            true => lease.unwrap_or(self.configured_duration.min(IMPLICIT_TIMING.lease)),
            false => self.configured_duration,
        };
        let expiry = *sent + self.last_length;
        if proposal > applied && rules.is_enabled(Rule::GrantAfterApply) {
            if self.waiting.len() == TRACKED_RENEWALS_MAX {
                self.waiting.pop_front();
            }
            self.waiting.push_back((expiry, proposal));
            return false;
        }
        self.extend(expiry)
    }

    /// Records that all proposals up to `applied` have been applied. Returns whether the lease was extended.
    pub fn handle_applied(&mut self, applied: Epoch) -> bool {
        let ready =
            self.waiting.iter().filter(|(_, proposal)| *proposal <= applied).map(|(expiry, _)| *expiry).max();
        self.waiting.retain(|(_, proposal)| *proposal > applied);
        ready.is_some_and(|expiry| self.extend(expiry))
    }

    fn extend(&mut self, expiry: Time) -> bool {
        let is_extended = expiry > self.expires_at;
        self.expires_at = self.expires_at.max(expiry);
        is_extended
    }

    /// Accounts for a machine pause of length `pause` that the clock did not count. Renewals become that much
    /// older, and leases expire that much sooner.
    pub fn deduct_pause(&mut self, pause: Duration) {
        self.sent_renewals.iter_mut().for_each(|(_, sent_at)| *sent_at = *sent_at - pause);
        self.waiting.iter_mut().for_each(|(expiry, _)| *expiry = *expiry - pause);
        self.expires_at = self.expires_at - pause;
    }

    /// Returns the expiry time. The node may serve strictly before it.
    pub fn until(&self) -> Time {
        self.expires_at
    }

    /// Whether the node may serve now.
    pub fn is_live(&self, now: Time) -> bool {
        now < self.expires_at
    }

    /// Asserts the lease's invariants in debug builds. `applied` is the newest applied proposal.
    pub(super) fn check_invariants(&self, applied: Epoch) {
        debug_assert!(
            self.waiting.iter().all(|(_, proposal)| *proposal > applied),
            "a grant is waiting for a proposal up to {applied:?}, which has been applied: {self:?}"
        );
    }
}

/// The grants from one leader to one node that may still be valid.
#[derive(Clone, Debug, Default)]
pub struct GrantedLease {
    /// The latest expiry of any grant for each proposal, in proposal order.
    grants: VecDeque<(Epoch, Time)>,
}

impl GrantedLease {
    /// Records that a lease of length `lease` is granted now.
    pub fn grant(&mut self, now: Time, proposal: Epoch, lease: Duration) {
        let expiry = now + add_drift_margin(lease);
        match self.grants.back_mut() {
            Some((newest, end)) if *newest == proposal => *end = expiry.max(*end),
            _ => self.grants.push_back((proposal, expiry)),
        }
        self.grants.retain(|(_, end)| *end > now);
    }

    /// Whether every lease that the node could use without applying `proposal` has expired.
    pub fn expired_before(&self, now: Time, proposal: Epoch) -> bool {
        self.grants.iter().filter(|(required, _)| *required < proposal).all(|(_, end)| *end <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::super::rules::AllRules;
    use super::*;

    const TIMING: Timing = Timing::DEFAULT;
    const SECOND: Duration = TIMING.lease;

    fn at(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    /// Builds the grant for renewal `number`.
    fn grant(number: u64, proposal: u64, lease: Option<Duration>) -> LeaseGrant {
        LeaseGrant { boot: Boot(1), number, proposal: Epoch(proposal), lease }
    }

    #[test]
    fn lease_starts_when_renewal_is_sent() {
        let mut lease = NodeLease::new(Boot(1), &TIMING);
        let number = lease.renew(at(100));
        assert!(lease.handle_grant(AllRules, grant(number, 3, Some(SECOND)), Epoch(3)));
        assert!(lease.is_live(at(1099)));
        assert!(!lease.is_live(at(1100)));
        let other_boot = LeaseGrant { boot: Boot(2), ..grant(number, 3, Some(SECOND * 2)) };
        assert!(!lease.handle_grant(AllRules, other_boot, Epoch(3)));
    }

    #[test]
    fn grant_overrides_configured_length() {
        for configured in [SECOND / 2, SECOND, SECOND * 15] {
            let mut lease = NodeLease::new(Boot(1), &TIMING.with_lease(configured));
            let number = lease.renew(at(0));
            lease.handle_grant(AllRules, grant(number, 3, Some(SECOND * 2)), Epoch(3));
            assert_eq!(lease.until(), at(2000));
            assert!(lease.renew_every(at(0), &TIMING.with_lease(configured)) <= SECOND / 2);
        }
    }

    #[test]
    fn implicit_length_is_capped_at_default() {
        for (configured, expiry) in [(500, 500), (1000, 1000), (15_000, 1000)] {
            let timing = TIMING.with_lease(Duration::from_millis(configured));
            let mut lease = NodeLease::new(Boot(1), &timing);
            let number = lease.renew(at(0));
            lease.handle_grant(AllRules, grant(number, 3, None), Epoch(3));
            assert_eq!(lease.until(), at(expiry));
            assert_eq!(lease.renew_every(at(0), &timing), Duration::from_millis(expiry / 4));
        }
    }

    #[test]
    fn new_leader_triggers_fast_renewals() {
        let mut lease = NodeLease::new(Boot(1), &TIMING);
        lease.leader_changed(at(100));
        let number = lease.renew(at(100));
        assert_eq!(lease.renew_every(at(1099), &TIMING), TIMING.tick);
        assert_eq!(
            lease.renew_every(at(1100), &TIMING),
            TIMING.renew_every,
            "fast renewals stop after one lease period"
        );
        lease.handle_grant(AllRules, grant(number, 3, Some(SECOND)), Epoch(3));
        assert_eq!(lease.renew_every(at(150), &TIMING), TIMING.renew_every);
    }

    #[test]
    fn grant_waits_for_its_proposal() {
        let mut lease = NodeLease::new(Boot(1), &TIMING);
        let number = lease.renew(at(0));
        assert!(!lease.handle_grant(AllRules, grant(number, 4, Some(SECOND)), Epoch(3)));
        assert!(!lease.is_live(at(1)));
        assert!(lease.handle_applied(Epoch(4)));
        assert!(lease.is_live(at(999)));
    }

    #[test]
    fn machine_pause_shortens_lease() {
        let mut lease = NodeLease::new(Boot(1), &TIMING);
        let (first, second) = (lease.renew(at(5000)), lease.renew(at(5100)));
        lease.handle_grant(AllRules, grant(first, 3, Some(SECOND)), Epoch(3));
        lease.deduct_pause(Duration::from_millis(700));
        assert_eq!(lease.until(), at(5300));
        lease.handle_grant(AllRules, grant(second, 3, Some(SECOND)), Epoch(3));
        assert_eq!(lease.until(), at(5400), "the renewal was sent before the pause");
        let third = lease.renew(at(5200));
        lease.handle_grant(AllRules, grant(third, 3, Some(SECOND)), Epoch(3));
        assert_eq!(lease.until(), at(6200));
    }

    #[test]
    fn only_earlier_grants_delay_takeover() {
        let mut lease = GrantedLease::default();
        lease.grant(at(0), Epoch(3), SECOND);
        lease.grant(at(500), Epoch(5), SECOND);
        assert!(!lease.expired_before(at(1019), Epoch(5)));
        assert!(lease.expired_before(at(1020), Epoch(5)));
        assert!(!lease.expired_before(at(1020), Epoch(6)));
        assert!(lease.expired_before(at(1520), Epoch(6)));
    }

    #[test]
    fn bound_from_other_term_is_void() {
        let mut bound = LeaseBound::default();
        assert_eq!(bound.ms(), None);
        bound.apply(Term(2), Term(2), 1300);
        bound.apply(Term(3), Term(2), 500);
        assert_eq!(bound.ms(), Some(1300));
    }
}
