//! The audit log: who changed what through the control log, when, and with what outcome. It is a ring buffer,
//! identical on every node.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::author::Author;
use crate::outcome::{ControlOutcome, ControlRejection};

/// Maximum number of retained entries. This covers months of operator activity, and adds at most 3 MB to each
/// snapshot of the control state.
pub const AUDIT_ENTRIES_MAX: usize = 10_000;
/// Maximum length of each text field of an entry. Longer text is truncated.
pub(crate) const AUDIT_TEXT_BYTES_MAX: usize = 300;

/// A record of an accepted or rejected command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// The index in the control log.
    pub index: u64,
    /// The leader's wall-clock time when it wrote the entry, in milliseconds since 1970. For display only.
    pub at_unix_ms: u64,
    pub by: Author,
    /// A human-readable description of the command.
    pub what: String,
    /// The component or backup that the command refers to.
    pub digest: Option<Digest>,
    /// The outcome, or a human-readable reason for the rejection.
    pub outcome: Result<ControlOutcome, String>,
    /// The number of consecutive repetitions. The index and time are those of the last one.
    pub times: u32,
}

/// The most recent audit entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLog {
    entries: VecDeque<AuditEntry>,
    /// The number of entries evicted to make space for newer ones.
    dropped: u64,
}

impl AuditLog {
    /// Adds an entry. A repeat of the last entry only increments its count, so that repeated attempts cannot
    /// evict other entries.
    pub fn add(&mut self, entry: AuditEntry) {
        if let Some(last) = self.entries.back_mut().filter(|last| last.is_repeat_of(&entry)) {
            let times = last.times.saturating_add(entry.times);
            *last = AuditEntry { times, ..entry };
            return;
        }
        if self.entries.len() == AUDIT_ENTRIES_MAX {
            self.entries.pop_front();
            self.dropped += 1;
        }
        self.entries.push_back(entry);
    }

    /// Returns the entries after `index`, oldest first.
    pub fn after(&self, index: u64) -> impl ExactSizeIterator<Item = &AuditEntry> {
        let first = self.entries.partition_point(|entry| entry.index <= index);
        self.entries.range(first..)
    }

    /// Returns the earliest and latest time at which a control log entry can have been written, based on the
    /// retained audit entries. The two are equal if the entry itself was audited.
    pub fn times_around(&self, index: u64) -> (Option<u64>, Option<u64>) {
        let next = self.entries.partition_point(|entry| entry.index <= index);
        let time_at = |position: usize| {
            self.entries.get(position).map(|entry| entry.at_unix_ms).filter(|time_at| *time_at > 0)
        };
        let before = next.checked_sub(1);
        let is_exact_match = before.is_some_and(|position| self.entries[position].index == index);
        let before = before.and_then(time_at);
        (before, if is_exact_match { before } else { time_at(next) })
    }

    /// Returns the number of entries evicted to make space for newer ones.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }
}

impl AuditEntry {
    /// Creates an entry from a command's author, time, description, related digest and outcome.
    pub fn new(
        index: u64,
        author: Author,
        at_unix_ms: u64,
        summary: String,
        digest: Option<Digest>,
        outcome: &Result<ControlOutcome, ControlRejection>,
    ) -> AuditEntry {
        let outcome = outcome.as_ref().copied().map_err(|rejection| truncate(rejection.to_string()));
        AuditEntry { index, at_unix_ms, by: author, what: truncate(summary), digest, outcome, times: 1 }
    }

    fn is_repeat_of(&self, other: &AuditEntry) -> bool {
        self.by == other.by
            && self.what == other.what
            && self.digest == other.digest
            && self.outcome == other.outcome
    }
}

/// Truncates `text` to [`AUDIT_TEXT_BYTES_MAX`], and adds an ellipsis if it was longer.
pub(crate) fn truncate(mut text: String) -> String {
    if text.len() > AUDIT_TEXT_BYTES_MAX {
        let mut end = AUDIT_TEXT_BYTES_MAX;
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, summary: &str) -> AuditEntry {
        let author = Author::Token("ci".into());
        AuditEntry::new(index, author, 1_000 * index, summary.to_owned(), None, &Ok(ControlOutcome::Done))
    }

    #[test]
    fn lists_entries_after_index() {
        let mut log = AuditLog::default();
        for index in [3, 5, 9] {
            log.add(entry(index, &format!("do {index}")));
        }
        let indexes_after = |index| log.after(index).map(|entry| entry.index).collect::<Vec<_>>();
        assert_eq!(
            (indexes_after(0), indexes_after(3), indexes_after(4), indexes_after(9)),
            (vec![3, 5, 9], vec![5, 9], vec![5, 9], vec![])
        );
    }

    #[test]
    fn entry_time_comes_from_neighbors() {
        let mut log = AuditLog::default();
        for index in [3, 5, 9] {
            log.add(entry(index, &format!("do {index}")));
        }
        let times = |index| log.times_around(index);
        assert_eq!((times(5), times(6)), ((Some(5_000), Some(5_000)), (Some(5_000), Some(9_000))));
        assert_eq!((times(1), times(10)), ((None, Some(3_000)), (Some(9_000), None)));
    }

    #[test]
    fn evicts_and_counts_oldest() {
        let mut log = AuditLog::default();
        for index in 0..AUDIT_ENTRIES_MAX as u64 + 7 {
            log.add(entry(index + 1, &format!("do {index}")));
        }
        assert_eq!((log.after(0).len(), log.dropped()), (AUDIT_ENTRIES_MAX, 7));
        assert_eq!(log.after(0).next().map(|entry| entry.index), Some(8));
    }

    #[test]
    fn consecutive_repeats_are_merged() {
        let mut log = AuditLog::default();
        for index in 1..=5_000 {
            log.add(entry(index, "drain"));
        }
        log.add(entry(5_001, "add"));
        log.add(entry(5_002, "drain"));
        let entries: Vec<_> =
            log.after(0).map(|entry| (entry.index, entry.times, entry.what.as_str())).collect();
        assert_eq!(entries, [(5_000, 5_000, "drain"), (5_001, 1, "add"), (5_002, 1, "drain")]);
    }

    #[test]
    fn records_rejection_and_truncates_text() {
        let author = Author::Token("ci".into());
        let long_text = "ü".repeat(AUDIT_TEXT_BYTES_MAX);
        let rejection = Err(ControlRejection::UnknownWorkload { name: long_text.clone() });
        let entry = AuditEntry::new(1, author, 7, long_text, None, &rejection);
        assert!(entry.what.len() <= AUDIT_TEXT_BYTES_MAX + '…'.len_utf8());
        assert!(entry.outcome.unwrap_err().starts_with("no workload"));
    }
}
