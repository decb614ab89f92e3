//! The time by which timers are due: the one in the middle of what the members' wall clocks show.
//!
//! It says when something happens, never who may do it or whether: for that there are epochs and leases.

use crate::protocol::rules::{Rule, Rules};

/// The cluster's time by the clocks of those members who have told theirs, the own one first, as they show at one moment;
/// none before a majority of the members has.
///
/// One clock that is wrong changes nothing (rule 32). Of an even number the earlier of the two in the middle counts: what
/// is late can be mended, what is early cannot.
///
/// Clocks that have not told could move the middle either way. Within these bounds the time stays what the node has
/// `counted` since it asked last.
pub fn agreed(rules: impl Rules, members: usize, told: &[u64], counted: Option<u64>) -> Option<u64> {
    if !rules.holds(Rule::ClockOfMostMembers) {
        return told.first().copied();
    }
    if told.len() <= members / 2 {
        return None;
    }
    let mut sorted = told.to_vec();
    sorted.sort_unstable();
    let Some(counted) = counted else { return sorted.get((sorted.len() - 1) / 2).copied() };
    let (middle, missing) = (members.saturating_sub(1) / 2, members.saturating_sub(told.len()));
    Some(counted.clamp(sorted[middle - missing], sorted[middle]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::rules::AllRules;

    #[test]
    fn one_wrong_clock_changes_nothing() {
        for wrong in [0, 1_000_000] {
            let time = agreed(AllRules, 3, &[wrong, 5_000, 5_002], None).unwrap();
            assert!((5_000..=5_002).contains(&time), "{time}");
        }
        assert_eq!(agreed(AllRules, 2, &[5_000, 1_000_000], None), Some(5_000));
    }

    #[test]
    fn a_minority_cannot_tell_the_time() {
        assert_eq!([1, 2].map(|members| agreed(AllRules, members, &[7], None)), [Some(7), None]);
        assert_eq!(agreed(AllRules, 5, &[7, 7], None), None);
        assert_eq!(agreed(AllRules, 4, &[7, 7], None), None);
    }

    #[test]
    fn a_wrong_clock_changes_nothing_while_another_member_is_away() {
        for wrong in [0, 1_000_000] {
            assert_eq!(agreed(AllRules, 3, &[wrong, 5_000], Some(5_000)), Some(5_000));
        }
        assert_eq!(agreed(AllRules, 3, &[70, 71], Some(5_000)), Some(71), "most clocks were set");
    }
}
