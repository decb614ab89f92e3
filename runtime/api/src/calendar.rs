//! Formatting and parsing of wall-clock times.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::{SignedDuration, civil};

/// The length of 400 years, after which the Gregorian calendar repeats.
const ERA_MS: u64 = 146_097 * 86_400_000;

/// Formats milliseconds since the Unix epoch as an RFC 3339 timestamp in UTC.
pub fn format_utc(unix_ms: u64) -> String {
    // jiff ends with the year 9999, so whole eras are added to the year separately.
    let time =
        civil::date(1970, 1, 1).at(0, 0, 0, 0) + SignedDuration::from_millis((unix_ms % ERA_MS) as i64);
    let year = time.year() as u64 + 400 * (unix_ms / ERA_MS);
    format!("{year}-{}.{:03}Z", time.strftime("%m-%dT%H:%M:%S"), unix_ms % 1_000)
}

/// Returns this machine's wall-clock time in milliseconds since the Unix epoch.
pub fn now_unix_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a duration in a single, human-friendly unit.
pub fn format_span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Parses a time with an offset, or the output of [`format_utc`]. Returns milliseconds since 1970.
pub fn parse_time(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase().replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    text.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_utc_timestamps() {
        assert_eq!(format_utc(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(format_utc(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(format_utc(951_868_799_999), "2000-02-29T23:59:59.999Z");
        assert_eq!(format_utc(1_709_164_800_000), "2024-02-29T00:00:00.000Z");
        assert_eq!(format_utc(1_735_689_599_001), "2024-12-31T23:59:59.001Z");
        assert_eq!(format_utc(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
        assert_eq!(format_utc(253_402_300_800_000), "10000-01-01T00:00:00.000Z");
    }
}
