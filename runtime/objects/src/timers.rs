//! Timers: calls that a workload schedules for itself, stored as rows of its state.
//!
//! ```text
//! 0x06, call key, 0x00, timer name                       the timer
//! 0x07, due time (8 bytes, big-endian), then as above    empty: an index by due time
//! 0x08, then as above                                    empty: an index of timers with dead letters
//! ```
//!
//! A guest accesses rows of the first kind through `shardloom:shard/timers`. The index rows are added when a
//! call's changes are written ([`with_timer_index`]).

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
pub use shardloom_protocol::timers::{
    ERASING, EXPIRY_TIMER_NAME, FEED_CLEANUP, MESSAGES, RESTORING, SOCKETS, is_internal,
};
use shardloom_sharding::protocol::rules::Rules;
use shardloom_sharding::timers::{RunOutcome, Schedule};

use crate::calendar::Calendar;
use crate::key_layout::TIMERS;
use crate::rows::RowKind;
use crate::state::{StateError, StateView, Write};
use crate::trace::TraceParent;

/// Maximum size of a timer name, the same as for other user-chosen names.
pub const NAME_BYTES_MAX: usize = 255;
/// Maximum size of a key that can have timers. Together with a timer name, it must fit in a state key.
pub const KEY_BYTES_MAX: usize = 512;
/// Maximum size of a timer's method. The row must fit in the database even with the largest body.
pub const METHOD_BYTES_MAX: usize = 1_024;

/// The first byte of the index by due time.
pub const DUE: u8 = RowKind::TimerDue as u8;
/// The first byte of the index of timers with dead-lettered runs.
pub const DEAD_LETTER: u8 = RowKind::TimerDeadLetter as u8;

/// The version of the timer encoding.
const VERSION: u8 = 1;

/// A timer, without its key and name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    pub schedule: Schedule,
    pub method: String,
    pub body: Bytes,
    /// The error of the last run, if it failed.
    pub trouble: Option<String>,
    /// Encoded at the end of the row, where older builds ignore it.
    #[serde(skip)]
    later: Option<Recurrence>,
    /// The span that set the timer, encoded as a [suffix](crate::trace).
    #[serde(skip)]
    pub trace: Option<TraceParent>,
}

/// Determines a repeating timer's future due times when its schedule alone does not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Recurrence {
    /// One of its regular due times, saved while it is rescheduled for a retry or a manual run.
    Regular(u64),
    /// A calendar schedule.
    Calendar(Box<Calendar>),
}

/// Identifies a timer by key and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerName<'a> {
    /// The key that the timer calls.
    pub key: &'a str,
    pub name: &'a str,
}

impl Timer {
    pub fn new(schedule: Schedule, method: String, body: Bytes) -> Timer {
        Timer { schedule, method, body, trouble: None, later: None, trace: None }
    }

    /// Creates a timer on a calendar schedule. Returns `None` if there is no due time after `now`.
    pub fn with_calendar(calendar: Calendar, now: u64, method: String, body: Bytes) -> Option<Timer> {
        let schedule =
            Schedule { every: Some(calendar.every_ms()), ..Schedule::once(calendar.next_after(now)?) };
        Some(Timer {
            later: Some(Recurrence::Calendar(Box::new(calendar))),
            ..Timer::new(schedule, method, body)
        })
    }

    /// Creates an internal timer, whose purpose is determined by its name.
    pub fn internal(due: u64) -> Timer {
        Timer::new(Schedule::once(due), String::new(), Bytes::new())
    }

    /// Makes the timer due now, for a manual run. Its future due times do not change.
    #[must_use]
    pub fn due_now(self, now: u64) -> Timer {
        Timer { schedule: self.schedule.due_now(now), later: self.recurrence(), ..self }
    }

    /// Returns the timer's state after a run, or `None` if it is finished.
    pub fn after_run(self, run: RunOutcome, last_error: Option<String>, now: u64) -> Option<Timer> {
        let mut schedule = self.schedule.after(run, now)?;
        if schedule.tries > 0 {
            return Some(Timer { schedule, trouble: last_error, later: self.recurrence(), ..self });
        }
        match (&self.later, schedule.every) {
            (Some(Recurrence::Regular(regular)), Some(interval_ms)) => {
                // Advance to the next regular due time.
                let interval_offset =
                    (i128::from(now) - i128::from(*regular)).rem_euclid(interval_ms.max(1).into());
                schedule.due = Some(now.saturating_add(interval_ms - interval_offset as u64));
                return Some(Timer { schedule, trouble: last_error, later: None, ..self });
            }
            (Some(Recurrence::Calendar(calendar)), _) => {
                // The clock may have been corrected slightly during the run. Do not repeat the same due time.
                let last_due = self.schedule.due.filter(|due| !is_too_far_ahead(calendar, *due, now));
                schedule.due =
                    Some(calendar.next_after(last_due.unwrap_or(now).max(now)).unwrap_or(u64::MAX));
            }
            _ => {}
        }
        Some(Timer { schedule, trouble: last_error, ..self })
    }

