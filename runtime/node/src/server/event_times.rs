//! Timestamps of control log events.
//!
//! The log has timestamps only for audited entries. For all others, a node records when it saw them, in a
//! file next to its logs. Each event has a line `INDEX AT AFTER`, with times in Unix milliseconds. `AFTER` is
//! the last time that the node knew it was up to date. A node that was down sees events late, and then
//! reports `AT` only as an upper bound. These times are for display only.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};
use shardloom::cluster::ClusterClient;
use shardloom::cluster::history::EntryTimeRange;
use shardloom_api::calendar::now_unix_ms;

/// Number of timestamps retained. This is four times the number of retained events, because workloads and
/// tokens can be older than those.
const RECORDS_MAX: usize = 16_384;
/// Number of events read from the ring buffer at once.
const EVENT_BATCH_SIZE: usize = 64;
/// A time known to within this many milliseconds is displayed as exact. Elections take less.
const UNCERTAINTY_MS_MAX: u64 = 10_000;

/// The time at which this node saw an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct EventRecord {
    index: u64,
    time_ms: u64,
    after: u64,
}

/// The event timestamps that this node has recorded. Records nothing until a file is opened.
#[derive(Debug, Default)]
pub struct EventTimes(Mutex<EventTimesState>);

#[derive(Debug, Default)]
struct EventTimesState {
    file: Option<PathBuf>,
    records: VecDeque<EventRecord>,
    /// When the node was last up to date.
    up_to_date_at: u64,
    /// Index of the newest record in the file, and the file's line count.
    saved: (u64, usize),
}

impl EventTimes {
    /// Loads the records that an earlier process saved.
    pub fn open(&self, file: PathBuf) {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let mut records: VecDeque<EventRecord> = text.lines().filter_map(parse_line).collect();
        records.drain(..records.len().saturating_sub(RECORDS_MAX));
        let up_to_date_at = records.back().map_or(0, |last| last.time_ms);
        // After a truncated last line, rewrite the whole file so that the next line is not appended to it.
        let lines = if text.ends_with('\n') { text.lines().count() } else { usize::MAX };
        let saved = (records.back().map_or(0, |last| last.index), lines);
        *self.lock() = EventTimesState { file: Some(file), records, up_to_date_at, saved };
    }

    /// Records the events that occurred since the last poll.
    pub fn poll(&self, cluster: &ClusterClient) {
        let mut state = self.lock();
        if state.file.is_none() {
            return;
        }
        let now = now_unix_ms();
        loop {
            let last = state.records.back().map_or(0, |last| last.index);
            let events = cluster.events(last, EVENT_BATCH_SIZE).events;
            let earliest = state.up_to_date_at;
            state.records.extend(events.iter().map(|(index, _)| EventRecord {
                index: *index,
                time_ms: now,
                after: earliest,
            }));
            if events.len() < EVENT_BATCH_SIZE {
                break;
            }
        }
        let surplus = state.records.len().saturating_sub(RECORDS_MAX);
        state.records.drain(..surplus);
        // A node with a lease has the newest log entries, or is about to.
        if cluster.view().lease_live {
            state.up_to_date_at = now;
        }
    }

    /// Writes new records to the file. After an error, the next call retries them.
    pub fn save(&self) -> io::Result<()> {
        let mut state = self.lock();
        let Some(file) = state.file.clone() else { return Ok(()) };
        let (newest, lines) = state.saved;
        let first = state.records.partition_point(|record| record.index <= newest);
        let Some(last) = state.records.back().filter(|last| last.index > newest).map(|last| last.index)
        else {
            return Ok(());
        };
        let text = |from: usize| state.records.range(from..).map(format_line).collect::<String>();
        let added_count = state.records.len() - first;
        state.saved = if lines.saturating_add(added_count) <= 2 * RECORDS_MAX {
            OpenOptions::new().create(true).append(true).open(&file)?.write_all(text(first).as_bytes())?;
            (last, lines + added_count)
        } else {
            replace(&file, &text(0))?;
            (last, state.records.len())
        };
        Ok(())
    }

    /// Returns the time of a control log entry in Unix milliseconds, and whether it is only an upper bound.
    /// `time_range` is the log's own information about that time.
    pub fn time_of(&self, index: u64, time_range: EntryTimeRange) -> Option<(u64, bool)> {
        estimate_time(time_range, self.find(index))
    }

