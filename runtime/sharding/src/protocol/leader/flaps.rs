//! Counts the outages of members, as seen by one leader. A member with too many outages is quarantined.
//!
//! A node that becomes unreachable and returns after a restart has had one outage. An outage does not count
//! if the node announced its shutdown, if this leader had no earlier contact with the node, or if this leader
//! may be the cause because it was suspended or has no quorum. A new leader counts from zero, so a restart of
//! the whole cluster does not count.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::ids::{Boot, NodeId};

use super::super::timing::{Time, Timing};

/// Maximum number of outages stored per member. This is more than any limit needs.
pub const FLAPS_MAX: u32 = 100;

/// The outage limit that triggers a quarantine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlapRule {
    /// A member with more outages than this within `window` is quarantined. 0 disables quarantines.
    pub limit: u32,
    pub window: Duration,
}

impl FlapRule {
    /// A machine that stops four times in ten minutes will stop again. One that was restarted manually twice
    /// may not.
    pub const DEFAULT: FlapRule = FlapRule { limit: 3, window: Duration::from_secs(600) };
}

impl Default for FlapRule {
    fn default() -> FlapRule {
        FlapRule::DEFAULT
    }
}

/// Whether `quarantined_count` of the `active` members may be in quarantine. Fewer than half may, so that the
/// majority still shares the load.
pub fn may_be_quarantined(quarantined_count: usize, active: usize) -> bool {
    2 * quarantined_count < active
}

#[derive(Clone, Debug)]
struct OutageHistory {
    boot: Boot,
    /// The current outage has been counted, or does not count.
    counted: bool,
    /// Start times of the outages, oldest first.
    outages: VecDeque<Time>,
    /// Time of the last quarantine request.
    requested_at: Option<Time>,
}

impl OutageHistory {
    fn add_outage(&mut self, now: Time) {
        if self.outages.len() == FLAPS_MAX as usize {
            self.outages.pop_front();
        }
        self.outages.push_back(now);
    }
}

/// The outages of all members, as seen by one leader.
#[derive(Clone, Debug)]
pub(super) struct FlapDetector {
    members: BTreeMap<NodeId, OutageHistory>,
    last_tick: Time,
    /// The time since which this leader has had a quorum and has not been paused.
    stable_since: Time,
}

impl FlapDetector {
    pub(super) fn new(now: Time) -> FlapDetector {
        FlapDetector { members: BTreeMap::new(), last_tick: now, stable_since: now }
    }

    /// Records a member's lease renewal in `boot`. `graceful` means that the previous boot announced its
    /// shutdown.
    pub(super) fn record_renewal(&mut self, now: Time, node: NodeId, boot: Boot, graceful: bool) {
        let first = OutageHistory { boot, counted: false, outages: VecDeque::new(), requested_at: None };
        let record = self.members.entry(node).or_insert(first);
        if boot > record.boot && !record.counted && !graceful {
            record.add_outage(now);
        }
        record.boot = boot;
        record.counted = false;
    }

    /// Checks for unreachable members. `has_quorum` tells whether this leader has a quorum.
    pub(super) fn tick(
        &mut self,
        now: Time,
        timing: &Timing,
        has_quorum: bool,
        is_unreachable: impl Fn(NodeId) -> bool,
        is_leaving: impl Fn(NodeId) -> bool,
    ) {
        if !has_quorum || now.since(self.last_tick) >= timing.renew_every {
            self.stable_since = now;
        }
        self.last_tick = now;
        if now.since(self.stable_since) < timing.lease {
            return;
        }
        for (node, record) in
            self.members.iter_mut().filter(|(node, record)| !record.counted && is_unreachable(**node))
        {
            record.counted = true;
            if !is_leaving(*node) {
                record.add_outage(now);
            }
        }
    }

