//! Calendar schedules for repeating timers: a start time, a time zone and an interval.
//!
//! Each due time is computed from the first, so a short month or a skipped hour shifts only that one run. The
//! time zone database is compiled in, so nodes of the same build agree regardless of what their machines have
//! installed.

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp};
use serde::{Deserialize, Serialize};
use shardloom_sharding::timers::EVERY_MS_MIN;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// An unparsed calendar schedule, as given by a guest.
#[derive(Clone, Copy, Debug)]
pub struct CalendarSpec<'a> {
    /// The interval, such as `1 day`.
    pub every: &'a str,
    /// The start time, such as `2031-03-01 03:00`, or `03:00` for today.
    pub first: &'a str,
    /// The time zone, such as `Europe/Berlin`.
    pub zone: &'a str,
}

/// A parsed calendar schedule, as stored in a timer's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar {
    every: Interval,
    /// The start time in the zone's local time, as seconds since 1970-01-01 00:00 local.
    first: i64,
    zone: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Interval {
    Milliseconds(u64),
    Days(u64),
    Months(u64),
}

impl Calendar {
    /// Parses a guest's schedule relative to `now`. The error is a message for the guest's author.
    pub fn new(spec: CalendarSpec<'_>, now: u64) -> Result<Calendar, String> {
        let name = spec.zone.trim();
        let zone = TimeZone::get(name).ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
            format!("unknown time zone {:?}: use a name such as Europe/Berlin or UTC", spec.zone)
        })?;
        let first = parse_start(spec.first, &zone, now).ok_or_else(|| {
            let forms = "use the format 2031-03-01 03:00, 2031-03-01 or 03:00, without a time zone";
            format!("invalid start time {:?}: {forms}", spec.first)
        })?;
        Ok(Calendar { every: parse_interval(spec.every)?, first, zone: name.to_owned() })
    }

    /// Returns the nominal interval, counting a day as 24 hours and a month as 31 days.
    pub fn every_ms(&self) -> u64 {
        match self.every {
            Interval::Milliseconds(ms) => ms,
            Interval::Days(days) => days.saturating_mul(DAY_MS),
            Interval::Months(months) => months.saturating_mul(31 * DAY_MS),
        }
    }

    /// Returns the first due time after `time`, or `None` beyond the year 9999.
    pub fn next_after(&self, time: u64) -> Option<u64> {
        let (zone, time) = (TimeZone::get(&self.zone).ok()?, i64::try_from(time).ok()?);
        let elapsed_ms = u64::try_from(time.saturating_sub(self.nth_due_time(&zone, 0)?)).unwrap_or(0);
        // Step back by one, because the zone's clocks may have been set back in between.
        let past_intervals = (elapsed_ms / self.every_ms().max(1)).saturating_sub(1);
        let next = (past_intervals..)
            .map_while(|number| self.nth_due_time(&zone, number))
            .find(|date| *date > time)?;
        u64::try_from(next).ok()
    }

    /// Returns due time `number` (from 0) in Unix milliseconds. A local time that the zone skips is shifted
    /// forward by the gap. An ambiguous one resolves to its first occurrence.
    fn nth_due_time(&self, zone: &TimeZone, number: u64) -> Option<i64> {
        let times = |amount: u64| i64::try_from(amount.checked_mul(number)?).ok();
        let (span, ms) = match self.every {
            Interval::Milliseconds(ms) => (Span::new(), times(ms)?),
            Interval::Days(days) => (Span::new().try_days(times(days)?).ok()?, 0),
            Interval::Months(months) => (Span::new().try_months(times(months)?).ok()?, 0),
        };
        let local = TimeZone::UTC.to_datetime(Timestamp::from_second(self.first).ok()?);
        zone.to_timestamp(local.checked_add(span).ok()?).ok()?.as_millisecond().checked_add(ms)
    }
}

fn parse_start(text: &str, zone: &TimeZone, now: u64) -> Option<i64> {
    let text = text.trim().replacen('T', " ", 1);
    let today = zone.to_datetime(Timestamp::from_millisecond(now.try_into().ok()?).ok()?).date();
    let parse_time_today = |form| Time::strptime(form, &text).ok().map(|time| today.to_datetime(time));
    let parse_date_time = |form| DateTime::strptime(form, &text).ok();
    let local = ["%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M", "%Y-%m-%d"].into_iter().find_map(parse_date_time);
    let local = local.or_else(|| ["%H:%M:%S", "%H:%M"].into_iter().find_map(parse_time_today))?;
    // Reject two-digit years rather than reading them as the first century.
    (local.year() >= 1900).then(|| Some(TimeZone::UTC.to_timestamp(local).ok()?.as_second()))?
}

