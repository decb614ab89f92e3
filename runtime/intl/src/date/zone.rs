//! Converts a JavaScript time value to the local time of a zone.

use std::ops::Range;

use icu_time::zone::models::AtTime;
use icu_time::zone::{UtcOffset, ZoneNameTimestamp};
use icu_time::{TimeZone, TimeZoneInfo};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{self, Offset};

use crate::Error;

/// The largest time value of a JavaScript `Date`, in milliseconds.
const TIME_MAX: u64 = 8_640_000_000_000_000;
/// The Gregorian calendar repeats after 400 years, and so do the current rules of a zone.
const CYCLE_MILLISECONDS: i64 = 146_097 * 86_400_000;
/// jiff and ICU4X end at the year 9999, so a time is moved to within this many cycles of 1970.
const CYCLES_MAX: i64 = 18;
/// CLDR's zone names apply from 1970 to 9999. Other times show their offset.
const NAMED_TIMES: Range<i64> = 0..253_402_300_800_000;

pub(super) struct Zone {
    pub(super) name: String,
    rules: tz::TimeZone,
    id: TimeZone,
}

pub(super) struct LocalTime {
    pub(super) time: DateTime,
    /// The years to add to `time`, a multiple of 400.
    pub(super) skipped_years: i64,
    pub(super) zone: TimeZoneInfo<AtTime>,
}

impl Zone {
    /// Accepts an IANA name in any case, or an offset such as `+05:30`.
    pub(super) fn new(name: &str) -> Result<Zone, Error> {
        let unknown = || Error::Range(format!("{name:?} is not a time zone, such as \"Europe/Berlin\""));
        if name.starts_with(['+', '-']) {
            let seconds = UtcOffset::try_from_str(name).map_err(|_| unknown())?.to_seconds();
            let rules = tz::TimeZone::fixed(Offset::from_seconds(seconds).map_err(|_| unknown())?);
            let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);
            let name = format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60);
            return Ok(Zone { name, rules, id: TimeZone::UNKNOWN });
        }
        let rules = tz::TimeZone::get(name).map_err(|_| unknown())?;
        let name = match rules.iana_name().ok_or_else(unknown)? {
            name if matches!(TimeZone::from_iana_id(name).as_str(), "utc" | "gmt") => "UTC",
            name => name,
        };
        Ok(Zone { name: name.to_owned(), id: TimeZone::from_iana_id(name), rules })
    }

    pub(super) fn local_time(&self, milliseconds: &str) -> Result<LocalTime, Error> {
        let time = milliseconds.parse::<i64>().ok().filter(|time| time.unsigned_abs() <= TIME_MAX);
        let time = time.ok_or_else(|| Error::Range("Invalid time value".into()))?;
        let cycles = time / CYCLE_MILLISECONDS;
        let skipped_cycles = cycles - cycles.clamp(-CYCLES_MAX, CYCLES_MAX);
        let instant = Timestamp::from_millisecond(time - skipped_cycles * CYCLE_MILLISECONDS);
        let instant = instant.map_err(Error::missing_data)?;
        let offset = self.rules.to_offset(instant);
        let id = if NAMED_TIMES.contains(&time) || self.name == "UTC" { self.id } else { TimeZone::UNKNOWN };
        let zone = id.with_offset(UtcOffset::try_from_seconds(offset.seconds()).ok());
        Ok(LocalTime {
            time: offset.to_datetime(instant),
            skipped_years: skipped_cycles * 400,
            zone: zone.with_zone_name_timestamp(ZoneNameTimestamp::from_epoch_seconds(instant.as_second())),
        })
    }
}
