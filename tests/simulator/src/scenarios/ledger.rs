//! Predicts whether a write is visible, given the commands that have deleted or restored its workload.

use std::ops::Range;

/// The times between which a request or a command can have taken effect.
pub(super) type Interval = Range<u64>;

/// A command that may have replaced all state.
#[derive(Clone, Debug)]
pub(super) struct Reset {
    pub(super) interval: Interval,
    pub(super) result: ResetResult,
}

#[derive(Clone, Debug)]
pub(super) enum ResetResult {
    /// The command is running, has failed or was interrupted.
    Unknown,
    Empty,
    /// The state of the backup that was taken in this interval.
    Restored(Interval),
}

/// Returns whether `read` sees the acknowledged `write`, or `None` if either result is correct.
pub(super) fn is_visible(write: &Interval, read: &Interval, resets: &[Reset]) -> Option<bool> {
    if read.start < write.end {
        return (read.end < write.start).then_some(false);
    }
    let is_between = |reset: &&Reset| write.start < reset.interval.end && reset.interval.start < read.end;
    let mut between = Vec::from_iter(resets.iter().filter(is_between));
    between.sort_by_key(|reset| reset.interval.end);
    let Some(last) = between.pop() else { return Some(true) };
    let previous_end = between.last().map_or(0, |reset| reset.interval.end).max(write.end);
    if last.interval.start < previous_end || read.start < last.interval.end {
        return None;
    }
    match &last.result {
        ResetResult::Unknown => None,
        ResetResult::Empty => Some(false),
        ResetResult::Restored(backup) => is_visible(write, backup, resets),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_brings_back_only_the_writes_before_its_backup() {
        let resets = [
            Reset { interval: 30..35, result: ResetResult::Empty },
            Reset { interval: 50..55, result: ResetResult::Restored(10..15) },
        ];
        let writes = [1..2, 11..12, 20..21, 31..32, 51..52, 56..57];
        let at = |read| writes.clone().map(|write| is_visible(&write, &read, &resets));
        assert_eq!(at(40..41), [Some(false), Some(false), Some(false), None, Some(false), Some(false)]);
        assert_eq!(at(60..61), [Some(true), None, Some(false), Some(false), None, Some(true)]);
    }
}