fn parse_interval(text: &str) -> Result<Interval, String> {
    // Other schedulers read `M` as months, but in lower case it means minutes. ISO 8601 defines it.
    let is_iso = text.trim().trim_start_matches(['+', '-']).starts_with(['P', 'p']);
    if !is_iso && text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("{text:?} is ambiguous: write `months` or `minutes` instead of `M`"));
    }
    let normalized_text = text.trim().to_lowercase();
    let span = normalized_text.parse().or_else(|_| format!("1 {normalized_text}").parse());
    let span: Span = span.ok().filter(|span: &Span| span.is_positive()).ok_or_else(|| {
        format!("invalid interval {text:?}: use a value such as 1 day, 2 weeks, 3 months or 90 minutes")
    })?;
    let months = 12 * i64::from(span.get_years()) + i64::from(span.get_months());
    let days = 7 * i64::from(span.get_weeks()) + i64::from(span.get_days());
    let time = SignedDuration::try_from(span.years(0).months(0).weeks(0).days(0));
    let ms = time.ok().and_then(|time| u64::try_from(time.as_millis()).ok()).unwrap_or(u64::MAX);
    match (months.unsigned_abs(), days.unsigned_abs(), ms) {
        (0, 0, EVERY_MS_MIN..) => Ok(Interval::Milliseconds(ms)),
        (0, 0, _) => Err(format!("a timer interval must be at least {EVERY_MS_MIN} ms, got {text}")),
        (0, days, 0) => Ok(Interval::Days(days)),
        (months, 0, 0) => Ok(Interval::Months(months)),
        _ => Err(format!(
            "{text:?} mixes units whose lengths vary: use only months, only days, or only hours and smaller \
             units"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2030-01-15 12:00 UTC.
    const NOW: u64 = 1_894_708_800_000;

    /// Checks the next due times after `NOW`, in UTC.
    fn assert_due_times(interval: &str, first: &str, zone: &str, expected: &[&str]) {
        let calendar = Calendar::new(CalendarSpec { every: interval, first, zone }, NOW).unwrap();
        let spec = std::iter::successors(calendar.next_after(NOW), |date| calendar.next_after(*date));
        let format_utc =
            |date| Timestamp::from_millisecond(date as i64).unwrap().strftime("%F %R").to_string();
        assert_eq!(spec.take(expected.len()).map(format_utc).collect::<Vec<_>>(), expected);
    }

    fn parse_error(interval: &str, first: &str, zone: &str) -> String {
        Calendar::new(CalendarSpec { every: interval, first, zone }, NOW).unwrap_err()
    }

    #[test]
    fn only_day_intervals_follow_dst() {
        let nights = ["2030-03-30 03:00", "2030-03-31 02:00", "2030-04-01 02:00"];
        assert_due_times("1 day", "2030-03-30 04:00", "Europe/Berlin", &nights);
        assert_due_times(
            "24 hours",
            "2030-03-30 04:00",
            "Europe/Berlin",
            &["2030-03-30 03:00", "2030-03-31 03:00"],
        );
    }

    #[test]
    fn dst_transition_runs_once() {
        assert_due_times(
            "1 day",
            "2030-03-31 02:30",
            "Europe/Berlin",
            &["2030-03-31 01:30", "2030-04-01 00:30"],
        );
        assert_due_times(
            "1 day",
            "2030-10-27 02:30",
            "Europe/Berlin",
            &["2030-10-27 00:30", "2030-10-28 01:30"],
        );
    }

    #[test]
    fn short_month_uses_last_day() {
        assert_due_times(
            "1 month",
            "2030-01-31",
            "UTC",
            &["2030-01-31 00:00", "2030-02-28 00:00", "2030-03-31 00:00"],
        );
        assert_due_times(
            "1 year",
            "1904-02-29",
            "UTC",
            &["2030-02-28 00:00", "2031-02-28 00:00", "2032-02-29 00:00"],
        );
    }

    #[test]
    fn past_due_times_are_skipped() {
        assert_due_times("6 hours", "03:00", "UTC", &["2030-01-15 15:00"]);
        assert_due_times("1 day", "09:00", "Pacific/Auckland", &["2030-01-15 20:00"]);
        assert_due_times("1 week", "2020-01-06 08:00", "America/New_York", &["2030-01-21 13:00"]);
    }

    #[test]
    fn accepts_alternative_spellings() {
        for interval in ["1 day", " 1 Day ", "day", "1d", "P1D"] {
            for first in ["03:00", "3:00", "03:00:00", "2030-01-01T03:00", " 2030-1-1 3:00 "] {
                assert_due_times(interval, first, " europe/berlin", &["2030-01-16 02:00"]);
            }
        }
    }

    #[test]
    fn invalid_schedules_report_cause() {
        for zone in ["", "Berlin", "Etc/Unknown"] {
            assert!(parse_error("1 day", "03:00", zone).contains("unknown time zone"));
        }
        for first in ["", "25:00", "2030-02-30", "30-01-01", "2030-01-01T03:00Z", "03:00+02:00", "1.2.2030"] {
            assert!(parse_error("1 day", first, "UTC").contains("invalid start time"));
        }
        for interval in ["", "5", "0 days", "-1 day", "often"] {
            assert!(parse_error(interval, "03:00", "UTC").contains("invalid interval"));
        }
        assert!(parse_error("1 day 12 hours", "03:00", "UTC").contains("mixes"));
        assert!(parse_error("99ms", "03:00", "UTC").contains("100 ms"));
    }

    #[test]
    fn no_due_time_after_year_9999() {
        let calendar =
            Calendar::new(CalendarSpec { every: "9000 years", first: "03:00", zone: "UTC" }, NOW).unwrap();
        assert_eq!([NOW, u64::MAX].map(|time| calendar.next_after(time)), [None; 2]);
    }

    #[test]
    fn capital_m_is_ambiguous() {
        for text in ["1M", "3 M", "M", " 1Y2M", "1H 30M"] {
            assert!(parse_interval(text).unwrap_err().contains("ambiguous"), "{text}");
        }
        for text in ["P1M", "1 Month", "1MO"] {
            assert_eq!(parse_interval(text), Ok(Interval::Months(1)), "{text}");
        }
        for text in ["PT1M", "1m", "1 MIN"] {
            assert_eq!(parse_interval(text), Ok(Interval::Milliseconds(60_000)), "{text}");
        }
    }
}
