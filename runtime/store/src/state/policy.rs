//! Decides which runs to merge and which tables to rewrite. Pure logic: the caller supplies the time.

use std::ops::Range;

/// The number of runs of a similar size that are merged. Fewer would speed up reads, and write more.
const TIER_RUNS_MIN: usize = 4;
/// A group that has not been written for this many seconds is merged more eagerly, because it is only read.
const IDLE_SECONDS: u64 = 60;
/// Runs that differ by less than this many bytes are of a similar size.
const SIMILAR_BYTES: u64 = 4 << 10;
/// With this many runs, a group is merged whatever their sizes, and compaction no longer pauses between
/// steps.
pub(super) const RUNS_URGENT: usize = 16;
/// With this many runs in a group, writers must wait for compaction.
pub(super) const RUNS_MAX: usize = 32;
/// A group is merged completely when this fraction (1/n) of it is replaced or deleted rows.
const GARBAGE_DIVISOR: u64 = 6;
/// Tables are rewritten when this fraction (1/n) of them belongs to no run. With the garbage and the indexes,
/// the store then takes at most 1.5 times the size of its rows.
const UNUSED_DIVISOR: u64 = 10;
/// Less garbage than this many bytes does not justify a merge or a rewrite.
const GARBAGE_BYTES_MIN: u64 = 64 << 10;
/// The age in seconds at which a run is merged into the oldest one, which removes the rows that it deletes.
const RUN_AGE_MAX: u64 = 18 * 3600;
/// The age in seconds at which a table is rewritten if any part of it is unused.
const TABLE_AGE_MAX: u64 = 4 * 3600;
/// A younger table is not rewritten, because merges are likely to consume the rest of it soon.
const TABLE_AGE_MIN: u64 = 15;

/// The circumstances of a decision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    /// In Unix seconds.
    pub(super) now: u64,
    pub(super) is_disk_full: bool,
}

/// The properties of a run that the policy considers.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunStats {
    pub(super) bytes: u64,
    pub(super) garbage: u64,
    pub(super) written_at: u64,
}

/// The properties of a table that the policy considers.
#[derive(Clone, Copy, Debug)]
pub(super) struct TableStats {
    pub(super) bytes: u64,
    /// The part of `bytes` that belongs to a run.
    pub(super) used_bytes: u64,
    pub(super) created_at: u64,
}

impl Conditions {
    /// Returns the runs of a group to merge next. The first `busy` runs are not available.
    pub(super) fn runs_to_merge(
        self,
        runs: &[RunStats],
        busy: usize,
        written_at: u64,
    ) -> Option<Range<usize>> {
        if busy == 0 && self.needs_full_merge(runs) {
            return Some(0..runs.len());
        }
        // A run joins a merge if it is not much larger than the newer ones together. Each merge then about
        // doubles the size of a row's run, so a row is rewritten a logarithmic number of times.
        let is_idle = self.now.saturating_sub(written_at) >= IDLE_SECONDS;
        let (ratio_percent, count_min) = if is_idle { (400, 2) } else { (125, TIER_RUNS_MIN) };
        for end in (busy + count_min..=runs.len()).rev() {
            let (mut start, mut bytes) = (end - 1, runs[end - 1].bytes);
            while start > busy && runs[start - 1].bytes <= bytes * ratio_percent / 100 + SIMILAR_BYTES {
                start -= 1;
                bytes += runs[start].bytes;
            }
            if end - start >= count_min {
                return Some(start..end);
            }
        }
        (runs.len() - busy >= RUNS_URGENT).then(|| busy + RUNS_URGENT - TIER_RUNS_MIN..runs.len())
    }

    fn needs_full_merge(self, runs: &[RunStats]) -> bool {
        let [_, newer_runs @ ..] = runs else { return false };
        let garbage: u64 = newer_runs.iter().map(|run| run.garbage).sum();
        let bytes: u64 = runs.iter().map(|run| run.bytes).sum();
        garbage >= GARBAGE_BYTES_MIN.max(bytes / self.tolerate(GARBAGE_DIVISOR))
            || newer_runs.iter().any(|run| self.now.saturating_sub(run.written_at) >= RUN_AGE_MAX)
    }