    fn find(&self, index: u64) -> Option<EventRecord> {
        let state = self.lock();
        let position = state.records.binary_search_by_key(&index, |record| record.index).ok()?;
        state.records.get(position).copied()
    }

    fn lock(&self) -> MutexGuard<'_, EventTimesState> {
        self.0.lock()
    }
}

/// Returns the best estimate of the time, and whether it is only an upper bound.
fn estimate_time(time_range: EntryTimeRange, record: Option<EventRecord>) -> Option<(u64, bool)> {
    let latest = [time_range.latest, record.map(|record| record.time_ms)].into_iter().flatten().min()?;
    let earliest =
        [time_range.earliest, record.map(|record| record.after)].into_iter().flatten().max().unwrap_or(0);
    // The clocks of two nodes may differ.
    Some((latest, latest.saturating_sub(earliest) > UNCERTAINTY_MS_MAX))
}

fn parse_line(line: &str) -> Option<EventRecord> {
    let mut numbers = line.split(' ').map(|number| number.parse::<u64>().ok());
    let record = EventRecord { index: numbers.next()??, time_ms: numbers.next()??, after: numbers.next()?? };
    numbers.next().is_none().then_some(record)
}

fn format_line(EventRecord { index, time_ms, after }: &EventRecord) -> String {
    format!("{index} {time_ms} {after}\n")
}

fn replace(file: &Path, text: &str) -> io::Result<()> {
    let temporary_path = file.with_extension("new");
    fs::write(&temporary_path, text)?;
    fs::rename(temporary_path, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(index: u64, latest: u64, earliest: u64) -> EventRecord {
        EventRecord { index, time_ms: latest, after: earliest }
    }

    #[test]
    fn prefers_log_time_over_observed_time() {
        let time_range = |after, at| EntryTimeRange { earliest: Some(after), latest: Some(at) };
        assert_eq!(
            estimate_time(time_range(70_000, 70_000), Some(record(1, 70_050, 0))),
            Some((70_000, false))
        );
        assert_eq!(
            estimate_time(EntryTimeRange::default(), Some(record(1, 70_050, 69_000))),
            Some((70_050, false))
        );
        assert_eq!(
            estimate_time(EntryTimeRange::default(), Some(record(1, 70_050, 1_000))),
            Some((70_050, true)),
            "it was down"
        );
        assert_eq!(
            estimate_time(time_range(60_000, 65_000), Some(record(1, 90_000, 0))),
            Some((65_000, false)),
            "between"
        );
        assert_eq!(estimate_time(EntryTimeRange { earliest: Some(1), latest: None }, None), None);
    }

    #[test]
    fn survives_restart_and_truncated_line() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("moments");
        let append = |times: &EventTimes, entry| {
            times.lock().records.push_back(entry);
            times.save().unwrap();
        };
        let first = EventTimes::default();
        first.open(file.clone());
        append(&first, record(3, 50, 40));
        append(&first, record(7, 60, 55));
        OpenOptions::new().append(true).open(&file).unwrap().write_all(b"9 7").unwrap();

        let second = EventTimes::default();
        second.open(file.clone());
        assert_eq!((second.find(3), second.find(9)), (Some(record(3, 50, 40)), None));
        append(&second, record(11, 80, 60));
        assert_eq!(fs::read_to_string(file).unwrap(), "3 50 40\n7 60 55\n11 80 60\n");
    }

    #[test]
    fn file_size_is_limited() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("moments");
        let times = EventTimes::default();
        times.open(file.clone());
        for round in 0..5_u64 {
            let mut state = times.lock();
            state.records.extend((1..=8_000).map(|number| record(round * 8_000 + number, 1, 1)));
            let surplus = state.records.len().saturating_sub(RECORDS_MAX);
            state.records.drain(..surplus);
            drop(state);
            times.save().unwrap();
        }
        let lines = fs::read_to_string(&file).unwrap().lines().count();
        assert!(lines <= 2 * RECORDS_MAX, "{lines}");
        let reopened_times = EventTimes::default();
        reopened_times.open(file);
        assert!(reopened_times.find(40_000).is_some() && reopened_times.find(1).is_none());
    }
}