    /// Drops the history of nodes that are no longer members.
    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.members.retain(|node, _| is_member(*node));
    }

    /// Clears the outages of a quarantined member, so that it counts from zero when it is released.
    pub(super) fn reset(&mut self, node: NodeId) {
        if let Some(record) = self.members.get_mut(&node) {
            record.outages.clear();
            record.requested_at = None;
        }
    }

    /// Returns the members with too many outages and their counts, highest first. A member is skipped for a
    /// while after its quarantine was requested.
    pub(super) fn flapping_nodes(
        &mut self,
        now: Time,
        rule: FlapRule,
        timing: &Timing,
    ) -> Vec<(NodeId, u32)> {
        let mut flapping_nodes = Vec::new();
        for (node, record) in &mut self.members {
            while record.outages.front().is_some_and(|start| now.since(*start) >= rule.window) {
                record.outages.pop_front();
            }
            let count = record.outages.len() as u32;
            let recently_requested =
                record.requested_at.is_some_and(|requested_at| now.since(requested_at) < timing.retry);
            if rule.limit > 0 && count > rule.limit && !recently_requested {
                flapping_nodes.push((*node, count));
            }
        }
        flapping_nodes.sort_by_key(|(node, count)| (std::cmp::Reverse(*count), *node));
        flapping_nodes
    }

    /// Records that a quarantine was requested.
    pub(super) fn record_request(&mut self, now: Time, node: NodeId) {
        if let Some(record) = self.members.get_mut(&node) {
            record.requested_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(7);
    const TIMING: Timing = Timing::DEFAULT;

    /// A leader's view of one node, with a clock that advances in ticks.
    struct FlapFixture {
        flaps: FlapDetector,
        now: Time,
        unreachable: bool,
        leaving: bool,
        has_quorum: bool,
    }

    impl FlapFixture {
        fn new() -> FlapFixture {
            let now = Time(0) + Duration::from_secs(1);
            let mut flaps = FlapDetector::new(now);
            flaps.record_renewal(now, NODE, Boot(1), false);
            let mut fixture =
                FlapFixture { flaps, now, unreachable: false, leaving: false, has_quorum: true };
            fixture.advance(2_000);
            fixture
        }

        fn advance(&mut self, ms: u64) {
            for _ in 0..ms / 50 {
                self.now = self.now + Duration::from_millis(50);
                let (unreachable, leaving) = (self.unreachable, self.leaving);
                self.flaps.tick(self.now, &TIMING, self.has_quorum, |_| unreachable, |_| leaving);
            }
        }

        fn renew(&mut self, boot: u64) {
            let graceful = self.leaving;
            self.flaps.record_renewal(self.now, NODE, Boot(boot), graceful);
            self.unreachable = false;
            self.leaving = false;
        }

        fn count(&mut self) -> u32 {
            let rule = FlapRule { limit: 1, ..FlapRule::DEFAULT };
            let flapping_nodes = self.flaps.flapping_nodes(self.now, rule, &TIMING);
            flapping_nodes
                .first()
                .map_or_else(|| self.flaps.members[&NODE].outages.len() as u32, |(_, count)| *count)
        }
    }

    #[test]
    fn outage_and_restart_count_once() {
        let mut fixture = FlapFixture::new();
        fixture.unreachable = true;
        fixture.advance(2_000);
        fixture.renew(2);
        fixture.advance(500);
        assert_eq!(fixture.count(), 1);
        // The node restarts too quickly to be seen as unreachable.
        fixture.renew(3);
        assert_eq!(fixture.count(), 2);
        // The node returns in the same boot, as after a network failure.
        fixture.unreachable = true;
        fixture.advance(500);
        fixture.renew(3);
        assert_eq!(fixture.count(), 3);
    }

    #[test]
    fn announced_shutdown_is_not_counted() {
        let mut fixture = FlapFixture::new();
        fixture.leaving = true;
        fixture.unreachable = true;
        fixture.advance(3_000);
        fixture.renew(2);
        fixture.leaving = true;
        fixture.renew(3);
        fixture.advance(500);
        assert_eq!(fixture.count(), 0);
    }

    #[test]
    fn isolated_leader_counts_no_outages() {
        let mut fixture = FlapFixture::new();
        fixture.unreachable = true;
        fixture.has_quorum = false;
        fixture.advance(3_000);
        fixture.has_quorum = true;
        fixture.advance(500);
        fixture.renew(1);
        assert_eq!(fixture.count(), 0, "the leader had no quorum");
        // The leader is suspended, and sees all members as unreachable when it resumes.
        fixture.now = fixture.now + Duration::from_secs(60);
        fixture.unreachable = true;
        fixture.advance(500);
        fixture.renew(1);
        assert_eq!(fixture.count(), 0, "the leader was paused");
    }

    #[test]
    fn reports_are_windowed_and_throttled() {
        let mut fixture = FlapFixture::new();
        for boot in 2..=5 {
            fixture.renew(boot);
            fixture.advance(1_000);
        }
        let flapping_nodes =
            |fixture: &mut FlapFixture| fixture.flaps.flapping_nodes(fixture.now, FlapRule::DEFAULT, &TIMING);
        assert_eq!(flapping_nodes(&mut fixture), [(NODE, 4)]);
        fixture.flaps.record_request(fixture.now, NODE);
        assert_eq!(flapping_nodes(&mut fixture), []);
        fixture.advance(TIMING.retry.as_millis() as u64);
        assert_eq!(flapping_nodes(&mut fixture), [(NODE, 4)], "the quarantine was not written");
        let disabled_rule = FlapRule { limit: 0, ..FlapRule::DEFAULT };
        assert_eq!(fixture.flaps.flapping_nodes(fixture.now, disabled_rule, &TIMING), []);
        fixture.now = fixture.now + FlapRule::DEFAULT.window;
        assert_eq!(flapping_nodes(&mut fixture), [], "the outages have left the window");
        fixture.renew(6);
        fixture.flaps.reset(NODE);
        assert_eq!(fixture.count(), 0);
    }

    #[test]
    fn quarantine_is_limited_to_minority() {
        let quarantined_max =
            |active: usize| (0..=active).rev().find(|count| may_be_quarantined(*count, active));
        assert_eq!((1..=6).map(quarantined_max).collect::<Vec<_>>(), [0, 0, 1, 1, 2, 2].map(Some));
    }
}
