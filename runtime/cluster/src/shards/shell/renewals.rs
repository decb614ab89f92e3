//! Suspends lease renewals while nothing arrives from the leader.
//!
//! If only the leader's packets are lost, this node loses its lease, but its renewals would keep its shards
//! from moving until the connection times out. The leader broadcasts its status to all members, which
//! ends the suspension. To the protocol, a suspended renewal is a lost message.

use std::time::Duration;

use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::timing::Time;

#[derive(Debug, Default)]
pub(super) struct RenewalGate {
    /// The leader, and the time of the first renewal since its last message.
    unanswered: Option<(NodeId, Time)>,
}

impl RenewalGate {
    /// Returns whether to send a renewal.
    pub(super) fn admit(&mut self, leader: NodeId, now: Time, lease: Duration) -> bool {
        self.unanswered.take_if(|(node, _)| *node != leader);
        let (_, sent_at) = self.unanswered.get_or_insert((leader, now));
        now.since(*sent_at) < lease
    }

    pub(super) fn record_message(&mut self, sender: NodeId) {
        self.unanswered.take_if(|(leader, _)| *leader == sender);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspends_until_the_leader_responds_or_changes() {
        let (leader, other) = (NodeId(1), NodeId(2));
        let lease = Duration::from_secs(1);
        let at = |leases: u32| Time(0) + lease * leases;
        let mut gate = RenewalGate::default();
        assert!(gate.admit(leader, at(0), lease));
        gate.record_message(other);
        assert!(!gate.admit(leader, at(1), lease));
        gate.record_message(leader);
        assert!(gate.admit(leader, at(5), lease));
        assert!(!gate.admit(leader, at(6), lease));
        assert!(gate.admit(other, at(6), lease));
    }
}