    /// Returns the index of the table to rewrite next: an old one with unused entries, or else the emptiest
    /// one if all tables together waste too much space.
    pub(super) fn table_to_rewrite(self, tables: &[TableStats]) -> Option<usize> {
        let age = |table: &TableStats| self.now.saturating_sub(table.created_at);
        let candidates = || {
            let tables = tables.iter().enumerate().filter(|(_, table)| table.used_bytes < table.bytes);
            tables.filter(|(_, table)| self.is_disk_full || age(table) >= TABLE_AGE_MIN)
        };
        let unused_bytes: u64 = candidates().map(|(_, table)| table.bytes - table.used_bytes).sum();
        let bytes: u64 = tables.iter().map(|table| table.bytes).sum();
        let is_wasteful = unused_bytes >= GARBAGE_BYTES_MIN.max(bytes / self.tolerate(UNUSED_DIVISOR));
        let due = candidates().filter(|(_, table)| is_wasteful || age(table) >= TABLE_AGE_MAX);
        due.min_by_key(|(_, table)| table.used_bytes * 100 / table.bytes).map(|(index, _)| index)
    }

    /// Adjusts the inverse of a tolerated share of waste to the state of the disk.
    fn tolerate(self, divisor: u64) -> u64 {
        if self.is_disk_full { 3 * divisor } else { divisor }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BUSY: Conditions = Conditions { now: 0, is_disk_full: false };

    fn run(bytes: u64) -> RunStats {
        RunStats { bytes, garbage: 0, written_at: 0 }
    }

    /// Adds runs of these sizes and merges them. Returns the bytes rewritten, and the most runs at any time.
    fn simulate(sizes: impl Iterator<Item = u64>) -> (u64, usize) {
        let (mut runs, mut rewritten, mut runs_max) = (Vec::new(), 0, 0);
        for bytes in sizes {
            runs.push(run(bytes));
            runs_max = runs_max.max(runs.len());
            while let Some(range) = BUSY.runs_to_merge(&runs, 0, 0) {
                let bytes = runs[range.clone()].iter().map(|run| run.bytes).sum();
                rewritten += bytes;
                runs.splice(range, [run(bytes)]);
            }
        }
        (rewritten, runs_max)
    }

    #[test]
    fn growth_to_400_mb_rewrites_each_row_a_few_times() {
        let (rewritten, runs_max) = simulate(std::iter::repeat_n(128 << 10, 3_200));
        assert!(rewritten < 7 * (400 << 20) && runs_max < RUNS_URGENT, "{rewritten} bytes, {runs_max} runs");
    }

    proptest! {
        #[test]
        fn run_count_is_bounded(exponents in prop::collection::vec(0_u32..40, 0..500), is_descending: bool) {
            let mut exponents = exponents;
            if is_descending {
                exponents.sort_by(|left, right| right.cmp(left));
                exponents.dedup();
            }
            prop_assert!(simulate(exponents.iter().map(|exponent| 1 << exponent)).1 <= RUNS_URGENT);
        }
    }

    #[test]
    fn garbage_or_age_merges_all_runs() {
        let deletion = |garbage| [run(100 << 20), RunStats { garbage, ..run(1 << 10) }];
        assert_eq!(BUSY.runs_to_merge(&deletion(16 << 20), 0, 0), None);
        assert_eq!(BUSY.runs_to_merge(&deletion(17 << 20), 0, 0), Some(0..2));
        assert_eq!(
            Conditions { is_disk_full: true, ..BUSY }.runs_to_merge(&deletion(7 << 20), 0, 0),
            Some(0..2)
        );
        assert_eq!(Conditions { now: RUN_AGE_MAX, ..BUSY }.runs_to_merge(&deletion(1), 0, 0), Some(0..2));
    }
}
