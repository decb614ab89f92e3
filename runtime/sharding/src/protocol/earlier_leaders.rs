//! Tracks when earlier leaders were last acknowledged (rule 17).
//!
//! A leader grants leases only while a quorum accepts its heartbeats. An earlier leader therefore cannot have
//! granted a lease more than one `quorum_window` after the last heartbeat that a quorum accepted from it. A
//! new leader asks the voters for that time, and measures its wait from there instead of from its own
//! election. This lets a dead leader's leases expire during the election.

use std::collections::BTreeSet;

use crate::ids::{NodeId, Term};

use super::rules::{Rule, Rules};
use super::timing::Time;

/// A voter's record of the last heartbeats that it received from leaders.
#[derive(Clone, Copy, Debug)]
pub struct LastHeartbeats {
    newest: Term,
    recorded_at: Time,
    /// Time of the last heartbeat from a term before `newest`.
    earlier: Time,
}

impl LastHeartbeats {
    /// Creates the record for a process that starts at `now`. The previous process may have received
    /// heartbeats until then.
    pub fn new(now: Time) -> LastHeartbeats {
        LastHeartbeats { newest: Term(0), recorded_at: now, earlier: now }
    }

    /// Records a heartbeat of `term`. Call this before the heartbeat can be accepted, so that no acknowledged
    /// heartbeat is missed.
    pub fn record(&mut self, term: Term, now: Time) {
        if term > self.newest {
            (self.newest, self.earlier) = (term, self.recorded_at);
        }
        // A heartbeat from an older term is rejected.
        if term == self.newest {
            self.recorded_at = now;
        }
    }

    /// Returns the time of the last heartbeat from a term before `term`, or `None` if `term` is over. Call
    /// this only on a voter that follows `term`, because such a voter rejects heartbeats from earlier terms.
    pub fn before(&self, term: Term) -> Option<Time> {
        match term.cmp(&self.newest) {
            std::cmp::Ordering::Greater => Some(self.recorded_at),
            std::cmp::Ordering::Equal => Some(self.earlier),
            std::cmp::Ordering::Less => None,
        }
    }
}

/// Returns the time since which a majority of each voter set has received no heartbeat from an earlier
/// leader. `last_contact_of` returns that time for one voter, if it is known.
pub fn earlier_leaders_last_contact<R: Rules>(
    rules: R,
    sets: &[BTreeSet<NodeId>],
    last_contact_of: impl Fn(NodeId) -> Option<Time>,
) -> Option<Time> {
    let times = |set: &BTreeSet<NodeId>| {
        let mut times: Vec<Time> = set.iter().filter_map(|voter| last_contact_of(*voter)).collect();
        times.sort_unstable();
        times
    };
    if !rules.is_enabled(Rule::UnheardByQuorum) {
        return sets.iter().flat_map(times).min();
    }
    let majorities: Option<Vec<Time>> =
        sets.iter().map(|set| times(set).get(set.len() / 2).copied()).collect();
    majorities?.into_iter().max()
}

#[cfg(test)]
mod tests {
    use super::super::rules::AllRules;
    use super::*;

    #[test]
    fn voter_distinguishes_earlier_terms() {
        let mut heartbeats = LastHeartbeats::new(Time(5));
        assert_eq!(
            heartbeats.before(Term(1)),
            Some(Time(5)),
            "the previous boot may have received a heartbeat until then"
        );
        heartbeats.record(Term(3), Time(10));
        heartbeats.record(Term(3), Time(20));
        assert_eq!((heartbeats.before(Term(3)), heartbeats.before(Term(4))), (Some(Time(5)), Some(Time(20))));
        heartbeats.record(Term(4), Time(30));
        heartbeats.record(Term(3), Time(40));
        assert_eq!((heartbeats.before(Term(4)), heartbeats.before(Term(3))), (Some(Time(20)), None));
    }

    #[test]
    fn last_contact_needs_each_majority() {
        let set = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<NodeId>>();
        // Each voter's last heartbeat time equals its node ID.
        let last_contact = |sets: &[BTreeSet<NodeId>], replied_nodes: &[u64]| {
            earlier_leaders_last_contact(AllRules, sets, |voter| {
                replied_nodes.contains(&voter.0).then_some(Time(voter.0))
            })
        };
        let three_voters = [set(&[1, 2, 3])];
        assert_eq!(last_contact(&three_voters, &[1]), None);
        assert_eq!(last_contact(&three_voters, &[1, 3]), Some(Time(3)));
        assert_eq!(last_contact(&three_voters, &[1, 2, 3]), Some(Time(2)));
        let joint_voters = [set(&[1, 2, 3]), set(&[3, 4, 5])];
        assert_eq!(last_contact(&joint_voters, &[1, 2, 3]), None);
        assert_eq!(last_contact(&joint_voters, &[1, 2, 3, 4]), Some(Time(4)));
        assert_eq!(last_contact(&[], &[]), None);
    }
}
