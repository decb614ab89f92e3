//! Rejects a point in time that was passed as a duration, or in the wrong unit.

use std::ops::Range;
use std::time::Duration;

use crate::state_error::StateError;

/// The dates from 2001 to 2286, in seconds since the Unix epoch. As durations, they would exceed 30 years.
const DATES_S: Range<u64> = 1_000_000_000..10_000_000_000;

pub(crate) fn check_duration(duration: Duration) -> Result<(), StateError> {
    let seconds = duration.as_secs();
    if DATES_S.contains(&seconds) || DATES_S.contains(&(seconds / 1000)) {
        let message =
            format!("a duration of {seconds} s looks like a point in time: subtract the current time");
        return Err(StateError::Invalid(message));
    }
    Ok(())
}

pub(crate) fn check_time_ms(time_ms: u64) -> Result<(), StateError> {
    if DATES_S.contains(&time_ms) {
        let message = format!("`Due::At` takes milliseconds, but {time_ms} looks like seconds");
        return Err(StateError::Invalid(message));
    }
    Ok(())
}
