//! Rate-limits the audit entries that are written when an operator reads an object's state.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Object reads per token and window that each get their own audit entry. This is more than a human needs,
/// but stops a script that reads all objects from flushing the audit log.
const DETAILED_MAX: u32 = 100;
/// Period over which reads are counted.
const WINDOW: Duration = Duration::from_secs(3_600);
/// Interval between summary entries once the limit is reached.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// Recent object reads through this node, by token.
#[derive(Debug, Default)]
pub struct AuditedReads {
    windows: Mutex<BTreeMap<String, ReadWindow>>,
    /// The time of the last entry for each token and action that spans many objects.
    bulk_actions: Mutex<BTreeMap<(String, String), Instant>>,
}

#[derive(Debug, Clone, Copy)]
struct ReadWindow {
    started_at: Instant,
    detailed: u32,
    last_summary: Option<Instant>,
}

/// The kind of audit entry to write for a read.
#[derive(Debug, PartialEq, Eq)]
enum ReadAuditKind {
    Detailed,
    Summary,
    Skip,
}

impl AuditedReads {
    /// Counts a read of an object, and returns the audit message to write, if any. `verb` describes the read.
    pub fn message_for(&self, author: &str, verb: &str, name: &str, key: &str) -> Option<String> {
        match self.record(author, Instant::now()) {
            ReadAuditKind::Detailed => Some(format!("{verb} {key:?} in {name}")),
            ReadAuditKind::Summary => {
                Some(format!("read more than {DETAILED_MAX} objects, including some in {name}"))
            }
            ReadAuditKind::Skip => None,
        }
    }

    /// Returns whether an action that is repeated for many objects needs another entry.
    pub fn is_entry_due(&self, author: String, action: String) -> bool {
        let mut actions = self.bulk_actions.lock();
        actions.retain(|_, time| time.elapsed() < SUMMARY_INTERVAL);
        let count = actions.len();
        actions.entry((author, action)).or_insert_with(Instant::now);
        actions.len() > count
    }

    fn record(&self, author: &str, now: Instant) -> ReadAuditKind {
        let mut windows = self.windows.lock();
        windows.retain(|_, window| now.duration_since(window.started_at) < WINDOW);
        let window = windows.entry(author.to_owned()).or_insert(ReadWindow {
            started_at: now,
            detailed: 0,
            last_summary: None,
        });
        if window.detailed < DETAILED_MAX {
            window.detailed += 1;
            return ReadAuditKind::Detailed;
        }
        if window.last_summary.is_some_and(|last| now.duration_since(last) < SUMMARY_INTERVAL) {
            return ReadAuditKind::Skip;
        }
        window.last_summary = Some(now);
        ReadAuditKind::Summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_reads_do_not_flood_audit() {
        let (windows, start) = (AuditedReads::default(), Instant::now());
        let lines: Vec<ReadAuditKind> = (0..10_000).map(|_| windows.record("script", start)).collect();
        let count = |line: ReadAuditKind| lines.iter().filter(|other| **other == line).count();
        assert_eq!(
            (count(ReadAuditKind::Detailed), count(ReadAuditKind::Summary)),
            (DETAILED_MAX as usize, 1)
        );
        assert_eq!(windows.record("ada", start), ReadAuditKind::Detailed, "each token counts for itself");
        assert_eq!(windows.record("script", start + SUMMARY_INTERVAL), ReadAuditKind::Summary);
        assert_eq!(windows.record("script", start + WINDOW), ReadAuditKind::Detailed);
    }
}
