//! Tracks the shards that this node should own but cannot, or owns without a quorum. They are reported until
//! the leader acts (rule 23).

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{NodeId, ShardId};

use super::super::owner::OwnerCore;
use super::super::timing::{Time, Timing};

/// An owner waits this many times longer if its replicas are replying. They are only slow, and another owner
/// would be no faster under the same load.
const SLOW_FACTOR: u32 = 10;

/// The shards that a node has to report as faulty.
#[derive(Clone, Debug, Default)]
pub(super) struct FaultReports {
    lost: BTreeSet<ShardId>,
    reported_at: Time,
    /// When each other node last replied to an owner on this node.
    last_reply: BTreeMap<NodeId, Time>,
    /// A shard was added since the last report.
    has_new: bool,
}

impl FaultReports {
    /// Records whether this boot is unable to own a shard that is assigned to the node.
    pub(super) fn set_lost(&mut self, shard: ShardId, is_lost: bool) {
        if is_lost {
            self.has_new |= self.lost.insert(shard);
        } else {
            self.lost.remove(&shard);
        }
    }

    /// Records that `node` has replied to an owner on this node.
    pub(super) fn record_reply(&mut self, node: NodeId, now: Time) {
        self.last_reply.insert(node, now);
    }

    /// Whether an owner has been waiting too long.
    pub(super) fn is_stuck(&self, owner: &OwnerCore, now: Time, timing: &Timing) -> bool {
        let Some(wait_start) = owner.waiting_since() else { return false };
        let has_replied =
            |node| self.last_reply.get(&node).is_some_and(|replied_at| now.since(*replied_at) < timing.stuck);
        let timeout =
            if owner.has_responsive_peers(has_replied) { timing.stuck * SLOW_FACTOR } else { timing.stuck };
        now.since(wait_start) >= timeout
    }

    /// Schedules a report for a new leader.
    pub(super) fn leader_changed(&mut self) {
        self.has_new |= !self.lost.is_empty();
    }

    /// Returns whether a report is due and, if so, marks it as sent.
    pub(super) fn take_due(&mut self, now: Time, timing: &Timing) -> bool {
        let due = self.has_new || now.since(self.reported_at) >= timing.renew_every;
        if due {
            self.reported_at = now;
            self.has_new = false;
        }
        due
    }

    /// Returns the shards that this boot cannot own.
    pub(super) fn lost(&self) -> impl Iterator<Item = ShardId> {
        self.lost.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DiskId, Epoch, Replica};

    #[test]
    fn owner_without_replies_is_stuck_sooner() {
        let (timing, source) = (Timing::DEFAULT, NodeId(2));
        let disk = Replica { node: source, disk: DiskId(2) };
        let owner = OwnerCore::copying(ShardId(1), Epoch(5), disk, Time(0));
        let mut faults = FaultReports::default();
        let time_after = |factor: u32| Time(0) + timing.stuck * factor;
        assert!(!faults.is_stuck(&owner, Time(0), &timing));
        assert!(faults.is_stuck(&owner, time_after(1), &timing));
        faults.record_reply(source, time_after(1));
        assert!(!faults.is_stuck(&owner, time_after(1), &timing), "the replica is slow but responsive");
        assert!(faults.is_stuck(&owner, time_after(2), &timing), "the replica has stopped replying");
        faults.record_reply(source, time_after(SLOW_FACTOR));
        assert!(faults.is_stuck(&owner, time_after(SLOW_FACTOR), &timing), "too slow");
    }
}
