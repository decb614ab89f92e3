//! Cluster time, which determines when timers are due: the median of the members' wall clocks.
//!
//! It decides only when something happens. Whether it may happen, and on which node, is decided by epochs and
//! leases.

use crate::protocol::rules::{Rule, Rules};

/// Computes the cluster time from simultaneous `readings` of the members' clocks, this node's first. Returns
/// `None` without readings from a majority.
///
/// One wrong clock has no effect (rule 32). With an even number of readings, the earlier of the middle two is
/// used, because a late run can be made up for but an early one cannot be undone.
///
/// Missing readings could move the median either way. Within the range that they allow, the result is
/// `extrapolated_time`, the time that the node has counted forward since its last poll.
pub fn median(
    rules: impl Rules,
    members: usize,
    readings: &[u64],
    extrapolated_time: Option<u64>,
) -> Option<u64> {
    if !rules.is_enabled(Rule::ClockOfMostMembers) {
        return readings.first().copied();
    }
    if readings.len() <= members / 2 {
        return None;
    }
    let mut sorted_readings = readings.to_vec();
    sorted_readings.sort_unstable();
    let Some(extrapolated_time) = extrapolated_time else {
        return sorted_readings.get((sorted_readings.len() - 1) / 2).copied();
    };
    let (middle, missing_count) = (members.saturating_sub(1) / 2, members.saturating_sub(readings.len()));
    Some(extrapolated_time.clamp(sorted_readings[middle - missing_count], sorted_readings[middle]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::rules::AllRules;

    #[test]
    fn one_wrong_clock_is_ignored() {
        for wrong in [0, 1_000_000] {
            let time = median(AllRules, 3, &[wrong, 5_000, 5_002], None).unwrap();
            assert!((5_000..=5_002).contains(&time), "{time}");
        }
        assert_eq!(median(AllRules, 2, &[5_000, 1_000_000], None), Some(5_000));
    }

    #[test]
    fn requires_a_majority() {
        assert_eq!([1, 2].map(|members| median(AllRules, members, &[7], None)), [Some(7), None]);
        assert_eq!(median(AllRules, 5, &[7, 7], None), None);
        assert_eq!(median(AllRules, 4, &[7, 7], None), None);
    }

    #[test]
    fn tolerates_wrong_clock_with_missing_member() {
        for wrong in [0, 1_000_000] {
            assert_eq!(median(AllRules, 3, &[wrong, 5_000], Some(5_000)), Some(5_000));
        }
        assert_eq!(
            median(AllRules, 3, &[70, 71], Some(5_000)),
            Some(71),
            "a majority of the clocks was adjusted"
        );
    }
}
