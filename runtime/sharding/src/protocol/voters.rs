//! Checks whether enough voters of the Raft group acknowledge their leader (rule 17). The leader's right to
//! grant leases depends on this.
//!
//! There is one voter set, or two during a membership change. A leader uses the sets of the newest membership
//! in its own log, committed or not. Each quorum of a new membership overlaps each quorum of the previous
//! one, so any other leader has the vote of at least one voter in each quorum counted here. If the two sets
//! were counted as one, a partitioned leader could add voters from its own side and be acknowledged by a
//! majority of the union.

use std::collections::BTreeSet;

use crate::ids::NodeId;

use super::rules::{Rule, Rules};
use super::timing::Time;

/// Returns the latest time such that a majority of each set has acknowledged a heartbeat sent at or after it.
/// `last_ack` returns the send time of the newest heartbeat that one voter has acknowledged.
pub fn quorum_ack_time<R: Rules>(
    rules: R,
    sets: &[BTreeSet<NodeId>],
    last_ack: impl Fn(NodeId) -> Option<Time>,
) -> Option<Time> {
    let majority = |set: &BTreeSet<NodeId>| {
        let mut last_ack: Vec<Time> = set.iter().filter_map(|voter| last_ack(*voter)).collect();
        last_ack.sort_unstable_by(|a, b| b.cmp(a));
        last_ack.get(set.len() / 2).copied()
    };
    if !rules.is_enabled(Rule::QuorumOfEachSet) {
        return majority(&sets.iter().flatten().copied().collect());
    }
    // `None` is less than any time, so one set without a majority decides.
    sets.iter().map(majority).min().flatten()
}

#[cfg(test)]
mod tests {
    use super::super::rules::AllRules;
    use super::*;

    fn set<const N: usize>(nodes: [u64; N]) -> BTreeSet<NodeId> {
        nodes.into_iter().map(NodeId).collect()
    }

    /// Returns the quorum time if each voter in `acked_nodes` has acknowledged at the time that equals its
    /// node ID.
    fn ack_time(sets: &[BTreeSet<NodeId>], acked_nodes: &[u64]) -> Option<u64> {
        let last_ack = |voter: NodeId| acked_nodes.contains(&voter.0).then_some(Time(voter.0));
        quorum_ack_time(AllRules, sets, last_ack).map(|time| time.0)
    }

    #[test]
    fn quorum_time_is_its_oldest_ack() {
        let three_voters = [set([1, 2, 3])];
        assert_eq!(ack_time(&three_voters, &[3]), None);
        assert_eq!(ack_time(&three_voters, &[1, 3]), Some(1));
        assert_eq!(ack_time(&three_voters, &[1, 2, 3]), Some(2));
        assert_eq!(ack_time(&[set([1, 2, 3, 4])], &[3, 4]), None, "half is not a majority");
    }

    #[test]
    fn membership_change_needs_both_majorities() {
        // Five of seven nodes vote. The leader is partitioned with one other voter and the two non-voters,
        // and writes a new membership.
        let (old_voters, new_voters) = (set([1, 2, 3, 4, 5]), set([1, 2, 3, 6, 7]));
        assert_eq!(
            ack_time(&[old_voters.clone(), new_voters.clone()], &[1, 2, 6, 7]),
            None,
            "four of seven, but two of the old five"
        );
        assert_eq!(ack_time(std::slice::from_ref(&new_voters), &[1, 2, 6, 7]), Some(2));
        assert_eq!(ack_time(&[old_voters, new_voters], &[1, 2, 3, 6]), Some(1));
    }

    #[test]
    fn no_voters_means_no_quorum() {
        assert_eq!(ack_time(&[], &[1, 2]), None);
        assert_eq!(ack_time(&[set([])], &[1, 2]), None);
    }
}