    fn recurrence(&self) -> Option<Recurrence> {
        self.later.clone().or(self.schedule.every.and(self.schedule.due).map(Recurrence::Regular))
    }

    /// Whether the timer named `name` fires at `now`. Messages that have not been attempted ignore the due
    /// time, so a wrong clock cannot delay them.
    pub fn fires(&self, rules: impl Rules, name: &str, now: u64) -> bool {
        match (self.schedule, &self.later) {
            (Schedule { due: Some(_), tries: 0, .. }, _) if name == MESSAGES => true,
            (Schedule { due: Some(due), tries: 0, .. }, Some(Recurrence::Calendar(calendar))) => {
                Schedule::once(due).fires(rules, now) || is_too_far_ahead(calendar, due, now)
            }
            (schedule, _) => schedule.fires(rules, now),
        }
    }

    /// Encodes the timer as a row value. Never fails in practice.
    pub fn encode(&self) -> Result<Vec<u8>, StateError> {
        let bytes = match &self.later {
            Some(later) => postcard::to_vec(&(VERSION, self, later)),
            None => postcard::to_vec(&(VERSION, self)),
        };
        let row = bytes.map_err(|error| StateError::new(format!("cannot encode a timer: {error}")))?;
        Ok(self.trace.map(|trace| trace.append_to(&row)).unwrap_or(row))
    }

    /// Decodes a timer. Fails if the row is corrupt or was written by a newer build.
    pub fn decode(row: &[u8]) -> Result<Timer, StateError> {
        let (row, trace) = TraceParent::split_row(row);
        let bytes = row
            .strip_prefix(&[VERSION])
            .ok_or_else(|| StateError::new("a timer was written by a newer build"))?;
        let decode_error = |error| StateError::new(format!("cannot decode a timer: {error}"));
        let (timer, rest) = postcard::take_from_bytes(bytes).map_err(decode_error)?;
        let later =
            (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose().map_err(decode_error)?;
        Ok(Timer { later, trace, ..timer })
    }
}

/// Whether `due` is later than the second upcoming due time. That means it was set by a clock that was ahead
/// and has since been corrected.
fn is_too_far_ahead(calendar: &Calendar, due: u64, now: u64) -> bool {
    let second_next = || calendar.next_after(calendar.next_after(now)?);
    due > now && second_next().is_some_and(|date| due > date)
}

impl TimerName<'_> {
    /// Returns the caller identity that the guest sees.
    pub fn sender(&self) -> String {
        format!("timer {}", self.name)
    }

    /// Returns the key of the timer's row.
    pub fn row(&self) -> Bytes {
        self.with_prefix(&[TIMERS])
    }

    /// Returns the key of the timer's row in the index by due time.
    pub fn due_row(&self, due: u64) -> Bytes {
        self.with_prefix(&due_from(due))
    }

    /// Returns the write that sets or removes this timer.
    pub fn write(&self, timer: Option<&Timer>) -> Result<Write, StateError> {
        Ok(Write { key: self.row(), value: timer.map(Timer::encode).transpose()?.map(Bytes::from) })
    }

    pub fn read(&self, view: &dyn StateView) -> Result<Option<Timer>, StateError> {
        view.get(&self.row())?.map(|row| Timer::decode(&row)).transpose()
    }

    fn with_prefix(&self, first: &[u8]) -> Bytes {
        let mut row = BytesMut::with_capacity(first.len() + self.key.len() + 1 + self.name.len());
        row.put_slice(first);
        row.put_slice(self.key.as_bytes());
        row.put_u8(0);
        row.put_slice(self.name.as_bytes());
        row.freeze()
    }

    /// Parses a row key whose prefix has been stripped.
    fn parse_suffix(rest: &[u8]) -> Option<TimerName<'_>> {
        let end = rest.iter().position(|byte| *byte == 0)?;
        let text = |bytes| std::str::from_utf8(bytes).ok();
        Some(TimerName { key: text(&rest[..end])?, name: text(&rest[end + 1..])? })
    }

    /// Parses the key of a [`TIMERS`] or [`DEAD_LETTER`] row.
    pub fn from_row(row: &[u8]) -> Option<TimerName<'_>> {
        TimerName::parse_suffix(row.get(1..)?)
    }
}

/// Returns the row range of a key's timers, excluding internal ones.
pub fn guest_range(key: &str) -> Range<Bytes> {
    TimerName { key, name: " " }.row()..[&[TIMERS], key.as_bytes(), &[1]].concat().into()
}

