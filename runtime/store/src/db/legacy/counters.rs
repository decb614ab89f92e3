//! Per-group row counters, which attribute damage in a database to individual groups.
//!
//! A group is the set of rows in one table that share a key prefix. Its counters are a row in a separate
//! table. The summary covers all group counters and the ungrouped rows. Early builds did not write the
//! counters, so they can be missing or stale.
//!
//! ```text
//! "tallies", 0, group        crc32 (4), entries (8), sum of their checksums (8)
//! ```

use std::collections::{BTreeMap, BTreeSet};

use crate::db::KEY_SEPARATOR;
use crate::db::summary::RowCounters;

/// The table that stores the group counters.
const TABLE: &[u8] = b"tallies";

/// The mapping from row keys to groups.
#[derive(Clone, Debug)]
pub(super) struct RowGrouping {
    /// The prefix of a full key that precedes the group.
    table: Vec<u8>,
    /// The length of a group's own key prefix.
    bytes: usize,
}

impl RowGrouping {
    pub(super) fn new(table: &str, bytes: usize) -> RowGrouping {
        RowGrouping { table: [table.as_bytes(), &[KEY_SEPARATOR]].concat(), bytes }
    }

    /// Returns the group of the row at `full_key`.
    pub(super) fn row_group<'a>(&self, full_key: &'a [u8]) -> Option<&'a [u8]> {
        full_key.strip_prefix(&self.table[..])?.get(..self.bytes)
    }

    /// Returns the group whose counters are stored at `full_key`.
    pub(super) fn counters_group(&self, full_key: &[u8]) -> Option<Vec<u8>> {
        let group = full_key.strip_prefix(TABLE)?.strip_prefix(&[KEY_SEPARATOR])?;
        (group.len() == self.bytes).then(|| group.to_vec())
    }
}

/// The counters collected by reading every row of a database.
#[derive(Clone, Debug, Default)]
pub(super) struct ScanCounters {
    /// The counters computed from each group's rows.
    pub(super) groups: BTreeMap<Vec<u8>, RowCounters>,
    /// The counters stored in the database.
    pub(super) stored_counters: BTreeMap<Vec<u8>, RowCounters>,
    /// The counters of all rows outside any group.
    pub(super) ungrouped: RowCounters,
    /// Groups that have a row with an invalid checksum.
    pub(super) corrupt: BTreeSet<Vec<u8>>,
}

impl ScanCounters {
    /// Returns the counters of all rows.
    pub(super) fn total(&self) -> RowCounters {
        self.groups.values().fold(self.ungrouped, |sum, counters| sum.plus(*counters))
    }

    /// Returns the groups whose contents differ from what was written. `summary` is the total from the
    /// database's summary, if known. Groups without stored counters must account for the remaining
    /// difference.
    pub(super) fn damaged(&self, summary: Option<RowCounters>) -> BTreeSet<Vec<u8>> {
        let mut damaged_groups = self.corrupt.clone();
        if summary == Some(self.total()) && damaged_groups.is_empty() {
            return damaged_groups;
        }
        let is_mismatched = |group: &&Vec<u8>| {
            self.groups.get(*group).copied().unwrap_or_default() != self.stored_counters[*group]
        };
        damaged_groups.extend(self.stored_counters.keys().filter(is_mismatched).cloned());
        let uncounted_groups =
            || self.groups.iter().filter(|(group, _)| !self.stored_counters.contains_key(*group));
        let stored_total =
            self.stored_counters.values().fold(self.ungrouped, |sum, counters| sum.plus(*counters));
        // A row with a damaged key may belong to another group.
        let has_lost_group = self.corrupt.iter().any(|group| !self.stored_counters.contains_key(group));
        if has_lost_group
            || summary
                != Some(uncounted_groups().fold(stored_total, |sum, (_, counters)| sum.plus(*counters)))
        {
            damaged_groups.extend(uncounted_groups().map(|(group, _)| group.clone()));
        }
        damaged_groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row_counters(entries: u64, sum: u64) -> RowCounters {
        RowCounters { entries, sum }
    }

    fn scan_counters(groups: &[(u8, RowCounters)], stored_counters: &[(u8, RowCounters)]) -> ScanCounters {
        let map = |list: &[(u8, RowCounters)]| {
            list.iter().map(|(group, counters)| (vec![*group], *counters)).collect()
        };
        ScanCounters {
            groups: map(groups),
            stored_counters: map(stored_counters),
            ungrouped: row_counters(2, 9),
            corrupt: BTreeSet::new(),
        }
    }

    #[test]
    fn only_mismatched_groups_are_damaged() {
        let written_counters = [(1, row_counters(3, 30)), (2, row_counters(4, 40)), (3, row_counters(1, 5))];
        let total = scan_counters(&written_counters, &written_counters).total();
        let counters =
            scan_counters(&[(1, row_counters(3, 30)), (2, row_counters(3, 33))], &written_counters);
        assert_eq!(counters.damaged(Some(total)), BTreeSet::from([vec![2], vec![3]]));
        assert_eq!(counters.damaged(None), BTreeSet::from([vec![2], vec![3]]));
    }

    #[test]
    fn uncounted_groups_must_match_summary() {
        let written_counters = [(1, row_counters(3, 30)), (2, row_counters(4, 40))];
        let total = scan_counters(&written_counters, &written_counters).total();
        assert_eq!(
            scan_counters(&written_counters, &[]).damaged(Some(total)),
            BTreeSet::new(),
            "an older build has written it"
        );
        assert_eq!(
            scan_counters(&written_counters, &written_counters[..1]).damaged(Some(total)),
            BTreeSet::new()
        );
        let actual = [(1, row_counters(3, 30)), (2, row_counters(3, 33))];
        assert_eq!(
            scan_counters(&actual, &written_counters[..1]).damaged(Some(total)),
            BTreeSet::from([vec![2]])
        );
        assert_eq!(scan_counters(&actual, &[]).damaged(Some(total)), BTreeSet::from([vec![1], vec![2]]));
        assert_eq!(scan_counters(&written_counters, &[]).damaged(None), BTreeSet::from([vec![1], vec![2]]));
    }

    #[test]
    fn corrupt_key_damages_both_groups() {
        let written_counters = [(1, row_counters(3, 30)), (2, row_counters(4, 40))];
        let total = scan_counters(&written_counters, &written_counters).total();
        // The damage moved a row's key from one group to another.
        let actual = [(1, row_counters(4, 35)), (2, row_counters(3, 35))];
        let actual =
            |stored| ScanCounters { corrupt: BTreeSet::from([vec![1]]), ..scan_counters(&actual, stored) };
        let both_groups = BTreeSet::from([vec![1], vec![2]]);
        assert_eq!(actual(&written_counters).damaged(Some(total)), both_groups);
        assert_eq!(actual(&[]).damaged(Some(total)), both_groups);
    }

    #[test]
    fn stale_counters_are_harmless() {
        let (now, stale_counters) = ([(1, row_counters(5, 50))], [(1, row_counters(3, 30))]);
        let counters = scan_counters(&now, &stale_counters);
        assert_eq!(counters.damaged(Some(counters.total())), BTreeSet::new());
    }
}
