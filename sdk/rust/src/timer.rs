//! Timers and their schedules.

use std::time::Duration;

/// The schedule of a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// This long after the current call.
    After(Duration),
    /// At this cluster time, in milliseconds since the Unix epoch. A time in the past is due immediately.
    At(u64),
    /// Repeatedly at this interval, which is at least 100 ms. Missed runs are coalesced into one.
    Every(Duration),
}

/// A calendar schedule, such as every night at 03:00 in Berlin, or the first of each month.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dates<'a> {
    /// The interval between runs, such as `1 day`, `2 weeks`, `3 months`, `90 minutes` or `P1D`. Days and
    /// longer units keep the local time of day across daylight saving changes. In a month that is too short,
    /// the timer runs on the last day.
    pub every: &'a str,
    /// The first run, in local time: `2031-03-01 03:00`, `2031-03-01`, or `03:00` for today. Runs in the past
    /// are skipped.
    pub first: &'a str,
    /// An IANA time zone name, such as `Europe/Berlin` or `UTC`.
    pub zone: &'a str,
}

/// A timer that has been set.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timer {
    /// The timer's name.
    pub name: String,
    /// The next due time, in milliseconds since the Unix epoch. `None` if the timer is dead-lettered, because
    /// its call was rejected or failed too often.
    pub due_at: Option<u64>,
    /// The interval between runs, if the timer repeats.
    pub every: Option<Duration>,
    /// The method to call.
    pub method: String,
    /// The body of the call.
    pub body: Vec<u8>,
}