/// Returns the range of [`DUE`] rows up to and including `time`.
pub fn due_until(time: u64) -> Range<Bytes> {
    let end = match time.checked_add(1) {
        Some(next) => due_from(next),
        None => Bytes::from_static(&[DUE + 1]),
    };
    Bytes::from_static(&[DUE])..end
}

/// Returns the lower bound of the [`DUE`] rows at or after `time`.
pub fn due_from(time: u64) -> Bytes {
    [&[DUE][..], &time.to_be_bytes()].concat().into()
}

/// Parses a [`DUE`] row key into the due time and the timer.
pub fn parse_due_row(row: &[u8]) -> Option<(u64, TimerName<'_>)> {
    let (time, rest) = row.strip_prefix(&[DUE])?.split_first_chunk()?;
    Some((u64::from_be_bytes(*time), TimerName::parse_suffix(rest)?))
}

/// Adds the timer index changes to a call's writes. If any timer changes, only the last write to each key is
/// retained.
pub fn with_timer_index(view: &dyn StateView, writes: Vec<Write>) -> Result<Vec<Write>, StateError> {
    let is_timer = |key: &Bytes| key.first() == Some(&TIMERS);
    if !writes.iter().any(|write| is_timer(&write.key)) {
        return Ok(writes);
    }
    let last: BTreeMap<Bytes, Option<Bytes>> =
        writes.into_iter().map(|Write { key, value }| (key, value)).collect();
    let mut all_writes = Vec::with_capacity(last.len() + 2);
    for (key, value) in last {
        let write = Write { key, value };
        if is_timer(&write.key) {
            all_writes.extend(index_changes(&write, view.get(&write.key)?.as_deref())?);
        }
        all_writes.push(write);
    }
    Ok(all_writes)
}

