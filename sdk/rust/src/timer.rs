//! A timer as it is set, and when it is due.

use std::time::Duration;

/// When a timer is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// So long after this call.
    After(Duration),
    /// At this time: milliseconds since 1970, by the cluster's clock. One that is past is due at once.
    At(u64),
    /// Again and again, with so much time in between: at least 100 ms. If dates were missed, it runs once for all of them.
    Every(Duration),
}

/// When a timer runs that goes by the calendar: each night at three in Berlin, on the first of each month.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dates<'a> {
    /// The time between two runs, such as `1 day`, `2 weeks`, `3 months`, `90 minutes` or `P1D`. Days and longer units keep
    /// the time of day in the zone, through daylight saving. A month that is too short has its last day.
    pub every: &'a str,
    /// The first date as the zone's clocks show it: `2031-03-01 03:00`, `2031-03-01`, or `03:00` for today's. Dates that are
    /// past are left out.
    pub first: &'a str,
    /// A name from the IANA database, such as `Europe/Berlin` or `UTC`.
    pub zone: &'a str,
}

/// A timer as it is set.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timer {
    /// Its name.
    pub name: String,
    /// When it is due next, in milliseconds since 1970; none where it was set aside: it was refused, or has failed too often.
    pub due_at: Option<u64>,
    /// The time between two runs, where it has several.
    pub every: Option<Duration>,
    /// What it calls.
    pub method: String,
    /// What the call brings.
    pub body: Vec<u8>,
}