/// Returns the index changes for a write to a timer's row. `before` is the row's previous value.
fn index_changes(change: &Write, before: Option<&[u8]>) -> Result<Vec<Write>, StateError> {
    let Some(name) = TimerName::from_row(&change.key) else { return Ok(Vec::new()) };
    let rows = |timer: Option<&[u8]>| -> Result<[Option<Bytes>; 2], StateError> {
        let Some(timer) = timer.map(Timer::decode).transpose()? else { return Ok([None, None]) };
        let due = timer.schedule.due.map(|due| name.due_row(due));
        Ok([due, (timer.schedule.given_up > 0).then(|| name.with_prefix(&[DEAD_LETTER]))])
    };
    let (before, now) = (rows(before)?, rows(change.value.as_deref())?);
    let changed_rows = before.into_iter().zip(now).filter(|(before, now)| before != now);
    let writes = changed_rows.flat_map(|(before, now)| {
        [
            before.map(|key| Write { key, value: None }),
            now.map(|key| Write { key, value: Some(Bytes::new()) }),
        ]
    });
    Ok(writes.flatten().collect())
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::calendar::CalendarSpec;

    const TEA: TimerName<'_> = TimerName { key: "ada", name: "tea" };

    fn timer(schedule: Schedule) -> Timer {
        Timer::new(schedule, "drink".into(), Bytes::from_static(b"hot"))
    }

    const DAY: u64 = 86_400_000;

    /// Returns a daily timer that was set at time 0.
    fn daily(first: &str) -> Timer {
        let calendar = Calendar::new(CalendarSpec { every: "1 day", first, zone: "UTC" }, 0).unwrap();
        Timer::with_calendar(calendar, 0, "drink".into(), Bytes::from_static(b"hot")).unwrap()
    }

    fn set(timer: Option<&Timer>) -> Write {
        Write { key: TEA.row(), value: timer.map(|timer| timer.encode().unwrap().into()) }
    }

    /// Returns the index keys that change, and whether each is set or removed.
    fn changes(old_timer: Option<&Timer>, now: Option<&Timer>) -> Vec<(Bytes, bool)> {
        let old_timer = old_timer.map(|timer| timer.encode().unwrap());
        let changes = index_changes(&set(now), old_timer.as_deref()).unwrap();
        changes.into_iter().map(|Write { key, value }| (key, value.is_some())).collect()
    }

    #[test]
    fn timers_are_indexed_by_due_time() {
        let [first, later] = [0x0102, 0x0103].map(|due| timer(Schedule::once(due)));
        let row = |due| Bytes::from([&[DUE, 0, 0, 0, 0, 0, 0, 1, due][..], b"ada\0tea"].concat());
        assert_eq!(changes(None, Some(&first)), [(row(2), true)]);
        assert_eq!(changes(Some(&first), Some(&first)), []);
        assert_eq!(changes(Some(&first), Some(&later)), [(row(2), false), (row(3), true)]);
        assert_eq!(changes(Some(&later), None), [(row(3), false)]);
        assert_eq!(parse_due_row(&row(2)), Some((0x0102, TEA)));
        let due = |time| due_until(time).contains(&row(2));
        assert_eq!([0x0101, 0x0102, u64::MAX].map(due), [false, true, true]);
    }

    #[test]
    fn dead_lettered_timer_is_indexed() {
        let dead_lettered = timer(Schedule { due: None, given_up: 1, ..Schedule::once(1) });
        let row = Bytes::from([&[DEAD_LETTER][..], b"ada\0tea"].concat());
        assert_eq!(changes(None, Some(&dead_lettered)), [(row.clone(), true)]);
        assert_eq!(TimerName::from_row(&row), Some(TEA));
    }

    #[test]
    fn only_failed_messages_await_due_time() {
        let [new_timer, failed_timer] =
            [0, 1].map(|tries| timer(Schedule { tries, ..Schedule::once(1_000) }));
        assert_eq!(
            [&new_timer, &failed_timer].map(|timer| timer.fires(AllRules, MESSAGES, 999)),
            [true, false]
        );
        assert!(!new_timer.fires(AllRules, TEA.name, 999) && new_timer.fires(AllRules, TEA.name, 1_000));
    }

    #[test]
    fn timer_format_is_stable() {
        let timer = timer(Schedule { due: Some(300), every: Some(200), tries: 1, given_up: 2 });
        let bytes = timer.encode().unwrap();
        let golden = b"\x01\x01\xac\x02\x01\xc8\x01\x01\x02\x05drink\x03hot\x00";
        assert_eq!((&bytes[..], Timer::decode(&bytes)), (&golden[..], Ok(timer.clone())));
        let rescheduled_timer = Timer { later: Some(Recurrence::Regular(258)), ..timer.clone() };
        let bytes = rescheduled_timer.encode().unwrap();
        assert_eq!(bytes, [&golden[..], b"\0\x82\x02"].concat());
        assert_eq!(Timer::decode(&bytes), Ok(rescheduled_timer));
        let by_calendar = Timer { schedule: timer.schedule, ..daily("1970-01-01 00:01") };
        assert_eq!(by_calendar.encode().unwrap(), [&golden[..], b"\x01\x01\x01\x78\x03UTC"].concat());
        assert_eq!(Timer::decode(&by_calendar.encode().unwrap()), Ok(by_calendar));
        assert_eq!(postcard::from_bytes(&bytes[1..]), Ok(timer), "as older builds read it");
        assert!(Timer::decode(b"\x02").is_err() && Timer::decode(b"").is_err());
    }

    #[test]
    fn retries_and_manual_runs_preserve_schedule() {
        let due_after = |timer: Timer, runs: &[(RunOutcome, u64)]| {
            let last =
                runs.iter().fold(timer, |timer, (run, now)| timer.after_run(*run, None, *now).unwrap());
            (last.schedule.due, last.later)
        };
        let nightly = timer(Schedule::repeated(0, 10_000));
        let manual = nightly.clone().due_now(4_000);
        assert_eq!(due_after(manual.clone(), &[(RunOutcome::Done, 4_001)]), (Some(10_000), None));
        assert_eq!(
            due_after(manual, &[(RunOutcome::Failed, 4_001), (RunOutcome::Rejected, 5_002)]),
            (Some(10_000), None)
        );
        let attempts =
            [(RunOutcome::Failed, 10_000), (RunOutcome::Failed, 11_003), (RunOutcome::Done, 13_007)];
        assert_eq!(due_after(nightly, &attempts), (Some(20_000), None));
    }

    #[test]
    fn calendar_due_times_fire_once() {
        let due = |timer: Option<Timer>| timer.and_then(|timer| timer.schedule.due);
        let timer = daily("1970-01-02");
        assert_eq!(due(timer.clone().due_now(5).after_run(RunOutcome::Done, None, 6)), Some(DAY));
        assert_eq!(due(timer.clone().after_run(RunOutcome::Done, None, DAY - 1)), Some(2 * DAY));
        let failed_timer = timer.after_run(RunOutcome::Failed, None, DAY).unwrap();
        assert_eq!(due(failed_timer.after_run(RunOutcome::Done, None, 4 * DAY + 7)), Some(5 * DAY));
    }

    #[test]
    fn distinguishes_distant_start_from_clock_error() {
        assert!(!daily("1980-01-01").fires(AllRules, TEA.name, 0));
        let skewed_timer = daily("1970-01-02").after_run(RunOutcome::Done, None, 400 * DAY).unwrap();
        assert_eq!([399 * DAY, DAY].map(|now| skewed_timer.fires(AllRules, TEA.name, now)), [false, true]);
        assert_eq!(skewed_timer.after_run(RunOutcome::Done, None, DAY).unwrap().schedule.due, Some(2 * DAY));
    }
}
